"""The operations on a workflow instance."""

from __future__ import annotations

import math
import time
from typing import Any

from tiebeam._json import dumps, encode, loads
from tiebeam._time import Duration
from tiebeam._types import decode
from tiebeam._workflow import Workflow
from tiebeam.client._attempts import log
from tiebeam.client._events import EventStream
from tiebeam.client._request import Effect, Operation, Request, key_or_random, random_id, seconds, segment
from tiebeam.errors import TiebeamError, Unavailable, UnfitValue, WorkflowFailed

# How many seconds one request waits for the end. Only then is a node noticed that has gone silent.
_WAIT_MAX = 10.0

# For how many seconds such a request is tried beyond its wait. The minimum lets `result(timeout=0)` ask once.
_TIMEOUT_MIN = 1.0
_TIMEOUT_MAX = 30.0


class Instance:
    """One instance of a workflow, which may not have been started yet."""

    def __init__(self, workflow: Workflow[Any, Any], id: str | None) -> None:
        if not isinstance(workflow, Workflow):
            hint = "pass a function with @app.workflow, Workflow.code(name) or Workflow.definition(name)"
            raise TypeError(f"{workflow!r} is not a workflow; hint: {hint}")

        self.id = random_id() if id is None else id
        self._workflow = workflow
        self._segment = segment(self.id, "id of the workflow")
        self._path = f"/api/workflows/{self._segment}"

    def start(self, input: object) -> Operation[None]:
        """Start the instance, unless it exists. Its id serves as the idempotency key."""
        parameter = "definition" if self._workflow.is_definition else "code"

        # Without a body, a definition gets its usual input, an empty object.
        body = b"" if input is None and self._workflow.is_definition else dumps(encode(input))
        response = yield Request("PUT", self._path, Effect.IDEMPOTENT, {parameter: self._workflow.name}, body)
        response.check()

    def run(self, input: object, timeout: Duration | None) -> Operation[Any]:
        """Start the instance, and wait for its result. That takes two requests, since the answer to a start has no result."""
        deadline = _deadline(timeout)
        yield from self.start(input)
        return (yield from self._result_until(deadline))

    def result(self, timeout: Duration | None) -> Operation[Any]:
        """Wait for the end of the instance, also through outages, and return its result."""
        return self._result_until(_deadline(timeout))

    def status(self) -> Operation[str]:
        """Return the status of the instance."""
        response = yield Request("GET", self._path, Effect.NONE)
        return str(response.json()["status"])

    def signal(self, name: str, payload: object, idempotency_key: str | None) -> Operation[None]:
        """Send a signal."""
        path = f"{self._path}/signals/{segment(name, 'name of the signal')}"
        key = key_or_random(idempotency_key)
        response = yield Request("POST", path, Effect.IDEMPOTENT, body=dumps(encode(payload)), idempotency_key=key)
        response.check()

    def answer(self, name: str, hint: Any) -> Operation[Any]:
        """Return an answer that the instance has set, or none."""
        response = yield Request("GET", f"{self._path}/answers/{segment(name, 'name of the answer')}", Effect.NONE)
        if response.status == 404:
            # An unknown instance has the same status as a missing answer.
            yield from self.status()
            return None

        return self._decode(hint, response.json().get("value") or "", f"answer {name!r}")

    def cancel(self, reason: str) -> Operation[None]:
        """Cancel the instance."""
        response = yield Request("POST", f"{self._path}/cancel", Effect.IDEMPOTENT, {"reason": reason or None})

        # The node refuses to cancel an instance that has ended, which an earlier attempt may have caused.
        if response.status == 409 and response.follows_lost_attempt:
            try:
                status = yield from self.status()
            except Unavailable as error:
                raise Unavailable(f"workflow {self.id!r} may have been cancelled: {error}", may_have_been_done=True) from error
            if status in ("cancelled", "compensated"):
                return
        response.check()

    def events(self, hint: Any, after: str | int | None, last: int | None) -> EventStream:
        """Describe the stream of the instance."""
        return EventStream(f"/api/workflow-events/{self._segment}", hint, after, last)

    def _result_until(self, deadline: float) -> Operation[Any]:
        while True:
            remaining = max(0.0, deadline - time.monotonic())
            wait = min(remaining, _WAIT_MAX)
            timeout = min(max(remaining - wait, _TIMEOUT_MIN), _TIMEOUT_MAX)

            try:
                response = yield Request("GET", self._path, Effect.NONE, wait=wait, timeout=timeout)
            except Unavailable as error:
                if time.monotonic() >= deadline:
                    raise TimeoutError(f"result of workflow {self.id!r} didn't arrive in time: {error}") from error
                log.warning("still waiting for the result of workflow %r: %s", self.id, error)
                continue

            view = response.json()
            if view["status"] not in ("running", "compensating"):
                return self._result_of(view)
            if time.monotonic() >= deadline:
                raise TimeoutError(f"workflow {self.id!r} is still {view['status']}")

    def _result_of(self, view: dict[str, Any]) -> Any:
        if view["definition"] not in (self._workflow.name, ""):
            raise TiebeamError(f"workflow {self.id!r} is an instance of {view['definition']}, not of {self._workflow.name}")
        if view["status"] != "completed":
            raise WorkflowFailed(self.id, view["status"], view["error"])
        if not view["result"]:
            raise TiebeamError(f"workflow {self.id!r} has completed, but its result is empty or was removed with its history")

        return self._decode(self._workflow.result_hint, view["result"], "result")

    def _decode(self, hint: Any, text: str, what: str) -> Any:
        try:
            return decode(hint, loads(text))
        except ValueError as error:
            raise UnfitValue(f"{what} of workflow {self.id!r} can't be read: {error}") from error


def _deadline(timeout: Duration | None) -> float:
    return math.inf if timeout is None else time.monotonic() + seconds(timeout, "timeout")
