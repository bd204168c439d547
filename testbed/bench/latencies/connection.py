"""An HTTP client that keeps its connection. With 64 callers, `http.client` would take much of a processor."""

import json
from typing import Any

from host import LOOPBACK, Host

from harness.endpoint import RequestError


class Connection:
    """A connection from a program on `host`, by default to a server on the same host."""

    def __init__(self, host: Host, port: int, to: str = LOOPBACK) -> None:
        self.socket = host.connect(port, to)
        self.reader = self.socket.makefile("rb")

    def call(self, method: str, path: str, body: object) -> Any:
        """Sends JSON, and returns the decoded answer."""
        return json.loads(self.fetch(method, path, json.dumps(body).encode()))

    def fetch(self, method: str, path: str, body: bytes = b"") -> bytes:
        """Returns the content of a success, or raises `RequestError`."""
        head = f"{method} {path} HTTP/1.1\r\nHost: {LOOPBACK}\r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n"
        self.socket.sendall(head.encode() + body)

        status_line = self.reader.readline()
        headers = self._read_headers()
        if b"transfer-encoding" in headers:
            content = self._read_chunks()
        else:
            content = self._read_exactly(int(headers.get(b"content-length", 0)))

        if not status_line.startswith(b"HTTP/1.1 2"):
            raise RequestError(f"{method} {path}: {status_line!r} {content[:500]!r}")
        return content

    def _read_headers(self) -> dict[bytes, bytes]:
        headers = {}
        while line := self.reader.readline().strip():
            name, _, value = line.partition(b":")
            headers[name.lower()] = value
        return headers

    def _read_chunks(self) -> bytes:
        chunks = []
        while size := int(self.reader.readline(), 16):
            chunks.append(self._read_exactly(size))
            self.reader.readline()
        self._read_headers()
        return b"".join(chunks)

    def _read_exactly(self, size: int) -> bytes:
        content = self.reader.read(size)
        if len(content) < size:
            raise RequestError(f"the answer ended after {len(content)} of {size} bytes")
        return content
