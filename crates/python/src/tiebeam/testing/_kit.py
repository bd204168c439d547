"""The kit and its handles."""

from __future__ import annotations

import itertools
from dataclasses import dataclass
from datetime import datetime
from types import TracebackType
from typing import Any, Generic, Self, TypeVar, overload

from tiebeam._app import App
from tiebeam._json import encode, loads
from tiebeam._stub import Invocation, Stub, event_hint, kind_name
from tiebeam._time import Duration, from_milliseconds, milliseconds
from tiebeam._types import decode
from tiebeam._workflow import Workflow
from tiebeam.client import Record
from tiebeam.errors import WorkflowFailed
from tiebeam.testing._engines import Engines, KitError
from tiebeam.testing._hash_order import find_difference
from tiebeam.testing._program import ObservedSession

__all__ = ["HistoryEntry", "Kit", "KitError", "KitWorkflow"]

T = TypeVar("T")
In = TypeVar("In")
Out = TypeVar("Out")


@dataclass(frozen=True)
class HistoryEntry:
    event: str
    name: str
    """The step, or empty if the event belongs to the whole instance."""
    details: dict[str, Any]


class Kit:
    """Runs the code of an app on the real engines, with logs in memory. Use it with `with`.

    Time begins at 2000-01-01T00:00:00Z, stands still while a step runs, and jumps whenever the test waits for it.
    Workflows are replayed at every step, and an instance whose code takes another path then is stuck. At the end, they
    are replayed in other processes too, where sets have another order.
    """

    def __init__(self, app: App) -> None:
        self._app = app
        self._engines = Engines()
        self._sessions: list[ObservedSession] = []
        self._notices: dict[str, list[Any]] = {}
        self._ids = itertools.count(1)
        try:
            self.restart()
        except BaseException:
            self._close()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _: object, error: BaseException | None, __: TracebackType | None) -> None:
        self._close()
        if error is not None:
            return

        difference = find_difference(transcript for session in self._sessions for transcript in session.transcripts.values())
        if difference is not None:
            raise AssertionError(difference)

    @property
    def now(self) -> datetime:
        """The time that actors and workflows see."""
        return from_milliseconds(self._engines.ask("now"))

    def skip(self, duration: Duration) -> None:
        """Let time pass, in which timers fire and workflows go on."""
        self._engines.ask("skip", ms=milliseconds(duration))

    def restart(self, app: App | None = None) -> None:
        """Kill the engines and the program, as a crash does, and start new ones. With `app`, as after a deployment."""
        self._app = app or self._app
        self._sessions.append(ObservedSession(self._app._code, self._engines.ask("listen"), self._notices))
        self._engines.ask("restart")

    def actor(self, actor: type | str, key: str, *, idempotency_key: str | None = None) -> Stub:
        """Call any method of an actor: `kit.actor(Account, "ada").credit(cents=5)`."""

        def send(call: Invocation) -> Any:
            return decode(call.reply, self._engines.ask("call", call=call.to_json(key), idempotency_key=idempotency_key))

        return Stub(actor, send)

    def state(self, actor: type[T], key: str) -> T | None:
        """Return the stored state of an actor, or `None` if it has none."""
        view = self._engines.ask("actor", kind=kind_name(actor), key=key)
        state: T | None = None if view is None or view.get("version") is None else decode(actor, view["state"])
        return state

    def events(self, actor: type | str, key: str) -> list[Any]:
        """Return all events of an actor."""
        return [decode(event_hint(actor), event) for event in self._engines.ask("actor_events", kind=kind_name(actor), key=key)]

    def dead_letters(self, actor: type | str) -> list[dict[str, Any]]:
        """Return the messages and timers that have failed too often, as the admin API has them."""
        return list(self._engines.ask("dead_letters", kind=kind_name(actor)))

    def records(self, topic: str) -> list[Record]:
        """Return the records that actors have published to `topic`, the oldest first."""
        return [Record(loads(record["value"]), key=record["key"]) for record in self._engines.ask("records", topic=topic)]

    def deploy(self, name: str, source: str) -> None:
        """Deploy a definition in Amazon States Language, which the code may start or be started by."""
        self._engines.ask("deploy", name=name, source=source)

    def start(self, workflow: Workflow[In, Out], input: In | None = None, *, id: str | None = None) -> KitWorkflow[Out]:
        """Start an instance, unless there is one with this id."""
        id = f"{workflow.name}-{next(self._ids)}" if id is None else id
        self._engines.ask("start", workflow=workflow.name, is_definition=workflow.is_definition, id=id, input=encode(input))
        return self.workflow(workflow, id)

    def run(self, workflow: Workflow[In, Out], input: In | None = None, *, id: str | None = None) -> Out:
        """Start an instance and return its result."""
        return self.start(workflow, input, id=id).result()

    def workflow(self, workflow: Workflow[Any, Out], id: str) -> KitWorkflow[Out]:
        """Return the handle of an instance that an actor or another workflow has started."""
        return KitWorkflow(self._engines, workflow, id, self._notices.setdefault(id, []))

    def _close(self) -> None:
        self._engines.close()
        for session in self._sessions:
            session.close()


class KitWorkflow(Generic[Out]):
    """An instance in a kit. Each method first lets it do what is due."""

    def __init__(self, engines: Engines, workflow: Workflow[Any, Out], id: str, notices: list[Any]) -> None:
        self.id = id
        self._engines = engines
        self._workflow = workflow
        self._notices = notices

    def result(self) -> Out:
        """Skip time until the instance has ended. Raises `WorkflowFailed` if it has no result, and `KitError` if it waits in vain."""
        instance = self._engines.ask("wait", id=self.id)
        if instance["status"] != "completed":
            raise WorkflowFailed(self.id, instance["status"], instance["error"])
        result: Out = decode(self._workflow.result_hint, instance["result"])
        return result

    def status(self) -> str:
        """Return `running`, `compensating`, `stuck`, `completed`, `compensated`, `failed` or `cancelled`."""
        return str(self._engines.ask("instance", id=self.id)["status"])

    def signal(self, name: str, payload: object = None) -> None:
        self._engines.ask("signal", id=self.id, name=name, payload=encode(payload))

    def cancel(self, reason: str = "cancelled by the test") -> None:
        self._engines.ask("cancel", id=self.id, reason=reason)

    def retry(self) -> None:
        """Continue a stuck instance, or a failed one from before its failure."""
        self._engines.ask("retry", id=self.id)

    @overload
    def answer(self, name: str, type: type[T]) -> T | None: ...
    @overload
    def answer(self, name: str, type: Any = ...) -> Any: ...
    def answer(self, name: str, type: Any = Any) -> Any:
        """Return what the code has last set with `wf.answer`, or `None`."""
        data = self._engines.ask("answer", id=self.id, name=name)
        return None if data is None else decode(type, data)

    def history(self) -> list[HistoryEntry]:
        return [HistoryEntry(**entry) for entry in self._engines.ask("history", id=self.id)]

    def events(self) -> list[Any]:
        """Return what the code has emitted, as plain JSON data."""
        return list(self._engines.ask("workflow_events", id=self.id))

    def notices(self) -> list[Any]:
        """Return the notices that the instance's steps have sent, as plain JSON data."""
        self._engines.ask("now")
        return list(self._notices)
