"""Starts three cores and an edge, and prepares topics and deployments on them."""

import json
from typing import Any

from connection import Connection
from delays import CORES, EDGE, HOSTS
from host import LOOPBACK, address
from machines import HERE
from trial import Trial

from harness.command import Command
from harness.endpoint import Endpoint, until_success
from harness.waiting import until

NAME = "latencies"
SERVE_FILES = HERE / "serve-files.sh"

# Each host has its own addresses, so fixed ports are safe.
API_PORT = 4000
QUIC_PORT = 4400
ORIGIN_PORT = 8000
INGRESS_PORT = 8080
KAFKA_PORT = 9092

API = Endpoint(f"{LOOPBACK}:{API_PORT}")


class Cluster:
    """A cluster that is ready, and ends with the machines of its trial. A node has the number of its host."""

    def __init__(self, trial: Trial) -> None:
        self.program = trial.program
        self.machines = trial.machines
        self.folder = trial.machines.folder

        authority = Command(self.program, ["--dir", str(self.folder / "ca"), "--cluster", NAME])
        authority.run("ca", "init")
        for node in HOSTS:
            authority.run("ca", "issue", "--role", role(node), "--name", f"node-{node}", "--id", str(node))
            (self.folder / f"node-{node}.toml").write_text(self._configuration(node))
        for core in CORES:
            (self.folder / "ca" / f"node-{core}.founding-permit").touch()

        for node in HOSTS:
            self.start(node)
        for node in HOSTS:
            self.get(node, "/api/health")

    def start(self, node: int) -> None:
        self.machines.start(f"node-{node}", node, [self.program, "node", "run", "--config", self.folder / f"node-{node}.toml"])

    def kill(self, node: int) -> None:
        self.machines.kill(f"node-{node}")

    def connect(self, node: int, port: int = API_PORT) -> Connection:
        return Connection(self.machines.hosts[node], port)

    def require(self, node: int, method: str, path: str, body: object = None) -> Any:
        """Repeats a request until it succeeds, and returns its answer."""
        with self.machines.hosts[node].entered():
            return until_success(f"{method} {path} at node {node}", lambda: API.ask(method, path, body))

    def get(self, node: int, path: str) -> Any:
        return self.require(node, "GET", path)

    def replica(self, core: int, group: str) -> dict[str, Any]:
        """Returns the status of a core's replica, as soon as the core reports one."""

        def find() -> dict[str, Any] | None:
            members = self.get(core, "/api/cluster")["members"]
            status = next((member["status"] for member in members if member["id"] == core), None)
            replicas = status["groups"] if status else []
            return next((replica for replica in replicas if replica["name"] == group), None)

        return until(f"core {core} has a replica of {group}", find, pause_s=0.02)

    def meta_leader(self) -> int:
        return int(until("the keys have a leader", lambda: self.replica(CORES[0], "meta")["leader"]))

    def create_topic(self, topic: str, partitions: int = 1) -> list[int]:
        """Returns the leader of each partition."""
        self.require(CORES[0], "PUT", f"/api/topics/{topic}", {"partitions": partitions, "replicas": len(CORES)})
        return self.leaders(topic)

    def leaders(self, topic: str) -> list[int]:
        def find() -> list[int] | None:
            leaders = [partition.get("leader") for partition in self.get(CORES[0], f"/api/topics/{topic}")["partitions"]]
            return leaders if all(leaders) else None

        return until(f"all partitions of {topic} have a leader", find)

    def deploy(self, spec: object) -> None:
        with self.machines.hosts[CORES[0]].entered():
            Command(self.program, ["--node", API.address]).run("deploy", "apply", "-", stdin=json.dumps(spec))

    def _configuration(self, node: int) -> str:
        certificates = self.folder / "ca"
        cores = ", ".join(f'{core} = "{address(core)}:{QUIC_PORT}"' for core in CORES)
        text = f"""
            [node]
            id = {node}
            name = "node-{node}"
            role = "{role(node)}"
            labels = {{ role = "{role(node)}" }}
            dir = "{self.folder}/data-{node}"

            [listen]
            quic = "{address(node)}:{QUIC_PORT}"
            http = "{API.address}"

            [tls]
            ca = "{certificates}/ca.pem"
            cert = "{certificates}/node-{node}.pem"
            key = "{certificates}/node-{node}.key"

            [cluster]
            name = "{NAME}"
            cookie = "a secret of this test cluster"
            cores = {{ {cores} }}

            [tasks]
            hosts = ["{LOOPBACK}:{ORIGIN_PORT}"]

            [services]
            listen = "{LOOPBACK}:{INGRESS_PORT}"
            allow_programs = ["{SERVE_FILES}"]
        """
        only_cores = f"""
            on_core = true

            [kafka]
            listen = "{address(node)}:{KAFKA_PORT}"
        """
        return text if node == EDGE else text + only_cores


def role(node: int) -> str:
    return "edge" if node == EDGE else "core"
