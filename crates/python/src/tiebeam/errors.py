"""The exceptions of Tiebeam, and those with which users' code says how it fails."""

from __future__ import annotations

__all__ = [
    "Abort",
    "ConfigurationError",
    "Permanent",
    "Refused",
    "RequestError",
    "StepFailed",
    "TiebeamError",
    "Unavailable",
    "UnfitValue",
    "WorkflowFailed",
]


class TiebeamError(Exception):
    """The base of all exceptions of this package."""


class Refused(TiebeamError):
    """A method of a durable actor refuses a call. Nothing of the call is stored, and the caller gets this exception.

    `error` is any value that can be written as JSON. The caller gets it as plain JSON data.
    """

    def __init__(self, error: object) -> None:
        super().__init__(error)
        self.error = error


class Permanent(TiebeamError):
    """A step had no effect, and another attempt would fail as well. After any other exception, the step is retried."""


class Abort(TiebeamError):
    """A workflow fails on purpose, after the compensations of its steps."""


class StepFailed(TiebeamError):
    """A step, a call or a child has failed permanently or too often. Unless the workflow catches this, it fails too."""

    def __init__(self, step: str, attempts: int, error: str) -> None:
        super().__init__(step, attempts, error)
        self.step = step
        """The step with its occurrence, such as `charge#1`."""
        self.attempts = attempts
        self.error = error
        """The text of `Permanent`, or else the last attempt's exception with its traceback."""

    def __str__(self) -> str:
        return f"step {self.step} failed at attempt {self.attempts}: {self.error}"


class WorkflowFailed(TiebeamError):
    """An instance has no result. Its `status` is `failed`, `compensated`, `cancelled` or `stuck`."""

    def __init__(self, id: str, status: str, error: str) -> None:
        super().__init__(id, status, error)
        self.id = id
        self.status = status
        self.error = error

    def __str__(self) -> str:
        return f"workflow {self.id!r} is {self.status}: {self.error}"


class Unavailable(TiebeamError):
    """The cluster hasn't served a request in time. If it `may_have_been_done`, repeat it only with its idempotency key."""

    def __init__(self, message: str, *, may_have_been_done: bool = False) -> None:
        super().__init__(message)
        self.may_have_been_done = may_have_been_done


class RequestError(TiebeamError):
    """A node has refused a request, with this HTTP `status`. Repeating it won't help."""

    def __init__(self, message: str, *, status: int = 400) -> None:
        super().__init__(message)
        self.status = status


class ConfigurationError(TiebeamError):
    """A declaration or a setting can't be used."""


class UnfitValue(TiebeamError, ValueError):
    """A value can't be written as JSON, or JSON isn't a value of the expected type."""

    def __init__(self, reason: str, path: str = "") -> None:
        super().__init__(reason, path)
        self.reason = reason
        self.path = path
        """The place within the value, such as `.items[2].count`."""

    def __str__(self) -> str:
        return f"{self.path.removeprefix('.')}: {self.reason}" if self.path else self.reason

    def within(self, part: str) -> UnfitValue:
        """Return the same error, seen from the value that has this `part`."""
        return UnfitValue(self.reason, part + self.path)
