"""Repeats operations from several callers, and records how long they take."""

import contextlib
import dataclasses
import random
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

# One operation over a connection of its own. It raises an exception if it fails.
Caller = Callable[[], object]


@dataclasses.dataclass
class Timings:
    each_ms: list[float] = dataclasses.field(default_factory=list)
    elapsed_s: float = 0

    @property
    def per_second(self) -> float:
        return len(self.each_ms) / self.elapsed_s


def time_ms(caller: Caller) -> float:
    began = time.monotonic()
    caller()
    return (time.monotonic() - began) * 1000


def call_together(callers: Sequence[Caller]) -> None:
    with ThreadPoolExecutor(len(callers)) as pool:
        for future in [pool.submit(caller) for caller in callers]:
            future.result()


@contextlib.contextmanager
def running(callers: Sequence[Caller], pause_ms: float = 0) -> Iterator[Timings]:
    """Repeats each caller until the block ends, and at least once. `pause_ms` is the mean of a random pause between two operations."""
    timings = Timings()
    stop = threading.Event()

    def repeat(caller: Caller) -> None:
        while True:
            if pause_ms:
                time.sleep(random.uniform(0, 2 * pause_ms) / 1000)
            timings.each_ms.append(time_ms(caller))
            if stop.is_set():
                return

    # The first operation may have to open connections between nodes, or wake a partition.
    call_together(callers)

    began = time.monotonic()
    with ThreadPoolExecutor(len(callers)) as pool:
        futures = [pool.submit(repeat, caller) for caller in callers]
        try:
            yield timings
        finally:
            stop.set()
    timings.elapsed_s = time.monotonic() - began

    for future in futures:
        future.result()


def run_for(seconds: float, callers: Sequence[Caller], pause_ms: float = 0) -> Timings:
    with running(callers, pause_ms) as timings:
        time.sleep(seconds)
    return timings
