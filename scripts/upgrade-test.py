#!/usr/bin/env python3
"""Upgrades three cores under load: two of them, back again, all of them, and then the cluster's version.

Keys, records and workflows are written all the time. The exit status is 0 only if everything that was acknowledged is
there, the replicas of each group have equal states, and the old program is refused after the version was raised.
"""

import argparse
import http.client
import json
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

CORES = (1, 2, 3)
PATIENCE_S = 90
DEFINITION = {
    "StartAt": "Pause",
    "States": {"Pause": {"Type": "Wait", "Seconds": 1, "Next": "Done"}, "Done": {"Type": "Pass", "End": True}},
}


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


def until(what: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while not holds():
        if time.monotonic() > deadline:
            sys.exit(f"wrong: not within {PATIENCE_S} s: {what}")
        time.sleep(0.2)


class Cluster:
    """Three cores on loopback, each of which can run either program."""

    def __init__(self, program: str, folder: Path) -> None:
        self.folder = folder
        self.ports = {core: free_port() for core in CORES}
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        cores = ", ".join(f'{core} = "127.0.0.1:{port}"' for core, port in self.ports.items())
        authority = ["--dir", str(folder / "ca"), "--cluster", "upgrade"]
        subprocess.run([program, "ca", "init", *authority], check=True, capture_output=True)
        for core, port in self.ports.items():
            identity = ["--role", "core", "--name", f"core-{core}", "--id", str(core)]
            subprocess.run([program, "ca", "issue", *authority, *identity], check=True, capture_output=True)
            (folder / f"{core}.toml").write_text(
                f'[node]\nid = {core}\nname = "core-{core}"\nrole = "core"\ndir = "{folder}/data-{core}"\n'
                f'[listen]\nquic = "127.0.0.1:{port}"\nhttp = "127.0.0.1:{port}"\n'
                f'[tls]\nca = "{folder}/ca/ca.pem"\ncert = "{folder}/ca/core-{core}.pem"\nkey = "{folder}/ca/core-{core}.key"\n'
                f'[cluster]\nname = "upgrade"\ncookie = "a secret of the upgrade test"\ncores = {{ {cores} }}\n'
            )

    def start(self, core: int, program: str) -> None:
        with (self.folder / f"{core}.log").open("ab") as log:
            command = [program, "node", "run", "--config", str(self.folder / f"{core}.toml")]
            self.processes[core] = subprocess.Popen(command, stdout=log, stderr=log)

    def stop(self, core: int) -> None:
        self.processes[core].terminate()
        self.processes[core].wait(PATIENCE_S)

    def wait_until_ready(self) -> None:
        until("all cores are ready", lambda: all(self.ask(core, "GET", "/api/health")[0] == 200 for core in CORES))

    def replace(self, cores: tuple[int, ...], program: str) -> None:
        for core in cores:
            self.stop(core)
            self.start(core, program)
            self.wait_until_ready()
            time.sleep(2)

    def ask(self, core: int, method: str, path: str, body: object = None) -> tuple[int, Any]:
        """Returns the status and the decoded answer; status 0 if the node gave none."""
        connection = http.client.HTTPConnection("127.0.0.1", self.ports[core], timeout=30)
        try:
            connection.request(method, path, None if body is None else json.dumps(body), {"Content-Type": "application/json"})
            answer = connection.getresponse()
            return answer.status, json.loads(answer.read() or "null")
        except (OSError, http.client.HTTPException):
            return 0, None
        finally:
            connection.close()


class Load(threading.Thread):
    """Writes numbered items through all cores in turn, and remembers which were acknowledged."""

    def __init__(self, write: Callable[[int, int], int]) -> None:
        super().__init__(daemon=True)
        self.write = write
        self.acknowledged: list[int] = []
        self.done = threading.Event()

    def run(self) -> None:
        number = 0
        while not self.done.wait(0.02):
            number += 1
            if 200 <= self.write(CORES[number % len(CORES)], number) < 300:
                self.acknowledged.append(number)


def stored_records(cluster: Cluster) -> set[str]:
    values: set[str] = set()
    position = "beginning"
    while (page := cluster.ask(1, "GET", f"/api/topics/events/records?from={position}&limit=1000")[1])["records"]:
        values.update(record["value"] for record in page["records"])
        position = page["next"]
    return values


def replicas_are_equal(cluster: Cluster) -> bool:
    answers = [cluster.ask(core, "POST", "/api/upgrade/checksums") for core in CORES]
    return all(answer == answers[0] for answer in answers) and answers[0][0] == 200 and len(answers[0][1]) == 1 + 16 + 3


def upgrade(cluster: Cluster, old: str, new: str) -> None:
    for core in CORES:
        cluster.start(core, old)
    cluster.wait_until_ready()
    subprocess.run([old, "topic", "--node", f"127.0.0.1:{cluster.ports[1]}", "create", "events", "--partitions", "3"], check=True)
    assert cluster.ask(1, "PUT", "/api/definitions/pause", DEFINITION)[0] in (200, 201)
    keys = Load(lambda core, n: cluster.ask(core, "PUT", f"/api/kv/load/{n}", n)[0])
    records = Load(lambda core, n: cluster.ask(core, "POST", "/api/topics/events/records", {"records": [{"value": str(n)}]})[0])
    workflows = Load(lambda core, n: cluster.ask(core, "PUT", f"/api/workflows/w{n}?definition=pause", {"n": n})[0])
    for load in (keys, records, workflows):
        load.start()

    cluster.replace((1, 2), new)
    status, refusal = cluster.ask(1, "POST", "/api/upgrade/finalize")
    assert status == 409 and "core 3" in refusal["detail"], refusal
    print(f"two cores are upgraded: {refusal['detail']}")
    cluster.replace((1, 2), old)
    print("both went back")
    cluster.replace(CORES, new)
    assert cluster.ask(1, "GET", "/api/upgrade")[1]["version"] == 2
    subprocess.run([new, "upgrade", "finalize", "--node", f"127.0.0.1:{cluster.ports[2]}"], check=True)
    time.sleep(3)
    for load in (keys, records, workflows):
        load.done.set()
        load.join()
        assert load.acknowledged, "a load wrote nothing"

    lost = [n for n in keys.acknowledged if cluster.ask(1, "GET", f"/api/kv/load/{n}")[1].get("value") != str(n)]
    assert not lost, f"keys are lost: {lost}"
    assert {str(n) for n in records.acknowledged} <= stored_records(cluster), "records are lost"
    views = (cluster.ask(1, "GET", f"/api/workflows/w{n}")[1] for n in workflows.acknowledged)
    until("all workflows have ended", lambda: cluster.ask(1, "GET", "/api/workflows?status=running")[1] == [])
    assert all(view["status"] == "completed" for view in views), "workflows are lost"
    print(f"{len(keys.acknowledged)} keys, {len(records.acknowledged)} records and {len(workflows.acknowledged)} workflows are there")
    until("replicas have equal states", lambda: replicas_are_equal(cluster))
    print("the three replicas of each of the 20 groups have equal states")

    cluster.stop(3)
    cluster.start(3, old)
    assert cluster.processes[3].wait(PATIENCE_S) != 0
    print("the old program refuses the data directory now")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--old", required=True, help="the program of the previous release")
    parser.add_argument("--new", required=True, help="the program to upgrade to")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(arguments.old, Path(folder))
        try:
            upgrade(cluster, arguments.old, arguments.new)
        finally:
            for process in cluster.processes.values():
                process.kill()
                process.wait()


if __name__ == "__main__":
    main()
