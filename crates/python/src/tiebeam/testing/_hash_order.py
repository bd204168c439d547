"""Finds workflows that depend on the order of a set.

That order is the same within a process, so the kit's replays can't notice it. Here, processes with different hash seeds
go through the same outcomes, and must ask for the same operations. They run no step. They are compared with each other
and not with the test, whose mocks they lack.
"""

from __future__ import annotations

import atexit
import functools
import itertools
import os
import pkgutil
import subprocess
import sys
import warnings
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from tiebeam._json import dumps, loads
from tiebeam._workflow import Workflow
from tiebeam._workflows.runs import Runs

# A set of two texts has the same order in all of them one time in four, and one of three almost never.
_HASH_SEEDS = (1, 2, 3)


@dataclass
class Transcript:
    """The requests that one run has got."""

    workflow: Workflow[Any, Any]
    id: str
    run_number: int
    requests: list[bytes] = field(default_factory=list)


def find_difference(transcripts: Iterable[Transcript]) -> str | None:
    """Describe the first run that takes different courses."""
    for transcript in transcripts:
        function: Any = transcript.workflow.function
        if "<locals>" in function.__qualname__ or function.__module__ == "__main__":
            continue

        courses = _replay_elsewhere(f"{function.__module__}:{function.__qualname__}", transcript.requests)
        if any(isinstance(course, str) for course in courses):
            warnings.warn(f"{transcript.workflow.name} isn't checked for the order of sets: {courses[0]}", stacklevel=3)
            continue

        for first, *others in itertools.zip_longest(*courses, fillvalue={"at": "its end"}):
            other = next((other for other in others if other != first), None)
            if other is not None:
                what = f"at {first['at']}, one process has {first.get('action')!r:.200}, and another {other.get('action')!r:.200}"
                return f"workflow {transcript.id!r} would replay differently: {what}; hint: iterate over `sorted(the_set)`"
    return None


def _replay_elsewhere(workflow: str, requests: list[bytes]) -> list[Any]:
    line = b'{"workflow":%b,"path":%b,"requests":[%b]}\n' % (dumps(workflow), dumps(sys.path), b",".join(requests))
    for process in _processes():
        process.stdin.write(line)
        process.stdin.flush()

    answers = [process.stdout.readline() for process in _processes()]
    if not all(answers):
        _processes.cache_clear()
        return ["importing its module has ended the process"]
    return [loads(answer) for answer in answers]


@functools.cache
def _processes() -> list[Any]:
    """They serve all tests, since importing users' modules can take seconds."""
    start = f"import sys; sys.path = {sys.path!r}; import {__name__} as module; module.serve()"
    processes = []
    for seed in _HASH_SEEDS:
        environment = {**os.environ, "PYTHONHASHSEED": str(seed)}
        process = subprocess.Popen([sys.executable, "-c", start], stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment)
        atexit.register(_end, process)
        processes.append(process)
    return processes


def _end(process: subprocess.Popen[bytes]) -> None:
    process.kill()
    process.communicate()


def serve() -> None:
    """Answer each line with the operations of its run, or with the reason why it can't be replayed."""
    answers = os.fdopen(os.dup(sys.stdout.fileno()), "wb")
    # The test has shown what the code prints.
    silent = os.open(os.devnull, os.O_WRONLY)
    os.dup2(silent, sys.stdout.fileno())
    os.dup2(silent, sys.stderr.fileno())

    for line in sys.stdin.buffer:
        task = loads(line)
        sys.path = task["path"]
        try:
            course: Any = _replay(pkgutil.resolve_name(task["workflow"]), task["requests"])
        except Exception as error:
            course = repr(error)
        answers.write(dumps(course) + b"\n")
        answers.flush()


def _replay(workflow: Workflow[Any, Any], requests: list[Any]) -> list[Any]:
    runs = Runs({workflow.name: workflow})
    course = []
    for request in requests:
        turn = loads(runs.resume(request) if "operation" in request else runs.begin(request))
        course += turn.get("operations", [])
        # The result is recorded once, so it may have any order. Without the test's mocks, the code may also end early.
        if "end" in turn:
            break
    runs.evict_all()
    return course
