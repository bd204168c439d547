"""Describes the load that both systems get, and what each caller must see."""

import time
from typing import NamedTuple

STEPS = 5
CALLERS_MAX = 64
COUNTERS_PER_CALLER = 16
COUNTERS = CALLERS_MAX * COUNTERS_PER_CALLER
WARM_UP_S = 1


class Load(NamedTuple):
    """Each caller repeats the operation until `ends`. The times are those of `time.monotonic`, which all processes share."""

    operation: str
    callers: int
    begins: float
    ends: float

    def is_over(self) -> bool:
        return time.monotonic() >= self.ends


class Timing(NamedTuple):
    began: float
    ended: float


class Caller:
    """Has counters that no other caller changes, so it knows each reply in advance."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.calls = 0

    def next_call(self) -> tuple[int, int]:
        """Returns a counter, and its total after 1 is added."""
        earlier_calls, index = divmod(self.calls, COUNTERS_PER_CALLER)
        self.calls += 1
        return self.number * COUNTERS_PER_CALLER + index, earlier_calls + 1


def check(found: int, expected: int) -> None:
    if found != expected:
        raise ValueError(f"wrong: the result is {found}, expected {expected}")
