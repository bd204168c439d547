#!/usr/bin/env python3
"""Deploys containers on a local cluster and the real Docker Engine, and then kills them and their node.

    testbed/suites/services/test-image.sh NAME testbed/suites/services/service-containers.py [--bin target/debug/tiebeam]

Prints each command with its output. Exits with 1 at the first wrong result. Removes only what it has created.
"""

import argparse
import json
import os
import shlex
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from slow_engine import Delays, slow_engine

from harness.dev_cluster import DevCluster, dev_cluster
from harness.paths import ROOT
from harness.waiting import until

# Names everything that this test creates on the engine.
PREFIX = f"services-test-{os.getpid()}"
WEB, PEER, LOOP, STORE, FOREIGN = (f"{PREFIX}-{name}" for name in ["web", "peer", "loop", "store", "foreign"])
NETWORK = VOLUME = PREFIX

# Longer than the `stop_timeout` of 10 s, and the time that an edge then allows before it kills the container's actor.
SLOW_REMOVAL_S = 25
# Longer than a node's start.
SLOW_IMAGE_S = 120


def docker(*arguments: str) -> str:
    return subprocess.run(["docker", *arguments], check=True, capture_output=True, text=True).stdout.strip()


def containers(name: str, *options: str) -> list[str]:
    """Returns the ids of the running containers whose names begin with `name`."""
    return docker("ps", "--quiet", "--filter", f"name=^{name}", *options).split()


def expect(what: str, holds: bool) -> None:
    if not holds:
        sys.exit(f"wrong: {what}")
    print(f"ok: {what}", flush=True)


def await_that(what: str, holds: Callable[[], bool]) -> None:
    until(what, holds)
    print(f"ok: {what}", flush=True)


class Test:
    def __init__(self, cluster: DevCluster, image: str) -> None:
        self.cluster, self.image = cluster, image

    def run(self, *arguments: str, stdin: str = "", status: int = 0) -> str:
        result = self.cluster.command.attempt(*arguments, stdin=stdin)
        print(f"$ tiebeam {shlex.join(arguments)} {stdin}\n{result.stdout.rstrip()}", flush=True)
        if result.returncode != status:
            sys.exit(f"wrong: the status is {result.returncode}, expected {status}")
        return result.stdout

    def dev(self, action: str, node: str) -> None:
        print(f"$ tiebeam dev {action} {node}\n{self.cluster.dev(action, node).rstrip()}", flush=True)

    def apply(self, name: str, status: int = 0, timeout: str = "60s", **container: Any) -> str:
        spec = {
            "name": name,
            "container": {"image": self.image, "port": 8080, "networks": [NETWORK], **container},
            "resources": {"memory": "32MiB"},
            "health": {"http": "/health"},
            "update": {"timeout": timeout},
        }
        return self.run("deploy", "apply", "-", stdin=json.dumps(spec), status=status)

    def call(self, name: str, path: str) -> str:
        return self.run("service", "call", name, "--path", path).strip()

    def logs(self, name: str) -> str:
        return self.cluster.command.attempt("deploy", "logs", name, "--limit", "1000").stdout

    def runs_on(self, node: str) -> bool:
        status = self.cluster.command.attempt("deploy", "status", WEB, "--output", "json")
        instances = json.loads(status.stdout)["instances"] if status.returncode == 0 else []
        return [(instance["node"], instance["state"]) for instance in instances] == [(node, "healthy")]

    def serving(self) -> str:
        """Returns the id of the container that answers calls."""
        return self.call(WEB, "/read/etc/hostname")

    def replaces(self, old: str, reason: str) -> None:
        await_that(f"the log says {reason!r}", lambda: reason in self.logs(WEB))
        new = self.serving()
        expect("a new container answers, and the old one is gone", new != old and containers(WEB, "--all") == [new])

    def container_is_killed(self) -> None:
        old = self.serving()
        print(f"$ docker kill {docker('kill', old)}")
        self.replaces(old, "exit code 137")

    def container_runs_out_of_memory(self) -> None:
        old = self.serving()
        self.run("service", "call", WEB, "--path", "/allocate", "--method", "POST", status=1)
        self.replaces(old, "out of memory")
        self.run("deploy", "status", WEB)

    def container_crashes_in_a_loop(self) -> None:
        old = self.serving()
        expect("an update is rolled back", "was rolled back" in self.apply(WEB, status=1, command=["exit", "3"]))
        expect("the old container has gone on", self.serving() == old)
        expect("a first version fails with its exit code", "exit code 3" in self.apply(LOOP, status=1, command=["exit", "3"]))
        await_that("it is tried again and again", lambda: self.logs(LOOP).count("exiting with 3") >= 4)
        await_that("qa warns of it", lambda: f"{LOOP} is degraded" in self.cluster.command.attempt("qa").stdout)
        self.run("deploy", "status", LOOP)
        self.run("deploy", "delete", LOOP)
        expect("its deletion leaves no container", not containers(LOOP, "--all"))

    def containers_of_a_network_reach_each_other(self) -> None:
        self.apply(PEER, command=["--port=${PORT}"])
        expect("the name of a deployment is a host name", self.call(PEER, f"/get/{WEB}") == "ok")
        expect("the command has the port", "--port=8080" in self.call(PEER, "/read/proc/self/cmdline"))
        self.run("deploy", "delete", PEER)

    def update_hands_a_volume_over(self) -> None:
        self.apply(STORE, volumes={VOLUME: "/data"})
        self.call(STORE, "/write/data/file")
        self.apply(STORE, volumes={VOLUME: "/data"}, read_only=True)
        expect("the new version has the data", self.call(STORE, "/read/data/file") == "written")
        logs = self.logs(STORE)
        expect("the versions didn't overlap", logs.index("v1: tiebeam: instance has stopped") < logs.index("v2: "))
        self.run("deploy", "delete", STORE)

    def container_listens_at_another_port(self) -> None:
        # A failed check is reported after half of the timeout, so the container must start within the other half.
        failure = self.apply(WEB, status=1, timeout="20s", port=8081)
        expect("the reason names the port", "must listen at 0.0.0.0:8081" in failure)

    def killed_edge_adopts_its_container(self) -> None:
        old = self.serving()
        started = docker("inspect", "--format", "{{.State.StartedAt}}", old)
        self.dev("kill", "edge-1")
        expect("the container outlives its edge", containers(WEB) == [old])
        self.dev("start", "edge-1")
        expect("the same container answers", self.serving() == old and containers(WEB, "--all") == [old])
        expect("it wasn't restarted", docker("inspect", "--format", "{{.State.StartedAt}}", old) == started)
        self.call(WEB, "/print/adopted-and-heard")
        await_that("its output is read again", lambda: "adopted-and-heard" in self.logs(WEB))
        print(f"$ docker kill {docker('kill', old)}")
        self.replaces(old, "exit code 137")

    def edge_that_returns_late_removes_its_container(self) -> None:
        old = self.serving()
        self.dev("start", "edge-2")
        self.dev("kill", "edge-1")
        await_that("the instance moves", lambda: self.runs_on("edge-2"))
        new = self.serving()
        self.dev("start", "edge-1")
        await_that("only the new container is left", lambda: new != old and containers(WEB, "--all") == [new])

    def deletion_waits_for_a_slow_engine(self) -> None:
        print("\n## deletion waits for a slow engine", flush=True)
        self.apply(WEB)

        began = time.monotonic()
        self.run("deploy", "delete", WEB)
        took_s = time.monotonic() - began

        expect("its deletion leaves no container", not containers(WEB, "--all"))
        expect("the engine was slow", took_s >= SLOW_REMOVAL_S)

    def command_fails_only_when_its_container_is_gone(self) -> None:
        print("\n## command fails only when its container is gone", flush=True)
        self.apply(WEB)
        instance = self.serving()
        self.run("deploy", "run", WEB, "--no-wait", "--", "serve")
        await_that("the command runs", lambda: len(containers(WEB)) == 2)

        self.dev("kill", "core-1")
        self.dev("start", "core-1")
        await_that("the command has failed", lambda: "its node has restarted" in self.logs(WEB))

        expect("only the instance's container is left", containers(WEB, "--all") == [instance])

    def deletion_waits_for_a_container_that_is_not_adopted_yet(self, delays: Delays) -> None:
        print("\n## deletion waits for a container that is not adopted yet", flush=True)
        self.apply(WEB)
        instance = self.serving()

        self.dev("kill", "core-1")
        delays.image_s = SLOW_IMAGE_S
        self.dev("start", "core-1")
        await_that("the node prepares the adoption", lambda: delays.has_delayed_image)
        expect("the container has outlived its node", containers(WEB) == [instance])
        self.run("deploy", "delete", WEB)

        expect("its deletion leaves no container", not containers(WEB, "--all"))

    def all(self) -> None:
        # With one edge, no instance moves, however long a restart takes.
        self.dev("stop", "edge-2")
        self.apply(WEB)
        # It has the image, the network and the labels of the edge's containers, but another owner.
        labels = ["--label", "tiebeam.owner=another", "--label", f"tiebeam.name={FOREIGN}"]
        foreign = docker("run", "--detach", "--name", FOREIGN, "--network", NETWORK, *labels, self.image)
        for scenario in [
            self.container_is_killed,
            self.container_runs_out_of_memory,
            self.killed_edge_adopts_its_container,
            self.container_crashes_in_a_loop,
            self.containers_of_a_network_reach_each_other,
            self.update_hands_a_volume_over,
            self.container_listens_at_another_port,
            self.edge_that_returns_late_removes_its_container,
        ]:
            print(f"\n## {scenario.__name__.replace('_', ' ')}", flush=True)
            scenario()
        self.run("deploy", "delete", WEB)
        expect("only the foreign container is left, and it runs", containers(PREFIX, "--all") == containers(FOREIGN) == [foreign[:12]])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--bin", default=str(ROOT / "target/debug/tiebeam"))
    binary = str(Path(parser.parse_args().bin).resolve())
    name = os.environ.get("TIEBEAM_TEST_IMAGE") or sys.exit("error: no image; hint: run this through testbed/suites/services/test-image.sh")
    image = f"{name}:plain"
    options = ["--allow-image", image]
    delays = Delays(removal_s=SLOW_REMOVAL_S)
    try:
        with slow_engine(delays), dev_cluster(binary, cores=1, edges=0, options=options) as cluster:
            test = Test(cluster, image)
            test.deletion_waits_for_a_slow_engine()
            test.command_fails_only_when_its_container_is_gone()
            test.deletion_waits_for_a_container_that_is_not_adopted_yet(delays)
        with dev_cluster(binary, cores=1, edges=2, options=options) as cluster:
            Test(cluster, image).all()
    finally:
        subprocess.run(["docker", "rm", "--force", *containers(PREFIX, "--all")], capture_output=True)
        subprocess.run(["docker", "network", "rm", NETWORK], capture_output=True)
        subprocess.run(["docker", "volume", "rm", VOLUME], capture_output=True)


if __name__ == "__main__":
    main()
