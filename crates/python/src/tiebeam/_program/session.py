"""Answers the requests of a node on one connection.

Methods and the turns of workflows run on the thread that reads the requests, one after the other. Steps run on workers.
"""

from __future__ import annotations

import contextlib
import logging
import socket
import sys
import threading
import time
import traceback
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from tiebeam._actors.jobs import run_jobs
from tiebeam._json import dumps, loads
from tiebeam._program.attempt import Attempt
from tiebeam._program.channel import Channel
from tiebeam._program.code import PROTOCOL_VERSION, Code
from tiebeam._program.workers import Workers
from tiebeam._workflows.runs import Runs

log = logging.getLogger("tiebeam")

# Replies are written together, but none waits longer than this for the later ones.
_WRITE_DELAY_SECONDS = 0.001


@dataclass(frozen=True)
class End:
    """Why a session is over."""

    reason: str
    is_failure: bool
    was_ready: bool
    """Whether the node had accepted the program."""
    is_from_node: bool = False


class _GiveUp(Exception):
    """The program can't answer a request, and so the node ends the session."""


class Session:
    def __init__(self, code: Code, manifest: dict[str, Any], workers: Workers, connection: socket.socket) -> None:
        self._code = code
        self._manifest = manifest
        self._workers = workers
        self._attempts: dict[int, Attempt] = {}
        self._hang_seconds = code.hang_timeout_ms / 1000
        self._busy_since: float | None = None
        self._busy_with: dict[str, Any] = {}
        self._end: End | None = None
        self.channel = Channel(connection)
        self.runs = Runs(code.workflows)
        self.ready = threading.Event()
        self.replay_report: Any = None

    def serve(self) -> End:
        """Answer requests until the connection ends."""
        ended = threading.Event()
        threading.Thread(target=self._report_hangs, args=(threading.get_ident(), ended), daemon=True).start()
        try:
            for lines in self.channel.batches():
                self._handle_batch(lines)
                if self._end is not None:
                    return self._end
            return End("the node has closed the connection", is_failure=True, was_ready=self.ready.is_set())
        except OSError as error:
            return End(f"the connection has failed: {error}", is_failure=True, was_ready=self.ready.is_set())
        finally:
            ended.set()
            self.channel.close()
            for attempt in self._attempts.copy().values():
                attempt.abort()
            self.runs.evict_all()

    def request_stop(self) -> None:
        """Ask the node to end the session once the steps in progress are recorded."""
        self.channel.write(b'{"message":{"stop":{}}}\n')

    def _handle_batch(self, lines: list[bytes]) -> None:
        replies: list[bytes] = []
        written_at = time.monotonic()
        for line in lines:
            self._busy_since = time.monotonic()
            self._busy_with = loads(line)
            replies.append(self._handle_line(self._busy_with))
            if time.monotonic() - written_at > _WRITE_DELAY_SECONDS:
                self.channel.write(b"".join(replies))
                replies.clear()
                written_at = time.monotonic()

        self._busy_since = None
        self.channel.write(b"".join(replies))

    def _handle_line(self, line: dict[str, Any]) -> bytes:
        if "message" in line:
            self._handle_message(*next(iter(line["message"].items())))
            return b""

        try:
            reply = self._answer(line["id"], *next(iter(line["request"].items())))
        except _GiveUp as error:
            return dumps({"id": line["id"], "error": str(error)}) + b"\n"
        return b"" if reply is None else b'{"id":%d,"reply":%b}\n' % (line["id"], reply)

    def _answer(self, id: int, name: str, request: Any) -> bytes | None:
        """Return the reply, or `None` if a worker will send it."""
        match name:
            case "jobs":
                return run_jobs(self._code.kinds, request)
            case "resume":
                return self.runs.resume(request)
            case "begin":
                return self.runs.begin(request)
            case "check":
                return self.runs.check(request)
            case "attempt":
                self._new_attempt(id, request).start(self.runs[request["run"]].id, request)
                return None
            case "undo":
                self._new_attempt(id, request).start_undo(self.runs[request["run"]].id, request)
                return None
            case "ping":
                if self._workers.blocked_seconds() > self._hang_seconds:
                    raise _GiveUp("an async step blocks its event loop; hint: a step that blocks must not be async")
                return b"{}"
            case "hello" if PROTOCOL_VERSION in request["versions"]:
                return dumps(self._manifest)
            case "hello":
                raise _GiveUp(f"it speaks version {PROTOCOL_VERSION} of the protocol, and the node {request['versions']}")
        raise _GiveUp(f"it doesn't know the request {name!r}")

    def _handle_message(self, name: str, message: Any) -> None:
        match name:
            case "evict":
                self.runs.evict(message["run"])
            case "abort" if attempt := self._attempts.get(message["request"]):
                attempt.abort()
            case "ready":
                log.info("serving the kinds %s and the workflows %s", list(self._code.kinds), list(self._code.workflows))
                self.ready.set()
            case "replayed":
                self.replay_report = message
            case "end":
                self._end = End(message["reason"], message["is_failure"], self.ready.is_set(), is_from_node=True)

    def _new_attempt(self, id: int, request: dict[str, Any]) -> Attempt:
        run = self.runs[request["run"]]
        attempt = Attempt(id, run.steps[request["operation"]], self._workers, self._attempt_writer(run.id))
        attempt.on_answer = lambda: self._attempts.pop(id, None)
        self._attempts[id] = attempt
        return attempt

    def _attempt_writer(self, workflow_id: str) -> Callable[[bytes], None]:
        return self.channel.write

    def _report_hangs(self, thread: int, ended: threading.Event) -> None:
        """Log where the code is, before the node ends the program for its silence."""
        reported = None
        while not ended.wait(self._hang_seconds / 4):
            since = self._busy_since
            frame = sys._current_frames().get(thread)
            if since not in (None, reported) and frame is not None and time.monotonic() - (since or 0) > self._hang_seconds / 2:
                reported = since
                log.error("%s holds up all other work, here:\n%s", self._describe_work(), "".join(traceback.format_stack(frame, 5)))

    def _describe_work(self) -> str:
        request = self._busy_with.get("request", {})
        turn = request.get("begin") or request.get("resume")
        with contextlib.suppress(KeyError):
            return "a method" if turn is None else f"workflow {self.runs[turn['run']].id!r}"
        return "a workflow"
