"""Measures topics over HTTP: publishing beside JetStream, pages, large batches, and idle partitions."""

import base64
import functools
import json
import random
import statistics
import time
from collections.abc import Callable

from connection import Connection
from delays import EDGE
from jetstream import JetStream
from keys import TiebeamKeys
from load import Caller, run_for, running, time_ms
from nodes import Cluster
from trial import VALUE, Trial

TOPIC = "bench"
RECORDS = f"/api/topics/{TOPIC}/records"
BULK_BYTES = 200_000
# How many batches a producer may have in flight to one partition.
BATCHES_IN_FLIGHT = 5

LARGE_BATCH_BYTES = 950_000
# Without pauses, the large batches would be limited by the processors instead of the syncs.
LARGE_BATCH_PAUSE_MS = 100
# An idle partition quiesces after 5 s, and hibernates after 5 s more.
HIBERNATION_S = 13
# With so many idle partitions, each core leads more than the 64 that it keeps from hibernating.
CROWD_PARTITIONS = 240


def publisher(connection: Connection, values: list[str], partition: int = 0) -> Caller:
    """Returns a caller that publishes the values in one request."""
    body = json.dumps({"records": [{"partition": partition, "value": value} for value in values]})
    return functools.partial(connection.fetch, "POST", RECORDS, body.encode())


def random_values(total_bytes: int) -> list[str]:
    """Returns ten values that compress badly."""
    size = total_bytes // 10
    return [base64.b64encode(random.randbytes(size)).decode()[:size] for _ in range(10)]


def measure(trial: Trial) -> None:
    delays = trial.machines.delays
    cluster = Cluster(trial)
    [leader] = cluster.create_topic(TOPIC)
    measure_single_records(trial, lambda: publisher(cluster.connect(leader), [VALUE]))

    at_edge = [publisher(cluster.connect(EDGE), [VALUE]) for _ in range(8)]
    trial.measure_latency("record_publish_edge_8", at_edge, delays.edge_commit_ms)

    in_bulk = [publisher(cluster.connect(EDGE), random_values(BULK_BYTES)) for _ in range(16)]
    per_second = run_for(2 * trial.seconds, in_bulk).per_second
    bound_per_second = BATCHES_IN_FLIGHT * 1000 / delays.edge_commit_ms
    trial.add("record_bulk_edge_16", "MB/s", per_second * BULK_BYTES / 1e6, bound_per_second * BULK_BYTES / 1e6)

    measure_page(trial, cluster)


def measure_jetstream(trial: Trial) -> None:
    measure_single_records(trial, JetStream(trial).publisher)


def measure_single_records(trial: Trial, new_publisher: Callable[[], Caller]) -> None:
    """Measures clients without batches: each record has its own request and its own acknowledgement."""
    delays = trial.machines.delays
    publishers = [new_publisher() for _ in range(64)]
    trial.measure_latency("record_publish_1", publishers[:1], delays.commit_ms)
    trial.measure_latency("record_publish_8", publishers[:8], delays.busy_commit_ms)
    trial.measure_rate("record_publish_rate_64", publishers, delays.commit_ms)


def measure_page(trial: Trial, cluster: Cluster) -> None:
    """Reads the first ten records, which are small, from a partition that has many more."""
    delays = trial.machines.delays
    read = functools.partial(cluster.connect(EDGE).fetch, "GET", f"{RECORDS}?from=0&limit=10")
    trial.measure_latency("record_page_edge", [read], delays.edge_ms + delays.core_ms)

    edge = trial.machines.hosts[EDGE]
    before = edge.received_bytes()
    page = read()
    trial.add("record_page_edge_traffic", "kB", (edge.received_bytes() - before) / 1000, len(page) / 1000)


def measure_large_batches(trial: Trial) -> None:
    """Writes keys while eight partitions receive large batches, which share the log with them."""
    delays = trial.machines.delays
    cluster = Cluster(trial)
    leaders = cluster.create_topic(TOPIC, partitions=8)
    values = random_values(LARGE_BATCH_BYTES)
    publishers = [publisher(cluster.connect(leader), values, partition) for partition, leader in enumerate(leaders)]
    writer = TiebeamKeys(cluster).writer()

    with running(publishers, LARGE_BATCH_PAUSE_MS) as batches:
        writes = run_for(2 * trial.seconds, [writer])

    trial.add("key_write_beside_batches", "ms", statistics.median(writes.each_ms), delays.busy_commit_ms)
    trial.add("key_write_beside_batches_max", "ms", max(writes.each_ms))
    trial.add("record_large_batch_8", "ms", statistics.median(batches.each_ms), delays.busy_commit_ms)


def measure_waking(trial: Trial) -> None:
    """Publishes to idle partitions, one after the other; and again after many others have made their leaders hibernate."""
    cluster = Cluster(trial)
    leaders = cluster.create_topic(TOPIC, partitions=9)
    bound_ms = 2 * trial.machines.delays.commit_ms

    def publish_to_each() -> list[float]:
        return [time_ms(publisher(cluster.connect(leader), [VALUE], partition)) for partition, leader in enumerate(leaders)]

    publish_to_each()
    time.sleep(HIBERNATION_S)
    trial.add("record_publish_after_idle", "ms", statistics.median(publish_to_each()), bound_ms)

    cluster.create_topic("crowd", partitions=CROWD_PARTITIONS)
    time.sleep(2 * HIBERNATION_S)
    trial.add("record_publish_after_idle_among_many", "ms", statistics.median(publish_to_each()), bound_ms)
