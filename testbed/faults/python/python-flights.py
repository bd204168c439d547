#!/usr/bin/env python3
"""Sends the demo's flights through durable actors in Python, while programs, edges and cores are killed and a new version rolls out.

A route gives each flight to its aircraft, which sends a message to the carrier. For a cancelled flight it also starts a saga, and
a quarter of these are compensated. Exits with 1 unless each actor has exactly the totals that follow from the data.
"""

import argparse
import os
import random
import signal
import sys
import time
from collections import Counter
from pathlib import Path
from typing import Any, NamedTuple

from application import NAME, Application
from flights import COUNT, Flight, Totals, expected_totals, read_flights

from harness.dev_cluster import dev_cluster
from harness.endpoint import Endpoint
from harness.waiting import follow, until

CORES = 3
EDGES = 2
# The update gets this many times the flights of a kill, so that both versions have work while it lasts.
UPDATE_WEIGHT = 4
# The route must deliver this much of a part before the test goes on.
SHARE_AFTER_KILL = 0.7
DIFFERENCES_SHOWN = 20


class Row(NamedTuple):
    what: str
    expected: int
    found: int


class Run:
    """Publishes the flights in parts, with one fault in each."""

    def __init__(self, application: Application, flights: list[Flight], seed: int) -> None:
        self.application = application
        self.cluster = application.cluster
        self.flights = flights
        self.cancelled = [flight for flight in flights if flight.is_cancelled]
        self.random = random.Random(seed)
        self.began = time.monotonic()
        self.part = range(0)
        self.cores_killed = 0
        self.published_before_version_2 = 0
        self.sagas_before_update: dict[str, Any] = {}

    def disturb(self, kills: int) -> None:
        faults = [(kill, 1) for kill in (self.kill_program, self.kill_edge, self.kill_core)] * kills
        faults.insert(len(faults) // 2, (self.update, UPDATE_WEIGHT))
        total_weight = sum(weight for _, weight in faults)

        weight_so_far = 0
        for fault, weight in faults:
            weight_so_far += weight
            self.part = range(self.part.stop, len(self.flights) * weight_so_far // total_weight)
            self.application.publish(self.flights[self.part.start : self.part.stop])
            fault()
            self.application.wait_until_healthy()

    def kill_program(self) -> None:
        pid, node = self.random.choice(list(self.application.programs().items()))
        os.kill(pid, signal.SIGKILL)
        self.log(f"the program on {node} is killed")
        self.wait_for_share(SHARE_AFTER_KILL)

    def kill_edge(self) -> None:
        self.kill_node(self.random.choice(list(self.application.programs().values())))

    def kill_core(self) -> None:
        self.kill_node(f"core-{self.cores_killed % CORES + 1}")
        self.cores_killed += 1

    def kill_node(self, name: str) -> None:
        """The node stays down until the others have shown that they go on without it."""
        node = self.cluster.running()[name]
        self.cluster.dev("kill", name)
        self.log(f"{name} is killed")
        self.wait_for_share(SHARE_AFTER_KILL)
        self.log(f"{name} starts again")

        self.cluster.dev("start", name)
        until(f"{name} is ready", Endpoint(node.address).is_ready)

    def update(self) -> None:
        self.sagas_before_update = self.application.sagas()
        self.log("version 2 begins to roll out")
        self.application.deploy(2)
        self.application.wait_until_healthy()
        self.published_before_version_2 = self.application.published
        self.log("version 2 runs")

    def finish(self) -> None:
        application = self.application
        self.wait_for_share(1)
        self.log("the route is done")
        follow("all messages and starts arrive", lambda: -application.waiting_effects(), 0, pause_s=0.5)
        self.log("all messages have arrived")

        for flight in self.cancelled:
            if flight.is_held:
                application.release(flight)
        follow("all sagas end", lambda: -len(application.sagas("running") | application.sagas("compensating")), 0, pause_s=0.5)
        self.log("all sagas have ended")

    def wait_for_share(self, share: float) -> None:
        goal = self.part.start + int(len(self.part) * share)
        follow(f"the route delivers {goal} flights", self.application.handled, goal, pause_s=0.1)

    def log(self, event: str) -> None:
        elapsed_s = time.monotonic() - self.began
        print(f"{elapsed_s:6.1f} s  {self.application.handled():>7,} of {self.application.published:>7,} flights  {event}", flush=True)


def compare_actors(expected: Totals, found: Totals) -> list[Row]:
    """Returns the sum of each field over its kind. Errors might cancel out in a sum, so each actor is compared too."""
    fields = sorted({(kind, field) for totals in (expected, found) for (kind, _), actor in totals.items() for field in actor})

    def total(totals: Totals, kind: str, field: str) -> int:
        return sum(actor[field] for (its_kind, _), actor in totals.items() if its_kind == kind)

    rows = [Row(f"{kind}: {field}", total(expected, kind, field), total(found, kind, field)) for kind, field in fields]

    different = sorted(actor for actor in expected.keys() | found.keys() if expected.get(actor) != found.get(actor))
    for actor in different[:DIFFERENCES_SHOWN]:
        print(f"wrong: {'/'.join(actor)} has {found.get(actor)}, expected {expected.get(actor)}")
    return [*rows, Row("actors", len(expected), len(found)), Row("actors that differ", 0, len(different))]


def compare_sagas(run: Run, sagas: dict[str, Any]) -> list[Row]:
    statuses = {flight.saga: "compensated" if flight.is_refused else "completed" for flight in run.cancelled}
    expected = Counter(statuses.values())
    found = Counter(saga["status"] for saga in sagas.values())
    rows = [Row(f"sagas: {status}", expected[status], found[status]) for status in sorted({*expected, *found, "stuck"})]

    different = [saga for id, saga in sagas.items() if saga["status"] != statuses.get(id)]
    for saga in different[:DIFFERENCES_SHOWN]:
        print(f"wrong: {saga['id']} is {saga['status']}, expected {statuses.get(saga['id'])}: {saga['error']}")
    return [*rows, Row("sagas that differ", 0, len(different))]


def compare_versions(run: Run, sagas_with_meals: set[str]) -> list[Row]:
    """A saga that overlaps the update may take either path, unless it was past the patch already."""
    completed = [flight for flight in run.cancelled if not flight.is_refused]
    before = run.sagas_before_update
    waiting = {flight.saga for flight in completed if "held" in before.get(flight.saga, {}).get("attributes", {})}
    old = waiting | {id for id, saga in before.items() if saga["status"] == "completed"}
    new = {flight.saga for flight in completed if flight.number > run.published_before_version_2}

    deployment = run.application.get(f"/api/deployments/{NAME}")["deployment"]
    return [
        Row("sagas of version 1 on the old path", len(old), len(old - sagas_with_meals)),
        Row("  that version 2 has finished", len(waiting), len(waiting - sagas_with_meals)),
        Row("sagas of version 2 on the new path", len(new), len(new & sagas_with_meals)),
        Row("version of the deployment", 2, deployment["version"]),
    ]


def check(run: Run) -> list[Row]:
    application = run.application
    sagas = application.sagas()
    sagas_with_meals = {id for id, saga in sagas.items() if saga["status"] == "completed" and application.meals(id)}
    return [
        *compare_actors(expected_totals(run.flights, sagas_with_meals), application.totals()),
        *compare_sagas(run, sagas),
        *compare_versions(run, sagas_with_meals),
        Row("dead letters of actors", 0, sum(kind["dead_letters"] for kind in application.get("/api/durable")["kinds"])),
        Row("dead letters of the route", 0, application.get(f"/api/routes/{NAME}")["dead_letters"]),
    ]


def print_table(rows: list[Row]) -> None:
    print(f"\n{'':<36}{'expected':>18}{'found':>18}")
    for row in rows:
        print(f"{row.what:<36}{row.expected:>18,}{row.found:>18,}{'' if row.expected == row.found else '  WRONG'}")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("--flights", type=int, default=COUNT, help="how many of the flights, from the first")
    parser.add_argument("--kills", type=int, default=4, help="how often a program, an edge and a core are each killed")
    parser.add_argument("--seed", type=int, default=1, help="selects the programs and the edges")
    parser.add_argument("--keep", type=Path, help="a new folder for the nodes' data and logs")
    arguments = parser.parse_args()
    if arguments.flights < 1 or arguments.kills < 0:
        parser.error("--flights must be at least 1, and --kills at least 0")

    flights = read_flights(arguments.flights)
    with dev_cluster(arguments.binary, CORES, EDGES, ["--allow-program", "python3 version_*"], arguments.keep) as cluster:
        application = Application(cluster)
        application.deploy(1)
        application.create_route()

        run = Run(application, flights, arguments.seed)
        run.disturb(arguments.kills)
        run.finish()
        rows = check(run)

    print_table(rows)
    return int(any(row.expected != row.found for row in rows))


if __name__ == "__main__":
    sys.exit(main())
