"""Measures workers that take one job and acknowledge it."""

import functools
import math

from connection import Connection
from delays import EDGE
from load import Caller
from nodes import Cluster
from records import TOPIC, publisher
from trial import OPERATIONS_MIN, VALUE, Trial

from harness.endpoint import RequestError

QUEUE = f"/api/topics/{TOPIC}/queues/bench"
WORKERS = 32
JOBS_PER_REQUEST = 1000


def finish_job(connection: Connection) -> None:
    jobs = connection.call("POST", f"{QUEUE}/take?limit=1&wait_ms=10000", {})
    if not jobs:
        raise RequestError("a worker got no job")
    connection.call("POST", f"{QUEUE}/acknowledge", {"receipts": [job["receipt"] for job in jobs]})


def measure(trial: Trial) -> None:
    core_job_ms = 2 * trial.machines.delays.commit_ms
    edge_job_ms = 2 * trial.machines.delays.edge_commit_ms
    cluster = Cluster(trial)
    [leader] = cluster.create_topic(TOPIC)
    cluster.require(leader, "PUT", QUEUE, {})

    # These jobs suffice even if the workers of all three rows are as fast as possible.
    jobs = (WORKERS + 2) * (trial.seconds * 1000 / core_job_ms + OPERATIONS_MIN)
    publish = publisher(cluster.connect(leader), [VALUE] * JOBS_PER_REQUEST)
    for _ in range(math.ceil(jobs / JOBS_PER_REQUEST)):
        publish()

    def worker(node: int) -> Caller:
        return functools.partial(finish_job, cluster.connect(node))

    trial.measure_latency("queue_job_1", [worker(leader)], core_job_ms)
    trial.measure_latency("queue_job_edge_1", [worker(EDGE)], edge_job_ms)
    trial.measure_rate(f"queue_job_rate_edge_{WORKERS}", [worker(EDGE) for _ in range(WORKERS)], edge_job_ms)
