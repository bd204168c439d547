#!/usr/bin/env python3
"""Times the way from `tiebeam new` to a finished workflow. Then uses a context whose first node is frozen, and then dead."""

import argparse
import os
import signal
import sys
import tempfile
import time
from pathlib import Path

from harness.command import Command
from harness.dev_cluster import dev_cluster
from harness.report import Report
from harness.waiting import until

TARGET_S = 120


def order(tiebeam: Command) -> None:
    """Publishes an order, and waits until its workflow has completed."""

    def completed() -> int:
        return tiebeam.attempt("workflow", "list", "--output", "json").stdout.count('"status":"completed"')

    before = completed()
    tiebeam.run("topic", "produce", "shop-orders", stdin='{"item": "pear", "count": 3}\n')
    until("the order's workflow completes", lambda: completed() > before)


def run(program: str, language: str, target: Path | None, report: Report) -> None:
    tiebeam = Command(program, timeout_s=600)
    tiebeam.run("new", "shop", "--language", language)
    os.chdir("shop")
    if target:
        target.mkdir(parents=True, exist_ok=True)
        Path("target").symlink_to(target)
    if language == "rust":
        # The project locks the release's dependencies. Programs without that lock file get the newest ones.
        Command("cargo", timeout_s=None).run("update")
        for step in ["test", "build"]:
            Command("cargo", timeout_s=None).run(step, "--target-dir", "target")
    began = time.monotonic()
    with dev_cluster(program, cores=3, edges=2) as cluster:
        cores = [cluster.running()[f"core-{number}"] for number in (1, 2, 3)]
        tiebeam.run("context", "set", "test", *(core.address for core in cores))
        tiebeam.run("context", "use", "test")
        tiebeam.run("apply", ".")
        order(tiebeam)
        report.add_speed("from the cluster's start to a finished workflow", time.monotonic() - began, "s", TARGET_S)
        os.kill(cores[0].pid, signal.SIGSTOP)
        try:
            tiebeam.run("kv", "put", "first-node", "frozen")
        finally:
            cluster.dev("kill", "core-1")
        tiebeam.run("kv", "put", "first-node", "dead")
        print("commands skip a frozen node and a dead one")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    parser.add_argument("--language", choices=["yaml", "rust"], default="yaml")
    parser.add_argument("--target-dir", type=Path, help="keep cargo's build there for the next run")
    arguments = parser.parse_args()
    program = str(arguments.program.resolve())
    target = arguments.target_dir and arguments.target_dir.resolve()
    report = Report()
    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
        os.environ.update(XDG_CONFIG_HOME=folder, TIEBEAM_NODE="", TIEBEAM_CONTEXT="", TIEBEAM_TOKEN="")
        run(program, arguments.language, target, report)
    return int(report.missed)


if __name__ == "__main__":
    sys.exit(main())
