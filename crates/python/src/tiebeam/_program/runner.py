"""Keeps a program connected until it is stopped."""

from __future__ import annotations

import contextlib
import itertools
import logging
import os
import random
import signal
import socket
import threading
from collections.abc import Iterator
from typing import Any

from tiebeam._cluster import Cluster
from tiebeam._program.code import Code
from tiebeam._program.dial import connect_to_api, connect_to_parent
from tiebeam._program.session import End, Session
from tiebeam._program.workers import Workers
from tiebeam.errors import ConfigurationError, RequestError, Unavailable

log = logging.getLogger("tiebeam")

_FIRST_PAUSE_SECONDS = 0.1
_PAUSE_SECONDS_MAX = 5.0

# A node pings every five seconds.
_SILENCE_SECONDS_MAX = 30


class Runner:
    def __init__(self, code: Code, purpose: str = "serve") -> None:
        self._code = code
        self._manifest = code.manifest(purpose)
        self._stopping = threading.Event()
        self._is_ending = False
        self._session: Session | None = None

    def stop(self) -> None:
        self._stopping.set()
        if self._session is not None:
            self._session.request_stop()

    def run_deployed(self, address: str) -> None:
        """Serve the node that has started this program. After a failure, that node starts a new one."""
        with self._workers() as workers, self._stop_at_signals():
            end = self._serve(workers, connect_to_parent(address), None)
            # The node sends its SIGTERM after the session's end, and that shouldn't cut short the program's clean-up.
            self._is_ending = not end.is_failure
        if end.is_failure:
            raise Unavailable(end.reason)

    def run_remote(self, cluster: Cluster) -> None:
        """Serve one node of `cluster` after the other."""
        addresses = itertools.cycle(random.sample(cluster.addresses, len(cluster.addresses)))
        pause = _FIRST_PAUSE_SECONDS
        was_accepted = False
        with self._workers() as workers, self._stop_at_signals():
            while not self._stopping.is_set():
                address = next(addresses)
                try:
                    end = self._serve(workers, connect_to_api(cluster, address), _SILENCE_SECONDS_MAX)
                except OSError as error:
                    end = End(str(error), is_failure=True, was_ready=False)
                except RequestError as error:
                    # A node that has just started may not know the token yet.
                    if not was_accepted:
                        raise
                    end = End(str(error), is_failure=True, was_ready=False)

                if end.is_from_node and end.is_failure and not (end.was_ready or was_accepted):
                    raise ConfigurationError(end.reason)
                was_accepted |= end.was_ready
                pause = _FIRST_PAUSE_SECONDS if end.was_ready else min(2 * pause, _PAUSE_SECONDS_MAX)
                if not self._stopping.is_set():
                    log.warning("no connection to %s, trying again: %s", address, end.reason)
                    self._stopping.wait(pause * random.uniform(0.5, 1))

    def replay(self, cluster: Cluster) -> Any:
        """Return the report of the first node that makes one."""
        reasons = []
        with self._workers() as workers:
            for address in cluster.addresses:
                try:
                    end = self._serve(workers, connect_to_api(cluster, address), _SILENCE_SECONDS_MAX)
                except OSError as error:
                    reasons.append(f"{address}: {error}")
                    continue

                if self._session is not None and self._session.replay_report is not None:
                    return self._session.replay_report
                reasons.append(f"{address}: {end.reason}")
        raise Unavailable(f"no node has replayed the workflows: {'; '.join(reasons)}")

    def _serve(self, workers: Workers, connection: socket.socket, silence_max: float | None) -> End:
        self._session = Session(self._code, self._manifest, workers, connection)
        self._session.channel.silence_max = silence_max
        if self._stopping.is_set():
            self._session.request_stop()
        return self._session.serve()

    def _workers(self) -> contextlib.AbstractContextManager[Workers]:
        return contextlib.closing(Workers(self._code.threads_max))

    @contextlib.contextmanager
    def _stop_at_signals(self) -> Iterator[None]:
        """The first signal lets the steps in progress finish. A second Ctrl-C ends the process at once."""
        if threading.current_thread() is not threading.main_thread():
            yield
            return

        def handle(number: int, _: object) -> None:
            if self._stopping.is_set() and number == signal.SIGINT:
                os._exit(128 + number)
            # A handler runs between any two lines of this thread, which may hold the lock for writing.
            threading.Thread(target=self.stop, daemon=True).start()

        before = {number: signal.signal(number, handle) for number in (signal.SIGINT, signal.SIGTERM)}
        try:
            yield
        finally:
            signal.signal(signal.SIGINT, before[signal.SIGINT])
            if not self._is_ending:
                signal.signal(signal.SIGTERM, before[signal.SIGTERM])
