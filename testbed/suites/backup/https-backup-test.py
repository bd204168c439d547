#!/usr/bin/env python3
"""Backs up a node while Kafka transactions run: encrypted, through a proxy, to an HTTPS server that fails for a minute.

    testbed/suites/backup/https-backup-test.py [--bin target/release/tiebeam] [--image IMAGE] [--previous BINARY] [--outage-s 60]

Each restored transaction must be whole, with its offset. A wrong key must give a clear error, a drill must leave the repository as it
is, and a backup of the previous release must restore. Exits with 1 otherwise.
It needs testbed/suites/backup/setup-s3.sh, openssl and the package confluent-kafka, and Docker for an image.
"""

import argparse
import collections
import concurrent.futures
import contextlib
import dataclasses
import json
import os
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from s3_front import NAME, Proxy, proxy_and_front
from s3_server import BUCKET, KEY_ID, S3, SECRET, s3_server

from harness.command import Command
from harness.core_nodes import CoreNodes, core_nodes
from harness.paths import ROOT
from harness.ports import free_address
from harness.waiting import PATIENCE_S, until

# Each producer has its own partition of `orders`, and writes to all partitions of the other topics.
PARTITIONS = range(3)
GROUP = "bank"
ZSTD_MAGIC = b"\x28\xb5\x2f\xfd"


def check(holds: object, what: str) -> None:
    if not holds:
        sys.exit(f"wrong: {what}")


@dataclasses.dataclass(frozen=True)
class Node:
    command: Command
    kafka: str

    def back_up(self) -> str:
        return str(json.loads(self.command.run("backup", "create", "--output", "json"))["backup"])

    def consumer(self) -> Consumer:
        return Consumer({"bootstrap.servers": self.kafka, "group.id": GROUP, "enable.auto.commit": False, "enable.partition.eof": True})


@dataclasses.dataclass(frozen=True)
class Site:
    """Starts new clusters of one core, from the image if there is one."""

    program: str
    image: str | None
    proxy: Proxy
    endpoint: str = f"https://{NAME}"

    @contextlib.contextmanager
    def node(self, prefix: str, key: str | None) -> Iterator[Node]:
        with core_nodes(self.program, {1: ""}, [1]) as nodes, contextlib.ExitStack() as stack:
            kafka = free_address()
            nodes.configure(1, f'[kafka]\nlisten = "{kafka}"\n[backup]\nlocation = "s3://{BUCKET}/{prefix}"\n')
            nodes.configure(1, f'endpoint = "{self.endpoint}"\naccess_key_id = "{KEY_ID}"\nsecret_access_key = "{SECRET}"\n')
            if key:
                nodes.configure(1, f'encryption_key = "{key}"\n')
            line = [*self.launcher(nodes, stack), "node", "run", "--config", str(nodes.file(1))]
            log = nodes.folder / "1.log"
            nodes.processes[1] = subprocess.Popen(line, stdout=stack.enter_context(log.open("w")), stderr=subprocess.STDOUT)
            until("the node is ready", nodes.http(1).is_ready, explain=log.read_text)
            yield Node(dataclasses.replace(nodes.command(1), timeout_s=300), kafka)
            check(not any(secret and secret in log.read_text() for secret in (SECRET, key)), "the log shows a secret")

    def launcher(self, nodes: CoreNodes, stack: contextlib.ExitStack) -> list[str]:
        authority = self.proxy.front.authority
        variables = [f"https_proxy=http://127.0.0.1:{self.proxy.server_port}", f"SSL_CERT_FILE={authority}"]
        if not self.image:
            return ["env", "-i", *variables, self.program]
        folder = nodes.folder
        # The image has its own value, which would override the file.
        variables.append(f"TIEBEAM_LISTEN_HTTP={nodes.address(1)}")
        stack.callback(subprocess.run, ["docker", "rm", "--force", "--volumes", folder.name], capture_output=True)
        options = [f"--name={folder.name}", "--network=host", f"--user={os.getuid()}:{os.getgid()}", "--pull=never"]
        options += [f"--volume={path}:{path}" for path in (folder, authority)]
        return ["docker", "run", *options, *(f"--env={variable}" for variable in variables), self.image]


class Transfers:
    """Commits transactions. Each writes to all partitions of `entries`, sets a key of `balances`, and moves the group by one order."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.committed = [0 for _ in PARTITIONS]
        self.longest_commit_s = 0.0
        self.stopping = threading.Event()

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        for topic in (["orders"], ["entries"], ["balances", "--compact"]):
            self.node.command.run("topic", "create", *topic, "--partitions", str(len(PARTITIONS)))
        with concurrent.futures.ThreadPoolExecutor(len(PARTITIONS)) as pool:
            producers = [pool.submit(self.produce, own) for own in PARTITIONS]
            try:
                until("transactions commit", lambda: min(self.committed) >= 20)
                yield
            finally:
                self.stopping.set()
                for producer in producers:
                    producer.result()

    def produce(self, own: int) -> None:
        orders = Producer({"bootstrap.servers": self.node.kafka})
        producer = Producer({"bootstrap.servers": self.node.kafka, "transactional.id": f"transfer-{own}"})
        producer.init_transactions(PATIENCE_S)
        with contextlib.closing(self.node.consumer()) as consumer:
            group = consumer.consumer_group_metadata()
        while not self.stopping.is_set():
            number = self.committed[own] + 1
            orders.produce("orders", "order", partition=own)
            orders.flush(PATIENCE_S)
            producer.begin_transaction()
            for partition in PARTITIONS:
                producer.produce("entries", str(number), str(own), partition=partition)
            producer.produce("balances", str(number), str(own), partition=own)
            producer.send_offsets_to_transaction([TopicPartition("orders", own, number, f"after {number}")], group, PATIENCE_S)
            began = time.monotonic()
            producer.commit_transaction(PATIENCE_S)
            self.longest_commit_s = max(self.longest_commit_s, time.monotonic() - began)
            self.committed[own] = number


def read_numbers(consumer: Consumer, topic: str, partition: int) -> dict[int, list[int]]:
    """Returns the committed numbers of each producer."""
    consumer.assign([TopicPartition(topic, partition, 0)])
    numbers: dict[int, list[int]] = collections.defaultdict(list)
    while (record := consumer.poll(PATIENCE_S)) is not None:
        if error := record.error():
            check(error.code() == KafkaError._PARTITION_EOF, f"{topic} can't be read: {error}")
            return numbers
        numbers[int(record.key() or b"")].append(int(record.value() or b""))
    sys.exit(f"wrong: partition {partition} of {topic} has no end")


def check_whole(node: Node, acknowledged: list[int]) -> int:
    """Checks that the offsets and all partitions have the same transactions, and returns their number."""
    with contextlib.closing(node.consumer()) as consumer:
        offsets = consumer.committed([TopicPartition("orders", own) for own in PARTITIONS], PATIENCE_S)
        entries = [read_numbers(consumer, "entries", partition) for partition in PARTITIONS]
        for own, saved in enumerate(offsets):
            what = f"producer {own} has the offset {saved.offset}"
            check(saved.offset >= acknowledged[own], f"{what}, but had committed {acknowledged[own]} before the backup")
            check(saved.metadata == f"after {saved.offset}", f"{what} with the metadata {saved.metadata!r}")
            for found in entries:
                check(found[own] == list(range(1, saved.offset + 1)), f"{what}, but {len(found[own])} entries up to {found[own][-1:]}")
            balance = read_numbers(consumer, "balances", own)[own][-1:]
            check(balance == [saved.offset], f"{what}, but the balance {balance}")
        return sum(saved.offset for saved in offsets)


def back_up_transactions(site: Site, key: str, outage_s: float) -> dict[str, list[int]]:
    """Returns three backups, each with the commits that were acknowledged before it. The first one meets the outage."""
    backups = {}
    with site.node("current", key) as node:
        transfers = Transfers(node)
        with transfers.running():
            site.proxy.front.outage_s = outage_s
            for _ in range(3):
                acknowledged = list(transfers.committed)
                backups[node.back_up()] = acknowledged
    check(site.proxy.front.refused, "the backup has met no outage")
    print(f"right: {site.proxy.front.refused} requests failed in {outage_s} s; the longest commit took {transfers.longest_commit_s:.2f} s")
    return backups


def check_current(site: Site, s3: S3, outage_s: float) -> None:
    key, wrong_key = (Command(site.program).run("backup", "keygen").strip() for _ in range(2))
    backups = back_up_transactions(site, key, outage_s)
    packs = s3.sizes("current/packs/")
    check(packs and not any(s3.request("GET", name).startswith(ZSTD_MAGIC) for name in packs), "a pack isn't encrypted")
    objects = s3.sizes("current/")
    with site.node("current", wrong_key) as node:
        refusal = node.command.attempt("backup", "restore", min(backups))
        check(refusal.returncode == 1 and "is encrypted with key" in refusal.stdout, f"a wrong key gives: {refusal.stdout}")
        print(f"right: a wrong key gives: {refusal.stdout.strip()}")
    for backup, acknowledged in backups.items():
        with site.node("current", key) as node:
            node.command.run("backup", "restore", backup, "--drill")
            print(f"right: backup {backup} has {check_whole(node, acknowledged)} whole transactions, and no part of another")
    check(s3.sizes("current/") == objects, "a drill has changed the repository")


def check_previous(site: Site, s3: S3, program: str) -> None:
    with Site(program, None, site.proxy, f"http://{s3.host}").node("previous", None) as node:
        node.command.run("kv", "put", "greeting", "hello")
        transfers = Transfers(node)
        # A release before cluster version 4 may divide a transaction, so they end before its backup.
        with transfers.running():
            pass
        backup = node.back_up()
    with site.node("previous", None) as node:
        node.command.run("backup", "restore", backup)
        check(node.command.run("kv", "get", "greeting").strip() == "hello", "a key of the previous release is missing")
        print(f"right: the backup of the previous release has {check_whole(node, transfers.committed)} whole transactions")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--bin", default=str(ROOT / "target/release/tiebeam"), help="runs the commands, and the nodes without --image")
    parser.add_argument("--image", help="a local image that runs the nodes, in the host's network")
    parser.add_argument("--previous", help="the program of an earlier release, whose backup must restore")
    parser.add_argument("--outage-s", type=float, default=60)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, s3_server() as s3, proxy_and_front(s3.host, Path(folder)) as proxy:
        site = Site(args.bin, args.image, proxy)
        if args.previous:
            check_previous(site, s3, args.previous)
        check_current(site, s3, args.outage_s)


if __name__ == "__main__":
    main()
