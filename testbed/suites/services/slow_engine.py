"""Makes the Docker Engine slow to remove containers, through a relay between the nodes and its socket."""

import contextlib
import socket
import socketserver
import tempfile
import threading
import time
from collections.abc import Iterator
from unittest import mock

ENGINE_SOCKET = "/var/run/docker.sock"
CHUNK_BYTES = 65536


def copy(source: socket.socket, sink: socket.socket, removal_delay_s: float) -> None:
    with contextlib.suppress(OSError):
        while chunk := source.recv(CHUNK_BYTES):
            if chunk.startswith(b"DELETE ") and b"/containers/" in chunk:
                time.sleep(removal_delay_s)
            sink.sendall(chunk)
        sink.shutdown(socket.SHUT_WR)


@contextlib.contextmanager
def slow_removals(delay_s: float) -> Iterator[None]:
    """Nodes that start within this context use the relay."""

    class Relay(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with socket.socket(socket.AF_UNIX) as engine:
                engine.connect(ENGINE_SOCKET)
                threading.Thread(target=copy, args=(self.request, engine, delay_s), daemon=True).start()
                copy(engine, self.request, 0)

    with tempfile.TemporaryDirectory() as folder, socketserver.ThreadingUnixStreamServer(f"{folder}/engine.sock", Relay) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, daemon=True).start()
        with mock.patch.dict("os.environ", TIEBEAM_SERVICES_DOCKER_SOCKET=f"{folder}/engine.sock"):
            try:
                yield
            finally:
                server.shutdown()
