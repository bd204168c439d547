"""Deploys the application on a cluster, feeds it, and reads what it has stored."""

import contextlib
import json
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from flights import Flight, Totals

from harness.dev_cluster import DevCluster
from harness.endpoint import Endpoint, until_success
from harness.paths import ROOT
from harness.waiting import PATIENCE_S, until
from tiebeam import Client, Workflow
from tiebeam.client import Record

# The name of the deployment, the topic and the route.
NAME = "flights"
INSTANCES = 2
PARTITIONS = 6
CALLS_PER_PARTITION = 32
BATCH = 1000
READERS = 8
SAGA = Workflow.code("rebook")


class Application:
    def __init__(self, cluster: DevCluster) -> None:
        self.cluster = cluster
        self.cores = [node.address for name, node in cluster.running().items() if name.startswith("core")]
        self.client = Client(self.cores, timeout=PATIENCE_S)
        self.published = 0

    def get(self, path: str) -> Any:
        """Asks one core after the other, since any may be down."""

        def ask_next() -> tuple[int, Any]:
            self.cores.append(self.cores.pop(0))
            return Endpoint(self.cores[0]).ask("GET", path)

        return until_success(f"GET {path}", ask_next)

    def deploy(self, version: int) -> None:
        """Returns when all instances run the version."""
        deployment = {
            "name": NAME,
            "count": INSTANCES,
            "files": {"path": str(Path(__file__).resolve().with_name("app")), "exclude": ["__pycache__"]},
            "program": {"command": ["python3", f"version_{version}.py"]},
            "process": {"code": True},
            "env": {"PYTHONPATH": str(ROOT / "crates/python/src")},
        }
        self.cluster.command.run("deploy", "apply", "-", stdin=json.dumps(deployment))

    def create_route(self) -> None:
        self.cluster.command.run("topic", "create", NAME, "--partitions", str(PARTITIONS))
        route = {"name": NAME, "from": {"topic": NAME}, "to": {"actor": "aircraft/fly"}, "concurrency": CALLS_PER_PARTITION}
        self.cluster.command.run("route", "apply", "-", stdin=json.dumps(route))

    def publish(self, flights: list[Flight]) -> None:
        for first in range(0, len(flights), BATCH):
            self.client.publish_many(NAME, map(_record, flights[first : first + BATCH]))
        self.published += len(flights)

    def release(self, flight: Flight) -> None:
        self.client.workflow(SAGA, flight.saga).signal("release")

    def handled(self) -> int:
        """Returns the number of flights that the route has delivered, or 0 while that is unknown."""
        lag = self.get(f"/api/routes/{NAME}").get("lag")
        return 0 if lag is None else self.published - int(lag)

    def waiting_effects(self) -> int:
        """Returns the number of messages and starts that are on their way."""
        overview = self.get("/api/durable")
        return sum(int(kind["messages"]) for kind in overview["kinds"]) + sum(int(box["waiting"]) for box in overview["outboxes"])

    def programs(self) -> dict[int, str]:
        """Returns the ids of the application's processes, each with the name of its node."""
        nodes = self.cluster.running().items()
        return {pid: name for name, node in nodes for pid in _descendants(node.pid) if _is_program(pid)}

    def wait_until_healthy(self) -> None:
        def details() -> Any:
            return self.get(f"/api/deployments/{NAME}")

        def is_healthy() -> bool:
            states = [instance["state"] for instance in details()["instances"]]
            return states == ["healthy"] * INSTANCES and len(self.programs()) == INSTANCES

        until("all instances are healthy", is_healthy, explain=lambda: json.dumps(details()))

    def sagas(self, status: str | None = None) -> dict[str, Any]:
        """Returns the instances by their ids."""
        first_page = "/api/workflows?limit=1000" + (f"&status={status}" if status else "")
        found = {}
        page = self.get(first_page)
        while page:
            found.update({saga["id"]: saga for saga in page})
            page = self.get(f"{first_page}&before_ms={page[-1]['started_ms']}&before={page[-1]['id']}")
        return found

    def meals(self, saga: str) -> int:
        """Returns the result of a completed saga, which lists leave out."""
        return int(self.client.workflow(SAGA, saga).result(PATIENCE_S))

    def totals(self) -> Totals:
        """Asks each durable actor that the cluster has."""
        actors = [(kind["kind"], key) for kind in self.get("/api/durable")["kinds"] for key in self._keys(kind["kind"])]
        with ThreadPoolExecutor(READERS) as pool:
            answers = pool.map(lambda actor: Counter[str](self.client.actor(*actor).totals()), actors)
            return dict(zip(actors, answers, strict=True))

    def _keys(self, kind: str) -> Iterator[str]:
        first_page = f"/api/durable/{kind}?limit=1000"
        page = self.get(first_page)
        while page:
            yield from (actor["key"] for actor in page)
            page = self.get(f"{first_page}&after={page[-1]['key']}")


def _record(flight: Flight) -> Record:
    fields = flight._asdict() | {"is_held": flight.is_held}
    del fields["aircraft"]
    return Record({"flight": fields}, key=flight.aircraft)


def _descendants(pid: int) -> list[int]:
    children: list[int] = []
    # A thread or a process may end meanwhile.
    with contextlib.suppress(OSError):
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with contextlib.suppress(OSError):
                children.extend(map(int, (thread / "children").read_text().split()))
    return children + [descendant for child in children for descendant in _descendants(child)]


def _is_program(pid: int) -> bool:
    try:
        words = Path(f"/proc/{pid}/cmdline").read_text().split("\0")
    except OSError:
        return False
    return len(words) > 1 and words[1].startswith("version_")
