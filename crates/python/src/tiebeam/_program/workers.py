"""The threads on which steps run, so that no step holds up the actors or the other workflows."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import queue
import threading
import time
from collections.abc import Callable

log = logging.getLogger("tiebeam")

# How long a thread without work stays.
_IDLE_SECONDS = 30

# How often the event loop shows that it isn't blocked.
_HEARTBEAT_SECONDS = 0.25


class Workers:
    """A pool for plain functions, and one event loop for all `async` ones.

    All threads are daemons. With `ThreadPoolExecutor`, a step that hangs would keep the process from ending.
    """

    def __init__(self, threads_max: int) -> None:
        self._threads_max = threads_max
        self._work: queue.SimpleQueue[Callable[[], None]] = queue.SimpleQueue()
        self._lock = threading.Lock()
        self._threads = 0
        # The idle threads, less the work that waits.
        self._spare = 0

        self.loop = asyncio.new_event_loop()
        self._heartbeat = time.monotonic()
        self.loop.call_soon(self._beat)
        threading.Thread(target=self._run_loop, name="tiebeam-async-steps", daemon=True).start()

    def submit(self, work: Callable[[], None]) -> None:
        with self._lock:
            self._spare -= 1
            self._work.put(work)
            if self._spare >= 0 or self._threads >= self._threads_max:
                return
            self._threads += 1
            self._spare += 1

        try:
            threading.Thread(target=self._run_thread, name="tiebeam-step", daemon=True).start()
        except RuntimeError as error:
            log.warning("a step waits for one of %d threads: %s", self._threads - 1, error)
            with self._lock:
                self._threads -= 1
                self._spare -= 1

    def blocked_seconds(self) -> float:
        """Return for how long an `async` step has kept the event loop to itself."""
        return time.monotonic() - self._heartbeat - _HEARTBEAT_SECONDS

    def close(self) -> None:
        self.loop.call_soon_threadsafe(self.loop.stop)

    def _beat(self) -> None:
        self._heartbeat = time.monotonic()
        self.loop.call_later(_HEARTBEAT_SECONDS, self._beat)

    def _run_loop(self) -> None:
        with asyncio.Runner(loop_factory=lambda: self.loop) as runner:
            while True:
                # asyncio lets these out of a task that a step has started. That task has failed, and the others go on.
                with contextlib.suppress(SystemExit, KeyboardInterrupt):
                    return runner.get_loop().run_forever()

    def _run_thread(self) -> None:
        while True:
            try:
                work = self._work.get(timeout=_IDLE_SECONDS)
            except queue.Empty:
                with self._lock:
                    if self._spare > 0:
                        self._spare -= 1
                        self._threads -= 1
                        return
                continue

            work()
            del work
            with self._lock:
                self._spare += 1
