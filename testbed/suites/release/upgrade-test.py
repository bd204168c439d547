#!/usr/bin/env python3
"""Upgrades three cores from the previous release while clients write keys, records and workflows.

    testbed/suites/release/upgrade-test.py --previous BINARY [--bin target/release/tiebeam] [--keep FOLDER]

One core goes back to the previous release on the way. After the cluster version is raised, each core is killed and starts with
several logs. Prints the longest wait of a write in each step, and exits with 1 if something that was acknowledged is lost.
"""

import argparse
import signal
import time
from pathlib import Path

from harness.core_nodes import CoreNodes, core_nodes
from harness.ledger import Ledger
from harness.paths import ROOT
from harness.report import Report
from harness.waiting import until

CORES = (1, 2, 3)
# How long the cluster runs under load after each step.
STEP_S = 5


def restart(nodes: CoreNodes, core: int, program: str, by: signal.Signals = signal.SIGTERM) -> None:
    nodes.stop(core, by=by)
    nodes.start(core, program=program)


def finalize(nodes: CoreNodes) -> None:
    """Repeats the command, since the cores learn of each other's programs by gossip."""
    command = nodes.command(CORES[0])
    until("the cluster version is raised", lambda: command.attempt("upgrade", "finalize").returncode == 0)


def upgrade(nodes: CoreNodes, previous: str) -> None:
    nodes.start(*CORES, program=previous)
    ledger = Ledger(nodes, partitions=4)
    report = Report()

    def finish(step: str) -> None:
        time.sleep(STEP_S)
        report.add(step, ledger.longest_wait_s(), "s")

    finish("the previous release runs")
    for core in CORES:
        restart(nodes, core, nodes.program)
        finish(f"core {core} is upgraded")

    restart(nodes, 1, previous)
    finish("core 1 has gone back")
    restart(nodes, 1, nodes.program)
    finalize(nodes)
    finish("the cluster version is raised")

    for core in CORES:
        nodes.configure(core, "[storage]\nlogs = 3\n")
        restart(nodes, core, nodes.program, by=signal.SIGKILL)
        finish(f"core {core} was killed, and has three logs")

    ledger.check()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--bin", default=str(ROOT / "target/release/tiebeam"))
    parser.add_argument("--previous", required=True, help="the program of the previous release")
    parser.add_argument("--keep", type=Path, help="a new folder in which the nodes' files stay")
    options = parser.parse_args()

    with core_nodes(options.bin, dict.fromkeys(CORES, ""), CORES, options.keep) as nodes:
        upgrade(nodes, options.previous)


if __name__ == "__main__":
    main()
