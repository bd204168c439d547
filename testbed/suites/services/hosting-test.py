#!/usr/bin/python3
"""Deploys the examples of docs/guides/services.md, then updates them and restarts all nodes under load.

No request to a service with two instances may fail, and the others must keep their data. Run setup-hosting.sh first.

    testbed/suites/services/hosting-test.py --bin target/debug/tiebeam --parts site redis --until update
"""

import argparse
import contextlib
import random
import secrets
import shutil
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Protocol

from hosting_cluster import HostingCluster, example, hosting_cluster
from hosting_image import PrivateImage
from hosting_lab import Lab
from hosting_rust import RustProgram

from harness.command import Command
from harness.paths import ROOT
from harness.ports import free_ports
from harness.waiting import until


class Part(Protocol):
    def deploy(self) -> None:
        """Deploys the first version, and uses it."""

    def request(self) -> None:
        """Makes one call of the load, and raises an exception if a promise is broken."""

    def update(self) -> None:
        """Deploys the second version."""

    def verify(self) -> None:
        """Checks that the second version runs, with all its data."""


class Site:
    def __init__(self, cluster: HostingCluster) -> None:
        self.cluster = cluster
        (cluster.work / "site").mkdir()

    def deploy(self) -> None:
        self.publish("Hello")

    def request(self) -> None:
        assert self.cluster.get("site.localhost", "/") in (b"Hello", b"Welcome")

    def update(self) -> None:
        self.publish("Welcome")

    def verify(self) -> None:
        assert self.cluster.get("site.localhost", "/") == b"Welcome"

    def publish(self, text: str) -> None:
        (self.cluster.work / "site/index.html").write_text(text)
        self.cluster.apply("site", example("site"))
        assert self.cluster.get("site.localhost", "/").decode() == text


class Redis:
    def __init__(self, cluster: HostingCluster) -> None:
        self.cluster = cluster
        [self.port] = free_ports(1)
        self.deployment = example("redis").replace("6379", str(self.port))
        self.password = secrets.token_hex(24)
        self.script = cluster.work / "redis.sh"
        self.sent = 0
        self.acknowledged: set[str] = set()

    def deploy(self) -> None:
        shutil.copy(ROOT / "configs/services/redis.sh", self.script)
        self.cluster.run("config", "set", "tiebeam/secrets/redis/password", self.password)
        self.cluster.apply("redis", self.deployment)
        addresses = {f"{edge.ip}:{self.port}" for edge in self.cluster.edges}
        until("each edge has the port", lambda: set(self.cluster.run("service", "address", "redis").split()) == addresses)
        assert self.ask("set", "greeting", "hello") == ["OK"]

    def request(self) -> None:
        """Its only instance pauses at a restart, so a write may fail. One that succeeds must stay."""
        self.sent += 1
        address = (random.choice(self.cluster.serving).ip, self.port)
        with contextlib.suppress(OSError), socket.create_connection(address, timeout=5) as connection:
            connection.sendall(f"AUTH {self.password}\r\nSADD numbers {self.sent}\r\n".encode())
            with connection.makefile("rb") as replies:
                is_stored = replies.read(9) == b"+OK\r\n:1\r\n"
            if is_stored:
                self.acknowledged.add(str(self.sent))

    def update(self) -> None:
        self.script.write_text(self.script.read_text().replace("appendonly", "maxclients 500\nappendonly"))
        self.cluster.apply("redis", self.deployment)

    def verify(self) -> None:
        assert self.ask("config", "get", "maxclients") == ["maxclients", "500"]
        assert self.ask("get", "greeting") == ["hello"]
        assert self.acknowledged, "no write has succeeded"
        lost = self.acknowledged - set(self.ask("smembers", "numbers"))
        assert not lost, f"{len(lost)} writes are lost"
        print(f"redis has all {len(self.acknowledged)} acknowledged writes, of {self.sent} that were sent")

    def ask(self, *words: str) -> list[str]:
        return Command("redis-cli").run("-h", self.cluster.edges[0].ip, "-p", str(self.port), "-a", self.password, *words).split()


@contextlib.contextmanager
def load(parts: dict[str, Part]) -> Iterator[list[str]]:
    """Calls each part from a thread of its own, and yields the list of the failures."""
    is_over = threading.Event()
    failures: list[str] = []

    def call(name: str) -> None:
        while not is_over.wait(0.02):
            try:
                parts[name].request()
            except (Exception, SystemExit) as error:
                failures.append(f"{time.strftime('%X')} {name}: {error!r}")

    threads = [threading.Thread(target=call, args=[name]) for name in parts]
    for thread in threads:
        thread.start()
    try:
        yield failures
    finally:
        is_over.set()
        for thread in threads:
            thread.join()
        print(f"{len(failures)} requests have failed", *failures[:20], sep="\n")


def step(title: str, action: Callable[[], None]) -> None:
    began = time.monotonic()
    action()
    print(f"{time.strftime('%X')} {title}: {time.monotonic() - began:.1f} s", flush=True)


def main() -> None:
    kinds: dict[str, Callable[[HostingCluster], Part]] = {"site": Site, "lab": Lab, "redis": Redis, "image": PrivateImage}
    kinds["rust"] = lambda cluster: RustProgram(cluster, arguments.rust_program)
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--bin", type=Path, required=True, help="the program tiebeam")
    parser.add_argument("--rust-program", type=Path, default=ROOT / "target/debug/examples/getting_started", help="that of the tutorial")
    parser.add_argument("--parts", nargs="+", choices=kinds, default=list(kinds), help="what to deploy; default: all")
    parser.add_argument("--until", choices=["deploy", "update", "restart"], default="restart", help="the last step; default: restart")
    parser.add_argument("--keep", type=Path, help="a new directory in which the data and the logs of the nodes stay")
    arguments = parser.parse_args()
    with hosting_cluster(str(arguments.bin.resolve()), arguments.keep) as cluster:
        parts = {name: kinds[name](cluster) for name in arguments.parts}
        for name, part in parts.items():
            step(f"deploy {name}", part.deploy)
        if arguments.until == "deploy":
            return
        with load(parts) as failures:
            for name, part in parts.items():
                step(f"update {name}", part.update)
            if arguments.until == "restart":
                step("restart all nodes", cluster.restart_all_nodes)
                cluster.wait_until_all_run()
        for name, part in parts.items():
            step(f"verify {name}", part.verify)
        if failures:
            sys.exit("wrong: requests have failed")


if __name__ == "__main__":
    main()
