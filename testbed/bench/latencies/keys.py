"""Measures writes and linearizable reads of one key, beside etcd."""

import dataclasses
import functools

from delays import EDGE, Delays
from etcd import EtcdKeys
from load import Caller, running
from nodes import Cluster
from trial import VALUE, Trial

from harness.results import OURS

PATH = "/api/kv/key"


class TiebeamKeys:
    """Callers at the leader of the keys."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.leader = cluster.meta_leader()

    def writer(self) -> Caller:
        return self.writer_at(self.leader)

    def writer_at(self, node: int) -> Caller:
        return functools.partial(self.cluster.connect(node).fetch, "PUT", PATH, VALUE.encode())

    def reader(self) -> Caller:
        return functools.partial(self.cluster.connect(self.leader).fetch, "GET", PATH)


def start_store(trial: Trial) -> TiebeamKeys | EtcdKeys:
    return TiebeamKeys(Cluster(trial)) if trial.who == OURS else EtcdKeys(trial)


def measure(trial: Trial) -> None:
    delays = trial.machines.delays
    store = start_store(trial)
    writers = [store.writer() for _ in range(8)]
    readers = [store.reader() for _ in range(8)]

    trial.measure_latency("key_write_1", writers[:1], delays.commit_ms)
    trial.measure_latency("key_write_8", writers, delays.busy_commit_ms)
    trial.measure_latency("key_read_1", readers[:1], delays.core_ms)
    trial.measure_latency("key_read_8", readers, delays.core_ms)
    with running(writers, pause_ms=delays.commit_ms):
        trial.measure_latency("key_read_beside_writes", readers[:1], delays.core_ms)

    if isinstance(store, TiebeamKeys):
        trial.measure_latency("key_write_edge_8", [store.writer_at(EDGE) for _ in range(8)], delays.edge_commit_ms)


def with_instant_syncs(delays: Delays) -> Delays:
    return dataclasses.replace(delays, sync_ms=0)


def measure_instant_syncs(trial: Trial) -> None:
    """Shows whether appends wait for the answers to earlier ones, which a slow sync would hide."""
    store = start_store(trial)
    trial.measure_latency("key_write_instant_sync_8", [store.writer() for _ in range(8)], trial.machines.delays.core_ms)


def between_regions(delays: Delays) -> Delays:
    return dataclasses.replace(delays, core_ms=20, sync_ms=1)


def measure_regions(trial: Trial) -> None:
    delays = trial.machines.delays
    store = start_store(trial)
    for count in (8, 64):
        writers = [store.writer() for _ in range(count)]
        trial.measure_latency(f"key_write_regions_{count}", writers, delays.busy_commit_ms)
        trial.measure_rate(f"key_write_rate_regions_{count}", writers, delays.commit_ms)
        trial.measure_latency(f"key_read_regions_{count}", [store.reader() for _ in range(count)], delays.core_ms)
