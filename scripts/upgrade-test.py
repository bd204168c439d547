#!/usr/bin/env python3
"""Upgrades three cores under load: two of them, back again, all of them, and then the cluster's version.

Keys, records and workflows are written all the time. While the cores differ, each program must elect the other, also in
groups that hibernate. The exit status is 0 only if everything that was acknowledged is there, the replicas of each group
have equal states, and the old program is refused after the version was raised.
"""

import argparse
import re
import signal
import time
from concurrent.futures import ThreadPoolExecutor

from harness.command import Command
from harness.core_nodes import CoreNodes, core_nodes
from harness.ledger import Ledger
from harness.waiting import PATIENCE_S, until

CORES = (1, 2, 3)
BUSY_PARTITIONS = 3
# So many idle leaders of a core don't hibernate. Each core leads more than that.
IDLE_LEADERS_MAX = 64
IDLE_PARTITIONS = len(CORES) * (IDLE_LEADERS_MAX + 6)
# With `meta`, the partitions of workflows, and the two topics of events.
GROUPS = 1 + 16 + 2 + BUSY_PARTITIONS + IDLE_PARTITIONS


class IdleTopic:
    """A topic that is written so rarely that its groups hibernate in between."""

    def __init__(self, nodes: CoreNodes) -> None:
        self.nodes = nodes
        self.written: set[str] = set()
        nodes.require("PUT", "/api/topics/idle", {"partitions": IDLE_PARTITIONS})

    def wait_for_hibernation(self) -> None:
        def hibernates(core: int) -> bool:
            metrics = self.nodes.http(core).text("/metrics")
            count = re.search(r'^tiebeam_log_replicas\{state="hibernating"\} (\d+)', metrics, re.MULTILINE)
            return count is not None and int(count[1]) >= IDLE_PARTITIONS - IDLE_LEADERS_MAX

        until("the idle groups hibernate", lambda: all(hibernates(core) for core in self.nodes.serving))

    def write(self) -> None:
        for partition in range(IDLE_PARTITIONS):
            value = str(len(self.written))
            self.nodes.require("POST", "/api/topics/idle/records", {"records": [{"partition": partition, "value": value}]})
            self.written.add(value)

    def check(self) -> None:
        records = self.nodes.require("GET", "/api/topics/idle/records?from=beginning&limit=10000")["records"]
        lost = self.written - {record["value"] for record in records}
        assert not lost, f"records of the idle topic are lost: {lost}"


def replace(nodes: CoreNodes, cores: tuple[int, ...], program: str) -> None:
    for core in cores:
        # Clients go on using the core while it stops and starts.
        nodes.processes[core].terminate()
        nodes.processes[core].wait(PATIENCE_S)
        nodes.start(core, program=program)
        time.sleep(2)


def hand_over(nodes: CoreNodes, leader: int, successor: int) -> None:
    def successor_leads_all() -> bool:
        nodes.ask(leader, "POST", "/api/hand-over")
        replicas = nodes.replicas().get(successor, [])
        return len(replicas) == GROUPS and all(replica["leader"] == successor for replica in replicas)

    until(f"core {successor} leads all groups", successor_leads_all)


def elect_across_programs(nodes: CoreNodes, idle: IdleTopic, program: str) -> None:
    """Kills core 1, which runs `program` as core 2 does. Each election then needs the votes of both programs."""
    idle.wait_for_hibernation()
    nodes.stop(1, by=signal.SIGKILL)
    idle.write()

    for leader, successor in ((2, 3), (3, 2)):
        hand_over(nodes, leader, successor)
        idle.write()

    nodes.start(1, program=program)


def replicas_are_equal(nodes: CoreNodes) -> bool:
    # Each request adds an event to one of the groups, so those of the last round must land first, and all cores are asked at once.
    time.sleep(1)
    with ThreadPoolExecutor(len(CORES)) as pool:
        answers = list(pool.map(lambda core: nodes.ask(core, "POST", "/api/upgrade/checksums"), CORES))
    return all(answer == answers[0] for answer in answers) and answers[0][0] == 200 and len(answers[0][1]) == GROUPS


def upgrade(nodes: CoreNodes, old: str, new: str) -> None:
    nodes.start(*CORES, program=old)
    ledger = Ledger(nodes, partitions=BUSY_PARTITIONS)
    idle = IdleTopic(nodes)
    status, view = nodes.ask(1, "GET", "/api/upgrade")
    # A release that lacks this route has version 2.
    old_version = view["version"] if status == 200 else 2

    replace(nodes, (1, 2), new)
    status, refusal = nodes.ask(1, "POST", "/api/upgrade/finalize")
    assert status == 409 and "core 3" in refusal["detail"], refusal
    print(f"two cores are upgraded: {refusal['detail']}")
    elect_across_programs(nodes, idle, new)
    print("each program has elected the other")

    replace(nodes, (1, 2), old)
    idle.write()
    print("both went back")

    replace(nodes, (3,), new)
    elect_across_programs(nodes, idle, old)
    print("one core is upgraded, and each program has elected the other")

    replace(nodes, (1, 2), new)
    assert nodes.ask(1, "GET", "/api/upgrade")[1]["version"] == old_version
    print(Command(new).run("upgrade", "finalize", "--node", nodes.address(2)), end="")
    time.sleep(3)

    ledger.check()
    idle.check()
    until("replicas have equal states", lambda: replicas_are_equal(nodes))
    print(f"the three replicas of each of the {GROUPS} groups have equal states")

    nodes.stop(3)
    nodes.launch(3, old)
    assert nodes.processes[3].wait(PATIENCE_S) != 0
    print("the old program refuses the data directory now")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--old", required=True, help="the program of the previous release")
    parser.add_argument("--new", required=True, help="the program to upgrade to")
    arguments = parser.parse_args()
    with core_nodes(arguments.old, dict.fromkeys(CORES, ""), founders=CORES) as nodes:
        upgrade(nodes, arguments.old, arguments.new)


if __name__ == "__main__":
    main()
