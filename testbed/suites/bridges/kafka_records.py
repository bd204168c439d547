"""Writes numbered records to a topic of Kafka's protocol all the time, and compares a copy with them."""

import collections
import contextlib
import itertools
import sys
import threading
import time
from collections.abc import Iterator
from typing import Any, NamedTuple

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition

from harness.report import Report
from harness.waiting import PATIENCE_S, follow

PARTITIONS = 3
SOURCE_HEADER = "tiebeam-source"
ITEM_HEADER = "tiebeam-item"
BURST, PAUSE_S = 30, 0.1
# How long a copy must stay unchanged at the end. A record that goes round in a loop comes back sooner.
QUIET_S = 3
FIRST_TIMESTAMP_MS = 1_700_000_000_000

# The name of a writer, and the number of its record.
Id = tuple[str, int]


class Record(NamedTuple):
    partition: int
    timestamp: int
    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, Any]]


def record(writer: str, number: int) -> Record:
    """Some records lack a key or a value. Equal keys are in all partitions, so a mirror can't choose by the key."""
    key = None if number % 7 == 0 else b"key-%d" % (number % 100)
    value = None if number % 11 == 0 else (b"%d" % number).ljust(100, b"\xff")
    headers = [("id", f"{writer}/{number}".encode()), ("twice", b"\x00\xff"), ("twice", None)]
    return Record(number % PARTITIONS, FIRST_TIMESTAMP_MS + number, key, value, headers)


def id_of(message: Any) -> Id:
    writer, number = dict(message.headers())["id"].decode().split("/")
    return writer, int(number)


def consumer(servers: str, group: str) -> contextlib.closing[Consumer]:
    settings = {"group.id": group, "enable.auto.commit": False, "auto.offset.reset": "earliest", "reconnect.backoff.max.ms": 1000}
    return contextlib.closing(Consumer({"bootstrap.servers": servers, "log_level": 0, **settings}))


def take(reader: Consumer, count: int = 10_000) -> list[Any]:
    """Leaves out the errors, by which a consumer reports brokers that are down."""
    return [message for message in reader.consume(count, 0.1) if message.error() is None]


class Writer(threading.Thread):
    """Writes a backlog at once, and then 300 records a second."""

    def __init__(self, servers: str, topic: str, name: str, backlog: int) -> None:
        super().__init__(name=name, daemon=True)
        settings = {"enable.idempotence": True, "queue.buffering.max.messages": 0, "reconnect.backoff.max.ms": 1000}
        self.producer, self.topic = Producer({"bootstrap.servers": servers, "log_level": 0, **settings}), topic
        self.sent, self.acknowledged, self.done = 0, 0, threading.Event()
        self.send(backlog)
        self.flush()
        self.start()

    def send(self, count: int) -> None:
        for number in range(self.sent, self.sent + count):
            self.producer.produce(self.topic, on_delivery=self.note, **record(self.name, number)._asdict())
        self.sent += count
        self.producer.poll(0)

    def note(self, error: object, _: object) -> None:
        self.acknowledged += error is None

    def run(self) -> None:
        while not self.done.wait(PAUSE_S):
            self.send(BURST)

    def flush(self) -> None:
        self.producer.flush(PATIENCE_S)
        if self.acknowledged != self.sent:
            sys.exit(f"wrong: only {self.acknowledged} of the {self.sent} records of {self.name} are acknowledged")

    def finish(self) -> set[Id]:
        """Returns all records that it has written."""
        self.done.set()
        self.join()
        self.flush()
        return {(self.name, number) for number in range(self.sent)}


class Copy:
    """Reads a topic as it grows."""

    def __init__(self, reader: Consumer, topic: str) -> None:
        self.reader, self.topic = reader, topic
        # The first copy of each record, in the order of arrival, with the headers that bridges have added.
        self.first: dict[Id, list[tuple[str, Any]]] = {}
        self.counts: collections.Counter[str] = collections.Counter()
        self.messages, self.changed, self.unmarked = 0, 0, 0
        partitions = reader.list_topics(topic, PATIENCE_S).topics[topic].partitions
        if len(partitions) != PARTITIONS:
            sys.exit(f"wrong: {topic} has {len(partitions)} partitions, not {PARTITIONS}")
        reader.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in partitions])

    def read(self) -> int:
        """Returns how many different records have arrived."""
        for message in take(self.reader):
            headers = [header for header in message.headers() if header[0] != ITEM_HEADER]
            own, added = ([header for header in headers if (header[0] == SOURCE_HEADER) == is_added] for is_added in (False, True))
            found = Record(message.partition(), message.timestamp()[1], message.key(), message.value(), own)
            writer, number = id_of(message)
            self.messages += 1
            self.changed += found != record(writer, number)
            if (writer, number) in self.first:
                self.unmarked += not added or added != self.first[writer, number]
            else:
                self.first[writer, number] = added
                self.counts[writer] += 1
        return len(self.first)

    def catch_up(self, writer: Writer) -> None:
        """Returns when records have arrived that aren't written yet, so the bridge is at work then."""

        def arrived() -> int:
            self.read()
            return self.counts[writer.name]

        follow(f"{self.topic} gets the records of {writer.name}", arrived, writer.sent + BURST)

    def check(self, report: Report, written: set[Id], duplicates_max: int | None = 0) -> None:
        follow(f"{self.topic} gets all records", self.read, len(written))
        deadline = time.monotonic() + QUIET_S
        while time.monotonic() < deadline:
            self.read()
        numbers: dict[tuple[str, int], list[int]] = {}
        for writer, number in self.first:
            numbers.setdefault((writer, number % PARTITIONS), []).append(number)
        report.add(f"  records in {self.topic}", len(written), "")
        report.add("    that are lost", len(written - self.first.keys()), "", 0)
        report.add("    that nobody has committed", len(self.first.keys() - written), "", 0)
        report.add("    that are changed", self.changed, "", 0)
        report.add("    that are out of order", sum(a > b for of in numbers.values() for a, b in itertools.pairwise(of)), "", 0)
        report.add("    duplicates", self.messages - len(self.first), "", duplicates_max)
        report.add("    duplicates that their header doesn't show", self.unmarked, "", 0)


@contextlib.contextmanager
def copy_of(servers: str, topic: str) -> Iterator[Copy]:
    with consumer(servers, "unused") as reader:
        yield Copy(reader, topic)
