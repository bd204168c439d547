"""Keeps connections open between requests."""

from __future__ import annotations

import select
import time
from collections import deque
from collections.abc import Iterable
from typing import Generic, Protocol, TypeVar

from tiebeam._cluster import Address

# A node closes a connection after 75 idle seconds. A request that meets that close has an unknown outcome.
_IDLE_SECONDS_MAX = 30.0
_IDLE_CONNECTIONS_MAX = 256


class _Connection(Protocol):
    address: Address

    def is_usable(self) -> bool: ...

    def close(self) -> None: ...


C = TypeVar("C", bound=_Connection)


class Pool(Generic[C]):
    """The idle connections to each address.

    It has no lock, which a fork could copy while it is held. The operations of a `deque` are atomic.
    """

    def __init__(self, addresses: Iterable[Address]) -> None:
        self._idle: dict[Address, deque[tuple[C, float]]] = {address: deque() for address in addresses}
        self._is_closed = False

    def take(self, address: Address) -> C | None:
        """Return the connection that was used last, if there is a usable one."""
        idle = self._idle[address]
        while True:
            try:
                connection, idle_since = idle.pop()
            except IndexError:
                return None

            if time.monotonic() - idle_since < _IDLE_SECONDS_MAX and connection.is_usable():
                return connection
            connection.close()

    def put(self, connection: C) -> None:
        """Keep a connection for another request."""
        idle = self._idle[connection.address]
        if len(idle) >= _IDLE_CONNECTIONS_MAX:
            connection.close()
            return

        idle.append((connection, time.monotonic()))
        if self._is_closed:
            self.close()

    def close(self) -> None:
        """Close the idle connections, and those that are put back later."""
        self._is_closed = True
        for address in self._idle:
            while (connection := self.take(address)) is not None:
                connection.close()


def is_readable(descriptor: int) -> bool:
    """Return whether a socket has input. For an idle connection, that means that the node has closed it."""
    # `select` fails for descriptors above 1023, but Windows has nothing else.
    if not hasattr(select, "poll"):
        readable, _, _ = select.select([descriptor], [], [], 0)
        return bool(readable)

    poll = select.poll()
    poll.register(descriptor, select.POLLIN)
    return bool(poll.poll(0))
