"""Puts load on an HTTP server with wrk, and ends the benchmark if any request fails."""

import dataclasses
import subprocess
import sys
import uuid
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from usage import usage_of

from harness.results import Figure

# The values of `$KEY` in requests.lua. Four digits are also valid base64, which etcd needs.
KEYS = range(1000, 2000)
VALUE = "x" * 100
WORKFLOW_CALLERS = 256


class Run(NamedTuple):
    operations: int
    duration_us: int
    p50_us: int
    p99_us: int


@dataclasses.dataclass(frozen=True)
class Load:
    """A request to repeat. In its path and body, `$KEY` becomes each of `KEYS` in turn, and `$ID` a text that never repeats."""

    method: str
    path: str
    body: str = ""
    # Each answer must contain this.
    expected: str = ""
    callers: int = 64
    script: str = "requests.lua"

    def measure(self, row: str, address: str, pids: Sequence[int], seconds: int) -> Iterator[Figure]:
        """Warms the server up, and measures it. `pids` are the processes whose processor time counts."""
        self.run(address, max(1, seconds // 3))
        before = {pid: usage_of(pid) for pid in pids}
        run = self.run(address, seconds)
        used = [usage_of(pid).since(before[pid]) for pid in pids]
        if not run.operations:
            sys.exit(f"wrong: {row}: no operation has ended within {seconds} s")
        yield Figure(row, "ops/s", run.operations * 1e6 / run.duration_us)
        yield Figure(f"{row}_p50", "ms", run.p50_us / 1000)
        yield Figure(f"{row}_p99", "ms", run.p99_us / 1000)
        yield Figure(f"{row}_cpu", "us/op", sum(usage.processor_s for usage in used) * 1e6 / run.operations)
        yield Figure(f"{row}_wake_ups", "per op", sum(usage.wake_ups_by_thread.total() for usage in used) / run.operations)
        yield Figure(f"{row}_busiest_thread", "%", max(used, key=lambda usage: usage.processor_s).busiest_thread_percent())

    def run(self, address: str, seconds: int) -> Run:
        options = ["-t1", f"-c{self.callers}", f"-d{seconds}s", "--timeout", "30s", "--script", self.script]
        line = ["wrk", *options, f"http://{address}", "--", self.method, self.path, self.body, self.expected, uuid.uuid4().hex[:8]]
        ended = subprocess.run(line, cwd=Path(__file__).parent, capture_output=True, text=True, errors="replace")
        result = ended.stdout.partition("\nresult:")[2]
        if ended.returncode != 0 or not result:
            sys.exit(f"wrong: {self.method} {self.path}\n{ended.stdout}{ended.stderr}")
        return Run(*map(int, result.split()))
