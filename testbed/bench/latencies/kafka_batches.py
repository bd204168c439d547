"""Measures Kafka's listener with small batches, of which several must be in flight."""

import math
import subprocess

from delays import CORES
from host import address
from machines import HERE
from nodes import KAFKA_PORT, Cluster
from trial import Trial

from harness.paths import ROOT

KAFKA_PYTHON = ROOT / "target/tools/kafka-clients/bin/python"
# The bound assumes five batches of 16 kB in flight to each broker, as with Java's client.
IN_FLIGHT_KB = 5 * 16


def measure(trial: Trial) -> None:
    delays = trial.machines.delays
    cluster = Cluster(trial)

    def produce(partitions: int, records: int) -> float:
        topic = f"bench-{partitions}"
        leader = cluster.create_topic(topic, partitions)[0]
        arguments = [f"{address(leader)}:{KAFKA_PORT}", topic, str(partitions), str(records)]
        with trial.machines.hosts[leader].entered():
            return float(subprocess.check_output([KAFKA_PYTHON, HERE / "kafka_producer.py", *arguments]))

    one_leader = produce(partitions=1, records=math.ceil(300 * trial.seconds))
    trial.add("kafka_partitions_1", "MB/s", one_leader, IN_FLIGHT_KB / delays.busy_commit_ms)

    all_leaders = produce(partitions=24, records=math.ceil(750 * trial.seconds))
    trial.add("kafka_partitions_24", "MB/s", all_leaders, len(CORES) * IN_FLIGHT_KB / (delays.core_ms + delays.busy_commit_ms))
