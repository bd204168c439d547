"""Serves the code of an app within the process of its test, so that mocks and breakpoints work."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Any

from tiebeam._json import dumps, loads
from tiebeam._program.code import Code
from tiebeam._program.dial import connect_to_parent
from tiebeam._program.session import Session
from tiebeam._program.workers import Workers
from tiebeam.testing._hash_order import Transcript

_END_SECONDS_MAX = 5


class ObservedSession(Session):
    """Keeps what the runs were given, and the notices of their steps."""

    def __init__(self, code: Code, address: str, notices: dict[str, list[Any]]) -> None:
        self.workers = Workers(code.threads_max)
        super().__init__(code, code.manifest("serve"), self.workers, connect_to_parent(address))
        self.transcripts: dict[tuple[str, int], Transcript] = {}
        """The longest one for each run of each instance."""
        self._notices = notices
        self._by_run: dict[int, Transcript] = {}
        self._thread = threading.Thread(target=self.serve, name="tiebeam-kit", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Call this when the engines have ended the connection."""
        self._thread.join(_END_SECONDS_MAX)
        self.workers.close()

    def _answer(self, id: int, name: str, request: Any) -> bytes | None:
        if name == "begin":
            self._by_run[request["run"]] = Transcript(self._code.workflows[request["workflow"]], request["id"], request["run_number"])
        if name in ("begin", "resume"):
            transcript = self._by_run[request["run"]]
            transcript.requests.append(dumps({**request, "run": 0}))
            longest = self.transcripts.setdefault((transcript.id, transcript.run_number), transcript)
            if len(transcript.requests) > len(longest.requests):
                self.transcripts[transcript.id, transcript.run_number] = transcript
        return super()._answer(id, name, request)

    def _handle_message(self, name: str, message: Any) -> None:
        if name == "evict":
            self._by_run.pop(message["run"], None)
        super()._handle_message(name, message)

    def _attempt_writer(self, workflow_id: str) -> Callable[[bytes], None]:
        def write(line: bytes) -> None:
            if line.startswith(b'{"message"'):
                self._notices.setdefault(workflow_id, []).append(loads(line)["message"]["notice"]["value"])
            self.channel.write(line)

        return write
