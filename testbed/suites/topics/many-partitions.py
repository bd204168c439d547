#!/usr/bin/env python3
"""Measures three core nodes of its own with many partitions of three replicas, and exits with 1 if a target is missed.

    testbed/suites/topics/many-partitions.py [--bin target/release/tiebeam] [--partitions 4000]

Creates the partitions, waits until they are idle, kills a node, writes to each partition, starts the node again, and
deletes the topics. The targets are those for 4,000 partitions; with more, they grow in proportion.
"""
import argparse
import concurrent.futures
import dataclasses
import os
import pathlib
import re
import sys
import time
from collections.abc import Callable

from harness import waiting
from harness.dev_cluster import DevCluster, dev_cluster
from harness.endpoint import Endpoint
from harness.paths import ROOT
from harness.report import Report

TOPIC_PARTITIONS_MAX = 1_000
TARGET_PARTITIONS = 4_000
PATIENCE_S = 300
# Longer than the period of any regular work on a partition.
IDLE_S = 35
# The node's own groups, and the idle leaders that don't hibernate.
AWAKE_MAX = 20 + 64
KILLED = "core-3"


@dataclasses.dataclass(frozen=True)
class Node:
    pid: int
    http: Endpoint

    def replicas(self) -> dict[str, int]:
        """Returns the number of replicas in each state."""
        found = re.findall(r'^tiebeam_log_replicas\{state="(\w+)"\} (\d+)', self.http.text("/metrics"), re.M)
        return {state: int(count) for state, count in found}

    def awake_replicas(self) -> int:
        replicas = self.replicas()
        return sum(replicas.values()) - replicas["hibernating"]

    def is_ready_with(self, replicas: int) -> bool:
        """Returns whether the node has at least so many replicas, and each knows a leader."""
        try:
            return sum(self.replicas().values()) >= replicas and self.http.is_ready()
        except OSError:
            return False

    def megabytes(self, line: str) -> float:
        status = pathlib.Path(f"/proc/{self.pid}/status").read_text()
        return int(re.findall(line + r":\s+(\d+) kB", status)[0]) * 1024 / 1e6

    def cpu_seconds(self) -> float:
        fields = pathlib.Path(f"/proc/{self.pid}/stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def running(cluster: DevCluster) -> dict[str, Node]:
    return {name: Node(node.pid, Endpoint(node.address, timeout_s=PATIENCE_S)) for name, node in cluster.running().items()}


def until(what: str, condition: Callable[[], bool]) -> None:
    waiting.until(what, condition, PATIENCE_S, pause_s=0.5)


def write_everywhere(nodes: list[Node], topics: dict[str, int]) -> None:
    """Returns when each partition has acknowledged a record."""

    def write(number: int, topic: str) -> None:
        records = {"records": [{"partition": partition, "value": "a record"} for partition in range(topics[topic])]}
        node = nodes[number % len(nodes)]
        until(f"{topic} takes records", lambda: node.http.send("POST", f"/api/topics/{topic}/records", records)[0] == 200)

    with concurrent.futures.ThreadPoolExecutor(len(topics)) as pool:
        list(pool.map(write, range(len(topics)), topics))


def measure_idle(report: Report, state: str, nodes: list[Node]) -> None:
    """Reports the node that takes most."""
    until("the partitions hibernate", lambda: all(node.awake_replicas() <= AWAKE_MAX for node in nodes))
    before = [node.cpu_seconds() for node in nodes]
    time.sleep(IDLE_S)
    busy = max(node.cpu_seconds() - seconds for node, seconds in zip(nodes, before, strict=True))
    report.add(f"{state}: memory", max(node.megabytes("VmRSS") for node in nodes), "MB", 400)
    report.add(f"{state}: processor", busy / IDLE_S, "processors", 0.1)


def measure(cluster: DevCluster, partitions: int, report: Report) -> None:
    def are_ready(replicas: int) -> bool:
        nodes = running(cluster).values()
        return len(nodes) == 3 and all(node.is_ready_with(replicas) for node in nodes)

    until("the nodes start", lambda: are_ready(1))
    nodes = running(cluster)
    survivors = [node for name, node in nodes.items() if name != KILLED]
    starts = range(0, partitions, TOPIC_PARTITIONS_MAX)
    topics = {f"topic-{number}": min(TOPIC_PARTITIONS_MAX, partitions - start) for number, start in enumerate(starts)}
    report.add("without partitions: memory", max(node.megabytes("VmRSS") for node in nodes.values()), "MB")
    replicas = partitions + min(sum(node.replicas().values()) for node in nodes.values())

    began = time.monotonic()
    for topic, count in topics.items():
        survivors[0].http.fetch("PUT", f"/api/topics/{topic}", {"partitions": count, "replicas": 3})
    until("all partitions have leaders", lambda: are_ready(replicas))
    report.add(f"{partitions} partitions are created", time.monotonic() - began, "s", 60)
    began = time.monotonic()
    write_everywhere(survivors, topics)
    report.add("all take their first record", time.monotonic() - began, "s")
    measure_idle(report, "idle", list(nodes.values()))

    began = time.monotonic()
    cluster.dev("kill", KILLED)
    write_everywhere(survivors, topics)
    report.add("all take records after a node is killed", time.monotonic() - began, "s", 10)
    measure_idle(report, "idle without that node", survivors)

    began = time.monotonic()
    cluster.dev("start", KILLED)
    until("the node is back", lambda: are_ready(replicas))
    report.add("the node is back with all replicas", time.monotonic() - began, "s")
    began = time.monotonic()
    for topic in topics:
        survivors[0].http.fetch("DELETE", f"/api/topics/{topic}")
    report.add("all are deleted", time.monotonic() - began, "s")
    report.add("peak memory", max(node.megabytes("VmHWM") for node in survivors), "MB")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--bin", default=str(ROOT / "target/release/tiebeam"))
    parser.add_argument("--partitions", type=int, default=TARGET_PARTITIONS)
    arguments = parser.parse_args()
    if arguments.partitions < 1:
        parser.error("--partitions must be at least 1")
    report = Report(scale=max(1, arguments.partitions / TARGET_PARTITIONS))
    with dev_cluster(arguments.bin, cores=3, edges=0) as cluster:
        measure(cluster, arguments.partitions, report)
    return int(report.missed)


if __name__ == "__main__":
    sys.exit(main())
