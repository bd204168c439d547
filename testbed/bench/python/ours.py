"""Runs the program on three cores, and calls it with `AsyncClient`."""

import asyncio
import contextlib
import json
import time
from collections.abc import Iterator
from pathlib import Path

from app.counters import Counter, steps5
from load import CALLERS_MAX, STEPS, Caller, Load, Timing, check

from harness.dev_cluster import dev_cluster
from harness.paths import ROOT
from harness.waiting import PATIENCE_S
from tiebeam import AsyncClient

CORES = 3
CONDITIONS = f"Tiebeam has {CORES} cores with a deployed program on each, and the callers are tasks of one AsyncClient, over HTTP"
DEPLOYMENT = {
    "name": "counters",
    "count": CORES,
    "files": {"path": str(Path(__file__).resolve().with_name("app")), "exclude": ["__pycache__"]},
    "program": {"command": ["python3", "counters.py"]},
    "process": {"code": True},
    "env": {"PYTHONPATH": str(ROOT / "crates/python/src")},
}


class Tiebeam:
    def __init__(self, addresses: list[str]) -> None:
        self.addresses = addresses
        self.callers = [Caller(number) for number in range(CALLERS_MAX)]

    def measure(self, load: Load) -> list[Timing]:
        return asyncio.run(self._run_callers(load))

    async def _run_callers(self, load: Load) -> list[Timing]:
        async with AsyncClient(self.addresses) as client:
            timings = await asyncio.gather(*(_repeat(client, caller, load) for caller in self.callers[: load.callers]))
        return [timing for of_caller in timings for timing in of_caller]


async def _repeat(client: AsyncClient, caller: Caller, load: Load) -> list[Timing]:
    timings = []
    while not load.is_over():
        began = time.monotonic()
        if load.operation == "steps5":
            check(await client.run(steps5, caller.number, timeout=PATIENCE_S), caller.number + STEPS)
        else:
            counter, total = caller.next_call()
            check(await client.actor(Counter, str(counter)).add(1), total)
        timings.append(Timing(began, time.monotonic()))
    return timings


@contextlib.contextmanager
def start(program: str) -> Iterator[Tiebeam]:
    with dev_cluster(program, CORES, edges=0, options=["--allow-program", "python3 counters.py"]) as cluster:
        cluster.command.run("deploy", "apply", "-", stdin=json.dumps(DEPLOYMENT))
        yield Tiebeam([node.address for node in cluster.running().values()])
