"""The context of a workflow."""

from __future__ import annotations

import asyncio
import copy
import functools
import inspect
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable
from datetime import datetime
from types import FrameType
from typing import Any, NoReturn, TypeVar, TypeVarTuple, overload

from tiebeam._hints import annotations_of
from tiebeam._json import checked_text, encode
from tiebeam._stub import Invocation, Stub
from tiebeam._time import Duration, from_milliseconds, milliseconds, to_milliseconds
from tiebeam._traceback import place_of
from tiebeam._types import LENIENT, decode_payload
from tiebeam._workflow import Workflow
from tiebeam._workflows.fingerprint import fingerprint
from tiebeam._workflows.run import Run
from tiebeam._workflows.step import PlannedStep, Retry

T = TypeVar("T")
In = TypeVar("In")
Args = TypeVarTuple("Args")

Operation = Coroutine[Any, Any, T]


class Wf:
    """The context of a running workflow.

    The function runs again from its beginning whenever another program takes over, and must then ask for the same
    operations. So clocks, random numbers and all effects belong in steps. Nothing happens until an operation is awaited.
    """

    def __init__(self, run: Run) -> None:
        self._run = run

    @property
    def id(self) -> str:
        """The id of the instance."""
        return self._run.id

    @property
    def run_number(self) -> int:
        """1, plus the number of times that the instance has continued as new."""
        return self._run.number

    @overload
    def call(
        self,
        step: Callable[[*Args], Coroutine[Any, Any, T]],
        /,
        *args: *Args,
        name: str | None = None,
        retry: Retry | None = None,
        undo: Callable[[*Args], object] | None = None,
        undo_retry: Retry | None = None,
    ) -> Operation[T]: ...
    @overload
    def call(
        self,
        step: Callable[[*Args], T],
        /,
        *args: *Args,
        name: str | None = None,
        retry: Retry | None = None,
        undo: Callable[[*Args], object] | None = None,
        undo_retry: Retry | None = None,
    ) -> Operation[T]: ...
    def call(  # type: ignore[misc]
        self,
        step: Any,
        /,
        *args: Any,
        name: str | None = None,
        retry: Retry | None = None,
        undo: Any = None,
        undo_retry: Retry | None = None,
    ) -> Any:
        """Run `step(*args)` at least once, and record its result. A replay returns that without running the step.

        The result comes back from JSON, as the type of the step's return annotation. An exception is retried unless it
        is `Permanent`; in the end the call raises `StepFailed`. The history has the step under `name`, by default that
        of the function.

        `undo(*args)` runs if the workflow fails or is cancelled after the step has, or may have, had its effect. It is
        repeated until it succeeds. With `undo_retry`, the instance is stuck once those attempts are used up.
        """
        caller = sys._getframe(1)
        for function in (step, undo) if undo is not None else (step,):
            self._check_step(function, args, caller)
        if undo is None and undo_retry is not None:
            raise TypeError("undo_retry needs undo")

        description = {
            "name": checked_text("the name of a step", step.__name__ if name is None else name),
            "input": fingerprint(args),
            "retry": retry and retry.to_json(),
            "undo": undo and {"retry": undo_retry and undo_retry.to_json()},
        }
        planned = PlannedStep(step, copy.deepcopy(args), _result_hint(getattr(step, "__func__", step)), undo)
        return self._run.perform({"step": description}, place_of(caller), planned.result_hint, planned)

    def actor(self, actor: type | str, key: str, *, undo: Callable[[Stub], Any] | None = None) -> Stub:
        """Begin a call that takes effect exactly once: `await wf.actor(Account, "ada").debit(cents=5)`.

        It waits for as long as the actor's program is away, and raises `Refused` if the method does. With
        `undo=lambda account: account.credit(cents=5)`, that call follows if the first took effect and the workflow fails.
        If the actor refuses it, the instance is stuck.
        """
        key = checked_text("the key of an actor", key)
        compensation = None if undo is None else undo(Stub(actor, lambda call: call))
        if undo is not None and not isinstance(compensation, Invocation):
            raise TypeError("undo must return the call of a method, as `lambda account: account.credit(cents=5)` does")

        def send(call: Invocation) -> Operation[Any]:
            undone = compensation and compensation.to_json(key)
            return self._perform("call", call.reply, call=call.to_json(key), undo=undone, fingerprint=fingerprint([key, call.given]))

        return Stub(actor, send)

    def child(self, workflow: Workflow[In, T], input: In | None = None) -> Operation[T]:
        """Run another workflow and return its result. If that fails or is cancelled, this raises `StepFailed`."""
        child = {"workflow": workflow.name, "is_definition": workflow.is_definition, "input": encode(input)}
        return self._perform("child", workflow.result_hint, **child, fingerprint=fingerprint(input))

    def sleep(self, duration: Duration) -> Operation[None]:
        """Wait, for seconds or for years. `asyncio.sleep` and `asyncio.timeout` are durable too."""
        return self._perform("sleep", None, ms=milliseconds(duration))

    def sleep_until(self, time: datetime) -> Operation[None]:
        """Wait until `time`, which must have a time zone."""
        return self._perform("sleep_until", None, at_ms=to_milliseconds(time))

    async def now(self) -> datetime:
        """Return the time of the cluster. Each replay gets the same."""
        return from_milliseconds(await self._perform("now", int))

    @overload
    def receive(self, signal: str, type: type[T], *, within: Duration | None = None) -> Operation[T]: ...
    @overload
    def receive(self, signal: str, type: Any = ..., *, within: Duration | None = None) -> Operation[Any]: ...
    def receive(self, signal: str, type: Any = Any, *, within: Duration | None = None) -> Any:
        """Wait for a signal and return its payload. Raises `TimeoutError` if none comes `within` that time.

        Signals that come early are kept. One whose payload is no `type` is set aside, and the wait goes on.
        """
        within_ms = None if within is None else milliseconds(within)
        return self._perform("receive", type, signal=checked_text("the name of a signal", signal), within_ms=within_ms)

    def emit(self, event: object) -> Operation[None]:
        """Add an event to the stream of this instance, which clients can follow."""
        return self._perform("emit", None, event=encode(event))

    def notify(self, notice: object) -> None:
        """Send `notice` to those who follow this instance at the moment. It isn't stored, and a replay doesn't send it."""
        self._run.add({"notify": {"notice": encode(notice)}}, place_of(sys._getframe(1)))

    def answer(self, name: str, value: object) -> Operation[None]:
        """Set what clients get from now on if they ask this instance for `name`, such as its progress."""
        return self._perform("answer", None, name=checked_text("the name of an answer", name), value=encode(value))

    def set_attribute(self, name: str, value: str) -> Operation[None]:
        """Set an attribute by which a search finds this instance. An empty value removes it."""
        return self._perform("attribute", None, name=checked_text("an attribute", name), value=checked_text("its value", value))

    def patched(self, name: str) -> bool:
        """Return whether this instance takes the new path of a change: `False` if it came past here with older code."""
        return self._run.patch(checked_text("the name of a patch", name), place_of(sys._getframe(1)), is_deprecated=False)

    def deprecate_patch(self, name: str) -> None:
        """Stand in for `patched` once no instance takes the old path, until those that have seen `patched` have ended."""
        self._run.patch(checked_text("the name of a patch", name), place_of(sys._getframe(1)), is_deprecated=True)

    def continue_as_new(self, input: object = None) -> Coroutine[Any, Any, NoReturn]:
        """End this run, and call the function again with `input` and an empty history. Unread signals stay."""
        data = encode(input)
        # After the commit, no corrected code could fix the input.
        for hint in self._run.workflow.input_hints:
            decode_payload(hint, data)

        return self._run.continue_as_new(data, place_of(sys._getframe(1)))

    async def as_completed(self, awaitables: Iterable[Awaitable[T]]) -> AsyncIterator[T]:
        """Start all `awaitables` in order, and yield their results as they come: `async for result in wf.as_completed(...)`."""
        done: asyncio.Queue[asyncio.Future[T]] = asyncio.Queue()
        futures = [asyncio.ensure_future(awaitable) for awaitable in awaitables]
        for future in futures:
            future.add_done_callback(done.put_nowait)

        for _ in futures:
            yield (await done.get()).result()

    def _perform(self, action: str, hint: Any, /, **fields: Any) -> Operation[Any]:
        LENIENT.of(hint)
        return self._run.perform({action: fields}, place_of(sys._getframe(1)), hint)

    def _check_step(self, function: Any, args: tuple[Any, ...], caller: FrameType) -> None:
        if inspect.iscoroutine(function):
            function.close()
            raise TypeError("a step is given as a function and its arguments: `wf.call(charge, order)`")
        if not callable(function) or getattr(function, "__name__", "<lambda>") == "<lambda>":
            raise TypeError(f"a step must be a function with a name, and {function!r} is none")

        if getattr(function, "__closure__", None) and any(code is function.__code__ for code in caller.f_code.co_consts):
            what = f"the step {function.__name__} shares variables with the workflow"
            self._run.loop.guard.refuse(what, "pass them as arguments", place_of(caller))


@functools.lru_cache(maxsize=4096)
def _result_hint(function: Any) -> Any:
    hint = annotations_of(function).get("return", Any) if inspect.isfunction(function) else Any
    # A type that can't be read is refused before the step has had its effect.
    LENIENT.of(hint)
    return hint
