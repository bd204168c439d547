#!/usr/bin/env python3
"""Installs three cores and two edges with the commands of docs/operations/install.md, and lets temporary edges come and go.

    testbed/suites/cluster/hosts-come-and-go.py [--bin target/release/tiebeam] [--edges 200] [--at-once 20] [--keep FOLDER]

Each host is a network namespace, so it needs root. Half of the temporary edges stop in order, and half are killed.
Exits with 1 unless each got an id of its own, and afterwards the members are five and `tiebeam qa` lists nothing.
The cores must also send no more than before, and their memory must not grow with the second half of the edges.
"""

import argparse
import concurrent.futures
import json
import re
import shutil
import signal
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from namespace_hosts import Host, Hosts, namespace_hosts

from harness.paths import ROOT
from harness.report import Report
from harness.waiting import until

MANUAL = ROOT / "docs/operations/install.md"
QUIET_S = 10
MEASURED_S = 20
# How long the cluster may take to even out its replicas, and to forget killed edges.
SETTLE_S = 600
# Idle traffic varies by a quarter between two measurements.
TRAFFIC_RATIO_MAX = 1.5
# The allocator's pages vary by this much.
MEMORY_NOISE_BYTES = 3e6
# An edge leaves about 8 kB in the recent log lines, the events and the Raft log, until those reach their limits.
MEMORY_PER_EDGE_BYTES_MAX = 20e3


@dataclass(frozen=True)
class Usage:
    """What an idle core takes, as the mean of all three."""

    sent_bytes_per_s: float
    memory_bytes: float


def manual_command(option: str) -> str:
    """Returns the command of the manual that starts a node with this option."""
    commands: list[str] = re.findall(r"^sudo tiebeam node start .*$", MANUAL.read_text(), re.MULTILINE)
    return next(command for command in commands if option in command.split())


def rows(host: Host, command: str) -> list[dict[str, Any]]:
    lines = host.run(f"tiebeam {command} --output json").splitlines()
    return [json.loads(line) for line in lines if line.startswith("{")]


def run_on_all(hosts: list[Host], commands: list[str]) -> list[str]:
    with concurrent.futures.ThreadPoolExecutor(len(hosts)) as pool:
        return list(pool.map(Host.run, hosts, commands))


def install(hosts: Hosts) -> list[Host]:
    """Runs one command on each of five hosts, and returns the cores."""
    first, *others = [hosts.create() for _ in range(5)]

    printed = first.run(manual_command("--new"))
    for_cores, for_edges = re.findall(r"^  (echo .*)$", printed, re.MULTILINE)
    for command in (for_cores, for_edges):
        if re.sub(r"(tiebeam2-\w+-)\S+", r"\1...", command) not in MANUAL.read_text():
            sys.exit(f"wrong: the manual shows another command than the first host prints:\n{printed}")

    run_on_all(others, [for_cores, for_cores, for_edges, for_edges])
    until(
        "all groups have three voters",
        lambda: {len(group["members"]) for group in rows(first, "cluster status")} == {3},
        SETTLE_S,
        pause_s=1,
        explain=lambda: first.run("tiebeam cluster status"),
    )
    print("right: five hosts took one command each, and all groups have three voters", flush=True)
    return [first, *others[:2]]


def come_and_go(hosts: Hosts, token: str, count: int) -> list[str]:
    """Lets `count` edges join at once, ends them, and returns their names."""
    edges = [hosts.create() for _ in range(count)]
    for edge in edges:
        (edge.folder / "token").write_text(token)

    command = re.sub(r"--token-file \S+", "--token-file /var/lib/token", manual_command("--temporary"))
    printed = run_on_all(edges, [command] * count)

    # The address decides, so that the halves are even also with an odd number at once.
    signals = [signal.SIGKILL if int(edge.address.split(".")[-1]) % 2 else signal.SIGTERM for edge in edges]
    with concurrent.futures.ThreadPoolExecutor(count) as pool:
        list(pool.map(Host.end_service, edges, signals))
    for edge in edges:
        hosts.destroy(edge)
        shutil.rmtree(edge.folder / "tiebeam")
    return [re.findall(r"this host is now (\S+)", output)[0] for output in printed]


def wait_until_well(cores: list[Host]) -> None:
    def is_well(core: Host) -> bool:
        members = rows(core, "cluster members")
        return len(members) == 5 and all(member["up"] for member in members) and "all is well" in core.attempt("tiebeam qa").stdout

    def explain() -> str:
        return "".join(core.attempt("tiebeam cluster members; tiebeam qa").stdout for core in cores)

    until("each core has five members, and qa lists nothing", lambda: all(map(is_well, cores)), SETTLE_S, pause_s=2, explain=explain)


def measure(cores: list[Host], when: str, report: Report) -> Usage:
    time.sleep(QUIET_S)
    sent_before = sum(core.sent_bytes() for core in cores)
    time.sleep(MEASURED_S)
    sent = sum(core.sent_bytes() for core in cores) - sent_before
    memory = sum(core.own_memory_bytes() for core in cores)

    usage = Usage(sent / MEASURED_S / len(cores), memory / len(cores))
    report.add(f"{when}: a core sends", usage.sent_bytes_per_s / 1e3, "kB/s")
    report.add(f"{when}: a core has", usage.memory_bytes / 1e6, "MB")
    return usage


def check_usage(before: Usage, halfway: Usage, after: Usage, later_edges: int) -> None:
    if after.sent_bytes_per_s > TRAFFIC_RATIO_MAX * before.sent_bytes_per_s:
        sys.exit(f"wrong: a core sends {after.sent_bytes_per_s / before.sent_bytes_per_s:.1f} times as much as before the edges")

    # The allocator keeps the pages that the first edges needed, so only the later ones show a leak.
    growth = after.memory_bytes - halfway.memory_bytes
    if growth > MEMORY_NOISE_BYTES + later_edges * MEMORY_PER_EDGE_BYTES_MAX:
        sys.exit(f"wrong: a core has grown by {growth / 1e6:.1f} MB with the last {later_edges} edges")


def check(hosts: Hosts, edges: int, at_once: int) -> None:
    report = Report()
    cores = install(hosts)
    wait_until_well(cores)
    before = measure(cores, "before", report)

    token = cores[1].run("tiebeam cluster token create --role edge").strip()
    names: list[str] = []

    def usage_after(total: int) -> Usage:
        while len(names) < total:
            names.extend(come_and_go(hosts, token, min(at_once, total - len(names))))
            print(f"{len(names)} edges have come and gone", flush=True)

        began = time.monotonic()
        wait_until_well(cores)
        report.add(f"{total} edges: five members and no problem after", time.monotonic() - began, "s")
        return measure(cores, f"{total} edges", report)

    later_edges = edges // 2
    halfway = usage_after(edges - later_edges)
    after = usage_after(edges)
    check_usage(before, halfway, after, later_edges)

    if len(set(names)) != edges:
        sys.exit(f"wrong: edges share an id: {sorted(names)}")

    secret = token.split("-")[3]
    if any(secret in core.journal() for core in cores):
        sys.exit("wrong: the log of a core has the token")
    print(f"right: {edges} edges had ids of their own, the members are five, and qa says that all is well")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--bin", type=Path, default=ROOT / "target/release/tiebeam")
    parser.add_argument("--edges", type=int, default=200, help="how many temporary edges come and go")
    parser.add_argument("--at-once", type=int, default=20, help="how many of them run at a time")
    parser.add_argument("--keep", type=Path, help="a new folder in which the files and logs of the hosts stay")
    arguments = parser.parse_args()
    if arguments.edges < 1 or arguments.at_once < 1:
        parser.error("--edges and --at-once must be at least 1")

    # So that the namespaces are deleted, too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with tempfile.TemporaryDirectory() as temporary:
        folder = (arguments.keep or Path(temporary)).resolve()
        folder.mkdir(exist_ok=arguments.keep is None)
        with namespace_hosts(folder, arguments.bin) as hosts:
            check(hosts, arguments.edges, arguments.at_once)


if __name__ == "__main__":
    main()
