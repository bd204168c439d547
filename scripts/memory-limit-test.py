#!/usr/bin/env python3
"""Fills a node under a real memory limit, and checks that it refuses work, survives, and resumes by itself.

Usage: scripts/memory-limit-test.py TIEBEAM

A second run without the refusal shows that the kernel would end the node. Needs Linux and root, since the node gets a
control group of its own, and the ports 4000 and 4400.
"""

import os
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from harness.command import Command
from harness.endpoint import Endpoint
from harness.waiting import until

LIMIT_BYTES = 256 << 20
RECORDS = ("x" * 99_999 + "\n") * 10
NODE = Endpoint("127.0.0.1:4000", timeout_s=10)
TIEBEAM = str(Path(sys.argv[1]).resolve()) if len(sys.argv) == 2 else sys.exit(__doc__)
COMMAND = Command(TIEBEAM, timeout_s=120)


def page_has(path: str, text: str) -> bool:
    try:
        return text in NODE.text(path)
    except OSError:
        return False


def wait_until(what: str, is_done: Callable[[], bool]) -> None:
    until(what, is_done, patience_s=60)
    print(what)


@contextmanager
def limited_node(refuse_percent: int) -> Iterator[subprocess.Popen[bytes]]:
    root = Path("/sys/fs/cgroup")
    is_v1 = (root / "memory").is_dir()
    group = (root / "memory" if is_v1 else root) / f"tiebeam-test-{os.getpid()}"
    environment = os.environ | {"TIEBEAM_RESOURCES_MEMORY_REFUSE_PERCENT": str(refuse_percent), "TIEBEAM_TRACE": "warn"}
    command = ["sh", "-c", 'echo $$ > "$1" && exec "$2" node run', "sh", str(group / "cgroup.procs"), TIEBEAM]
    group.mkdir()
    try:
        (group / ("memory.limit_in_bytes" if is_v1 else "memory.max")).write_text(str(LIMIT_BYTES))
        with tempfile.TemporaryDirectory() as directory, subprocess.Popen(command, cwd=directory, env=environment) as node:
            try:
                wait_until("the node is ready", lambda: page_has("/metrics", "\ntiebeam_cluster_version 5") and page_has("/api/health", ""))
                yield node
            finally:
                node.kill()
    finally:
        group.rmdir()


def fill(topic: str, *settings: str, megabytes: int) -> str:
    """Writes to a new topic, and returns the first error."""
    COMMAND.run("topic", "create", topic, "--partitions", "1", *(f"--set={setting}" for setting in settings))
    for _ in range(megabytes):
        result = COMMAND.attempt("topic", "produce", topic, stdin=RECORDS)
        if result.returncode != 0:
            return result.stdout.strip()
    return ""


def main() -> None:
    in_memory = ("storage=memory", "retention.bytes=800000000")
    with limited_node(refuse_percent=90) as node:
        assert fill("on-disk", megabytes=300) == "", "the page cache must not count"
        print("300 MB for a topic on disk are accepted")
        error = fill("in-memory", *in_memory, megabytes=400)
        print(error)
        assert "is overloaded" in error and node.poll() is None
        result = COMMAND.attempt("qa")
        print(result.stdout.strip())
        assert result.returncode == 1 and "refuses new work" in result.stdout
        assert "refuses new work" in COMMAND.attempt("cluster", "status").stdout
        COMMAND.run("kv", "put", "greeting", "hello")
        COMMAND.run("topic", "delete", "in-memory")
        wait_until("the node takes work again", lambda: page_has("/metrics", "\ntiebeam_resources_overloaded 0"))
        COMMAND.run("topic", "produce", "on-disk", stdin=RECORDS)
    with limited_node(refuse_percent=100) as node:
        fill("in-memory", *in_memory, megabytes=400)
        wait_until("without the refusal, the kernel ends the node", lambda: node.poll() == -9)


if __name__ == "__main__":
    main()
