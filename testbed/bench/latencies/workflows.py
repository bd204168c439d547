"""Measures workflows of five tasks that call nginx, and calls to durable actors in a module."""

import functools
import random
import statistics
import uuid

from connection import Connection
from delays import CORES, EDGE, HOSTS
from host import LOOPBACK
from load import Caller, run_for
from nodes import ORIGIN_PORT, Cluster
from origin import start_origin
from trial import Trial

from harness.endpoint import RequestError

TASKS = 5
# The start and the end are committed too.
COMMITS = TASKS + 2
ACCOUNTS = 1000
CREDIT = {"cents": 1}


def definition() -> object:
    task = {"Type": "Task", "Resource": f"http://{LOOPBACK}:{ORIGIN_PORT}/"}
    states: dict[str, object] = {f"Step{step}": {**task, "Next": f"Step{step + 1}"} for step in range(1, TASKS)}
    states[f"Step{TASKS}"] = {**task, "End": True}
    return {"StartAt": "Step1", "States": states}


def run_workflow(connection: Connection) -> None:
    answer = connection.call("PUT", f"/api/workflows/{uuid.uuid4().hex}?definition=bench&wait_ms=30000", {})
    if answer["status"] != "completed":
        raise RequestError(f"a workflow didn't complete: {answer}")


def measure(trial: Trial) -> None:
    delays = trial.machines.delays
    cluster = Cluster(trial)
    for host in HOSTS:
        start_origin(trial.machines, host)
    cluster.require(CORES[0], "PUT", "/api/definitions/bench", definition())

    def caller(node: int) -> Caller:
        return functools.partial(run_workflow, cluster.connect(node))

    # A workflow's id selects its partition, so only many of them wake all partitions.
    callers = [caller(CORES[0]) for _ in range(16)]
    run_for(trial.seconds / 2, callers)

    # Most partitions have their leader on another core than the caller's.
    trial.measure_latency("workflow_1", callers[:1], delays.core_ms + COMMITS * delays.commit_ms)
    trial.measure_latency("workflow_16", callers, delays.core_ms + COMMITS * delays.busy_commit_ms)
    trial.measure_latency("workflow_edge_1", [caller(EDGE)], delays.edge_ms + COMMITS * delays.commit_ms)


def credit_account(connection: Connection) -> None:
    connection.call("POST", f"/api/durable/account/{random.randrange(ACCOUNTS)}/credit", CREDIT)


def measure_durable(trial: Trial) -> None:
    """Calls from a core, while all four nodes have the module."""
    delays = trial.machines.delays
    cluster = Cluster(trial)
    cluster.deploy({"name": "ledger", "count": len(HOSTS), "module": {"file": str(trial.module), "allow": {"durable": ["account"]}}})
    cluster.require(CORES[0], "POST", "/api/durable/account/first/credit", CREDIT)

    callers = [functools.partial(credit_account, cluster.connect(CORES[0])) for _ in range(16)]
    run_for(trial.seconds / 2, callers)

    # The median would hide a minority of calls that run on the edge.
    timings = run_for(2 * trial.seconds, callers[:1])
    trial.add("durable_call_mean", "ms", statistics.mean(timings.each_ms), delays.core_ms + delays.commit_ms)
