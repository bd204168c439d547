"""Starts cores with the command, and measures them. Each scenario has a new cluster."""

import contextlib
import dataclasses
import json
import os
import subprocess
import time
from collections.abc import Iterator
from unittest import mock

from peers import NGINX, SERVICE_CALL, nginx
from usage import own_memory_mb, usage_of
from wrk import KEYS, VALUE, WORKFLOW_CALLERS, Load

from harness.core_nodes import CoreNodes, core_nodes
from harness.endpoint import Endpoint
from harness.paths import ROOT
from harness.ports import free_address
from harness.results import Figure
from harness.waiting import until

MODULE = ROOT / "target/modules/first.wasm"
KAFKA_PYTHON = ROOT / "target/tools/kafka-clients/bin/python"
RECORDS = "/api/topics/bench/records"
WORKER_COUNTS = [1, 2, 8, 32]


@contextlib.contextmanager
def cluster(program: str, *sections: str) -> Iterator[CoreNodes]:
    """Starts one core for each text, which is added to its configuration."""
    ids = range(1, len(sections) + 1)
    with core_nodes(program, dict.fromkeys(ids, ""), ids) as cores:
        for core, text in zip(ids, sections, strict=True):
            cores.configure(core, text)
        cores.start(*ids)
        yield cores
        # An instrumented program writes its profile only when it ends in order.
        cores.stop(*ids)


def three_cores(program: str, sections: str = "") -> contextlib.AbstractContextManager[CoreNodes]:
    return cluster(program, sections, sections, sections)


def pids(cores: CoreNodes) -> list[int]:
    return [process.pid for process in cores.processes.values()]


def deploy(cores: CoreNodes, spec: object) -> None:
    cores.command(1).run("deploy", "apply", "-", stdin=json.dumps(spec))


def create_topic(cores: CoreNodes) -> str:
    """Creates a topic with one partition, and returns the address of its leader."""
    cores.require("PUT", "/api/topics/bench", {"partitions": 1, "replicas": 3})
    leader = until("the partition has a leader", lambda: cores.require("GET", "/api/topics/bench")["partitions"][0].get("leader"))
    return cores.address(leader)


def batch(size: int) -> str:
    return json.dumps({"records": [{"value": VALUE}] * size})


def keys(program: str, seconds: int) -> Iterator[Figure]:
    with three_cores(program) as cores:
        for first in KEYS[::50]:
            cores.require("POST", "/api/txn", {"then": [{"put": str(key), "value": VALUE} for key in range(first, first + 50)]})
        leader = next(group["leader"] for group in cores.replicas()[1] if group["name"] == "meta")
        follower = next(core for core in cores.serving if core != leader)
        write = Load("PUT", "/api/kv/$KEY", VALUE, expected="revision")
        read = Load("GET", "/api/kv/$KEY", expected=VALUE)
        for role, core in {"leader": leader, "follower": follower}.items():
            yield from write.measure(f"key_write_{role}", cores.address(core), pids(cores), seconds)
            yield from read.measure(f"key_read_{role}", cores.address(core), pids(cores), seconds)


def records(program: str, seconds: int) -> Iterator[Figure]:
    loads = {
        "record_publish_1": Load("POST", RECORDS, batch(1), expected="offset"),
        "record_publish_100": Load("POST", RECORDS, batch(100), expected="offset"),
        "record_read_100": Load("GET", f"{RECORDS}?partition=0&from=$KEY&limit=100", expected=VALUE),
    }
    with three_cores(program) as cores:
        leader = create_topic(cores)
        # The records that are read come first, so that their batches don't depend on the speed of publishing.
        for _ in range(KEYS.stop // 100 + 1):
            Endpoint(leader).call("POST", RECORDS, batch(100).encode())
        for row, load in loads.items():
            yield from load.measure(row, leader, pids(cores), seconds)


def queues(program: str, seconds: int) -> Iterator[Figure]:
    with three_cores(program) as cores:
        leader = create_topic(cores)
        cores.require("PUT", "/api/topics/bench/queues/bench", {})
        yield from Load("POST", RECORDS, batch(1), script="jobs.lua").measure("queue_job", leader, pids(cores), seconds)


def durable(program: str, seconds: int) -> Iterator[Figure]:
    with three_cores(program, "[services]\non_core = true\n") as cores:
        deploy(cores, {"name": "ledger", "count": 3, "module": {"file": str(MODULE), "allow": {"durable": ["account"]}}})
        cores.require("POST", "/api/durable/account/first/credit", {"cents": 1})
        load = Load("POST", "/api/durable/account/$KEY/credit", '{"cents": 1}')
        yield from load.measure("durable_call", cores.address(1), pids(cores), seconds)


@contextlib.contextmanager
def service(program: str) -> Iterator[tuple[CoreNodes, str, str]]:
    """Starts two cores and an instance. Yields the addresses of the ingress on the instance's node and on the other."""
    local = free_address()
    remote = free_address()
    host = f'[services]\nlisten = "{local}"\non_core = true\nallow_programs = ["{NGINX}"]\n'
    with cluster(program, host, f'[services]\nlisten = "{remote}"\n') as cores:
        instance = {"command": [NGINX, str(cores.folder)], "protocol": "http"}
        deploy(cores, {"name": "hello", "program": instance, "expose": {"paths": ["/hello"], "public": True}})
        until("the service answers", lambda: all(Endpoint(address).send("GET", "/hello")[0] == 200 for address in (local, remote)))
        yield cores, local, remote


def services(program: str, seconds: int) -> Iterator[Figure]:
    with service(program) as (cores, local, remote):
        yield from SERVICE_CALL.measure("service_local", local, pids(cores), seconds)
        yield from SERVICE_CALL.measure("service_remote", remote, pids(cores), seconds)


def workers(program: str, seconds: int) -> Iterator[Figure]:
    """Shows whether further threads make an operation dearer. With one caller, no batch hides their wake-ups."""
    key = Load("PUT", "/api/kv/$KEY", VALUE, expected="revision", callers=1)
    record = Load("POST", RECORDS, batch(1), expected="offset", callers=1)
    request = dataclasses.replace(SERVICE_CALL, callers=1)

    for count in WORKER_COUNTS:
        with mock.patch.dict(os.environ, TOKIO_WORKER_THREADS=str(count)):
            with three_cores(program) as cores:
                partition_leader = create_topic(cores)
                leader = next(group["leader"] for group in cores.replicas()[1] if group["name"] == "meta")
                yield from key.measure(f"key_with_{count}", cores.address(leader), pids(cores), seconds)
                yield from record.measure(f"record_with_{count}", partition_leader, pids(cores), seconds)

            with service(program) as (cores, local, _):
                yield from request.measure(f"request_with_{count}", local, pids(cores), seconds)


def workflows(program: str, seconds: int) -> Iterator[Figure]:
    """Runs five tasks that call nginx. `Pass` states have no result to commit, so they would be unfair to PostgreSQL."""
    with nginx() as (origin, _), cluster(program, f'[tasks]\nhosts = ["{origin}"]\n') as cores:
        task = {"Type": "Task", "Resource": f"http://{origin}/"}
        states: dict[str, object] = {f"Step{step}": {**task, "Next": f"Step{step + 1}"} for step in range(1, 5)}
        states["Step5"] = {**task, "End": True}
        cores.require("PUT", "/api/definitions/bench", {"StartAt": "Step1", "States": states})
        load = Load("PUT", "/api/workflows/$ID?definition=bench&wait_ms=30000", "{}", '"status":"completed"', WORKFLOW_CALLERS)
        yield from load.measure("workflow_tasks", cores.address(1), pids(cores), seconds)


def kafka(program: str, _seconds: int) -> Iterator[Figure]:
    address = free_address()
    steps = ["produce", "fetch", "produce_idempotent"]
    with cluster(program, f'[kafka]\nlisten = "{address}"\n'):
        printed = subprocess.check_output([KAFKA_PYTHON, ROOT / "testbed/bench/kafka/client.py", address, *steps], text=True)
    for step, rate in zip(steps, printed.split(), strict=True):
        yield Figure(f"kafka_{step}", "MB/s", float(rate))


def idle(program: str, seconds: int) -> Iterator[Figure]:
    """Waits until the work of the start has ended, and reports the highest figures among the cores."""
    settle_s = 7 * seconds
    watch_s = 3 * seconds
    with three_cores(program) as cores:
        time.sleep(settle_s)
        before = {pid: usage_of(pid) for pid in pids(cores)}
        time.sleep(watch_s)
        used = [usage_of(pid).since(earlier) for pid, earlier in before.items()]
        yield Figure("idle_own_memory", "MB", max(map(own_memory_mb, pids(cores))))
        yield Figure("idle_cpu", "%", 100 * max(usage.processor_s for usage in used) / watch_s)
        yield Figure("idle_wake_ups", "1/s", max(usage.wake_ups_by_thread.total() for usage in used) / watch_s)
