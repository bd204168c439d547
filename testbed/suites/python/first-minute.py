#!/usr/bin/env python3
"""Times the way from the two wheels to a finished workflow, in a new virtual environment and without Rust.

The environment is never activated, so the deployed program finds its package only if `tiebeam dev` takes care of that.
"""

import argparse
import contextlib
import json
import os
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from harness.command import Command
from harness.dev_cluster import dev_cluster
from harness.waiting import until

ROOT = Path(__file__).resolve().parents[3]
PYTEST_WHEELS = ROOT / "target/tools/pytest-wheels"
TIMEOUT_S = 300


@contextlib.contextmanager
def timed(part: str) -> Iterator[None]:
    began = time.monotonic()
    yield
    print(f"{part:<32} {time.monotonic() - began:5.1f} s", flush=True)


def download_pytest() -> None:
    """With these files pip needs no index, which might offer another package with our name."""
    if (PYTEST_WHEELS / "complete").exists():
        return
    with tempfile.TemporaryDirectory() as environment:
        Command(sys.executable).run("-m", "venv", environment)
        Command(f"{environment}/bin/pip", timeout_s=TIMEOUT_S).run("download", "--dest", str(PYTEST_WHEELS), "pytest")
    (PYTEST_WHEELS / "complete").touch()


def isolate(home: Path) -> None:
    """Replaces all variables. The PATH has only a Python without the package."""
    (home / "bin").mkdir()
    (home / "bin/python3").symlink_to(Path(sys.executable).resolve())
    os.environ.clear()
    os.environ.update(HOME=str(home), PATH=str(home / "bin"))
    os.chdir(home)


def order(tiebeam: Command) -> None:
    def workflows() -> str:
        return tiebeam.attempt("workflow", "list", "--output", "json").stdout

    def explain() -> str:
        return workflows() + tiebeam.attempt("deploy", "status", "shop").stdout

    tiebeam.run("topic", "produce", "shop-orders", stdin='{"item": "pear", "count": 3}\n')
    until("the order's workflow completes", lambda: '"status":"completed"' in workflows(), explain=explain)

    sold = json.loads(tiebeam.run("durable", "call", "shop-sales", "pear", "total"))
    if sold != 3:
        sys.exit(f"wrong: {sold} pears are sold, expected 3")


def run(wheels: Path, environment: Path) -> None:
    program = str(environment / "bin/tiebeam")
    with timed("python3 -m venv"):
        Command("python3").run("-m", "venv", str(environment))
    with timed("pip install 'tiebeam[dev]'"):
        pip = Command(str(environment / "bin/pip"), timeout_s=TIMEOUT_S)
        pip.run("install", "--no-index", "--find-links", str(wheels), "--find-links", str(PYTEST_WHEELS), "tiebeam[dev]")

    with contextlib.ExitStack() as stack:
        with timed("tiebeam dev"):
            tiebeam = stack.enter_context(dev_cluster(program, cores=3, edges=2)).command
        with timed("tiebeam new"):
            Command(program).run("new", "shop")
        os.chdir("shop")
        with timed("pytest"):
            Command(str(environment / "bin/pytest"), timeout_s=TIMEOUT_S).run()
        with timed("tiebeam apply"):
            tiebeam.run("apply", ".")
        with timed("from an order to its result"):
            order(tiebeam)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("wheels", type=Path, help="the directory into which scripts/wheels.sh has written")
    wheels = parser.parse_args().wheels.resolve()

    download_pytest()
    with tempfile.TemporaryDirectory() as folder, timed("all, with the cluster's stop"):
        isolate(Path(folder))
        run(wheels, Path(folder) / "environment")


if __name__ == "__main__":
    main()
