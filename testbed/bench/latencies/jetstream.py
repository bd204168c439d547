"""Starts NATS JetStream on the three cores' hosts, and speaks as much of its protocol as a publisher needs."""

import functools
import json
import uuid
from typing import Any

from delays import CORES
from host import LOOPBACK, Host, address
from load import Caller
from trial import VALUE, Trial

from harness.endpoint import Endpoint, RequestError, until_success
from harness.paths import ROOT
from harness.waiting import until

NATS_SERVER = ROOT / "target/tools/nats-server/bin/nats-server"
CLIENT_PORT = 4222
ROUTE_PORT = 6222
MONITOR = Endpoint(f"{LOOPBACK}:8222")
STREAM = "bench"


class NatsConnection:
    """A connection to the server on `host`, with one request at a time."""

    def __init__(self, host: Host) -> None:
        self.socket = host.connect(CLIENT_PORT)
        self.reader = self.socket.makefile("rb")
        self.inbox = f"_INBOX.{uuid.uuid4().hex}"
        self.socket.sendall(f'CONNECT {{"verbose":false}}\r\nSUB {self.inbox} 1\r\n'.encode())

    def request(self, subject: str, body: str) -> Any:
        """Returns the decoded answer of a success, or raises `RequestError`."""
        self.socket.sendall(f"PUB {subject} {self.inbox} {len(body)}\r\n{body}\r\n".encode())
        answer = json.loads(self._read_message())
        if "error" in answer:
            raise RequestError(f"{subject}: {answer}")
        return answer

    def _read_message(self) -> bytes:
        while True:
            line = self.reader.readline()
            if line.startswith(b"MSG "):
                size = int(line.split()[-1])
                return self.reader.read(size + len(b"\r\n"))
            if line.startswith(b"PING"):
                self.socket.sendall(b"PONG\r\n")
            elif not line.startswith(b"INFO "):
                raise RequestError(f"nats-server sent {line!r}")


class JetStream:
    """A new cluster with one stream, which has three replicas and syncs each record."""

    def __init__(self, trial: Trial) -> None:
        self.machines = trial.machines
        for core in CORES:
            file = self.machines.folder / f"nats-{core}.conf"
            file.write_text(self._configuration(core))
            self.machines.start(f"nats-{core}", core, [NATS_SERVER, "--config", file])
        for core in CORES:
            with self.machines.hosts[core].entered():
                until_success("JetStream is ready", lambda: MONITOR.ask("GET", "/healthz"))

        self.leader = until("JetStream has created the stream", self._create_stream)

    def publisher(self) -> Caller:
        """Returns a caller at the stream's leader."""
        return functools.partial(NatsConnection(self.machines.hosts[self.leader]).request, STREAM, VALUE)

    def _create_stream(self) -> int | None:
        """Returns the stream's leader, or None while the servers haven't all reported to each other."""
        stream = {"name": STREAM, "subjects": [STREAM], "storage": "file", "num_replicas": len(CORES)}
        try:
            answer = NatsConnection(self.machines.hosts[CORES[0]]).request(f"$JS.API.STREAM.CREATE.{STREAM}", json.dumps(stream))
        except RequestError:
            return None
        return int(answer["cluster"]["leader"].removeprefix("nats-"))

    def _configuration(self, core: int) -> str:
        routes = json.dumps([f"nats://{address(other)}:{ROUTE_PORT}" for other in CORES if other != core])
        return f"""
            server_name: nats-{core}
            listen: "{LOOPBACK}:{CLIENT_PORT}"
            http: "{MONITOR.address}"
            jetstream {{ store_dir: "{self.machines.folder}/nats-{core}", sync_interval: always }}
            cluster {{ name: bench, listen: "{address(core)}:{ROUTE_PORT}", routes: {routes} }}
        """
