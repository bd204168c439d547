#!/usr/bin/env python3
"""Measures workflows of five steps and durable calls in Python, with 1 and 64 callers, in turns with DBOS.

Each operation has an idempotency key, and its caller checks the result. All servers keep their data in TMPDIR, by default /var/tmp.
"""

import argparse
import contextlib
import itertools
import os
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import ours
import peer
from load import CALLERS_MAX, COUNTERS_PER_CALLER, WARM_UP_S, Load, Timing

from harness.paths import ROOT
from harness.results import OURS, Figure, Results, rounded

ROUNDS = 5
SECONDS = 3
OPERATIONS = ("steps5", "call")
CALLERS = (1, CALLERS_MAX)

Measure = Callable[[Load], list[Timing]]


def figures(measure: Measure, operation: str, callers: int, seconds: float) -> Iterator[Figure]:
    # No system should wait for the writes of the one before.
    os.sync()
    begins = time.monotonic() + WARM_UP_S
    load = Load(operation, callers, begins, begins + seconds)
    timings = [timing for timing in measure(load) if timing.ended > load.begins]

    # An operation counts with the part of it that is within the round, since many callers tend to finish together.
    done = sum((min(ended, load.ends) - max(began, load.begins)) / (ended - began) for began, ended in timings)
    times_ms = sorted((ended - began) * 1000 for began, ended in timings)

    row = f"{operation}_{callers}"
    yield Figure(row, "ops/s", done / seconds)
    yield Figure(f"{row}_p50", "ms", times_ms[len(times_ms) // 2])
    yield Figure(f"{row}_p99", "ms", times_ms[len(times_ms) * 99 // 100])


def run(systems: dict[str, Measure], rounds: int, seconds: float) -> Results:
    results = Results()
    turns = list(systems.items())
    for number in range(1, rounds + 1):
        for operation, callers, (who, measure) in itertools.product(OPERATIONS, CALLERS, turns):
            for figure in figures(measure, operation, callers, seconds):
                print(f"round {number}/{rounds} {figure.row} {who} {rounded(figure.value):g} {figure.unit}", file=sys.stderr)
                results.add(who, figure)
        # Each round begins with another system.
        turns.reverse()
    return results


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="the command that runs the nodes")
    parser.add_argument("--rounds", type=int, default=ROUNDS, help=f"fewer than {ROUNDS} write no result file")
    parser.add_argument("--seconds", type=float, default=SECONDS, help=f"how long each load is measured, after {WARM_UP_S} s of warm-up")
    arguments = parser.parse_args()
    if arguments.rounds < 1 or arguments.seconds <= 0:
        parser.error("--rounds and --seconds must be more than 0")
    return arguments


def main() -> None:
    arguments = parse_arguments()
    # /tmp may be in memory, where a sync costs nothing.
    os.environ.setdefault("TMPDIR", "/var/tmp")

    conditions = [
        f"servers and callers share the machine; median of {arguments.rounds} interleaved rounds of {arguments.seconds:g} s",
        f"a step adds 1 to a number, and a call adds 1 to one of its caller's {COUNTERS_PER_CALLER} counters, with an idempotency key",
        ours.CONDITIONS,
    ]
    has_peer = peer.install()
    with contextlib.ExitStack() as stack:
        systems: dict[str, Measure] = {OURS: stack.enter_context(ours.start(arguments.program)).measure}
        if has_peer:
            systems["dbos"] = stack.enter_context(peer.start()).measure
            conditions.append(peer.CONDITIONS)
        results = run(systems, arguments.rounds, arguments.seconds)

    print(results.table(), *conditions, sep="\n")
    if arguments.rounds >= ROUNDS:
        file = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "bench/python.json"
        results.write(file, "; ".join(conditions))
        print(f"written to {file}")


if __name__ == "__main__":
    main()
