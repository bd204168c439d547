"""One attempt of a step or of its compensation."""

from __future__ import annotations

import asyncio
import contextvars
import copy
import inspect
import logging
import threading
from collections.abc import Callable
from typing import Any

from tiebeam._json import dumps, encode
from tiebeam._program.workers import Workers
from tiebeam._traceback import describe
from tiebeam._types import check_result, decode
from tiebeam._workflows.step import CURRENT_STEP, PlannedStep, Step
from tiebeam.errors import Permanent, Refused, UnfitValue

log = logging.getLogger("tiebeam")

# The node records less than this. The limit here only keeps a line from ending the connection.
_VALUE_BYTES_MAX = 8 * 1024 * 1024
_ERROR_CHARACTERS_MAX = 64 * 1024

# How often a compensation that waits for its step looks whether it was aborted.
_ABORT_CHECK_SECONDS = 0.2


class Attempt:
    """Runs on a worker, and answers its request exactly once."""

    def __init__(self, request: int, planned: PlannedStep, workers: Workers, write: Callable[[bytes], None]) -> None:
        self._request = request
        self._planned = planned
        self._workers = workers
        self._write = write
        self._lock = threading.Lock()
        self._task: asyncio.Task[None] | None = None
        self._ended = threading.Event()
        self._is_undo = False
        self.is_answered = False
        self.on_answer: Callable[[], object] = lambda: None

    def start(self, workflow_id: str, request: dict[str, Any]) -> None:
        self._planned.attempts_ended = [ended for ended in self._planned.attempts_ended if not ended.is_set()]
        self._planned.attempts_ended.append(self._ended)
        step = Step(workflow_id=workflow_id, key=request["key"], attempt=request["attempt"], _send_notice=self._notify)
        self._launch(self._planned.function, step)

    def start_undo(self, workflow_id: str, request: dict[str, Any]) -> None:
        self._is_undo = True
        try:
            result = decode(self._planned.result_hint, request["result"]) if "result" in request else None
        except Exception:
            result = None

        key = request["key"]
        step = Step(workflow_id=workflow_id, key=f"{key}/undo", undone_key=key, undone_result=result, _send_notice=self._notify)
        self._workers.submit(lambda: self._undo_after_step(step))

    def abort(self) -> None:
        self._answer(dumps({"transient": "the attempt was aborted"}))
        self._workers.loop.call_soon_threadsafe(lambda: self._task and self._task.cancel())

    def _undo_after_step(self, step: Step) -> None:
        for ended in self._planned.attempts_ended:
            while not self.is_answered and not ended.wait(_ABORT_CHECK_SECONDS):
                pass
        assert self._planned.undo is not None
        self._launch(self._planned.undo, step)

    def _launch(self, function: Callable[..., Any], step: Step) -> None:
        context = contextvars.Context()
        context.run(CURRENT_STEP.set, step)
        if inspect.iscoroutinefunction(function):
            self._start_task(self._await_call(function, step), context)
        else:
            self._workers.submit(lambda: context.run(self._call, function, step))

    def _start_task(self, coroutine: Any, context: contextvars.Context) -> None:
        def start() -> None:
            self._task = self._workers.loop.create_task(coroutine, context=context)
            self._task.add_done_callback(lambda _: self._ended.set())

        self._workers.loop.call_soon_threadsafe(start)

    def _call(self, function: Callable[..., Any], step: Step) -> None:
        try:
            result = None if self.is_answered else function(*copy.deepcopy(self._planned.args))
        except BaseException as error:
            self._fail(step, error)
        else:
            if inspect.isawaitable(result):
                # A decorator has hidden that the function is `async`.
                return self._start_task(self._await_call(lambda *_: result, step), contextvars.copy_context())
            self._succeed(result)
        self._ended.set()

    async def _await_call(self, function: Callable[..., Any], step: Step) -> None:
        try:
            result = None if self.is_answered else await function(*copy.deepcopy(self._planned.args))
        except BaseException as error:
            self._fail(step, error)
        else:
            self._succeed(result)

    def _succeed(self, result: object) -> None:
        try:
            data = None if self._is_undo else encode(result)
            if not self._is_undo:
                # Once it is recorded, no corrected step could replace it.
                check_result(self._planned.result_hint, data)

            reply = dumps({"value": data})
            if len(reply) > _VALUE_BYTES_MAX:
                raise UnfitValue(f"it has {len(reply)} bytes of JSON, far more than the limit")
        except Exception as error:
            reply = dumps({"unrecordable": str(error)})
        self._answer(reply)

    def _fail(self, step: Step, error: BaseException) -> None:
        if self.is_answered:
            return
        if isinstance(error, Permanent | Refused):
            log.debug("%s has failed permanently: %s", step.key, error)
            self._answer(dumps({"permanent": str(error)[:_ERROR_CHARACTERS_MAX]}))
        else:
            log.warning("attempt %d of %s has failed", step.attempt, step.key, exc_info=error)
            self._answer(dumps({"transient": describe(error)}))

    def _notify(self, notice: Any) -> None:
        line = dumps({"message": {"notice": {"request": self._request, "value": notice}}})
        with self._lock:
            if not self.is_answered and len(line) <= _VALUE_BYTES_MAX:
                self._write(line + b"\n")

    def _answer(self, reply: bytes) -> None:
        with self._lock:
            if self.is_answered:
                return
            self.is_answered = True
            self._write(b'{"id":%d,"reply":%b}\n' % (self._request, reply))
        self.on_answer()
