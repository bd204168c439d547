"""Runs core nodes as processes on loopback, for tests that start, add and kill them one by one."""

import contextlib
import http.client
import json
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

PATIENCE_S = 90

# Ends the test in order, so that no node is left behind.
signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        probes = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [int(probe.getsockname()[1]) for probe in probes]


def until(what: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while not holds():
        if time.monotonic() > deadline:
            sys.exit(f"wrong: not within {PATIENCE_S} s: {what}")
        time.sleep(0.2)


def follow(what: str, value: Callable[[], int], goal: int, pause_s: float = 0.02) -> None:
    """Waits until a value has risen to its goal, for as long as it rises."""
    best, rose_at = value(), time.monotonic()
    while best < goal:
        time.sleep(pause_s)
        if (now := value()) > best:
            best, rose_at = now, time.monotonic()
        if time.monotonic() - rose_at > PATIENCE_S:
            sys.exit(f"wrong: no progress for {PATIENCE_S} s, {goal - best} before the goal: {what}")


class CoreNodes:
    """Cores with their configuration files. `zones` has the zone of each core, or "" for none."""

    def __init__(self, program: str, folder: Path, zones: Mapping[int, str], founders: Iterable[int], name: str = "test") -> None:
        self.program, self.folder = program, folder
        self.ports = dict(zip(zones, free_ports(len(zones)), strict=True))
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        # The cores that clients use, as a load balancer would list them.
        self.serving: list[int] = []
        cores = ", ".join(f'{core} = "127.0.0.1:{self.ports[core]}"' for core in founders)
        authority = ["--dir", str(folder / "ca"), "--cluster", name]
        subprocess.run([program, "ca", "init", *authority], check=True, capture_output=True)
        for core, port in self.ports.items():
            identity = ["--role", "core", "--name", f"core-{core}", "--id", str(core)]
            subprocess.run([program, "ca", "issue", *authority, *identity], check=True, capture_output=True)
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

    def launch(self, core: int, program: str | None = None) -> None:
        with (self.folder / f"{core}.log").open("ab") as log:
            command = [program or self.program, "node", "run", "--config", str(self.file(core))]
            self.processes[core] = subprocess.Popen(command, stdout=log, stderr=log)

    def start(self, *cores: int, program: str | None = None) -> None:
        """Starts the cores, and lets clients use them when they and all others are ready."""
        for core in cores:
            self.launch(core, program)
        serving = sorted({*self.serving, *cores})
        until(f"the cores {serving} are ready", lambda: all(self.ask(core, "GET", "/api/health")[0] == 200 for core in serving))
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
        connection = http.client.HTTPConnection("127.0.0.1", self.ports[core], timeout=30)
        try:
            connection.request(method, path, None if body is None else json.dumps(body), {"Content-Type": "application/json"})
            answer = connection.getresponse()
            return answer.status, json.loads(answer.read() or "null")
        except (OSError, http.client.HTTPException):
            return 0, None
        finally:
            connection.close()

    def require(self, method: str, path: str, body: object = None) -> Any:
        """Asks one core after the other until one succeeds, and returns its answer."""
        deadline, attempt = time.monotonic() + PATIENCE_S, hash(path)
        while True:
            cores, attempt = self.serving, attempt + 1
            status, answer = self.ask(cores[attempt % len(cores)], method, path, body)
            if 200 <= status < 300:
                return answer
            if time.monotonic() > deadline:
                sys.exit(f"wrong: not within {PATIENCE_S} s: {method} {path}: {status} {answer}")
            time.sleep(0.02)

    def run(self, *arguments: str) -> None:
        """Runs a command of the program against a core, and ends the test if it fails."""
        command = [self.program, *arguments, "--node", f"127.0.0.1:{self.ports[self.serving[0]]}"]
        try:
            subprocess.run(command, check=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=PATIENCE_S)
        except (subprocess.CalledProcessError, subprocess.TimeoutExpired) as error:
            sys.exit(f"wrong: {error}\n{(error.output or b'').decode()}")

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
