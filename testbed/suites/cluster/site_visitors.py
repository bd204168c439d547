"""Visits a site over HTTPS from a network namespace, again and again."""

import contextlib
import ctypes
import http.client
import itertools
import socket
import ssl
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Self

from namespace_hosts import Host

from harness.waiting import until

HOST_NAME = "shop.example.org"
THREADS = 2
PAUSE_S = 0.05
TIMEOUT_S = 60
CLONE_NEWNET = 0x40000000


class Visitors:
    """As browsers do, they try the site's next address if one refuses the connection. They never repeat a request."""

    def __init__(self, host: Host, addresses: list[str]) -> None:
        self.namespace = host.namespace
        self.addresses = addresses
        self.tls = ssl.create_default_context(cafile=host.folder / "root.pem")
        self.succeeded = 0
        self.tolerated = 0
        self.failures: list[str] = []
        self.last_version = ""
        self.certificates: dict[str, bytes | None] = {}
        self.is_tolerant = False
        self.lock = threading.Lock()
        self.ended = threading.Event()
        self.threads = [threading.Thread(target=self.run) for _ in range(THREADS)]

    def __enter__(self) -> Self:
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.ended.set()
        for thread in self.threads:
            thread.join()

    @contextlib.contextmanager
    def tolerating_failures(self) -> Iterator[None]:
        self.is_tolerant = True
        yield
        self.is_tolerant = False

    def wait_for_visits(self, count: int) -> None:
        goal = self.succeeded + count
        until(f"{count} more visits", lambda: self.succeeded >= goal, explain=lambda: str(self.failures[-5:]))

    def run(self) -> None:
        with Path("/run/netns", self.namespace).open() as namespace:
            if ctypes.CDLL(None).setns(namespace.fileno(), CLONE_NEWNET) != 0:
                raise OSError("the thread can't enter the network namespace")

        for turn in itertools.count():
            if self.ended.wait(PAUSE_S):
                return

            first = turn % len(self.addresses)
            try:
                self.count_success(self.visit(self.addresses[first:] + self.addresses[:first]))
            except (OSError, http.client.HTTPException) as error:
                self.count_failure(error)

    def visit(self, addresses: list[str]) -> str:
        """Returns the version that has answered."""
        with contextlib.closing(http.client.HTTPConnection(HOST_NAME)) as connection:
            connection.sock = self.connect(addresses)
            connection.request("POST", "/visit")
            response = connection.getresponse()
            body = response.read().decode()

        if response.status != http.HTTPStatus.OK:
            raise http.client.HTTPException(f"{response.status} {body[:300]}")
        return body

    def connect(self, addresses: list[str]) -> ssl.SSLSocket:
        for address in addresses:
            with contextlib.suppress(ConnectionRefusedError):
                connection = self.tls.wrap_socket(socket.create_connection((address, 443), TIMEOUT_S), server_hostname=HOST_NAME)
                self.certificates[address] = connection.getpeercert(binary_form=True)
                return connection
        raise ConnectionRefusedError("all addresses refuse the connection")

    def count_success(self, version: str) -> None:
        with self.lock:
            self.succeeded += 1
            self.last_version = version

    def count_failure(self, error: Exception) -> None:
        with self.lock:
            if self.is_tolerant:
                self.tolerated += 1
            else:
                self.failures.append(repr(error))
