"""Measures how fast a distant replica copies the records that it missed while its core was down."""

import dataclasses
import math
import time

from delays import CORES, Delays, Link
from load import call_together
from nodes import Cluster
from records import BULK_BYTES, RECORDS, TOPIC, publisher, random_values
from trial import VALUE, Trial

from harness.waiting import follow, until

*NEAR_CORES, DISTANT_CORE = CORES
GROUP = f"{TOPIC}/0"
PUBLISHERS = 15
# The replica misses this much for each second of a row.
MISSED_MB = 45
# More than a core receives while it starts and joins the cluster.
START_BYTES = 1_000_000
# The bound assumes that this much is in flight.
WINDOW_BYTES = 4 << 20


def with_distant_core(delays: Delays) -> Delays:
    return dataclasses.replace(delays, exceptions={(core, DISTANT_CORE): Link(delays.edge_ms) for core in NEAR_CORES})


def measure(trial: Trial) -> None:
    delays = trial.machines.delays
    cluster = Cluster(trial)
    cluster.create_topic(TOPIC)
    cluster.replica(DISTANT_CORE, GROUP)

    # The distant core may have been the leader.
    cluster.kill(DISTANT_CORE)
    cluster.require(NEAR_CORES[0], "POST", RECORDS, {"records": [{"value": VALUE}]})
    [leader] = cluster.leaders(TOPIC)

    publishers = [publisher(cluster.connect(leader), random_values(BULK_BYTES)) for _ in range(PUBLISHERS)]
    rounds = math.ceil(MISSED_MB * 1e6 * trial.seconds / (PUBLISHERS * BULK_BYTES))
    for _ in range(rounds):
        call_together(publishers)
    goal = cluster.replica(leader, GROUP)["applied"]

    host = trial.machines.hosts[DISTANT_CORE]
    before = host.received_bytes()
    cluster.start(DISTANT_CORE)
    until("the copy begins", lambda: host.received_bytes() > before + START_BYTES, pause_s=0.01)
    began = time.monotonic()
    follow("the replica catches up", lambda: cluster.replica(DISTANT_CORE, GROUP)["applied"], goal)
    elapsed_s = time.monotonic() - began

    copied_mb = (rounds * PUBLISHERS * BULK_BYTES - START_BYTES) / 1e6
    trial.add("replica_catch_up", "MB/s", copied_mb / elapsed_s, WINDOW_BYTES / 1000 / (delays.edge_ms + delays.sync_ms))
