"""Runs processes on four hosts with delayed links and slow syncs."""

import contextlib
import itertools
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from delays import HOSTS, Delays
from host import Host

HERE = Path(__file__).resolve().parent
LOG_LINES_SHOWN = 10


class Machines:
    """The hosts of one measurement. They share `folder`, which is in memory, so that the real disk adds no delay."""

    def __init__(self, delays: Delays, tools: Path, folder: Path, hosts: Mapping[int, Host]) -> None:
        self.delays = delays
        self.tools = tools
        self.folder = folder
        self.hosts = hosts
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def start(self, name: str, host: int, line: Sequence[str | Path]) -> None:
        """Starts a server whose syncs are slow."""
        sync_us = round(self.delays.sync_ms * 1000)
        delayed = [self.tools / "delay-syncs", str(sync_us), *line]
        with self.hosts[host].entered(), (self.folder / f"{name}.log").open("ab") as log:
            self.processes[name] = subprocess.Popen(delayed, stdin=subprocess.DEVNULL, stdout=log, stderr=log, process_group=0)

    def kill(self, name: str) -> None:
        process = self.processes.pop(name)
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()

    def connect_hosts(self) -> None:
        table = self.folder / "links"
        with table.open("w") as file:
            for sender, receiver in itertools.permutations(HOSTS, 2):
                link = self.delays.link(sender, receiver)
                delay_us = round(link.round_trip_ms * 1000 / 2)
                print(sender, receiver, delay_us, round(link.mb_per_s * 1e6), round(link.buffer_ms * 1000), file=file)

        devices = [self.hosts[host].device for host in HOSTS]
        line = [str(self.tools / "delay-links"), *map(str, devices)]
        with table.open() as file:
            self.processes["links"] = subprocess.Popen(line, stdin=file, pass_fds=devices, process_group=0)

    def print_logs(self) -> None:
        for log in sorted(self.folder.glob("*.log")):
            for line in log.read_text(errors="replace").splitlines()[-LOG_LINES_SHOWN:]:
                print(f"{log.stem}: {line}", file=sys.stderr)


@contextlib.contextmanager
def compiled_tools() -> Iterator[Path]:
    """Compiles the two delaying programs, and yields their folder."""
    with tempfile.TemporaryDirectory(prefix="tiebeam-tools-") as folder:
        for name in ("delay-links", "delay-syncs"):
            subprocess.run(["cc", "-O2", "-Wall", "-pthread", "-o", Path(folder, name), HERE / f"{name}.c"], check=True)
        yield Path(folder)


@contextlib.contextmanager
def new_machines(delays: Delays, tools: Path) -> Iterator[Machines]:
    """Creates the hosts, and removes them with their processes and files at the end."""
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="tiebeam-latencies-", dir="/dev/shm"))
        hosts = {number: stack.enter_context(contextlib.closing(Host(number))) for number in HOSTS}
        machines = Machines(delays, tools, Path(folder), hosts)
        try:
            machines.connect_hosts()
            yield machines
        except (Exception, SystemExit):
            machines.print_logs()
            raise
        finally:
            for name in list(machines.processes):
                machines.kill(name)
