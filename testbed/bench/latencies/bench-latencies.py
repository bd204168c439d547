#!/usr/bin/env python3
"""Measures three cores and an edge with delayed links and slow syncs, beside the bounds that the delays set, and beside peers.

It needs root for its network namespaces, and Linux 6.2. testbed/bench/rows.md describes the rows.
"""

import argparse
import os
import shutil
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import catch_up
import downloads
import kafka_batches
import keys
import queues
import records
import workflows
from delays import Delays
from jetstream import NATS_SERVER
from machines import compiled_tools, new_machines
from trial import Trial

from harness.paths import ROOT
from harness.results import OURS, Results

NGINX = "/usr/sbin/nginx"
Measure = Callable[[Trial], None]


class Scenario(NamedTuple):
    # Tiebeam comes first.
    systems: Mapping[str, Measure]
    needs: Sequence[str | Path] = ()
    # Derives the scenario's delays from those of the options.
    adjust: Callable[[Delays], Delays] = lambda delays: delays


def beside(peer: str, measure: Measure) -> Mapping[str, Measure]:
    return {OURS: measure, peer: measure}


SCENARIOS = {
    "keys": Scenario(beside("etcd", keys.measure), ["etcd"]),
    "instant-syncs": Scenario(beside("etcd", keys.measure_instant_syncs), ["etcd"], keys.with_instant_syncs),
    "regions": Scenario(beside("etcd", keys.measure_regions), ["etcd"], keys.between_regions),
    "records": Scenario({OURS: records.measure, "jetstream": records.measure_jetstream}, [NATS_SERVER]),
    "large-batches": Scenario({OURS: records.measure_large_batches}),
    "waking": Scenario({OURS: records.measure_waking}),
    "queues": Scenario({OURS: queues.measure}),
    "workflows": Scenario({OURS: workflows.measure}, [NGINX]),
    "durable": Scenario({OURS: workflows.measure_durable}),
    "kafka": Scenario({OURS: kafka_batches.measure}, [kafka_batches.KAFKA_PYTHON]),
    "downloads": Scenario(beside("tcp", downloads.measure), [NGINX]),
    "shared-link": Scenario(beside("tcp", downloads.measure_shared_link), [NGINX], downloads.with_shared_link),
    "catch-up": Scenario({OURS: catch_up.measure}, adjust=catch_up.with_distant_core),
}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="the command to measure")
    parser.add_argument("--core-ms", type=float, default=10, help="the round trip between cores; default: %(default)s")
    parser.add_argument("--sync-ms", type=float, default=10, help="the time of a sync; default: %(default)s")
    parser.add_argument("--edge-ms", type=float, default=40, help="the round trip between the edge and a core; default: %(default)s")
    parser.add_argument("--only", nargs="+", choices=SCENARIOS, default=list(SCENARIOS), metavar="SCENARIO", help="of: %(choices)s")
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--seconds", type=float, default=2, help="how long a usual row lasts; default: %(default)s")
    parser.add_argument("--module", type=Path, default=ROOT / "target/modules/first.wasm", help="a module with the durable actor `account`")
    arguments = parser.parse_args()

    if min(arguments.core_ms, arguments.edge_ms, arguments.rounds, arguments.seconds) <= 0 or arguments.sync_ms < 0:
        parser.error("--core-ms, --edge-ms, --rounds and --seconds must be above 0, and --sync-ms at least 0")
    if os.geteuid() != 0:
        parser.error("this benchmark needs root, because it creates network namespaces and tun devices")
    for program in (arguments.program, "cc", "ip"):
        if not shutil.which(program):
            parser.error(f"{program} is not a program")
    for name in arguments.only:
        for needed in SCENARIOS[name].needs:
            if not shutil.which(needed):
                parser.error(f"{name} needs {needed}; hint: make bench-peers bench-latencies")
    if "durable" in arguments.only and not arguments.module.is_file():
        parser.error(f"durable needs {arguments.module}; hint: testbed/suites/modules/build-modules.sh")
    return arguments


def run(scenario: Scenario, arguments: argparse.Namespace, tools: Path, results: Results) -> None:
    delays = scenario.adjust(Delays(arguments.core_ms, arguments.sync_ms, arguments.edge_ms))
    for _ in range(arguments.rounds):
        for who, measure in scenario.systems.items():
            with new_machines(delays, tools) as machines:
                measure(Trial(who, machines, results, arguments.seconds, arguments.program, arguments.module.resolve()))


def main() -> None:
    arguments = parse_arguments()
    results = Results()
    try:
        with compiled_tools() as tools:
            for name in arguments.only:
                run(SCENARIOS[name], arguments, tools, results)
    finally:
        print(results.table())

    delays = f"{arguments.core_ms:g} ms between cores, {arguments.sync_ms:g} ms for a sync, {arguments.edge_ms:g} ms to the edge"
    conditions = f"{delays}; rows of {arguments.seconds:g} s; median of {arguments.rounds} rounds, with new servers in each"
    print(conditions)
    if arguments.only == list(SCENARIOS):
        file = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "bench/latencies.json"
        results.write(file, conditions)
        print(f"written to {file}")


if __name__ == "__main__":
    main()
