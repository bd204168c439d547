"""Describes the steps of workflows, and what a step knows about its attempt."""

from __future__ import annotations

import contextvars
import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from tiebeam._json import encode
from tiebeam._time import Duration, milliseconds

_NUMBER_MAX = 2**32 - 1


@dataclass(frozen=True, kw_only=True)
class Retry:
    """When a failed step is tried again. The pause doubles from `first_pause` up to `pause_max`."""

    attempts: int = 8
    first_pause: Duration = 0.1
    pause_max: Duration = 10
    timeout: Duration = 30
    """How long one attempt may take. Then it counts as failed, and an `async` step is cancelled."""

    def __post_init__(self) -> None:
        rule = self.to_json()
        if type(self.attempts) is not int or not 1 <= self.attempts <= _NUMBER_MAX:
            raise ValueError(f"attempts is {self.attempts!r}, expected 1 to {_NUMBER_MAX}")
        if rule["timeout_ms"] == 0 or max(rule.values()) > _NUMBER_MAX:
            raise ValueError("the timeout must be more than zero, and no time of a Retry may exceed 49 days")

    def to_json(self) -> dict[str, int]:
        return {
            "attempts": self.attempts,
            "first_pause_ms": milliseconds(self.first_pause),
            "pause_ms_max": milliseconds(self.pause_max),
            "timeout_ms": milliseconds(self.timeout),
        }


@dataclass(frozen=True, kw_only=True)
class Step:
    """The attempt of a step or of its compensation, as `current_step` returns it."""

    workflow_id: str
    key: str
    """The idempotency key, which is the same for all attempts. Pass it to the service that has the effect."""
    attempt: int = 1
    """Counts from 1. After a crash, an attempt is repeated with its number. In a compensation it is always 1."""
    undone_key: str | None = None
    """In a compensation, the key of the step to undo."""
    undone_result: Any = None
    """In a compensation, the step's result. It is `None` if the step may have had its effect without returning."""
    _send_notice: Callable[[Any], None] = field(repr=False)

    def notify(self, notice: object) -> None:
        """Send `notice` to those who follow the workflow at the moment, such as the next token of a model's answer.

        It isn't stored. It may be lost, and comes again if the step is repeated.
        """
        self._send_notice(encode(notice))


CURRENT_STEP: contextvars.ContextVar[Step] = contextvars.ContextVar("tiebeam.step")


def current_step() -> Step:
    """Return the attempt within which this code runs."""
    try:
        return CURRENT_STEP.get()
    except LookupError:
        raise RuntimeError("this code doesn't run as a step; hint: use `await wf.call(function, ...)`") from None


@dataclass
class PlannedStep:
    """A step for which a run has asked. Each attempt gets a copy of the arguments."""

    function: Callable[..., Any]
    args: tuple[Any, ...]
    result_hint: Any
    undo: Callable[..., Any] | None
    attempts_ended: list[threading.Event] = field(default_factory=list)
    """A thread can't be cancelled, so an attempt may outlast its abort. The compensation waits for it."""
