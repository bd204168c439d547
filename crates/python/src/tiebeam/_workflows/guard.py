"""Stops workflow code at the line where it does something that a replay would do differently.

There is no sandbox, since libraries don't survive one. The guard watches the calls of one thread during a turn. What
it can't see, the node finds when a replay asks for other steps than the journal has.
"""

from __future__ import annotations

import asyncio
import gc
import inspect
import os
import random
import socket
import sys
import sysconfig
from collections.abc import Callable
from datetime import date
from types import FrameType
from typing import Any, NoReturn

from tiebeam._traceback import place_of

_IN_A_STEP = "do it in a step"
_CLOCKS = ["time", "time_ns", "monotonic", "monotonic_ns", "perf_counter", "perf_counter_ns"]

# The functions that the user's own code may not call, by their owner and their name. Libraries may, since they mostly
# do so for their logs and caches.
_OWN_CODE_HINTS = {
    **{("time", name): "use `await wf.now()`" for name in _CLOCKS},
    **{("datetime", name): "use `await wf.now()`" for name in ["now", "utcnow", "today"]},
    ("time", "sleep"): "use `await wf.sleep()`",
    ("random", "random"): _IN_A_STEP,
    ("random", "getrandbits"): _IN_A_STEP,
    ("os", "urandom"): _IN_A_STEP,
    ("io", "open"): _IN_A_STEP,
    ("thread", "start_new_thread"): _IN_A_STEP,
    ("thread", "start_joinable_thread"): _IN_A_STEP,
}

# The functions that reach other programs. No library may call these either.
_OUTSIDE = {
    *(("socket", name) for name in ["connect", "connect_ex", "getaddrinfo", "send", "sendall"]),
    ("ssl", "write"),
    ("sqlite3", "connect"),
    ("os", "system"),
    ("os", "posix_spawn"),
    ("posixsubprocess", "fork_exec"),
}

_NAMES = frozenset(name for _, name in [*_OWN_CODE_HINTS, *_OUTSIDE])

# These only report, or run once for each process. They may do anything.
_EXEMPT_PACKAGES = frozenset(
    ["importlib", "_frozen_importlib", "logging", "warnings", "_py_warnings", "linecache", "zoneinfo", "bdb", "pdb", "_pytest"]
    + ["opentelemetry", "sentry_sdk", "structlog", "loguru"]
)

_STANDARD_LIBRARY = sysconfig.get_path("stdlib") + os.sep
_AS_COMPLETED = asyncio.as_completed.__code__
_WAIT = asyncio.wait.__code__


class NotReplayable(BaseException):
    """Unwinds workflow code that was stopped. Catching it changes nothing: the instance is stuck."""


class Guard:
    """A context manager for the turns of one run."""

    def __init__(self, package: str, is_ordered: Callable[[object], bool]) -> None:
        """`package` is that of the workflow. `is_ordered` tells whether a future has the same hash in every run."""
        self._package = package
        self._is_ordered = is_ordered
        self._is_watching = False
        self._resumes_collector = False
        self.violation: str | None = None

    def __enter__(self) -> None:
        # The collector would run the finalizers of any code within the turn, and those may close sockets.
        self._resumes_collector = gc.isenabled()
        gc.disable()

        # A profiler that is running keeps its place.
        self._is_watching = sys.getprofile() is None
        if self._is_watching:
            sys.setprofile(self._watch)

    def __exit__(self, *_: object) -> None:
        if self._is_watching:
            sys.setprofile(None)
        if self._resumes_collector:
            gc.enable()

    def refuse(self, what: str, hint: str, place: str | None = None) -> NoReturn:
        place = place or place_of(sys._getframe(1))
        self.violation = self.violation or f"code would replay differently: {what} at {place}; hint: {hint}"
        raise NotReplayable(self.violation)

    def _watch(self, frame: FrameType, event: str, function: Any) -> None:
        if event == "c_call":
            if function.__name__ in _NAMES:
                self._check_builtin(frame, function)
        elif event == "call":
            if frame.f_code is _AS_COMPLETED:
                self.refuse("asyncio.as_completed starts its tasks in hash order", "use `wf.as_completed`", place_of(frame))
            elif frame.f_code.co_qualname == "BaseModel.__init__":
                self._check_defaults(frame)
            elif frame.f_code is _WAIT and isinstance(futures := frame.f_locals["fs"], list | tuple | set | frozenset):
                if not all(map(self._is_ordered, futures)):
                    self.refuse("asyncio.wait gets other futures than tasks", "use `asyncio.create_task`", place_of(frame))

    def _check_defaults(self, frame: FrameType) -> None:
        """pydantic calls a factory such as `datetime.now` from compiled code, where no call can be seen."""
        given = frame.f_locals.get("data", {})
        for name, field in getattr(type(frame.f_locals.get("self")), "model_fields", {}).items():
            if inspect.isbuiltin(field.default_factory) and name not in given and field.alias not in given:
                self._check_builtin(frame, field.default_factory)

    def _check_builtin(self, frame: FrameType, function: Any) -> None:
        name = (_owner(function), function.__name__)
        if (name not in _OUTSIDE and name not in _OWN_CODE_HINTS) or _is_exempt(frame):
            return

        callers = _outside_standard_library(frame)
        if name in _OUTSIDE:
            own = next((caller for caller in callers if self._is_own(caller)), frame)
            self.refuse(f"it reaches outside through {'.'.join(name)}", _IN_A_STEP, place_of(own))
        elif callers and self._is_own(callers[0]):
            self.refuse(f"it calls {'.'.join(name)}", _OWN_CODE_HINTS[name], place_of(callers[0]))

    def _is_own(self, frame: FrameType) -> bool:
        return _package(frame) == self._package or not (_is_installed(frame) or _package(frame) == "tiebeam")


def _owner(function: Any) -> str:
    """Return the module or the class of a built-in function, by the name that users know."""
    owner = getattr(function, "__self__", None)
    if isinstance(owner, type):
        return "datetime" if issubclass(owner, date) else ""
    if isinstance(owner, random.Random):
        # A generator with a seed of its own gives the same numbers in each run.
        return "random" if function in (random.random, random.getrandbits) else ""
    if isinstance(owner, socket.socket):
        return "socket"

    module: str = getattr(function, "__module__", None) or type(owner).__module__
    return "os" if module in ("posix", "nt") else module.lstrip("_")


def _stack(frame: FrameType | None) -> list[FrameType]:
    """Return the frames within the turn, from the innermost on."""
    frames = []
    while frame is not None and frame.f_globals.get("__name__") != "asyncio.events":
        frames.append(frame)
        frame = frame.f_back
    return frames


def _package(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__", "")).partition(".")[0]


def _is_exempt(frame: FrameType) -> bool:
    return any(_package(caller) in _EXEMPT_PACKAGES or "pydev" in _package(caller) for caller in _stack(frame))


def _is_installed(frame: FrameType) -> bool:
    return "-packages" + os.sep in frame.f_code.co_filename


def _outside_standard_library(frame: FrameType) -> list[FrameType]:
    def is_standard(caller: FrameType) -> bool:
        # pydantic only acts for the code that makes a model.
        if _package(caller) == "pydantic":
            return True
        return caller.f_code.co_filename.startswith((_STANDARD_LIBRARY, "<frozen")) and not _is_installed(caller)

    return [caller for caller in _stack(frame) if not is_standard(caller)]
