"""Describes requests to a node, and writes users' texts into them."""

from __future__ import annotations

import enum
import os
import re
from collections.abc import Generator
from dataclasses import dataclass
from datetime import timedelta
from typing import TypeAlias, TypeVar
from urllib.parse import quote

from tiebeam._time import Duration
from tiebeam.client._response import Response

T = TypeVar("T")

_CONTROL_CHARACTER = re.compile(r"[\x00-\x1f\x7f]")


class Effect(enum.Enum):
    """What a request changes. It decides whether a request is sent again after its answer was lost."""

    NONE = enum.auto()
    IDEMPOTENT = enum.auto()
    NOT_IDEMPOTENT = enum.auto()


@dataclass(slots=True)
class Request:
    """One logical request. All its attempts have the same body and idempotency key."""

    method: str
    path: str
    effect: Effect
    query: dict[str, str | int | None] | None = None
    body: bytes = b""
    idempotency_key: str | None = None
    timeout: float | None = None
    """For how many seconds it is tried, beyond `wait`. Default: the client's timeout."""
    wait: float = 0.0
    """For how many seconds the node may wait for something to happen. Each attempt sends the rest as `wait_ms`."""
    takes_timeout: bool = False
    """Whether the operation has the parameter `timeout_ms`."""


Operation: TypeAlias = Generator[Request, Response, T]
"""Yields requests, gets the response to each or the error `Unavailable`, and returns a result."""


def segment(text: str, what: str) -> str:
    """Return a text as exactly one segment of a path."""
    if not isinstance(text, str):
        raise TypeError(f"{what} must be a str, not {type(text).__name__}")
    if not text:
        raise ValueError(f"{what} is empty")

    # A reverse proxy would take these for steps in the path.
    if text in (".", ".."):
        return "%2E" * len(text)
    return quote(text, safe="")


def random_id() -> str:
    """Return a text that no other process chooses, also after a fork."""
    return os.urandom(16).hex()


def key_or_random(idempotency_key: str | None) -> str:
    """Return the caller's idempotency key, or else a new one."""
    if idempotency_key is None:
        return random_id()

    # The node ignores an empty key, and a line break would end the header.
    if not idempotency_key or _CONTROL_CHARACTER.search(idempotency_key):
        raise ValueError(f"idempotency key {idempotency_key!r} is empty or has a control character")
    return idempotency_key


def seconds(duration: Duration, what: str) -> float:
    """Return a duration that isn't negative as a number."""
    value = duration.total_seconds() if isinstance(duration, timedelta) else duration
    if not value >= 0:
        raise ValueError(f"{what} is {duration}, expected at least 0 seconds")
    return value


def timeout_seconds(timeout: Duration) -> float:
    """Return the timeout of requests as a number."""
    value = seconds(timeout, "timeout")
    if value == 0:
        raise ValueError("timeout is 0, so no request could succeed")
    return value


def milliseconds(duration: Duration | None, what: str) -> int | None:
    """Return an optional duration as the value of a parameter."""
    return None if duration is None else round(seconds(duration, what) * 1000)
