"""Lines on a socket. One thread reads, and any thread writes."""

from __future__ import annotations

import contextlib
import selectors
import socket
import ssl
import threading
import time
from collections.abc import Iterator

_READ_BYTES = 256 * 1024

# With TLS, a write can take the bytes that a waiting read needs out of the socket. So that looks again after this time.
_RECHECK_SECONDS = 0.1


class Channel:
    def __init__(self, connection: socket.socket) -> None:
        self._socket = connection
        self._is_tls = isinstance(connection, ssl.SSLSocket)
        self._write_lock = threading.Lock()
        # OpenSSL can't read and write at the same time, so calls on such a socket take this lock and don't block.
        self._tls_lock = threading.Lock()
        self.silence_max: float | None = None
        """The seconds after which a read gives up."""
        connection.setblocking(False)

    def batches(self) -> Iterator[list[bytes]]:
        """Yield the lines that have arrived together, until the node closes the connection. Raises `OSError`."""
        unfinished = bytearray()
        with selectors.DefaultSelector() as readable:
            readable.register(self._socket, selectors.EVENT_READ)
            while received := self._receive(readable):
                *lines, rest = received.split(b"\n")
                if lines:
                    lines[0] = bytes(unfinished) + lines[0]
                    unfinished.clear()
                    yield lines
                unfinished += rest

    def write(self, lines: bytes) -> None:
        """Send whole lines. If the connection is lost, the reader learns of it, so this raises nothing."""
        rest = memoryview(lines)
        with self._write_lock, contextlib.suppress(OSError, ValueError):
            while rest:
                try:
                    with self._tls_lock:
                        rest = rest[self._socket.send(rest) :]
                except (BlockingIOError, ssl.SSLWantWriteError, ssl.SSLWantReadError):
                    self._wait_until_writable()

    def close(self) -> None:
        with self._tls_lock:
            with contextlib.suppress(OSError):
                # This wakes the threads that wait to write.
                socket.socket.shutdown(self._socket, socket.SHUT_RDWR)
            self._socket.close()

    def _receive(self, readable: selectors.BaseSelector) -> bytes:
        began = time.monotonic()
        # TLS may have buffered bytes that the socket no longer shows, so it is asked first.
        may_have_bytes = self._is_tls or bool(readable.select(self.silence_max))
        while True:
            if may_have_bytes:
                with contextlib.suppress(BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError), self._tls_lock:
                    return self._socket.recv(_READ_BYTES)

            if self.silence_max is not None and time.monotonic() - began >= self.silence_max:
                raise TimeoutError(f"the node has sent nothing for {self.silence_max} s")
            readable.select(_RECHECK_SECONDS)
            may_have_bytes = True

    def _wait_until_writable(self) -> None:
        with selectors.DefaultSelector() as writable:
            writable.register(self._socket, selectors.EVENT_WRITE)
            if not writable.select(self.silence_max):
                # Half of a line may have been written, so no other one may follow.
                socket.socket.shutdown(self._socket, socket.SHUT_RDWR)
                raise TimeoutError("the node reads nothing")
