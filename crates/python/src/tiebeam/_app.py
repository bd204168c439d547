"""Collects the durable actors and workflows of a program, and runs them."""

from __future__ import annotations

import inspect
import logging
import os
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any, Protocol, TypeVar, overload

from tiebeam._cluster import Cluster
from tiebeam._json import checked_text
from tiebeam._kind import Kind, Migration
from tiebeam._program.code import Code
from tiebeam._program.dial import ADDRESS_VARIABLE
from tiebeam._program.runner import Runner
from tiebeam._time import Duration, milliseconds
from tiebeam._types import decode
from tiebeam._workflow import Workflow
from tiebeam._workflows.wf import Wf
from tiebeam.errors import ConfigurationError

Class = TypeVar("Class", bound=type)
In = TypeVar("In")
Out = TypeVar("Out")


class _WorkflowDecorator(Protocol):
    @overload
    def __call__(self, function: Callable[[Wf], Awaitable[Out]], /) -> Workflow[None, Out]: ...
    @overload
    def __call__(self, function: Callable[[Wf, In], Awaitable[Out]], /) -> Workflow[In, Out]: ...


@dataclass(frozen=True)
class ReplayMismatch:
    """An instance whose journal doesn't match the code."""

    id: str
    workflow: str
    reason: str


@dataclass(frozen=True)
class ReplayReport:
    """The result of `App.replay`."""

    replayed: int
    would_get_stuck: list[ReplayMismatch]
    stuck_already: list[ReplayMismatch]
    without_code: dict[str, int]
    """The numbers of unfinished instances of the workflows that this program lacks."""


class App:
    """The durable actors and workflows of a program.

    A node gives the program up once it has answered nothing for `hang_timeout`. Steps that aren't `async` run on up to
    `threads_max` threads.
    """

    def __init__(self, *, hang_timeout: Duration = 60, threads_max: int = 1000) -> None:
        if threads_max < 1:
            raise ConfigurationError(f"threads_max is {threads_max}, expected at least 1")
        self._code = Code(milliseconds(hang_timeout), threads_max)
        self._runner: Runner | None = None

    def durable(
        self,
        kind: str,
        *,
        version: int = 1,
        migrate: Migration | None = None,
        events: Any = Any,
        events_topic: str | None = None,
        exposed: bool = False,
    ) -> Callable[[Class], Class]:
        """Make a dataclass or a model the state of the durable actors of `kind`. A new actor has its default values.

        Code leaves a state with a higher `version` alone. One with a lower version goes through `migrate`; without that,
        an actor with `@fold` is rebuilt from its events. `events` is their type, and `events_topic` gets a copy of each.
        Browsers with a token reach actors that are `exposed`.
        """
        if not isinstance(kind, str):
            raise ConfigurationError('a durable actor needs the name under which it is stored: @app.durable(kind="account")')

        def register(cls: Class) -> Class:
            if kind in self._code.kinds:
                raise ConfigurationError(f"two durable actors have the kind {kind!r}")
            self._code.kinds[kind] = Kind(cls, kind, version, migrate, events, events_topic, exposed)
            return cls

        return register

    @overload
    def workflow(self, function: Callable[[Wf], Awaitable[Out]], /) -> Workflow[None, Out]: ...
    @overload
    def workflow(self, function: Callable[[Wf, In], Awaitable[Out]], /) -> Workflow[In, Out]: ...
    @overload
    def workflow(self, /, *, name: str) -> _WorkflowDecorator: ...
    def workflow(self, function: Any = None, /, *, name: str | None = None) -> Any:
        """Make an `async` function a workflow. It takes a `Wf`, and an input if it likes. Its `name` is that of the function."""
        if function is None:
            return lambda function: self._add_workflow(function, name)
        return self._add_workflow(function, name)

    def run(
        self, addresses: str | Sequence[str] | None = None, *, token: str | None = None, context: str | None = None, ca: str | None = None
    ) -> None:
        """Serve the cluster until SIGTERM, Ctrl-C or `stop`. Steps in progress get time to finish then.

        A deployment serves the node that has started it. Any other program finds the cluster as the command `tiebeam`
        does, unless the arguments name one. It needs an administrator's rights, and reconnects by itself.
        """
        logging.basicConfig(level=logging.INFO, format="%(levelname)s %(name)s: %(message)s")
        self._runner = Runner(self._code)
        # The address is for one connection, and child processes must not take it for theirs.
        parent = os.environ.pop(ADDRESS_VARIABLE, None)
        if parent is not None:
            self._runner.run_deployed(parent)
        else:
            self._runner.run_remote(Cluster.find(addresses, token=token, context=context, ca=ca))

    def stop(self) -> None:
        """Make `run` return, from another thread."""
        if self._runner is not None:
            self._runner.stop()

    def replay(
        self, addresses: str | Sequence[str] | None = None, *, token: str | None = None, context: str | None = None, ca: str | None = None
    ) -> ReplayReport:
        """Run the workflows through the journals of all unfinished instances, before a deployment. No step runs."""
        report = Runner(self._code, "replay").replay(Cluster.find(addresses, token=token, context=context, ca=ca))
        decoded: ReplayReport = decode(ReplayReport, report)
        return decoded

    def _add_workflow(self, function: Any, name: str | None) -> Workflow[Any, Any]:
        if not inspect.iscoroutinefunction(function):
            raise ConfigurationError(f"the workflow {function!r} must be an `async` function")

        name = checked_text("the name of a workflow", function.__name__ if name is None else name)
        if name in self._code.workflows:
            raise ConfigurationError(f"two workflows have the name {name!r}")
        self._code.workflows[name] = Workflow(name, function=function)
        return self._code.workflows[name]
