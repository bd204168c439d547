"""Runs core nodes as processes on loopback, for tests that start, add and kill them one by one."""

import contextlib
import itertools
import signal
import subprocess
import tempfile
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

from harness.command import Command
from harness.endpoint import Endpoint, until_success
from harness.ports import free_ports
from harness.waiting import PATIENCE_S, until


class CoreNodes:
    """Cores with their configuration files. `zones` has the zone of each core, or "" for none."""

    def __init__(self, program: str, folder: Path, zones: Mapping[int, str], founders: Iterable[int], name: str = "test") -> None:
        self.program = program
        self.folder = folder
        self.ports = dict(zip(zones, free_ports(len(zones)), strict=True))
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        # The cores that clients use, as a load balancer would list them.
        self.serving: list[int] = []
        cores = ", ".join(f'{core} = "{self.address(core)}"' for core in founders)
        authority = Command(program, ["--dir", str(folder / "ca"), "--cluster", name])
        authority.run("ca", "init")
        for core, port in self.ports.items():
            authority.run("ca", "issue", "--role", "core", "--name", f"core-{core}", "--id", str(core))
            (folder / "ca" / f"core-{core}.founding-permit").touch()
            zone = f'zone = "{zones[core]}"\n' if zones[core] else ""
            self.file(core).write_text(
                f'[node]\nid = {core}\nname = "core-{core}"\nrole = "core"\ndir = "{folder}/data-{core}"\n{zone}'
                f'[listen]\nquic = "127.0.0.1:{port}"\nhttp = "127.0.0.1:{port}"\n'
                f'[tls]\nca = "{folder}/ca/ca.pem"\ncert = "{folder}/ca/core-{core}.pem"\nkey = "{folder}/ca/core-{core}.key"\n'
                f'[cluster]\nname = "{name}"\ncookie = "a secret of this test cluster"\ncores = {{ {cores} }}\n'
            )

    def file(self, core: int) -> Path:
        """Returns the core's configuration, which has the name under which partition.sh looks for it."""
        return self.folder / f"core-{core}.toml"

    def configure(self, core: int, sections: str) -> None:
        """Appends TOML to the configuration of a core."""
        with self.file(core).open("a") as file:
            file.write(sections)

    def address(self, core: int) -> str:
        return f"127.0.0.1:{self.ports[core]}"

    def http(self, core: int) -> Endpoint:
        return Endpoint(self.address(core))

    def command(self, core: int) -> Command:
        return Command(self.program, ["--node", self.address(core)])

    def launch(self, core: int, program: str | None = None) -> None:
        with (self.folder / f"{core}.log").open("ab") as log:
            command = [program or self.program, "node", "run", "--config", str(self.file(core))]
            self.processes[core] = subprocess.Popen(command, stdout=log, stderr=log)

    def start(self, *cores: int, program: str | None = None) -> None:
        """Starts the cores, and lets clients use them when they and all others are ready."""
        for core in cores:
            self.launch(core, program)
        serving = sorted({*self.serving, *cores})
        until(f"the cores {serving} are ready", lambda: all(self.http(core).is_ready() for core in serving))
        self.serving = serving

    def withdraw(self, *cores: int) -> None:
        """Makes clients use the other cores."""
        self.serving = [core for core in self.serving if core not in cores]

    def stop(self, *cores: int, by: signal.Signals = signal.SIGTERM) -> None:
        for core in cores:
            self.processes[core].send_signal(by)
        self.withdraw(*cores)
        for core in cores:
            self.processes[core].wait(PATIENCE_S)

    def ask(self, core: int, method: str, path: str, body: object = None) -> tuple[int, Any]:
        """Returns the status and the decoded answer; status 0 if the node gave none."""
        return self.http(core).ask(method, path, body)

    def require(self, method: str, path: str, body: object = None) -> Any:
        """Asks one core after the other until one succeeds, and returns its answer."""
        turns = itertools.count(hash(path))

        def ask_next() -> tuple[int, Any]:
            # Another thread may replace the list.
            cores = self.serving
            return self.ask(cores[next(turns) % len(cores)], method, path, body)

        return until_success(f"{method} {path}", ask_next)

    def run(self, *arguments: str) -> str:
        """Runs a command against a serving core, and ends the test if it fails."""
        return self.command(self.serving[0]).run(*arguments)

    def replicas(self) -> dict[int, list[dict[str, Any]]]:
        """Returns the replicas of each core that answers, as it reports them."""
        return {member["id"]: member["status"]["groups"] for member in self.require("GET", "/api/cluster")["members"] if member["status"]}


@contextlib.contextmanager
def core_nodes(
    program: str, zones: Mapping[int, str], founders: Iterable[int], keep: Path | None = None, name: str = "test"
) -> Iterator[CoreNodes]:
    """Prepares cores in a temporary folder, or in the new folder `keep`, and kills them at the end."""
    with tempfile.TemporaryDirectory(prefix="tiebeam-cores-") as folder:
        if keep:
            keep.mkdir(parents=True)
        nodes = CoreNodes(program, keep.resolve() if keep else Path(folder), zones, founders, name)
        try:
            yield nodes
        finally:
            for process in nodes.processes.values():
                process.kill()
                process.wait()
