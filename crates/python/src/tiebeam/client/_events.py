"""Turns server-sent events into updates, and remembers where a stream resumes. It does no IO."""

from __future__ import annotations

import random
from collections import deque
from dataclasses import dataclass
from typing import Any, TypeAlias

from tiebeam._json import loads
from tiebeam._types import decode
from tiebeam.client._attempts import log
from tiebeam.client._request import Effect, Request
from tiebeam.client._response import BODY_BYTES_MAX
from tiebeam.errors import RequestError, Unavailable

# A node sends a heartbeat every 10 s, so a connection that is silent for this many seconds is dead.
SILENCE_MAX = 25.0


@dataclass(frozen=True)
class Event:
    """A stored event. A follower gets each one once and in order."""

    position: str
    """Pass it as `after` to continue with the next event."""
    value: Any

    @property
    def number(self) -> int:
        """The number of the event in its history, from 1."""
        return int(self.position.partition("-")[0])


@dataclass(frozen=True)
class Notice:
    """A value that isn't stored, and reaches only those who follow at that moment."""

    value: Any


@dataclass(frozen=True)
class Reset:
    """The earlier events are void, because the actor was deleted or a backup was restored. The present history follows."""


Update: TypeAlias = Event | Notice | Reset


class EventStream:
    """The updates of one actor or workflow, across all the connections that carry them."""

    def __init__(self, path: str, hint: Any, after: str | int | None, last: int | None) -> None:
        self.path = path
        self.has_ended = False

        self._hint = hint
        self._position = None if after is None else str(after)
        self._last = last
        self._has_begun = False
        self._received: deque[tuple[str, str, str]] = deque()

        self._partial_line = bytearray()
        self._fields: dict[str, str] = {}

    @property
    def has_update(self) -> bool:
        """Whether `take_update` has something to return."""
        return bool(self._received)

    def resume(self) -> Request:
        """Drop what a lost connection has left incomplete, and return the request for the events after the last whole one."""
        self._partial_line.clear()
        self._fields.clear()
        return Request("GET", self.path, Effect.NONE, {"after": self._position, "last": self._last})

    def tolerate(self, error: Unavailable) -> None:
        """Raise the error of a first connection, whose address may be wrong. A stream that has begun outlasts any outage."""
        if not self._has_begun:
            raise error
        log.warning("stream is interrupted, and is tried again: %s", error)

    def pause(self) -> float:
        """Return the seconds before the next connection. They vary, so that the followers of a lost node don't return at once."""
        return random.uniform(0.02, 0.2) if self._has_begun else 0.0

    def feed(self, data: bytes) -> None:
        """Take the next bytes of the response's body."""
        self._has_begun = True

        *line_ends, rest = data.split(b"\n")
        for line_end in line_ends:
            line = self._partial_line + line_end
            self._partial_line.clear()
            self._parse_line(line.decode(errors="replace").removesuffix("\r"))
        self._partial_line += rest

        if len(self._partial_line) + len(self._fields.get("data", "")) > BODY_BYTES_MAX:
            self.has_ended = True
            raise RequestError(f"event of {self.path} is longer than the limit of {BODY_BYTES_MAX} bytes", status=200)

    def take_update(self) -> Update:
        """Return the next update. If its value doesn't fit the type, this raises `UnfitValue`, and the next call goes on after it."""
        name, position, data = self._received.popleft()
        if name == "reset":
            return Reset()
        if name == "notice":
            return Notice(loads(data))
        return Event(position, decode(self._hint, loads(data)))

    def _parse_line(self, line: str) -> None:
        if not line:
            self._end_block()
            return

        name, _, value = line.partition(":")
        value = value.removeprefix(" ")
        if name == "data" and "data" in self._fields:
            self._fields["data"] += f"\n{value}"
        elif name in ("data", "event", "id"):
            self._fields[name] = value

    def _end_block(self) -> None:
        fields = self._fields
        self._fields = {}

        # The block that opens a stream has an id and no data.
        self._position = fields.get("id", self._position)

        name = fields.get("event", "message")
        if name == "end":
            self.has_ended = True
        elif name in ("message", "notice", "reset") and "data" in fields:
            self._received.append((name, self._position or "0", fields["data"]))
