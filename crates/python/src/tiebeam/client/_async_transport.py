"""Runs operations and follows streams over the streams of asyncio."""

from __future__ import annotations

import asyncio
import contextlib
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

# A node takes 1,024 connections, so further requests queue in the client. Requests that wait for a result or a job
# have their own limit, so that they can't hold up the signal or the record for which they wait.
_REQUESTS_MAX = 128
_WAITING_REQUESTS_MAX = 256


class AsyncTransport:
    """Sends requests to the nodes of a cluster, in one event loop at a time."""

    def __init__(self, cluster: Cluster, timeout: float) -> None:
        self.cluster = cluster
        self.nodes = Nodes(cluster)
        self._timeout = timeout
        self._state: _LoopState | None = None

    async def run(self, operation: Operation[T]) -> T:
        """Send the requests of an operation, and return its result."""
        state = self._state_of_running_loop()
        try:
            request = next(operation)
            while True:
                try:
                    response, connection = await self.send(request)
                except Unavailable as error:
                    request = operation.throw(error)
                else:
                    state.release(connection)
                    request = operation.send(response)
        except StopIteration as end:
            return cast(T, end.value)

    async def send(self, request: Request) -> tuple[Response, AsyncConnection]:
        """Try a request until a node gives its final answer. The caller owns the connection that carried it."""
        state = self._state_of_running_loop()
        attempts = Attempts(self.nodes, request, self._timeout, time.monotonic())

        # A request that has spent its whole wait in the queue goes on as an ordinary one.
        if request.wait and await _acquire(state.waiting_requests, attempts.wait_until):
            slots = state.waiting_requests
        elif await _acquire(state.requests, attempts.deadline):
            slots = state.requests
        else:
            raise attempts.unavailable(f"client was busy with {_REQUESTS_MAX} other requests until the timeout")

        try:
            return await self._attempt_until_answered(state, attempts)
        finally:
            slots.release()

    async def close(self) -> None:
        """Close the idle connections."""
        if self._state is not None:
            self._state.pool.close()

        # The loop closes the sockets in its next turn.
        await asyncio.sleep(0)

    async def _attempt_until_answered(self, state: _LoopState, attempts: Attempts) -> tuple[Response, AsyncConnection]:
        while True:
            try:
                connection = state.pool.take(attempts.address) or await self._connect(attempts)
            except OSError as error:
                await asyncio.sleep(attempts.not_sent(error, time.monotonic()))
                continue

            try:
                response = await connection.exchange(*attempts.begin(time.monotonic()))
                pause = attempts.answered(response, time.monotonic())
            except OSError as error:
                connection.close()
                await asyncio.sleep(attempts.lost(error, time.monotonic()))
                continue
            except BaseException:
                # After a cancellation, the answer would reach the next request.
                connection.close()
                raise

            if pause is None:
                return response, connection
            state.release(connection)
            await asyncio.sleep(pause)

    async def _connect(self, attempts: Attempts) -> AsyncConnection:
        address = attempts.address
        context, server_name = self.cluster.tls(address) or (None, None)
        async with asyncio.timeout(attempts.connect_timeout(time.monotonic())):
            reader, writer = await asyncio.open_connection(address.host, address.port, ssl=context, server_hostname=server_name)
        return AsyncConnection(address, reader, writer)

    def _state_of_running_loop(self) -> _LoopState:
        """Begin anew in another loop, as after a second `asyncio.run`."""
        loop = asyncio.get_running_loop()
        state = self._state
        if state is None or state.loop is not loop:
            state = self._state = _LoopState(loop, self.cluster)
        return state


class _LoopState:
    """The parts of a transport that work in only one event loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop, cluster: Cluster) -> None:
        self.loop = loop
        self.pool: Pool[AsyncConnection] = Pool(cluster.addresses)
        self.requests = asyncio.Semaphore(_REQUESTS_MAX)
        self.waiting_requests = asyncio.Semaphore(_WAITING_REQUESTS_MAX)

    def release(self, connection: AsyncConnection) -> None:
        if connection.parser.allows_reuse:
            self.pool.put(connection)
        else:
            connection.close()


class AsyncConnection:
    """A connection to a node, which carries one request at a time."""

    def __init__(self, address: Address, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.address = address
        self.parser = ResponseParser()
        self._reader = reader
        self._writer = writer

    async def exchange(self, request: bytes, deadline: float) -> Response:
        """Send a request, and read its response or the beginning of its stream."""
        parser = self.parser = ResponseParser()
        self._writer.write(request)

        async with asyncio.timeout(deadline - time.monotonic()):
            while not parser.is_ready:
                parser.feed(await self._reader.read(_READ_BYTES))
        return parser.take_response()

    async def receive(self, timeout: float) -> None:
        """Pass the next bytes to the parser."""
        async with asyncio.timeout(timeout):
            self.parser.feed(await self._reader.read(_READ_BYTES))

    def is_usable(self) -> bool:
        """Return whether the node hasn't closed the connection."""
        if self._reader.at_eof() or self._writer.is_closing():
            return False

        # A loop that was blocked or paused hasn't seen the close yet.
        return not is_readable(self._writer.get_extra_info("socket").fileno())

    def close(self) -> None:
        """Close the connection without waiting for the node."""
        # If the loop is closed already, the garbage collector closes the socket.
        with contextlib.suppress(RuntimeError):
            self._writer.transport.abort()


class AsyncFollower:
    """Iterates over the updates of an actor or a workflow. After a lost connection, it resumes at any node.

    It begins with `async with`, or else when the first update is awaited. Cancelling the wait for an update loses nothing.
    """

    def __init__(self, transport: AsyncTransport, stream: EventStream) -> None:
        self._transport = transport
        self._stream = stream
        self._connection: AsyncConnection | None = None
        self._is_closed = False

    def __del__(self) -> None:
        # The loop keeps a connection alive, also after its follower was left with `break`.
        self._disconnect()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Update:
        while not self._is_closed:
            if self._stream.has_update:
                return self._stream.take_update()
            if self._stream.has_ended:
                break

            if self._connection is None:
                await self._connect()
            else:
                await self._receive(self._connection)

        await self.aclose()
        raise StopAsyncIteration

    async def __aenter__(self) -> Self:
        if self._connection is None:
            await self._connect()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def aclose(self) -> None:
        """End the iteration, also if another task waits for an update."""
        self._is_closed = True
        self._disconnect()
        await asyncio.sleep(0)

    async def _connect(self) -> None:
        await asyncio.sleep(self._stream.pause())
        try:
            response, self._connection = await self._transport.send(self._stream.resume())
        except Unavailable as error:
            self._stream.tolerate(error)
            return

        if response.status != 200:
            self._disconnect()
        response.check()
        self._stream.feed(response.body)

    async def _receive(self, connection: AsyncConnection) -> None:
        try:
            if connection.parser.is_complete:
                raise ConnectionError("node has ended the stream")
            await connection.receive(_events.SILENCE_MAX)
        except OSError as error:
            if self._is_closed:
                return
            log.debug("stream %s from %s is lost: %r", self._stream.path, connection.address, error)
            self._transport.nodes.avoid(connection.address)
            self._disconnect()
        else:
            self._stream.feed(connection.parser.take_body())

    def _disconnect(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None


async def _acquire(slots: asyncio.Semaphore, deadline: float) -> bool:
    """Take a slot, unless the deadline comes first."""
    if not slots.locked():
        return await slots.acquire()

    try:
        async with asyncio.timeout(deadline - time.monotonic()):
            return await slots.acquire()
    except TimeoutError:
        return False
