#!/usr/bin/env python3
"""Measures the command `tiebeam` over HTTP, over Kafka's protocol and at rest, in turns with its peers.

testbed/bench/rows.md describes the rows. All servers keep their data in TMPDIR, by default /var/tmp.
"""

import argparse
import functools
import os
import shutil
import signal
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import ours
import peers

from harness.paths import ROOT
from harness.results import OURS, Figure, Results, rounded

ROUNDS = 5
SECONDS = 3

Measure = Callable[[int], Iterator[Figure]]


class Scenario(NamedTuple):
    measure: Callable[[str, int], Iterator[Figure]]
    peers: Mapping[str, Measure]
    # Programs and files.
    needs: list[str | Path]
    peers_need: Sequence[str] = ()


SCENARIOS = {
    "idle": Scenario(ours.idle, {}, []),
    "keys": Scenario(ours.keys, {"etcd": peers.etcd_keys}, ["wrk"], ["etcd"]),
    "queues": Scenario(ours.queues, {}, ["wrk"]),
    "durable": Scenario(ours.durable, {}, ["wrk", ours.MODULE]),
    "services": Scenario(ours.services, {"nginx": peers.nginx_services}, ["wrk", "/usr/sbin/nginx"]),
    "workflows": Scenario(ours.workflows, {"postgres": peers.postgres_workflows}, ["wrk", "/usr/sbin/nginx"], ["pgbench"]),
    "workers": Scenario(ours.workers, {}, ["wrk", "/usr/sbin/nginx"]),
    # These come last, because a disk may stall for seconds after so many writes.
    "records": Scenario(ours.records, {}, ["wrk"]),
    "kafka": Scenario(ours.kafka, {"disk": peers.disk_writes}, [ours.KAFKA_PYTHON]),
}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="the command to measure")
    parser.add_argument("--before", metavar="PROGRAM", help="another build of the command, which is measured like a peer")
    parser.add_argument("--alone", action="store_true", help="leaves the peers out")
    parser.add_argument("--only", nargs="+", choices=SCENARIOS, default=list(SCENARIOS))
    parser.add_argument("--rounds", type=int, default=ROUNDS)
    parser.add_argument("--seconds", type=int, default=SECONDS, help="how long each load over HTTP lasts; `idle` takes ten times as long")
    arguments = parser.parse_args()
    if arguments.rounds < 1 or arguments.seconds < 1:
        parser.error("--rounds and --seconds must be at least 1")
    for program in (arguments.program, arguments.before):
        if program is not None and not shutil.which(program):
            parser.error(f"{program} is not a program")
    for name in arguments.only:
        scenario = SCENARIOS[name]
        for needed in [*scenario.needs, *(() if arguments.alone else scenario.peers_need)]:
            if not (shutil.which(needed) or Path(needed).is_file()):
                parser.error(f"{name} needs {needed}; hint: make bench-peers bench-command")
    return arguments


def run(name: str, arguments: argparse.Namespace, results: Results) -> None:
    scenario = SCENARIOS[name]
    turns: list[tuple[str, Measure]] = [(OURS, functools.partial(scenario.measure, arguments.program))]
    if arguments.before:
        turns.append(("before", functools.partial(scenario.measure, arguments.before)))
    if not arguments.alone:
        turns.extend(scenario.peers.items())
    for number in range(1, arguments.rounds + 1):
        for who, measure in turns:
            # No system should wait for the writes of the one before.
            os.sync()
            for figure in list(measure(arguments.seconds)):
                print(f"round {number}/{arguments.rounds} {figure.row} {who} {rounded(figure.value):g} {figure.unit}", file=sys.stderr)
                results.add(who, figure)
        # Each round begins with another system.
        turns.append(turns.pop(0))


def main() -> None:
    arguments = parse_arguments()
    # /tmp may be in memory, where a sync costs nothing.
    os.environ.setdefault("TMPDIR", "/var/tmp")
    # The servers are then stopped, as after Ctrl-C.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    results = Results()
    try:
        for name in arguments.only:
            run(name, arguments, results)
    finally:
        print(results.table())
    conditions = f"servers and load share the machine; median of {arguments.rounds} interleaved rounds, with new servers in each"
    print(conditions)
    if arguments.only == list(SCENARIOS) and arguments.rounds >= ROUNDS and arguments.seconds == SECONDS and not arguments.alone:
        file = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "bench/command.json"
        results.write(file, conditions)
        print(f"written to {file}")


if __name__ == "__main__":
    main()
