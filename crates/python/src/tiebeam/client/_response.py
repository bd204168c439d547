"""Parses the HTTP/1.1 response of a node from bytes as they arrive."""

from __future__ import annotations

import enum
import re
from dataclasses import dataclass
from typing import Any

from tiebeam._json import loads
from tiebeam.errors import RequestError

HEAD_BYTES_MAX = 64 * 1024
BODY_BYTES_MAX = 64 * 1024 * 1024

_STATUS_LINE = re.compile(r"HTTP/1\.([01]) ([1-5][0-9][0-9])(?: |$)")
_CHUNK_SIZE = re.compile(rb"([0-9a-fA-F]{1,16})[ \t]*(?:;.*)?")
_LENGTH = re.compile(r"[0-9]{1,19}")


class Conflict(RequestError):
    """The present state doesn't allow a change: a key has another revision, a job's lease has ended, or an id is taken."""


@dataclass(slots=True)
class Response:
    """A whole response, or the beginning of a stream of events."""

    status: int
    headers: dict[str, str]
    """By name in lower case."""
    body: bytes
    follows_lost_attempt: bool = False
    """Whether an earlier attempt of the request may have taken effect."""

    @property
    def is_from_node(self) -> bool:
        """Whether it has the form of a node's answer, and not that of a proxy or another web server."""
        content_type = self.headers.get("content-type", "")
        return self.status == 204 or "json" in content_type or content_type.startswith("text/event-stream")

    def check(self) -> None:
        """Raise `RequestError` unless the request has succeeded."""
        if not 200 <= self.status < 300:
            error_type = Conflict if self.status == 409 else RequestError
            raise error_type(self.detail(), status=self.status)

    def json(self) -> Any:
        """Return the body of a successful request."""
        self.check()
        try:
            return loads(self.body)
        except ValueError as error:
            raise RequestError(f"answer of the node can't be read: {error}", status=self.status) from error

    def problem(self) -> dict[str, Any]:
        """Return the problem details of a failed request; they are empty if the body is something else."""
        try:
            problem = loads(self.body)
        except ValueError:
            return {}
        return problem if isinstance(problem, dict) else {}

    def detail(self) -> str:
        """Return why the request has failed."""
        return str(self.problem().get("detail", f"status {self.status}"))


class _Part(enum.Enum):
    HEAD = enum.auto()
    BODY = enum.auto()
    BODY_UNTIL_CLOSE = enum.auto()
    CHUNK_SIZE = enum.auto()
    CHUNK = enum.auto()
    CHUNK_END = enum.auto()
    TRAILER = enum.auto()
    END = enum.auto()


class ResponseParser:
    """Parses one response. It raises `ConnectionError` if the bytes aren't HTTP, or end too early."""

    def __init__(self) -> None:
        self._expected = _Part.HEAD
        self._input = b""
        self._status = 0
        self._headers: dict[str, str] = {}
        self._keeps_alive = False
        self._body = bytearray()
        self._missing_bytes = 0

    @property
    def is_complete(self) -> bool:
        """Whether the response has ended."""
        return self._expected is _Part.END

    @property
    def is_ready(self) -> bool:
        """Whether the response has ended, or is a stream whose first block, which says where it begins, has arrived."""
        if self._expected is _Part.END:
            return True
        is_stream = self._headers.get("content-type", "").startswith("text/event-stream")
        return is_stream and (b"\n\n" in self._body or b"\n\r\n" in self._body)

    @property
    def allows_reuse(self) -> bool:
        """Whether the connection can carry another request."""
        return self._expected is _Part.END and self._keeps_alive and not self._input

    def feed(self, data: bytes) -> None:
        """Take the next bytes. No bytes mean that the peer has closed the connection."""
        if not data:
            if self._expected is not _Part.BODY_UNTIL_CLOSE:
                raise ConnectionError("connection was closed before the answer was complete")
            self._expected = _Part.END
            return

        self._input += data
        while self._input and self._expected is not _Part.END and self._parse_part():
            pass

        if len(self._body) > BODY_BYTES_MAX:
            raise RequestError(f"answer is longer than the limit of {BODY_BYTES_MAX} bytes", status=self._status)

    def take_response(self) -> Response:
        """Return the response with the part of its body that hasn't been taken."""
        return Response(self._status, self._headers, self.take_body())

    def take_body(self) -> bytes:
        """Return the bytes of the body that have arrived since the last call."""
        body = bytes(self._body)
        self._body.clear()
        return body

    def _parse_part(self) -> bool:
        """Parse the beginning of the input. Return false if that needs more bytes."""
        if self._expected in (_Part.BODY, _Part.CHUNK, _Part.BODY_UNTIL_CLOSE):
            self._parse_data()
            return True

        delimiter = b"\r\n\r\n" if self._expected is _Part.HEAD else b"\r\n"
        text, found, rest = self._input.partition(delimiter)
        if len(text) > HEAD_BYTES_MAX:
            raise ConnectionError(f"head of the answer is longer than the limit of {HEAD_BYTES_MAX} bytes")
        if not found:
            return False

        self._input = rest
        if self._expected is _Part.HEAD:
            self._parse_head(text.decode(errors="replace"))
        else:
            self._parse_chunk_line(text)
        return True

    def _parse_head(self, head: str) -> None:
        status_line, *lines = head.split("\r\n")
        match = _STATUS_LINE.match(status_line)
        if match is None:
            raise ConnectionError("answer is not HTTP")

        self._status = int(match[2])
        if self._status < 200:
            return

        headers = self._headers
        for line in lines:
            name, _, value = line.partition(":")
            headers[name.lower()] = value.strip()
        self._keeps_alive = match[1] == "1" and "close" not in headers.get("connection", "").lower()

        if self._status in (204, 304):
            self._expected = _Part.END
        elif "chunked" in headers.get("transfer-encoding", "").lower():
            self._expected = _Part.CHUNK_SIZE
        elif "content-length" not in headers:
            self._expected = _Part.BODY_UNTIL_CLOSE
            self._keeps_alive = False
        elif _LENGTH.fullmatch(headers["content-length"]):
            self._missing_bytes = int(headers["content-length"])
            self._expected = _Part.BODY if self._missing_bytes else _Part.END
        else:
            raise ConnectionError("Content-Length of the answer is not a number")

    def _parse_chunk_line(self, line: bytes) -> None:
        if self._expected is _Part.TRAILER:
            if not line:
                self._expected = _Part.END
        elif self._expected is _Part.CHUNK_END and not line:
            self._expected = _Part.CHUNK_SIZE
        elif self._expected is _Part.CHUNK_SIZE and (match := _CHUNK_SIZE.fullmatch(line)):
            self._missing_bytes = int(match[1], 16)
            self._expected = _Part.CHUNK if self._missing_bytes else _Part.TRAILER
        else:
            raise ConnectionError("chunk of the answer is malformed")

    def _parse_data(self) -> None:
        if self._expected is _Part.BODY_UNTIL_CLOSE:
            self._body += self._input
            self._input = b""
            return

        data = self._input[: self._missing_bytes]
        self._input = self._input[len(data) :]
        self._body += data

        self._missing_bytes -= len(data)
        if self._missing_bytes == 0:
            self._expected = _Part.END if self._expected is _Part.BODY else _Part.CHUNK_END
