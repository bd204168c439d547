"""Collects the effects of a method."""

from __future__ import annotations

from datetime import datetime
from typing import Any, TypeVar, overload

from tiebeam._actors.rows import DELETED, NO_ROWS, Rows
from tiebeam._json import checked_text, encode
from tiebeam._kind import Kind, kind_of
from tiebeam._stub import Invocation, Stub
from tiebeam._time import Duration, from_milliseconds, milliseconds, to_milliseconds
from tiebeam._types import STRICT, read_back
from tiebeam._workflow import Workflow
from tiebeam.errors import UnfitValue

T = TypeVar("T")


class Tx:
    """The transaction of one call of a method.

    It only collects effects. They are committed with the new state and the reply when the method returns, and dropped
    if it raises. A method may run more than once before that, so it must have no other effects.
    """

    def __init__(self, kind: Kind, key: str, now_ms: int, rows: Rows) -> None:
        self._kind = kind
        self._now_ms = now_ms
        self._rows = rows
        self.key = key
        """The key of this actor."""
        self.caller: str | None = None
        """Whom a browser's token for this actor names. All other calls have no caller."""
        self.missed_ticks = 0
        """How many ticks were left out before this one, if a timer of `every` calls the method."""
        self.effects: dict[str, Any] = {}
        """The effects so far, as plain JSON data."""

    @classmethod
    def test(cls, actor: type, key: str = "test", *, now: datetime | None = None, caller: str | None = None) -> Tx:
        """Make a transaction for a test that calls a method directly, and then looks at `effects`."""
        tx = cls(kind_of(actor), key, 0 if now is None else to_milliseconds(now), Rows(NO_ROWS))
        tx.caller = caller
        return tx

    @property
    def now(self) -> datetime:
        """The time on which the cores agree."""
        return from_milliseconds(self._now_ms)

    def actor(self, actor: type | str, key: str) -> Stub:
        """Begin a message: `tx.actor(Account, "bob").credit(cents=5)`.

        The receiver handles it exactly once, after the earlier messages of this actor. It sends no reply.
        """
        key = checked_text("the key of an actor", key)
        return Stub(actor, lambda call: self._add("messages", call.to_json(key)))

    def timer(self, name: str, delay: Duration) -> Stub:
        """Begin a timer that calls a method of this actor once: `tx.timer("expiry", 3600).expire()`.

        It replaces the timer with the same name.
        """
        return self._timer(name, milliseconds(delay), None)

    def every(self, name: str, period: Duration) -> Stub:
        """As `timer`, for one that repeats. Ticks don't pile up; see `missed_ticks`."""
        period_ms = milliseconds(period)
        if period_ms == 0:
            raise ValueError("the period of a timer must be more than zero")
        return self._timer(name, period_ms, period_ms)

    def cancel_timer(self, name: str) -> None:
        """Cancel a timer, if there is one. It won't call its method, even if it is due already."""
        self.effects.setdefault("timers", {})[checked_text("the name of a timer", name)] = None

    def publish(self, topic: str, value: object, *, key: str | None = None) -> None:
        """Publish `value` as JSON, exactly once. The record has the key of this actor unless it is given another."""
        key = self.key if key is None else checked_text("the key of a record", key)
        self._add("records", {"topic": checked_text("a topic", topic), "key": key, "value": encode(value)})

    def start(self, workflow: Workflow[T, Any], input: T | None = None, *, id: str) -> None:
        """Start a workflow, unless there is an instance with this id."""
        id = checked_text("the id of a workflow", id)
        self._add("starts", {"workflow": workflow.name, "is_definition": workflow.is_definition, "id": id, "input": encode(input)})

    def signal(self, workflow: Workflow[Any, Any], id: str, name: str, payload: object = None) -> None:
        """Send a signal to the instance `id`, exactly once. It becomes a dead letter if that has ended or doesn't exist."""
        id = checked_text("the id of a workflow", id)
        name = checked_text("the name of a signal", name)
        self._add("signals", {"workflow": workflow.name, "id": id, "name": name, "payload": encode(payload)})

    def emit(self, event: object) -> None:
        """Add an event to the history of this actor. Followers get it after the commit, and `@fold` when the method returns."""
        data = encode(event)
        read_back(self._kind.event_hint, data)
        self._add("events", data)

    def notify(self, notice: object) -> None:
        """Send `notice` to those who follow this actor at the moment. It isn't stored, so a `@read` method can send one too."""
        self._add("notices", encode(notice))

    @overload
    def row(self, key: str, type: type[T]) -> T | None: ...
    @overload
    def row(self, key: str, type: Any = ...) -> Any: ...
    def row(self, key: str, type: Any = Any) -> Any:
        """Return a row of this actor, or `None`. Rows hold collections that are too large for the state."""
        data = self._rows.get(checked_text("the key of a row", key))
        return None if data is DELETED else self._read_row(key, type, data)

    @overload
    def rows(self, prefix: str, type: type[T], *, after: str | None = None, limit: int) -> list[tuple[str, T]]: ...
    @overload
    def rows(self, prefix: str, type: Any = ..., *, after: str | None = None, limit: int) -> list[tuple[str, Any]]: ...
    def rows(self, prefix: str, type: Any = Any, *, after: str | None = None, limit: int) -> list[tuple[str, Any]]:
        """Return up to `limit` rows whose keys begin with `prefix`, in order. With `after`, they follow that key."""
        after = None if after is None else checked_text("the key of a row", after)
        rows = self._rows.range(checked_text("a prefix", prefix), after, int(limit))
        return [(key, self._read_row(key, type, data)) for key, data in rows]

    def put_row(self, key: str, value: object) -> None:
        """Create or replace a row."""
        self._check_not_deleted(f"the row {key!r}")
        self._write_row(checked_text("the key of a row", key), encode(value))

    def delete_row(self, key: str) -> None:
        """Delete a row, if there is one."""
        self._write_row(checked_text("the key of a row", key), DELETED)

    def delete(self) -> None:
        """Delete this actor with its state, rows, events and timers when the method returns. Its other effects happen."""
        self.effects["deletes"] = True

    def _add(self, effect: str, value: Any) -> None:
        self.effects.setdefault(effect, []).append(value)

    def _timer(self, name: str, delay_ms: int, period_ms: int | None) -> Stub:
        name = checked_text("the name of a timer", name)

        def set_timer(call: Invocation) -> None:
            self._check_not_deleted(f"the timer {name!r}")
            timer = {"due_ms": self._now_ms + delay_ms, "period_ms": period_ms, "method": call.method, "arguments": call.arguments}
            self.effects.setdefault("timers", {})[name] = timer

        return Stub(self._kind.cls, set_timer)

    def _read_row(self, key: str, hint: Any, data: Any) -> Any:
        try:
            # A copy, so that a method can't change the row without writing it.
            return STRICT.of(hint)(encode(data))
        except UnfitValue as error:
            raise self._rows.interrupt({"data": f"its row {key!r} can't be read: {error}"}) from None

    def _write_row(self, key: str, data: Any) -> None:
        self._rows.write(key, data)
        # The node applies the deletions first.
        if data is DELETED:
            self.effects.get("rows", {}).pop(key, None)
            self._add("deleted_rows", key)
        else:
            self.effects.setdefault("rows", {})[key] = data

    def _check_not_deleted(self, what: str) -> None:
        if "deletes" in self.effects:
            raise RuntimeError(f"{what} is written after tx.delete(), and would be lost")
