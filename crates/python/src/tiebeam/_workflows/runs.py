"""The runs that one connection has begun."""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Any

from tiebeam._json import dumps
from tiebeam._traceback import describe
from tiebeam._workflow import Workflow
from tiebeam._workflows.run import Run
from tiebeam._workflows.wf import Wf

# Half of the longest line that a node reads.
_TURN_BYTES_MAX = 16 * 1024 * 1024


class Runs:
    """Answers the requests for turns, as JSON."""

    def __init__(self, workflows: dict[str, Workflow[Any, Any]]) -> None:
        self._workflows = workflows
        self._runs: dict[int, Run] = {}

    def __getitem__(self, number: int) -> Run:
        return self._runs[number]

    def begin(self, request: dict[str, Any]) -> bytes:
        workflow = self._workflows[request["workflow"]]
        run = Run(workflow, request["id"], request["run_number"], request["patches"])
        run.is_new = request["is_new"]
        self._runs[request["run"]] = run

        function: Any = workflow.function
        return _take_turn(lambda: run.begin(functools.partial(function, Wf(run)), request["input"]))

    def resume(self, request: dict[str, Any]) -> bytes:
        run = self._runs[request["run"]]
        run.is_new = request["is_new"]
        return _take_turn(lambda: run.resume(request["operation"], request["outcome"]))

    def check(self, request: dict[str, Any]) -> bytes:
        return dumps(self._runs[request["run"]].check(request["operation"], request["payload"]))

    def evict(self, number: int) -> None:
        # The node may drop a run before it has begun it.
        if number in self._runs:
            self._runs.pop(number).evict()

    def evict_all(self) -> None:
        for number in list(self._runs):
            self.evict(number)


def _take_turn(turn: Callable[[], dict[str, Any]]) -> bytes:
    """Whatever goes wrong in a turn concerns only its instance."""
    try:
        line = dumps(turn())
    except (Exception, SystemExit) as error:
        return dumps({"end": {"crashed": f"code raised {describe(error)}"}})

    if len(line) <= _TURN_BYTES_MAX:
        return line
    reason = f"code has {len(line)} bytes of operations or results at once, more than the limit of {_TURN_BYTES_MAX}"
    return dumps({"end": {"crashed": reason}})
