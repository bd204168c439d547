"""Converts times and durations to the milliseconds of the protocol."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

Duration = timedelta | float
"""A `timedelta`, or seconds."""

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND = timedelta(milliseconds=1)

# A thousand years stand for longer times, such as infinity.
_FOR_EVER = timedelta(days=365_000)


def milliseconds(duration: Duration) -> int:
    """Round up. A negative duration is over at once."""
    if not isinstance(duration, timedelta):
        duration = timedelta(seconds=min(max(duration, 0), _FOR_EVER.total_seconds()))
    return max(0, -(-min(duration, _FOR_EVER) // _MILLISECOND))


def from_milliseconds(since_1970: int) -> datetime:
    return _EPOCH + since_1970 * _MILLISECOND


def to_milliseconds(time: datetime) -> int:
    if time.tzinfo is None:
        raise ValueError(f"{time} has no time zone, so each machine would read it differently; hint: tzinfo=UTC")
    return -((_EPOCH - time) // _MILLISECOND)
