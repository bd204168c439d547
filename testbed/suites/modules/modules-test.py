#!/usr/bin/env python3
"""Follows the guide of modules on `tiebeam dev --watch`, and then upgrades and breaks the versions of testbed/suites/modules/module.

    testbed/suites/modules/modules-test.py target/release/tiebeam

Run testbed/suites/modules/build-modules.sh before. Exits with 1 if a check fails. `make bench-integrations` also judges the times.
"""

import contextlib
import json
import os
import re
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from harness.dev_cluster import DevCluster, dev_cluster
from harness.paths import ROOT
from harness.report import Report
from harness.waiting import until

SAVES, ACTORS, UPGRADES = 5, 10_000, 3
GRANTS = {"keys": ["probe/"], "topics": ["payments"], "services": ["ledger"], "durable": ["account"]}


def expect(what: str, found: object, expected: object) -> None:
    is_right = expected in str(found) if isinstance(expected, str) else found == expected
    if not is_right:
        sys.exit(f"wrong: {what}: {found!r}, expected {expected!r}")
    print(f"ok: {what}", flush=True)


class Site:
    def __init__(self, cluster: DevCluster) -> None:
        self.cluster = cluster

    def run(self, *arguments: str, given: str = "") -> str:
        """Returns all that a command prints, also if it fails."""
        return self.cluster.command.attempt(*arguments, stdin=given).stdout

    def call(self, request: object, service: str = "ledger") -> Any:
        answer = self.run("service", "call", service, json.dumps(request))
        try:
            return json.loads(answer)
        except ValueError:
            return answer

    def apply(self, version: str, name: str = "ledger") -> str:
        module = {"file": str(ROOT / f"target/modules/{version}.wasm"), "total_memory": "16GiB", "allow": GRANTS}
        return self.run("deploy", "apply", "-", given=json.dumps({"name": name, "module": module}))

    def account(self, key: str, method: str, **arguments: object) -> str:
        return re.sub(r"\s", "", self.run("durable", "call", "account", key, method, json.dumps(arguments)))


@contextlib.contextmanager
def dev(binary: str, directory: Path, edges: int, *options: str) -> Iterator[Site]:
    with dev_cluster(binary, 3, edges, options, keep=directory / ".tiebeam") as cluster:
        yield Site(cluster)


def guide(binary: str, directory: Path, report: Report) -> None:
    """Takes the three files from the guide, and changes the text of the answer several times."""
    blocks = re.findall(r"```(?:toml|rust,ignore)\n(.*?)```", (ROOT / "docs/guides/modules.md").read_text(), re.S)
    counter = directory / "counter"
    (counter / "src").mkdir(parents=True)
    (directory / "tiebeam").symlink_to(ROOT)
    for name, text in zip(["Cargo.toml", "src/lib.rs", "deployment.toml"], blocks, strict=False):
        (counter / name).write_text(text)
    # The first build has all dependencies, and may take longer than the wait below.
    subprocess.run(["cargo", "build", "-q", "--release", "--target", "wasm32-unknown-unknown"], cwd=counter, check=True)
    with dev(binary, counter, 2, "--watch", str(counter)) as site:
        until("the counter runs", lambda: site.call("show", "counter") == "the count is 0")
        expect("a call changes the state", site.call({"add": 5}, "counter"), 5)

        def save(words: str) -> float:
            began = time.monotonic()
            (counter / "src/lib.rs").write_text(blocks[1].replace("the count is", words))
            until("new code answers with the old state", lambda: site.call("show", "counter") == f"{words} 5")
            return time.monotonic() - began

        times = [save(f"at save {number} we have") for number in range(SAVES)]
        report.add_speed(f"from a save to the new answer, longest of {SAVES}", max(times), "s", 5)


def cluster_access(site: Site) -> None:
    site.run("topic", "create", "payments", "--partitions", "1")
    for task, expected in [
        ({"keys": "probe/a"}, "[false, true] three 0"),
        ({"keys": "other"}, "see module.allow.keys"),
        ({"publish": "payments"}, "'Ok': '0'"),
        ({"service": "other"}, "see module.allow.services"),
        ({"credit": ["ada", 50]}, "'Ok': '50'"),
    ]:
        expect(f"a plain actor does {task}", site.call({"probe": task}), expected)
    expect("a durable actor pays", site.account("ada", "pay", to="bob", cents=20, topic="payments"), "30")
    expect("its panic has the reason", site.account("ada", "pay", to="bob", cents=99, topic="payments"), "enoughmoney")
    expect("it needs grants", site.account("ada", "pay", to="bob", cents=1, topic="other"), "module.allow.topics")
    until("its message arrives", lambda: site.account("bob", "statement") == "[20,[20],false]")
    expect("only its first payment is stored", site.account("ada", "statement"), "[30,[50],false]")


def faults(site: Site, report: Report) -> None:
    for task, reason in [("loop", "longer than 1s"), ("panic", "on purpose"), ("grow", "more memory than 64MiB"), ("recurse", "stack")]:
        answers: list[object] = []
        done = threading.Thread(target=lambda task, answers: answers.append(site.call({"probe": task})), args=(task, answers))
        done.start()
        longest = 0.0
        while done.is_alive():
            began = time.monotonic()
            site.cluster.http.fetch("POST", "/api/durable/account/ada/statement", {})
            longest = max(longest, time.monotonic() - began)
        expect(f"{task} ends only its actor", answers, reason)
        report.add_speed(f"longest call of another actor during {task}", longest * 1000, "ms", 250)


def upgrades(site: Site) -> None:
    """Calls all ledgers again and again while their code changes."""
    rounds: list[Any] = []
    is_over = threading.Event()

    def call_all() -> None:
        while not is_over.is_set():
            rounds.append(site.call("round"))

    caller = threading.Thread(target=call_all, daemon=True)
    caller.start()
    for _ in range(UPGRADES):
        expect("an upgrade", site.apply("second"), "runs with 1 instance")
        expect("all have the second version", site.call("round"), [0, [0, ACTORS]])
        expect("so have durable actors", site.account("ada", "statement"), "[30,[50],true]")
        expect("a rollback", site.run("deploy", "roll-back", "ledger"), "runs with 1 instance")
        expect("all have the first version", site.call("round"), [0, [ACTORS, 0]])
    expect(f"all answered {len(rounds)} rounds in order", [one for one in rounds if one[0] or sum(one[1]) != ACTORS], [])
    expect("a version that crashes is rolled back", site.apply("broken"), "crashes have risen")
    is_over.set()
    caller.join()
    mistakes, (first, second) = site.call("round")
    expect(f"it has cost only canaries: {ACTORS - first}", (mistakes, second, ACTORS - first <= ACTORS // 10 + 1), (0, 0, True))


def ledgers(binary: str, directory: Path, report: Report) -> None:
    with dev(binary, directory, 1) as site:
        expect("the module is deployed", site.apply("first"), "version 1 runs")
        cluster_access(site)
        expect("another deployment runs", site.apply("first", "front"), "version 1 runs")
        expect("it calls the first by JSON and by message", site.call({"probe": {"service": "ledger"}}, "front"), {"Ok": "7 7"})
        site.run("deploy", "delete", "front")
        for _ in range(ACTORS // 500):
            started = site.call({"start": 500})
        expect("actors start", started, {"Ok": ACTORS})
        site.call({"remind": 8000})
        upgrades(site)
        expect("a timer has outlived an upgrade", site.run("deploy", "logs", "ledger", "--limit", "1000"), "got Timer(8000)")
        faults(site, report)
        expect("the instance has never restarted", site.run("deploy", "status", "ledger", "--output", "json"), '"restarts":0')


def main() -> int:
    binary, report = str(Path(sys.argv[1]).resolve()), Report()
    tools = subprocess.run([ROOT / "testbed/suites/modules/setup-wasm.sh"], check=True, stdout=subprocess.PIPE, text=True).stdout.strip()
    os.environ["PATH"] = f"{tools}:{os.environ['PATH']}"
    os.environ.pop("CARGO_TARGET_DIR", None)
    for part in (guide, ledgers):
        with tempfile.TemporaryDirectory() as directory:
            part(binary, Path(directory), report)
    return int(report.missed)


if __name__ == "__main__":
    sys.exit(main())
