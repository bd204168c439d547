"""Measures downloads from nginx on the edge to a core's host, through the cluster and over plain TCP."""

import contextlib
import dataclasses
import functools
import socket
import statistics
import threading
import time
from collections.abc import Iterator

from connection import Connection
from delays import CORES, EDGE, Delays, Link
from host import LOOPBACK, address
from load import Caller, run_for, time_ms
from machines import Machines
from nodes import INGRESS_PORT, ORIGIN_PORT, SERVE_FILES, Cluster
from origin import start_origin
from trial import Trial

from harness.endpoint import Endpoint, until_success
from harness.results import OURS

RECEIVER = CORES[0]
FILE_BYTES = {"16m": 16 << 20, "4m": 4 << 20, "1m": 1 << 20, "256k": 256 << 10}
SHARED_LINK_MB_PER_S = 12
# The time in which the competing flow fills the link's buffer.
HEAD_START_S = 1


def connect_to_files(trial: Trial) -> Connection:
    """Serves the files on the edge, and returns a connection over which the receiver can download them."""
    machines = trial.machines
    for name, size in FILE_BYTES.items():
        (machines.folder / name).write_bytes(bytes(size))

    if trial.who != OURS:
        start_origin(machines, EDGE)
        return Connection(machines.hosts[RECEIVER], ORIGIN_PORT, address(EDGE))

    cluster = Cluster(trial)
    program = {"command": [str(SERVE_FILES), str(machines.folder)], "protocol": "http"}
    placement = {"labels": {"role": "edge"}}
    cluster.deploy({"name": "files", "program": program, "placement": placement, "expose": {"paths": ["/"], "public": True}})

    ingress = Endpoint(f"{LOOPBACK}:{INGRESS_PORT}")
    with machines.hosts[RECEIVER].entered():
        until_success("the service answers", lambda: ingress.send("GET", "/"))
    return cluster.connect(RECEIVER, INGRESS_PORT)


def downloader(connection: Connection, name: str) -> Caller:
    return functools.partial(connection.fetch, "GET", f"/{name}")


def measure(trial: Trial) -> None:
    connection = connect_to_files(trial)

    def download_mb_per_s(name: str) -> float:
        return FILE_BYTES[name] / 1000 / time_ms(downloader(connection, name))

    trial.add("download_16m_first", "MB/s", download_mb_per_s("16m"))
    for name in ("16m", "1m", "256k"):
        trial.add(f"download_{name}", "MB/s", statistics.median(download_mb_per_s(name) for _ in range(3)))


def with_shared_link(delays: Delays) -> Delays:
    link = Link(delays.edge_ms, SHARED_LINK_MB_PER_S, buffer_ms=2 * delays.edge_ms)
    return dataclasses.replace(delays, exceptions={(RECEIVER, EDGE): link})


def measure_shared_link(trial: Trial) -> None:
    download = downloader(connect_to_files(trial), "4m")
    with competing_flow(trial.machines):
        time.sleep(HEAD_START_S)
        # Flows need many round trips to settle on their shares.
        timings = run_for(4 * trial.seconds, [download])
    trial.add("download_beside_tcp", "MB/s", timings.per_second * FILE_BYTES["4m"] / 1e6, SHARED_LINK_MB_PER_S / 2)


@contextlib.contextmanager
def competing_flow(machines: Machines) -> Iterator[None]:
    """Sends from the edge to the receiver with TCP Reno, which slows down only when the link's buffer overflows."""
    with machines.hosts[EDGE].entered():
        listener = socket.create_server((address(EDGE), 0))
    with listener:
        receiver = machines.hosts[RECEIVER].connect(listener.getsockname()[1], address(EDGE))
        sender, _ = listener.accept()
    sender.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, b"reno")
    block = bytes(256 << 10)

    def send() -> None:
        with sender, contextlib.suppress(ConnectionError):
            while True:
                sender.sendall(block)

    def receive() -> None:
        with receiver:
            while receiver.recv(len(block)):
                pass

    threads = [threading.Thread(target=send, daemon=True), threading.Thread(target=receive, daemon=True)]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        sender.shutdown(socket.SHUT_WR)
        for thread in threads:
            thread.join()
