"""A load balancer, and clients that use the chat of the examples as its page does."""

import asyncio
import contextlib
import dataclasses
import itertools
import json
from collections.abc import AsyncIterator, Mapping, Sequence

RETRY_PAUSE_S = 0.5
# A stream has a heartbeat every 10 s, and a call is tried for as long.
SILENCE_S = 25


async def balance(port: int, backends: Sequence[int]) -> asyncio.Server:
    """Passes each connection to the next backend, without looking at its health."""
    turns = itertools.cycle(backends)

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError), contextlib.closing(writer):
            while data := await reader.read(65536):
                writer.write(data)
                await writer.drain()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError, asyncio.CancelledError), contextlib.closing(writer):
            upstream_reader, upstream_writer = await asyncio.open_connection("127.0.0.1", next(turns))
            await asyncio.gather(copy(reader, upstream_writer), copy(upstream_reader, writer))

    return await asyncio.start_server(serve, "127.0.0.1", port, backlog=1024)


@contextlib.asynccontextmanager
async def request(port: int, line: str, headers: Mapping[str, str], body: str = "") -> AsyncIterator[tuple[int, asyncio.StreamReader]]:
    """Yields the status and the body. HTTP/1.0 has no chunks."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    with contextlib.closing(writer):
        fields = {"Host": "chat", "Content-Length": str(len(body.encode())), **headers}
        head = "".join(f"{name}: {value}\r\n" for name, value in fields.items())
        writer.write(f"{line} HTTP/1.0\r\n{head}\r\n{body}".encode())
        answer = await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), SILENCE_S)
        yield int(answer.split()[1]), reader


@dataclasses.dataclass
class Client:
    """Follows one room, and resumes after its last line."""

    name: str
    room: str
    site: int
    ingress: int
    token: str = ""
    position: str = "0"
    lines: list[str] = dataclasses.field(default_factory=list)
    moods: int = 0
    connections: int = 0

    async def follow(self) -> None:
        while True:
            with contextlib.suppress(OSError, EOFError):
                await self.read_stream()
            await asyncio.sleep(RETRY_PAUSE_S)

    async def read_stream(self) -> None:
        async with request(self.site, f"GET /token?room={self.room}&name={self.name}", {}) as (status, body):
            token = (await body.read()).decode()
        if status != 200:
            return
        self.token = token

        target = f"GET /.tiebeam/actors/room/{self.room}?token={token}"
        async with request(self.ingress, target, {"Last-Event-ID": self.position}) as (status, body):
            if status != 200:
                return
            self.connections += 1
            while True:
                text = await asyncio.wait_for(body.readuntil(b"\n\n"), SILENCE_S)
                self.handle(dict(line.split(": ", 1) for line in text.decode().strip("\n").split("\n")))

    def handle(self, event: Mapping[str, str]) -> None:
        if event.get("event") == "reset":
            self.lines.append("RESET")
        if "data" in event and "event" not in event:
            line = json.loads(event["data"])
            self.position = event["id"]
            self.lines.append(f"{line['from']}: {line['text']}")
            self.moods += line.get("mood") is not None

    async def post(self, arguments: Mapping[str, str]) -> None:
        """Repeats the post until it succeeds. Raises an error if the chat refuses it."""
        while True:
            headers = {"Authorization": f"Bearer {self.token}", "Idempotency-Key": arguments["text"]}
            with contextlib.suppress(OSError, EOFError):
                target = f"POST /.tiebeam/actors/room/{self.room}/post"
                async with request(self.ingress, target, headers, json.dumps(arguments)) as (status, body):
                    if status == 200:
                        return
                    if status != 503:
                        raise RuntimeError(f"the post {arguments} got the status {status}: {await body.read()!r}")
            await asyncio.sleep(RETRY_PAUSE_S)
