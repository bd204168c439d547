"""Opens the connection to a node."""

from __future__ import annotations

import socket

from tiebeam._cluster import Address, Cluster
from tiebeam._json import loads
from tiebeam.errors import RequestError

ADDRESS_VARIABLE = "TIEBEAM_CODE_ADDRESS"

_TIMEOUT_SECONDS = 10
_ANSWER_BYTES_MAX = 64 * 1024

# Another try can't help after these.
_FINAL_STATUSES = (400, 401, 403, 404, 405)


def connect_to_parent(address: str) -> socket.socket:
    """Connect to the node that has started this program, at `HOST:PORT/SECRET`."""
    endpoint, _, secret = address.partition("/")
    host, _, port = endpoint.rpartition(":")
    connection = socket.create_connection((host, int(port)), _TIMEOUT_SECONDS)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.sendall(secret.encode())
    return connection


def connect_to_api(cluster: Cluster, address: Address) -> socket.socket:
    """Upgrade a request to the admin API. Raises `OSError` if another try may succeed, and else `RequestError`."""
    headers = {**cluster.headers(address), "Connection": "upgrade", "Upgrade": "tiebeam-code", "Content-Length": "0"}
    request = f"POST {address.path}/api/code HTTP/1.1\r\n" + "".join(f"{name}: {value}\r\n" for name, value in headers.items()) + "\r\n"

    connection = cluster.connect(address, _TIMEOUT_SECONDS)
    try:
        connection.sendall(request.encode())
        _read_upgrade(connection, address)
    except BaseException:
        connection.close()
        raise
    return connection


def _read_upgrade(connection: socket.socket, address: Address) -> None:
    # Byte by byte, since the first request of the node follows at once.
    head = bytearray()
    while not head.endswith(b"\r\n\r\n"):
        byte = connection.recv(1)
        if not byte or len(head) > _ANSWER_BYTES_MAX:
            raise ConnectionError("the answer has ended early, or isn't HTTP")
        head += byte

    status = int(head[9:12]) if head[9:12].isdigit() else 0
    if status == 101:
        return

    reason = f"status {status}: {_read_reason(connection)}"
    if status == 401:
        reason = f"{reason.partition('; hint: ')[0]}; hint: set TIEBEAM_TOKEN to an administrator's token"
    if status in _FINAL_STATUSES:
        raise RequestError(f"{address} refuses this program with {reason}", status=status)
    raise ConnectionError(reason)


def _read_reason(connection: socket.socket) -> str:
    connection.settimeout(1)
    try:
        body = connection.recv(_ANSWER_BYTES_MAX)
    except OSError:
        return "no reason given"

    try:
        return str(loads(body)["detail"])
    except (ValueError, KeyError, TypeError):
        return body.decode(errors="replace").strip()
