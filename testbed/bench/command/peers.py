"""Starts and measures the systems beside which the command is measured."""

import base64
import contextlib
import json
import os
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from postgres import postgres
from wrk import KEYS, VALUE, WORKFLOW_CALLERS, Load

from harness.endpoint import Endpoint
from harness.ports import free_address, free_ports
from harness.results import Figure
from harness.waiting import until

NGINX = str(Path(__file__).resolve().with_name("nginx.sh"))
SERVICE_CALL = Load("GET", "/hello", expected="hello")


@contextlib.contextmanager
def running(*line: str, **variables: str) -> Iterator[int]:
    """Runs a server in a temporary folder, and yields its process id."""
    with tempfile.TemporaryDirectory(prefix="tiebeam-peer-") as folder:
        with subprocess.Popen(line, cwd=folder, env={"PATH": os.environ["PATH"], **variables}) as process:
            try:
                yield process.pid
            finally:
                process.kill()


@contextlib.contextmanager
def nginx(origin: str = "") -> Iterator[tuple[str, int]]:
    """Runs nginx, as a proxy if there is an origin. Yields its address and its process id."""
    [port] = free_ports(1)
    address = f"127.0.0.1:{port}"
    with running(NGINX, ".", PORT=str(port), ORIGIN=origin) as pid:
        until("nginx answers", Endpoint(address).is_ready)
        yield address, pid


def etcd_keys(seconds: int) -> Iterator[Figure]:
    peer_urls = {free_address(): f"http://{free_address()}" for _ in range(3)}
    members = ",".join(f"{address}={url}" for address, url in peer_urls.items())
    with contextlib.ExitStack() as stack:
        pids = []
        for address, url in peer_urls.items():
            options = [f"--name={address}", f"--initial-cluster={members}", "--logger=zap", "--log-outputs=etcd.log"]
            options += [f"--listen-client-urls=http://{address}", f"--advertise-client-urls=http://{address}"]
            options += [f"--listen-peer-urls={url}", f"--initial-advertise-peer-urls={url}"]
            pids.append(stack.enter_context(running("etcd", *options)))
        until("etcd is ready", lambda: all(Endpoint(address).ask("GET", "/health")[0] == 200 for address in peer_urls))
        leader = until("etcd has a leader", lambda: next(filter(leads_etcd, peer_urls), None))
        follower = next(address for address in peer_urls if address != leader)
        value = base64.b64encode(VALUE.encode()).decode()
        for first in KEYS[::50]:
            puts = [{"request_put": {"key": str(key), "value": value}} for key in range(first, first + 50)]
            Endpoint(leader).call("POST", "/v3/kv/txn", {"success": puts})
        write = Load("POST", "/v3/kv/put", json.dumps({"key": "$KEY", "value": value}), expected="revision")
        read = Load("POST", "/v3/kv/range", json.dumps({"key": "$KEY"}), expected=value)
        for role, address in {"leader": leader, "follower": follower}.items():
            yield from write.measure(f"key_write_{role}", address, pids, seconds)
            yield from read.measure(f"key_read_{role}", address, pids, seconds)


def leads_etcd(address: str) -> bool:
    status = Endpoint(address).call("POST", "/v3/maintenance/status", {})
    return bool(status.get("leader") == status["header"]["member_id"])


def nginx_services(seconds: int) -> Iterator[Figure]:
    with nginx() as (origin, _), nginx(origin) as (proxy, pid):
        for row in ("service_local", "service_remote"):
            yield from SERVICE_CALL.measure(row, proxy, [pid], seconds)


def postgres_workflows(seconds: int) -> Iterator[Figure]:
    with postgres() as server:
        rate, p50_ms, p99_ms = server.workflows(WORKFLOW_CALLERS, seconds)
    yield Figure("workflow_tasks", "ops/s", rate)
    yield Figure("workflow_tasks_p50", "ms", p50_ms)
    yield Figure("workflow_tasks_p99", "ms", p99_ms)


def disk_writes(_seconds: int) -> Iterator[Figure]:
    """Appends about as much as Kafka's client writes, and syncs after each MiB."""
    block = os.urandom(1 << 20)
    with tempfile.TemporaryFile(buffering=0) as file:
        began = time.monotonic()
        for _ in range(500):
            file.write(block)
            os.fdatasync(file)
        rate = file.tell() / 1e6 / (time.monotonic() - began)
    yield Figure("kafka_produce", "MB/s", rate)
    yield Figure("kafka_produce_idempotent", "MB/s", rate)
