"""A mock node for the tests of the clients, and fixtures that run each test with both clients."""

import asyncio
import contextlib
import http.server
import inspect
import json
import socket
import threading
from dataclasses import dataclass
from urllib.parse import parse_qsl

import pytest

from tiebeam.client import AsyncClient, AsyncFollower, AsyncKeys, AsyncQueue, AsyncWorkflowHandle, Client

STREAM_HEAD = b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\ntransfer-encoding: chunked\r\n\r\n"


@dataclass
class Received:
    method: str
    path: str
    query: dict
    headers: dict
    body: bytes
    client_port: int


@dataclass
class Reply:
    """Bytes to send, and what follows: the next request, a close, or silence."""

    data: bytes
    then: str = "keep"


DROP = Reply(b"", "close")
SILENCE = Reply(b"", "silence")


def answer(value, status=200, headers="", then="keep"):
    body = json.dumps(value).encode()
    head = f"HTTP/1.1 {status} X\r\ncontent-type: application/json\r\n{headers}content-length: {len(body)}\r\n\r\n"
    return Reply(head.encode() + body, then)


def problem(status, detail, headers="", **members):
    return answer({"detail": detail, **members}, status, headers)


def stream(text, then="close"):
    data = text.encode()
    return Reply(STREAM_HEAD + b"%x\r\n%s\r\n" % (len(data), data), then)


class MockNode(http.server.ThreadingHTTPServer):
    """Gives its replies in order, and repeats the last one. A reply may be a function of the request."""

    request_queue_size = 512

    def __init__(self, replies, tls=None):
        super().__init__(("127.0.0.1", 0), _Handler)
        if tls is not None:
            self.socket = tls.wrap_socket(self.socket, server_side=True)

        self.url = f"{'http' if tls is None else 'https'}://127.0.0.1:{self.server_port}"
        self.replies = list(replies)
        self.requests = []
        self.closes = threading.Semaphore(0)
        threading.Thread(target=self.serve_forever, args=[0.005], daemon=True).start()

    def server_bind(self):
        # The base class looks up the name of the host.
        self.socket.bind(self.server_address)
        self.server_port = self.socket.getsockname()[1]

    def shutdown_request(self, request):
        super().shutdown_request(request)
        self.closes.release()


class _Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def handle(self):
        with contextlib.suppress(OSError):
            super().handle()

    def reply(self):
        path, _, query = self.path.partition("?")
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        request = Received(self.command, path, dict(parse_qsl(query)), dict(self.headers), body, self.client_address[1])
        self.server.requests.append(request)

        replies = self.server.replies
        reply = replies.pop(0) if len(replies) > 1 else replies[0]
        if callable(reply):
            reply = reply(request)

        self.wfile.write(reply.data)
        if reply.then == "silence":
            self.rfile.read()
        self.close_connection = reply.then != "keep"

    do_GET = do_PUT = do_POST = do_DELETE = reply


class Awaited:
    """Gives an async client, and what it returns, the surface of the blocking one."""

    def __init__(self, runner, target):
        self._runner = runner
        self._target = target

    def __getattr__(self, name):
        member = getattr(self._target, "aclose" if name == "close" else name)
        if not callable(member):
            return self._finish(member)
        if name == "actor":
            return lambda *arguments, **named: Awaited(self._runner, member(*arguments, **named))
        return lambda *arguments, **named: self._finish(member(*arguments, **named))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def __iter__(self):
        return self

    def __next__(self):
        try:
            return self._runner.run(self._target.__anext__())
        except StopAsyncIteration:
            raise StopIteration from None

    def _finish(self, value):
        if isinstance(value, AsyncFollower):
            value = value.__aenter__()
        if inspect.iscoroutine(value):
            value = self._runner.run(value)

        has_async_methods = isinstance(value, AsyncFollower | AsyncKeys | AsyncQueue | AsyncWorkflowHandle)
        return Awaited(self._runner, value) if has_async_methods else value


@pytest.fixture(params=["blocking", "async"], name="connect")
def connect_fixture(request):
    """Makes clients of one kind, and closes them after the test."""
    with asyncio.Runner() as runner, contextlib.ExitStack() as clients:

        def connect(*arguments, **named):
            if request.param == "blocking":
                return clients.enter_context(Client(*arguments, **named))
            return clients.enter_context(Awaited(runner, AsyncClient(*arguments, **named)))

        yield connect


@pytest.fixture(name="mock")
def mock_fixture():
    """Starts mock nodes, and stops them after the test."""
    nodes = []

    def start(*replies, tls=None):
        nodes.append(MockNode(replies, tls))
        return nodes[-1]

    yield start
    for node in nodes:
        node.shutdown()
        node.server_close()


@pytest.fixture(name="dead_url")
def dead_url_fixture():
    """An address that refuses connections. Its port stays bound, so that nobody else gets it."""
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield f"http://127.0.0.1:{bound.getsockname()[1]}"
