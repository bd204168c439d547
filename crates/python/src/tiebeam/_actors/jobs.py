"""Answers the request `jobs`. It keeps nothing between two of them."""

from __future__ import annotations

import logging
import time
from typing import Any

from tiebeam._actors.rows import Rows
from tiebeam._actors.tx import Tx
from tiebeam._json import dumps, encode, field_names, is_model
from tiebeam._kind import Kind, Method
from tiebeam._traceback import describe
from tiebeam._types import STRICT, read_back
from tiebeam.errors import Refused, UnfitValue

log = logging.getLogger("tiebeam")

# After this time or this size, the reply ends, and the node sends the other calls again. It waits only 10 s for one.
_SECONDS_MAX = 0.05
_REPLY_BYTES_MAX = 1024 * 1024

# The node refuses less than this. The limit here only keeps a line from ending the connection.
_OUTCOME_BYTES_MAX = 8 * 1024 * 1024


class _Obstacle(Exception):
    """Why this code can't run a call, though other code or a later job may."""

    def __init__(self, obstacle: dict[str, Any]) -> None:
        self.obstacle = obstacle


def run_jobs(kinds: dict[str, Kind], jobs: list[dict[str, Any]]) -> bytes:
    """Return the outcomes of the first jobs, as JSON."""
    deadline = time.monotonic() + _SECONDS_MAX
    outcomes = []
    size = 0
    for job in jobs:
        outcomes.append(_run_within_size(kinds[job["kind"]], job, deadline))
        size += len(outcomes[-1])
        if size > _REPLY_BYTES_MAX or time.monotonic() > deadline:
            break
    return b"[" + b",".join(outcomes) + b"]"


def _run_within_size(kind: Kind, job: dict[str, Any], deadline: float) -> bytes:
    outcome = dumps(_Job(kind, job).run(deadline))
    if len(outcome) <= _OUTCOME_BYTES_MAX:
        return outcome
    if len(job["calls"]) > 1:
        return _run_within_size(kind, {**job, "calls": job["calls"][:1]}, deadline)

    reason = f"its state, reply and effects have {len(outcome)} bytes of JSON, far more than their limits"
    return dumps({"results": [{"failed": reason}]} if job["calls"] else {"results": [], "obstacle": {"data": reason}})


class _Job:
    """The calls of one actor, one after the other."""

    def __init__(self, kind: Kind, job: dict[str, Any]) -> None:
        self._kind = kind
        self._job = job
        self._rows = Rows(job["pages"])
        self._read_state = STRICT.of(kind.cls)
        self._actor: Any = None
        self._outcome: dict[str, Any] = {"results": []}

    def run(self, deadline: float) -> dict[str, Any]:
        try:
            self._actor = self._load()
            if not self._job["calls"]:
                self._rebuild()

            for call in self._job["calls"]:
                result = self._call(self._kind.methods[call["method"]], call)
                self._outcome["results"].append(result)
                # A message that fails must not be overtaken, and the rows of a deleted actor are gone.
                if "done" not in result or "deletes" in result["done"]["effects"] or time.monotonic() > deadline:
                    break
        except _Obstacle as stop:
            self._outcome["obstacle"] = stop.obstacle
        return self._outcome

    def _load(self) -> Any:
        state = self._job["state"]
        try:
            if state is None:
                return self._kind.cls()

            data = state["value"]
            if self._kind.migrate is not None and state["version"] < self._kind.version:
                data = encode(self._kind.migrate(state["version"], data))
            return self._read_state(data)
        except (Exception, SystemExit) as error:
            what = "default state" if state is None else f"state of version {state['version']}"
            raise _Obstacle({"data": f"its {what} can't be read: {_reason(error)}"}) from None

    def _rebuild(self) -> None:
        try:
            self._fold(self._job["events"])
            self._store()
        except (Exception, SystemExit) as error:
            raise _Obstacle({"data": f"its events can't be folded: {_reason(error)}"}) from None

    def _call(self, method: Method, call: dict[str, Any]) -> dict[str, Any]:
        try:
            arguments = method.read_arguments(call["arguments"])
        except (Exception, SystemExit) as error:
            raise _Obstacle({"arguments": _reason(error)}) from None

        tx = Tx(self._kind, self._job["key"], self._job["now_ms"], self._rows)
        tx.caller = call.get("caller")
        tx.missed_ticks = call.get("missed_ticks", 0)
        try:
            return self._call_and_commit(method, tx, arguments)
        except (_Obstacle, KeyboardInterrupt):
            raise
        except BaseException as error:
            self._check_not_interrupted()
            log.warning("%s of %s %r has failed", method.name, self._kind.name, tx.key, exc_info=error)
            return {"failed": describe(error)}

    def _call_and_commit(self, method: Method, tx: Tx, arguments: dict[str, Any]) -> dict[str, Any]:
        before = encode(self._actor) if method.is_read else None
        try:
            returned = method.function(self._actor, tx, **arguments) if method.takes_tx else method.function(self._actor, **arguments)
        except Refused as refusal:
            self._check_not_interrupted()
            return {"refused": encode(refusal.error)}
        self._check_not_interrupted()

        reply = encode(returned)
        self._check_attributes()
        if not method.is_read:
            self._fold(tx.effects.get("events", []))
            self._store()
        elif tx.effects.keys() - {"notices"} or encode(self._actor) != before:
            raise RuntimeError(f"{method.name} has @read, but changes its actor; hint: use @call")
        return {"done": {"reply": reply, "effects": tx.effects}}

    def _check_not_interrupted(self) -> None:
        if self._rows.obstacle is not None:
            raise _Obstacle(self._rows.obstacle) from None

    def _check_attributes(self) -> None:
        if is_model(self._kind.cls):
            return
        unknown = getattr(self._actor, "__dict__", {}).keys() - field_names(self._kind.cls)
        if unknown:
            raise RuntimeError(f"{min(unknown)} is no field of {self._kind.cls.__qualname__}, so it wouldn't be stored")

    def _fold(self, events: list[Any]) -> None:
        if self._kind.fold is not None:
            read_event = STRICT.of(self._kind.event_hint)
            for event in events:
                self._kind.fold(self._actor, read_event(encode(event)))

    def _store(self) -> None:
        """Take over the state. The next method gets it as it would be loaded, so nothing depends on where a job ends."""
        try:
            data = encode(self._actor)
            self._actor = read_back(self._kind.cls, data)
        except UnfitValue as error:
            raise UnfitValue(f"the state can't be stored: {error}") from None
        self._outcome["state"] = data


def _reason(error: BaseException) -> str:
    return str(error) if isinstance(error, UnfitValue) else describe(error)
