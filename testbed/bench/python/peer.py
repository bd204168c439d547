"""Installs DBOS, and runs it on PostgreSQL with a synchronous standby."""

import contextlib
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from load import COUNTERS, Load, Timing
from postgres import NOBODY, Postgres

from harness.paths import ROOT
from harness.waiting import until

VERSION = "3.9.0"
ENVIRONMENT = ROOT / "target/tools/dbos"
PYTHON = ENVIRONMENT / "bin/python"
WORKER = Path(__file__).resolve().with_name("dbos_worker.py")
# A process of Python uses only one processor.
PROCESSES = min(len(os.sched_getaffinity(0)), 8)
CONDITIONS = (
    f"DBOS {VERSION} has PostgreSQL with one synchronous standby, and the callers are threads of its {PROCESSES} processes, "
    "which call workflows directly, without HTTP or a queue; its call is a workflow with one READ COMMITTED transaction"
)
SETTINGS = "-h 127.0.0.1 -k '' -c max_connections=300 -c synchronous_standby_names='*'"
TABLE = f"CREATE TABLE counters (id int PRIMARY KEY, total bigint); INSERT INTO counters SELECT generate_series(0, {COUNTERS - 1}), 0"


class Dbos:
    def __init__(self, workers: list[subprocess.Popen[str]]) -> None:
        self.workers = workers

    def measure(self, load: Load) -> list[Timing]:
        for worker in self.workers:
            print(json.dumps(load), file=worker.stdin, flush=True)
        return [Timing(*timing) for worker in self.workers for timing in json.loads(_read_line(worker))]


def install() -> bool:
    """Returns whether the peer can run. If it can't, this prints why."""
    if not any(Path("/usr/lib/postgresql").glob("*/bin/pgbench")):
        print("dbos is skipped: PostgreSQL is missing; hint: make bench-peers", file=sys.stderr)
        return False
    if any(ENVIRONMENT.glob(f"lib/*/site-packages/dbos-{VERSION}.dist-info")):
        return True

    create = [sys.executable, "-m", "venv", str(ENVIRONMENT)]
    pip = [str(PYTHON), "-m", "pip", "install", "--quiet", "--disable-pip-version-check", f"dbos=={VERSION}"]
    if subprocess.call(create) != 0 or subprocess.call(pip) != 0:
        print("dbos is skipped: pip can't install it", file=sys.stderr)
        return False
    return True


@contextlib.contextmanager
def start() -> Iterator[Dbos]:
    with _server() as primary, _server(primary), contextlib.ExitStack() as stack:
        state = "SELECT sync_state FROM pg_stat_replication"
        until("the standby is synchronous", lambda: primary.run("psql", "--tuples-only", "--command", state).strip() == "sync")
        primary.run("psql", "--command", TABLE)

        url = f"postgresql://postgres@127.0.0.1:{primary.port}/postgres"
        yield Dbos([stack.enter_context(_worker(url, index)) for index in range(PROCESSES)])


@contextlib.contextmanager
def _server(primary: Postgres | None = None) -> Iterator[Postgres]:
    """Runs a new server, or a standby of `primary`."""
    with tempfile.TemporaryDirectory(prefix="tiebeam-postgres-") as folder:
        if os.geteuid() == 0:
            os.chown(folder, NOBODY, NOBODY)
        server = Postgres(Path(folder))
        if primary is None:
            server.run("initdb", "--username=postgres", "--encoding=UTF8", "--no-sync")
        else:
            server.run("pg_basebackup", f"--port={primary.port}", "--write-recovery-conf", "--checkpoint=fast", "--pgdata=data")

        server.run("pg_ctl", "--log=log", f"--options={SETTINGS}", "start")
        try:
            yield server
        finally:
            server.run("pg_ctl", "--mode=immediate", "stop")


@contextlib.contextmanager
def _worker(url: str, index: int) -> Iterator[subprocess.Popen[str]]:
    line = [str(PYTHON), str(WORKER), url, str(index), str(PROCESSES)]
    with subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as worker:
        try:
            _read_line(worker)
            yield worker
        finally:
            worker.kill()


def _read_line(worker: subprocess.Popen[str]) -> str:
    assert worker.stdout is not None
    line: str = worker.stdout.readline()
    if not line:
        sys.exit(f"wrong: a process of DBOS has ended with status {worker.wait()}")
    return line
