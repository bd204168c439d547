"""Makes the Docker Engine slow, through a relay between the nodes and its socket."""

import contextlib
import dataclasses
import socket
import socketserver
import tempfile
import threading
import time
from collections.abc import Iterator
from unittest import mock

ENGINE_SOCKET = "/var/run/docker.sock"
CHUNK_BYTES = 65536


@dataclasses.dataclass
class Delays:
    """How long requests wait. A change applies to those that come later."""

    removal_s: float = 0
    # A node asks for the image before it starts or adopts a container.
    image_s: float = 0
    # Set when such a request has to wait.
    has_delayed_image: bool = False

    def hold(self, request: bytes) -> None:
        first_line = request.partition(b"\r\n")[0]
        if first_line.startswith(b"DELETE ") and b"/containers/" in first_line:
            time.sleep(self.removal_s)
        elif first_line.startswith(b"GET ") and b"/images/" in first_line:
            self.has_delayed_image = self.image_s > 0
            time.sleep(self.image_s)


def copy(source: socket.socket, sink: socket.socket, delays: Delays) -> None:
    with contextlib.suppress(OSError):
        while chunk := source.recv(CHUNK_BYTES):
            delays.hold(chunk)
            sink.sendall(chunk)
        sink.shutdown(socket.SHUT_WR)


@contextlib.contextmanager
def slow_engine(delays: Delays) -> Iterator[None]:
    """Nodes that start within this context use the relay."""

    class Relay(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with socket.socket(socket.AF_UNIX) as engine:
                engine.connect(ENGINE_SOCKET)
                threading.Thread(target=copy, args=(self.request, engine, delays), daemon=True).start()
                copy(engine, self.request, Delays())

    with tempfile.TemporaryDirectory() as folder, socketserver.ThreadingUnixStreamServer(f"{folder}/engine.sock", Relay) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, daemon=True).start()
        with mock.patch.dict("os.environ", TIEBEAM_SERVICES_DOCKER_SOCKET=f"{folder}/engine.sock"):
            try:
                yield
            finally:
                server.shutdown()
