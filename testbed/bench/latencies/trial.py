"""A trial measures one system in one scenario, on new machines."""

import dataclasses
import statistics
import sys
from collections.abc import Sequence
from pathlib import Path

from load import Caller, run_for
from machines import Machines

from harness.results import OURS, Figure, Results, rounded

# The value of a small key or record.
VALUE = "v" * 100
# A row of slow operations lasts long enough for this many of each caller.
OPERATIONS_MIN = 5


@dataclasses.dataclass(frozen=True)
class Trial:
    who: str
    machines: Machines
    results: Results
    # How long a row lasts. Rows with a fixed amount of work derive the amount from it.
    seconds: float
    # The command `tiebeam`, and a module with the durable actor `account`.
    program: str
    module: Path

    def add(self, row: str, unit: str, value: float, bound: float | None = None) -> None:
        """Records a figure. `bound` is the best figure that the delays allow, and is listed like a peer."""
        print(f"{row} {self.who} {rounded(value):g} {unit}", file=sys.stderr)
        self.results.add(self.who, Figure(row, unit, value))
        if bound is not None and self.who == OURS:
            self.results.add("bound", Figure(row, unit, bound))

    def measure_latency(self, row: str, callers: Sequence[Caller], bound_ms: float) -> None:
        """Records the median time of an operation."""
        # Without pauses, callers that were answered together would always share their next batch.
        pause_ms = bound_ms if len(callers) > 1 else 0
        seconds = max(self.seconds, OPERATIONS_MIN * (bound_ms + pause_ms) / 1000)
        timings = run_for(seconds, callers, pause_ms)
        self.add(row, "ms", statistics.median(timings.each_ms), bound_ms)

    def measure_rate(self, row: str, callers: Sequence[Caller], bound_ms: float) -> None:
        """Records the rate of callers that never pause. `bound_ms` is the least time of one operation."""
        timings = run_for(self.seconds, callers)
        self.add(row, "ops/s", timings.per_second, len(callers) * 1000 / bound_ms)
