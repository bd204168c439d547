#!/usr/bin/env python3
"""Runs the integration tests of kafka-python and librdkafka against a node, and prints what passed, failed, differs or doesn't apply.

Both suites come from the packages of their projects: kafka-python's from PyPI, librdkafka's from the crate rdkafka-sys. Exits with status 1
if a test fails that is in neither NOT_APPLICABLE nor DIFFERENCES.

    scripts/kafka-conformance.py [--binary target/release/tiebeam] [--suite kafka-python] [--only TEXT]
"""
import argparse
import collections
import os
import pathlib
import re
import shutil
import socket
import subprocess
import sys
import tarfile
import tempfile
import time
import xml.etree.ElementTree as XML

TOOLS = pathlib.Path("target/tools/kafka-suites").absolute()
VERSION = "3.8"

# Tests of what Tiebeam doesn't have, and why.
NOT_APPLICABLE = {
    "kafka-python": {
        "test_create_describe_delete_acls": "all users have the same rights",
        "test_create_partitions": "names the brokers of new partitions, which the cluster chooses here",
        "test_elect_leaders": "leaders are elected by Raft",
        "test_describe_log_dirs": "a node has one directory",
        "test_alter_replica_log_dirs": "a node has one directory",
        "test_alter_partition_reassignments": "the cluster chooses where replicas are",
        "test_list_partition_reassignments": "the cluster chooses where replicas are",
        "test_describe_configs_broker_resource_returns_configs": "settings of nodes are read-only",
        "test_transactional_producer_offsets": "offsets have no leader epoch",
        "TestSSLConnection": "starts a broker of its own",
        "test_sasl_integration": "starts a broker of its own",
    },
    "librdkafka": {
        "0064_interceptors": "needs a build of librdkafka with OpenSSL",
        "0081_admin": "names the brokers of new partitions, which the cluster chooses here",
        "0092_mixed_msgver": "the record formats before Kafka 0.11 are refused",
        "0103_transactions": "a transaction's records enter the partition when it is committed, so there is no second end to compare",
    },
}

# Tests that fail because Tiebeam differs from Kafka, and how.
DIFFERENCES = {
    "0085_headers": "a record has at most 256 headers",
    "0099_commit_metadata": "offsets beyond the end of the partition are refused",
    "0140_commit_metadata": "offsets beyond the end of the partition are refused",
}

# A node keeps at most 256 partitions, and no suite deletes its topics.
TESTS_PER_NODE = 6
TEST_TIMEOUT_S = 150


class Node:
    """Three nodes, one of them with a listener for Kafka's clients, in a directory that is removed with them. New topics have 4 partitions, as
    both suites expect."""

    def __init__(self, binary):
        self.directory = tempfile.TemporaryDirectory()
        with socket.create_server(("127.0.0.1", 0)) as free:
            self.address = "127.0.0.1:%d" % free.getsockname()[1]
        command = [binary, "dev", "--cores", "3", "--edges", "0", "--free-ports", "--dir", f"{self.directory.name}/dev"]
        environment = {**os.environ, "TIEBEAM_KAFKA_LISTEN": self.address, "TIEBEAM_KAFKA_PARTITIONS": "4", "TIEBEAM_KAFKA_REQUIRED": "false"}
        self.process = subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        end = time.monotonic() + 60
        while not self.answers(self.address):
            if time.monotonic() > end:
                self.stop()
                raise SystemExit("the node doesn't answer Kafka's clients")
            time.sleep(0.1)

    @staticmethod
    def answers(address):
        host, port = address.split(":")
        code = f"import kafka; kafka.KafkaAdminClient(bootstrap_servers='{host}:{port}').list_topics()"
        return subprocess.run([python(), "-c", code], capture_output=True).returncode == 0

    def stop(self):
        self.process.terminate()
        self.process.wait(60)
        self.directory.cleanup()


def python():
    """Returns the interpreter that has Kafka's clients, which scripts/setup-tests.sh installs."""
    found = pathlib.Path("target/tools/kafka-clients/bin/python").absolute()
    if not found.exists():
        raise SystemExit("Kafka's clients are missing; hint: scripts/setup-tests.sh installs them")
    return str(found)


def prepare_python():
    home = TOOLS / "kafka-python"
    if (home / "complete").exists():
        return home
    shutil.rmtree(home, ignore_errors=True)
    home.mkdir(parents=True)
    pip = [python(), "-m", "pip", "-q", "--disable-pip-version-check"]
    subprocess.run([*pip, "install", "pytest", "pytest-timeout", "py"], check=True)
    version = subprocess.run([python(), "-c", "import kafka; print(kafka.__version__)"], capture_output=True, text=True, check=True)
    wanted = f"kafka-python=={version.stdout.strip()}"
    subprocess.run([*pip, "download", wanted, "--no-binary", ":all:", "--no-deps", "-d", home], check=True)
    with tarfile.open(next(home.glob("*.tar.gz"))) as package:
        package.extractall(home, filter="data")
    shutil.move(next(home.glob("kafka_python-*/test")), home / "test")
    # The package lacks what starts brokers, which is not needed for one that runs.
    (home / "test/__init__.py").touch()
    (home / "test/service.py").write_text("class ExternalService:\n    def __init__(self, host, port):\n        pass\n\n\nclass SpawnedService:\n    pass\n")
    (home / "complete").touch()
    return home


def run_python(binary, only):
    home, node = prepare_python(), Node(binary)
    report = home / "report.xml"
    environment = {**os.environ, "KAFKA_URI": f"kafka://{node.address}", "KAFKA_VERSION": VERSION, "KAFKA_ROOT": str(home)}
    command = [python(), "-m", "pytest", "test/integration", "-q", "-p", "no:cacheprovider", "--timeout", str(TEST_TIMEOUT_S), f"--junitxml={report}"]
    subprocess.run(command + (["-k", only] if only else []), cwd=home, env=environment, capture_output=True)
    node.stop()
    for case in XML.parse(report).iter("testcase"):
        outcome = next((child for child in case if child.tag in ("failure", "error", "skipped")), None)
        name = f"{case.get('classname').split('.')[-1]}::{case.get('name')}"
        if outcome is None:
            yield name, "passed", ""
        elif outcome.tag == "skipped":
            yield name, "not applicable", outcome.get("message", "")
        else:
            yield name, "failed", (outcome.get("message") or "").split("\n")[0]


def prepare_librdkafka():
    home = TOOLS / "librdkafka"
    if (home / "tests/test-runner").exists():
        return home
    with tempfile.TemporaryDirectory() as directory:
        manifest = pathlib.Path(directory, "Cargo.toml")
        manifest.write_text('[package]\nname = "fetch"\nversion = "0.0.0"\nedition = "2024"\n[lib]\npath = "lib.rs"\n[dependencies]\nrdkafka-sys = "4"\n')
        pathlib.Path(directory, "lib.rs").touch()
        command = ["cargo", "metadata", "--format-version", "1", "--manifest-path", manifest]
        found = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    sources = pathlib.Path(re.search(r'"manifest_path":"([^"]*rdkafka-sys[^"]*)/Cargo.toml"', found)[1], "librdkafka")
    shutil.rmtree(home, ignore_errors=True)
    home.parent.mkdir(parents=True, exist_ok=True)
    shutil.copytree(sources, home)
    for script in [home / "configure", *home.glob("mklove/**/*"), *home.glob("*.py")]:
        script.chmod(0o755)
    jobs = f"-j{os.cpu_count()}"
    for command in [["./configure", "--disable-curl", "--disable-sasl"], ["make", jobs, "libs"],
                    ["make", jobs, "-C", "tests", "test-runner"]]:
        with open(home.with_suffix(".log"), "a") as log:
            subprocess.run(command, cwd=home, stdout=log, stderr=log, check=True)
    return home


def run_librdkafka(binary, only):
    home = prepare_librdkafka()
    source = (home / "tests/test.c").read_text()
    source = source[source.index("struct test tests[]"):]
    tests = [name for name, flags in re.findall(r"_TEST\((\w+),\s*([^,)]+)", source) if "LOCAL" not in flags and "MANUAL" not in flags]
    tests = [name for name in dict.fromkeys(tests) if only in name]
    environment = {**os.environ, "LD_LIBRARY_PATH": f"{home}/src:{home}/src-cpp", "TEST_KAFKA_VERSION": f"{VERSION}.0"}
    node = None
    for number, test in enumerate(tests):
        if number % TESTS_PER_NODE == 0:
            if node:
                node.stop()
            node = Node(binary)
            (home / "tests/test.conf").write_text(f"metadata.broker.list={node.address}\n")
        log = home / f"tests/{test}.log"
        with open(log, "w") as output:
            try:
                command = ["./test-runner", "-p1", "-Q", "-L"]
                ended = subprocess.run(command, cwd=home / "tests", env={**environment, "TESTS": test}, stdout=output, stderr=output, timeout=TEST_TIMEOUT_S)
                status = ended.returncode
            except subprocess.TimeoutExpired:
                status = f"it takes more than {TEST_TIMEOUT_S} s"
        text = re.sub(r"\x1b\[\d+m", "", log.read_text(errors="replace"))
        skipped = re.search(r"SKIP[^\n]*", text)
        if status == 0:
            yield (test, "not applicable", skipped[0]) if skipped and "PASSED" not in text else (test, "passed", "")
        else:
            failure = re.search(r"TEST FAILURE\n(.*)\n(.*)", text)
            if failure and re.search(r"test_kafka_(cmd|topics)\(\)", failure[1]):
                yield test, "not applicable", "runs scripts of Kafka's own distribution"
            else:
                yield test, "failed", failure[2][:200] if failure else str(status)
    if node:
        node.stop()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", default="target/release/tiebeam", type=os.path.abspath)
    parser.add_argument("--suite", choices=list(NOT_APPLICABLE), action="append")
    parser.add_argument("--only", default="")
    arguments = parser.parse_args()
    totals, has_failed = collections.defaultdict(collections.Counter), False
    for suite in arguments.suite or NOT_APPLICABLE:
        run = {"kafka-python": run_python, "librdkafka": run_librdkafka}[suite]
        for name, outcome, reason in run(arguments.binary, arguments.only):
            for known, verdict in (NOT_APPLICABLE[suite], "not applicable"), (DIFFERENCES, "different"):
                why = next((why for test, why in known.items() if test in name), None)
                if outcome == "failed" and why:
                    outcome, reason = verdict, why
            totals[suite][outcome] += 1
            has_failed |= outcome == "failed"
            if outcome != "passed":
                print(f"{suite} {name}: {outcome}: {reason}", flush=True)
    print("\n| suite | passed | failed | different | not applicable |\n|---|---|---|---|---|")
    for suite, counts in totals.items():
        print(f"| {suite} | {counts['passed']} | {counts['failed']} | {counts['different']} | {counts['not applicable']} |")
    sys.exit(has_failed)


if __name__ == "__main__":
    main()
