"""Deploys the unchanged program of the tutorial, as docs/guides/services.md does, and counts the visits of a customer."""

import shutil
from pathlib import Path

from hosting_cluster import HostingCluster, example

from harness.waiting import until


class RustProgram:
    def __init__(self, cluster: HostingCluster, built: Path) -> None:
        self.cluster = cluster
        self.built = built
        self.program = cluster.work / "target/release/shop"
        self.visits = 0

    def deploy(self) -> None:
        self.program.parent.mkdir(parents=True)
        shutil.copy(self.built, self.program)
        self.cluster.apply("shop", example("shop"))
        self.request()

    def request(self) -> None:
        """Each visit must count exactly once."""
        expected = self.visits + 1
        self.visits = int(self.cluster.serving[0].admin.fetch("POST", "/api/durable/customer/ada/visit", {}))
        assert self.visits == expected, f"visit {expected} was counted as {self.visits}"

    def update(self) -> None:
        # The loader ignores bytes after the end of a program.
        with self.program.open("ab") as program:
            program.write(b"version 2")
        printed = self.cluster.apply("shop", example("shop"))
        assert "version 2 runs with 2 instances" in printed, printed

    def verify(self) -> None:
        self.request()
        until("only the two instances are hosted members", lambda: self.members().count("app-") == 2, explain=self.members)
        until("no problem names a hosted node", lambda: "app-" not in self.problems(), explain=self.problems)
        print(f"the shop has counted all {self.visits} visits")

    def members(self) -> str:
        return self.cluster.run("cluster", "members")

    def problems(self) -> str:
        return str(self.cluster.cores.require("GET", "/api/problems"))
