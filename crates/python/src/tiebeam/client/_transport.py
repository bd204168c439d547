"""Runs operations and follows streams over blocking sockets."""

from __future__ import annotations

import contextlib
import os
import socket
import time
from typing import Self, TypeVar, cast

from tiebeam._cluster import Address, Cluster
from tiebeam.client import _events
from tiebeam.client._attempts import Attempts, Nodes, log
from tiebeam.client._events import EventStream, Update
from tiebeam.client._pool import Pool, is_readable
from tiebeam.client._request import Operation, Request
from tiebeam.client._response import Response, ResponseParser
from tiebeam.errors import Unavailable

T = TypeVar("T")

_READ_BYTES = 64 * 1024

# The timeout of a socket can't be infinite.
_SOCKET_TIMEOUT_MAX = 86_400.0


class Transport:
    """Sends requests to the nodes of a cluster. Threads and forked processes can share it."""

    def __init__(self, cluster: Cluster, timeout: float) -> None:
        self.cluster = cluster
        self.nodes = Nodes(cluster)
        self._timeout = timeout
        self._pool: Pool[Connection] = Pool(cluster.addresses)

    def run(self, operation: Operation[T]) -> T:
        """Send the requests of an operation, and return its result."""
        try:
            request = next(operation)
            while True:
                try:
                    response, connection = self.send(request)
                except Unavailable as error:
                    request = operation.throw(error)
                else:
                    self._release(connection)
                    request = operation.send(response)
        except StopIteration as end:
            return cast(T, end.value)

    def send(self, request: Request) -> tuple[Response, Connection]:
        """Try a request until a node gives its final answer. The caller owns the connection that carried it."""
        attempts = Attempts(self.nodes, request, self._timeout, time.monotonic())
        while True:
            try:
                connection = self._pool.take(attempts.address) or self._connect(attempts)
            except OSError as error:
                time.sleep(attempts.not_sent(error, time.monotonic()))
                continue

            try:
                response = connection.exchange(*attempts.begin(time.monotonic()))
                pause = attempts.answered(response, time.monotonic())
            except OSError as error:
                connection.close()
                time.sleep(attempts.lost(error, time.monotonic()))
                continue
            except BaseException:
                connection.close()
                raise

            if pause is None:
                return response, connection
            self._release(connection)
            time.sleep(pause)

    def close(self) -> None:
        """Close the idle connections."""
        self._pool.close()

    def _connect(self, attempts: Attempts) -> Connection:
        timeout = attempts.connect_timeout(time.monotonic())
        return Connection(attempts.address, self.cluster.connect(attempts.address, timeout))

    def _release(self, connection: Connection) -> None:
        if connection.parser.allows_reuse:
            self._pool.put(connection)
        else:
            connection.close()


class Connection:
    """A connection to a node, which carries one request at a time."""

    def __init__(self, address: Address, connected: socket.socket) -> None:
        self.address = address
        self.parser = ResponseParser()
        self._socket = connected
        self._process_id = os.getpid()

    def __del__(self) -> None:
        self.close()

    def exchange(self, request: bytes, deadline: float) -> Response:
        """Send a request, and read its response or the beginning of its stream."""
        self.parser = ResponseParser()
        self._set_deadline(deadline)
        self._socket.sendall(request)

        while not self.parser.is_ready:
            self.receive(deadline)
        return self.parser.take_response()

    def receive(self, deadline: float) -> None:
        """Pass the next bytes to the parser."""
        self._set_deadline(deadline)
        self.parser.feed(self._socket.recv(_READ_BYTES))

    def is_usable(self) -> bool:
        """Return whether this process has opened the connection, and the node hasn't closed it."""
        return self._process_id == os.getpid() and not is_readable(self._socket.fileno())

    def interrupt(self) -> None:
        """Wake a thread that waits for bytes."""
        if self._process_id == os.getpid():
            with contextlib.suppress(OSError):
                self._socket.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Close the descriptor. It sends nothing, since the parent of a forked process may still use the connection."""
        self._socket.close()

    def _set_deadline(self, deadline: float) -> None:
        remaining = deadline - time.monotonic()
        if remaining <= 0:
            raise TimeoutError("timed out")
        self._socket.settimeout(min(remaining, _SOCKET_TIMEOUT_MAX))


class Follower:
    """Iterates over the updates of an actor or a workflow. After a lost connection, it resumes at any node."""

    def __init__(self, transport: Transport, stream: EventStream) -> None:
        self._transport = transport
        self._stream = stream
        self._connection: Connection | None = None
        self._is_closed = False

        # Connect at once, so that the follower gets what the caller causes next.
        self._connect()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Update:
        while not self._is_closed:
            if self._stream.has_update:
                return self._stream.take_update()
            if self._stream.has_ended:
                break

            connection = self._connection
            if connection is None:
                self._connect()
            else:
                self._receive(connection)

        self.close()
        raise StopIteration

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """End the iteration, also if another thread waits for an update."""
        self._is_closed = True

        # The connection closes with its last reference, so no thread reads from a descriptor that was given out again.
        connection = self._connection
        self._connection = None
        if connection is not None:
            connection.interrupt()

    def _connect(self) -> None:
        time.sleep(self._stream.pause())
        try:
            response, connection = self._transport.send(self._stream.resume())
        except Unavailable as error:
            self._stream.tolerate(error)
            return

        response.check()
        self._connection = connection
        self._stream.feed(response.body)

    def _receive(self, connection: Connection) -> None:
        try:
            if connection.parser.is_complete:
                raise ConnectionError("node has ended the stream")
            connection.receive(time.monotonic() + _events.SILENCE_MAX)
        except OSError as error:
            if self._is_closed:
                return
            log.debug("stream %s from %s is lost: %r", self._stream.path, connection.address, error)
            self._transport.nodes.avoid(connection.address)
            self._connection = None
            connection.close()
        else:
            self._stream.feed(connection.parser.take_body())
