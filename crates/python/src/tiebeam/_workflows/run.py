"""One run of a workflow's function. The node gives it one outcome in each turn, and gets its next operations."""

from __future__ import annotations

import asyncio
import contextvars
import logging
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from typing import Any, NoReturn

from tiebeam._json import encode
from tiebeam._traceback import describe, place_of
from tiebeam._types import decode, decode_payload
from tiebeam._workflow import Workflow
from tiebeam._workflows.loop import Loop, Timer, is_unbegun
from tiebeam._workflows.step import PlannedStep
from tiebeam.errors import Abort, Refused, StepFailed, UnfitValue

log = logging.getLogger("tiebeam")

# These end a workflow as failed. Any other exception is a bug, after whose fix the instance can go on.
_FAILURES = (Abort, StepFailed, Refused, TimeoutError)

_EFFECTS = {"step", "call", "child", "emit", "attribute"}

# How often an evicted task is cancelled if it keeps waiting in `finally` or `except`.
_CANCELLATIONS_MAX = 100

# The tasks that have survived that. The garbage collector would run their `finally` within some other workflow.
_undead: list[asyncio.Task[Any]] = []


@dataclass
class _Open:
    """An operation without an outcome."""

    place: str
    hint: Any
    waiter: asyncio.Future[Any] | Timer
    is_payload: bool = False

    def read(self, data: Any) -> Any:
        return decode_payload(self.hint, data) if self.is_payload else decode(self.hint, data)


class Run:
    def __init__(self, workflow: Workflow[Any, Any], id: str, number: int, recorded_patches: list[str]) -> None:
        assert workflow.function is not None
        self.workflow = workflow
        self.id = id
        self.number = number
        self.loop = Loop(workflow.function.__module__.partition(".")[0], self._drop)  # type: ignore[abstract]
        self.steps: dict[int, PlannedStep] = {}
        self.is_new = False
        """Whether the present turn goes further than any run before it."""

        self._recorded_patches = set(recorded_patches)
        self._patches: dict[str, bool] = {}
        self._main: asyncio.Task[Any] | None = None
        self._last_id = 0
        self._open: dict[int, _Open] = {}
        self._unawaited: dict[object, tuple[Coroutine[Any, Any, Any], str]] = {}
        self._new: dict[int, dict[str, Any]] = {}
        self._dropped: list[int] = []
        self._end: dict[str, Any] | None = None

    # The requests of the node.

    def begin(self, function: Callable[..., Coroutine[Any, Any, Any]], input: Any) -> dict[str, Any]:
        """Run the first turn of `function`, which takes the input."""
        try:
            args = [decode_payload(hint, input) for hint in self.workflow.input_hints]
        except Exception as error:
            return {"end": {"unreadable_input": _reason(error)}}

        def start() -> None:
            # An empty context, so that no variable comes from whatever ran before.
            self._main = self.loop.create_task(function(*args), context=contextvars.Context())

        return self._turn(start)

    def resume(self, id: int, outcome: dict[str, Any]) -> dict[str, Any]:
        operation = self._open.pop(id)
        waiter = operation.waiter
        if id in self.steps and self.steps[id].undo is None:
            del self.steps[id]

        if isinstance(waiter, Timer):
            waiter.operation = None
            return self._turn(lambda: self.loop.call_soon(waiter._run))
        if "value" not in outcome:
            return self._turn(lambda: waiter.set_exception(_exception(outcome)))

        try:
            value = operation.read(outcome["value"])
        except Exception as error:
            return {"end": {"unreadable_outcome": f"the operation at {operation.place} doesn't fit the code: {_reason(error)}"}}
        return self._turn(lambda: waiter.set_result(value))

    def check(self, id: int, payload: Any) -> dict[str, Any]:
        """Say whether the wait `id` can read the payload of a signal."""
        try:
            self._open[id].read(payload)
        except Exception as error:
            return {"error": _reason(error)}
        return {"error": None}

    def evict(self) -> None:
        """Unwind all tasks on their own loop. Operations that they ask for meanwhile go nowhere."""
        for _ in range(_CANCELLATIONS_MAX):
            tasks = [task for task in self.loop.tasks if not task.done()]
            if not tasks:
                break
            self._cancel(tasks)
        _undead.extend(task for task in self.loop.tasks if not task.done())

        # The node has got all that matters, so Python need not warn of these.
        for coroutine, _ in self._unawaited.values():
            coroutine.close()
        if self._main is not None and self._main.done() and not self._main.cancelled():
            self._main.exception()

    # The requests of the code.

    def perform(self, action: dict[str, Any], place: str, hint: Any, step: PlannedStep | None = None) -> Coroutine[Any, Any, Any]:
        """Return a coroutine that asks the node for an operation, and returns its value as a `hint`."""
        token = object()
        coroutine = self._perform(token, action, place, hint, step)
        self._unawaited[token] = (coroutine, place)
        return coroutine

    async def _perform(self, token: object, action: dict[str, Any], place: str, hint: Any, step: PlannedStep | None) -> Any:
        del self._unawaited[token]
        future = self.loop.create_future()
        id = self.add(action, place)
        self._open[id] = _Open(place, hint, future, is_payload="receive" in action)
        if step is not None:
            self.steps[id] = step

        try:
            return await future
        finally:
            self._drop(id)

    def add(self, action: dict[str, Any], place: str) -> int:
        if asyncio._get_running_loop() is not self.loop:
            raise RuntimeError("`wf` can be used only by its own workflow, and not by a step")
        self._last_id += 1
        self._new[self._last_id] = {"id": self._last_id, "at": place, "action": action}
        return self._last_id

    def patch(self, name: str, place: str, *, is_deprecated: bool) -> bool:
        if name not in self._patches:
            self._patches[name] = self.is_new or name in self._recorded_patches
            if self._patches[name]:
                self.add({"patch": {"name": name, "is_deprecated": is_deprecated}}, place)
        return self._patches[name]

    def continue_as_new(self, input: Any, place: str) -> Coroutine[Any, Any, NoReturn]:
        async def end() -> NoReturn:
            self._end = self._end or {"continue": input}
            await self.loop.create_future()
            raise AssertionError("nothing completes that future")

        coroutine = end()
        self._unawaited[object()] = (coroutine, place)
        return coroutine

    def _drop(self, id: int) -> None:
        if self._open.pop(id, None) is None:
            return
        if self._new.pop(id, None) is None:
            self._dropped.append(id)
        if id in self.steps and self.steps[id].undo is None:
            del self.steps[id]

    def _turn(self, begin: Callable[[], object]) -> dict[str, Any]:
        try:
            self.loop.run_turn(begin)
        except KeyboardInterrupt:
            raise
        except BaseException as error:
            self.loop.error = self.loop.error or error

        self._add_timers()
        end = self._find_end()
        operations = list(self._new.values())
        dropped = self._dropped
        self._new = {}
        self._dropped = []

        if end is None:
            return {"operations": operations, "dropped": dropped}
        without_outcome = [operation for operation in operations if operation["action"].keys() & {"notify", "patch"}]
        return {"operations": [] if "crashed" in end else without_outcome, "end": end}

    def _add_timers(self) -> None:
        """Timers follow the turn's other operations. So a signal that came in time wins if its timeout is due too."""
        for timer in self.loop.new_timers:
            if not timer.cancelled():
                self._last_id += 1
                timer.operation = self._last_id
                action = {"sleep": {"ms": timer.delay_ms}}
                self._new[self._last_id] = {"id": self._last_id, "at": timer.place, "action": action}
                self._open[self._last_id] = _Open(timer.place, None, timer)
        self.loop.new_timers.clear()

    def _find_end(self) -> dict[str, Any] | None:
        if self.loop.guard.violation is not None:
            return {"crashed": self.loop.guard.violation}
        if self.loop.error is not None:
            return _ending(self.loop.error)
        if self._end is not None:
            return self._find_forgotten() or self._end

        assert self._main is not None
        if self._main.done():
            try:
                result = encode(self._main.result())
            except BaseException as error:
                return _ending(error)
            return self._find_forgotten() or {"result": result}
        if not self._open:
            return {"crashed": f"code waits at {_waiting_place(self._main)} for something that can't happen"}
        return None

    def _find_forgotten(self) -> dict[str, Any] | None:
        """Code that ends without awaiting an operation would succeed without its effect."""
        places = [place for coroutine, place in self._unawaited.values() if is_unbegun(coroutine) and coroutine not in self.loop.given_up]
        places += [operation["at"] for operation in self._new.values() if operation["action"].keys() & _EFFECTS]
        if not places:
            return None
        return {"crashed": f"code ends before the operation at {places[0]} has begun; hint: await it, or cancel its task"}

    def _cancel(self, tasks: list[asyncio.Task[Any]]) -> None:
        def cancel() -> None:
            for task in tasks:
                task.add_done_callback(lambda task: task.cancelled() or task.exception())
                task.cancel()

        self.loop.guard.violation = None
        try:
            self.loop.run_turn(cancel)
        except KeyboardInterrupt:
            raise
        except BaseException:
            log.debug("workflow %r has failed while it was unwound", self.id, exc_info=True)


def _exception(outcome: dict[str, Any]) -> Exception:
    if "refused" in outcome:
        return Refused(outcome["refused"])
    if "timed_out" in outcome:
        return TimeoutError("no signal has come in time")
    failed = outcome["failed"]
    return StepFailed(failed["step"], failed["attempts"], failed["error"])


def _ending(error: BaseException) -> dict[str, Any]:
    if isinstance(error, BaseExceptionGroup):
        _, bugs = error.split(_FAILURES)
        return _ending(error.exceptions[0] if bugs is None else bugs.exceptions[0])
    if isinstance(error, Abort | StepFailed):
        return {"failed": str(error)}
    if isinstance(error, _FAILURES):
        return {"failed": describe(error)}
    return {"crashed": f"code raised {describe(error)}"}


def _waiting_place(task: asyncio.Task[Any]) -> str:
    """Return the innermost line of users' code at which a task waits."""
    place = place_of(None)
    coroutine: Any = task.get_coro()
    while getattr(coroutine, "cr_frame", None) is not None:
        if place_of(coroutine.cr_frame) != place_of(None):
            place = place_of(coroutine.cr_frame)
        coroutine = coroutine.cr_await
    return place


def _reason(error: Exception) -> str:
    return str(error) if isinstance(error, UnfitValue) else describe(error)
