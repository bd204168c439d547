"""The private event loop of one run of a workflow.

It has no clock and no sockets, and runs only during a turn. So `asyncio.gather`, task groups, locks and queues take the
same course whenever they get the same outcomes in the same order.
"""

from __future__ import annotations

import asyncio
import collections
import contextvars
import inspect
import itertools
import logging
import sys
from collections.abc import Callable
from typing import Any, NoReturn

from tiebeam._time import milliseconds
from tiebeam._traceback import place_of
from tiebeam._workflows.guard import Guard

log = logging.getLogger("tiebeam")

# Code that gets this far without a wait polls in a loop, as with `while not done: await asyncio.sleep(0)`.
_CALLBACKS_MAX = 1_000_000

_IO_METHODS = ["run_in_executor", "call_soon_threadsafe", "getaddrinfo", "sock_connect", "add_reader", "add_writer"]
_IO_METHODS += ["create_connection", "create_unix_connection", "create_datagram_endpoint", "subprocess_exec", "subprocess_shell"]


class _Future(asyncio.Future[Any]):
    """Its hash is its number, and not its address. asyncio keeps futures in sets, and so do users."""

    def __init__(self, loop: Loop) -> None:
        self._number = next(loop.future_numbers)
        super().__init__(loop=loop)

    def __hash__(self) -> int:
        return self._number


def is_unbegun(value: object) -> bool:
    return inspect.iscoroutine(value) and inspect.getcoroutinestate(value) == inspect.CORO_CREATED


class _Task(asyncio.Task[Any]):
    """The same for tasks. A task group cancels its tasks in the order of their hashes."""

    def __init__(self, loop: Loop, coroutine: Any, options: dict[str, Any]) -> None:
        self._number = next(loop.task_numbers)
        self._given_up = loop.given_up
        super().__init__(coroutine, loop=loop, **options)

    def cancel(self, msg: Any = None) -> bool:
        frame = getattr(self.get_coro(), "cr_frame", None)
        if frame is not None:
            self._given_up.update(filter(is_unbegun, frame.f_locals.values()))
        return super().cancel(msg)

    def __hash__(self) -> int:
        return self._number


class Timer(asyncio.TimerHandle):
    """A timer of asyncio, which the run turns into a durable sleep."""

    place = ""
    delay_ms = 0
    operation: int | None = None


class Loop(asyncio.AbstractEventLoop):
    def __init__(self, package: str, cancel_operation: Callable[[int], None]) -> None:
        self.guard = Guard(package, lambda future: isinstance(future, _Future | _Task))
        # Apart, so that code can gain an operation without changing the order of its tasks.
        self.future_numbers = itertools.count()
        self.task_numbers = itertools.count()
        self.tasks: set[asyncio.Task[Any]] = set()
        """The tasks that haven't ended."""
        self.given_up: set[object] = set()
        """The coroutines that tasks had yet to await when they were cancelled."""
        self.new_timers: list[Timer] = []
        self.error: BaseException | None = None
        """The first exception of a callback."""
        self._ready: collections.deque[asyncio.Handle] = collections.deque()
        self._cancel_operation = cancel_operation

    def run_turn(self, begin: Callable[[], object]) -> None:
        """Call `begin`, and then all callbacks until none is left."""
        outer = asyncio._get_running_loop()
        asyncio._set_running_loop(self)
        try:
            begin()
            with self.guard:
                self._run_callbacks()
        finally:
            asyncio._set_running_loop(outer)

    def _run_callbacks(self) -> None:
        for _ in range(_CALLBACKS_MAX):
            if not self._ready or self.guard.violation:
                return
            handle = self._ready.popleft()
            if not handle.cancelled():
                handle._run()
        raise RuntimeError(f"the code has gone through {_CALLBACKS_MAX} awaits without waiting for anything")

    def call_soon(self, callback: Any, *args: Any, context: contextvars.Context | None = None) -> asyncio.Handle:  # type: ignore[override]
        running = asyncio._get_running_loop()
        if running is not self:
            what = "it shares a future, lock or queue with other code"
            (running if isinstance(running, Loop) else self).guard.refuse(what, "make it within the workflow")

        handle = asyncio.Handle(callback, args, self, context)
        self._ready.append(handle)
        return handle

    def call_later(self, delay: float, callback: Any, *args: Any, context: contextvars.Context | None = None) -> Timer:  # type: ignore[override]
        timer = Timer(delay, callback, args, self, context)
        timer.delay_ms = milliseconds(delay)
        timer.place = place_of(sys._getframe(1))
        self.new_timers.append(timer)
        return timer

    def call_at(self, when: float, callback: Any, *args: Any, context: contextvars.Context | None = None) -> Timer:  # type: ignore[override]
        self._check_caller_is_asyncio()
        return self.call_later(when, callback, *args, context=context)

    def time(self) -> float:
        """Always 0, so that the deadline of `asyncio.timeout` is its delay."""
        self._check_caller_is_asyncio()
        return 0.0

    def _check_caller_is_asyncio(self) -> None:
        if not sys._getframe(2).f_globals.get("__name__", "").startswith("asyncio."):
            self.guard.refuse("it uses the clock of the event loop", "use `await wf.now()` and `wf.sleep_until`")

    def _timer_handle_cancelled(self, timer: Timer) -> None:
        if timer.operation is not None:
            self._cancel_operation(timer.operation)

    def create_future(self) -> asyncio.Future[Any]:
        return _Future(self)

    def create_task(self, coro: Any, **options: Any) -> asyncio.Task[Any]:
        task = _Task(self, coro, {name: value for name, value in options.items() if value is not None})
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)
        return task

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        if "handle" in context:
            self.error = self.error or context.get("exception")
        else:
            # The garbage collector reports these at any time, so they must not decide anything.
            log.warning("in a workflow: %s", context["message"], exc_info=context.get("exception"))

    def get_debug(self) -> bool:
        return False

    def is_running(self) -> bool:
        return True

    def is_closed(self) -> bool:
        return False


def _refuse_io(loop: Loop, *_: Any, **__: Any) -> NoReturn:
    loop.guard.refuse("it uses a thread, a socket or a process", "do it in a step")


# The other methods that a loop lacks raise `NotImplementedError`.
for _name in _IO_METHODS:
    setattr(Loop, _name, _refuse_io)
