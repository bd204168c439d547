"""The operations on durable actors."""

from __future__ import annotations

from typing import Any

from tiebeam._json import dumps
from tiebeam._stub import Invocation, event_hint, kind_name
from tiebeam._time import Duration
from tiebeam._types import decode
from tiebeam.client._events import EventStream
from tiebeam.client._request import Effect, Operation, Request, key_or_random, segment, timeout_seconds
from tiebeam.errors import Refused


def call(invocation: Invocation, key: str, idempotency_key: str | None, timeout: Duration | None) -> Operation[Any]:
    """Call a method, and return its reply."""
    response = yield Request(
        "POST",
        f"/api/durable/{_actor_path(invocation.kind, key)}/{segment(invocation.method, 'method')}",
        Effect.IDEMPOTENT,
        body=dumps(invocation.arguments),
        idempotency_key=key_or_random(idempotency_key),
        timeout=None if timeout is None else timeout_seconds(timeout),
        takes_timeout=True,
    )

    if response.status == 409:
        problem = response.problem()
        if "data" in problem:
            raise Refused(problem["data"])
    return decode(invocation.reply, response.json())


def events(target: type | str, key: str, after: str | int | None, last: int | None) -> EventStream:
    """Describe the stream of an actor."""
    return EventStream(f"/api/durable-events/{_actor_path(kind_name(target), key)}", event_hint(target), after, last)


def _actor_path(kind: str, key: str) -> str:
    return f"{segment(kind, 'kind')}/{segment(key, 'key of the actor')}"
