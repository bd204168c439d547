"""Finds the addresses and credentials of a cluster as the command `tiebeam` does, and connects to its nodes."""

from __future__ import annotations

import ipaddress
import os
import re
import socket
import ssl
import tomllib
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from tiebeam.errors import ConfigurationError

_HTTP_PORT = 4000
_LOCAL_CONTEXT = "local"

# `tiebeam node join` reads TIEBEAM_TOKEN too, and its tokens are of no use over HTTP.
_JOIN_TOKEN_PREFIXES = ("tiebeam1-", "tiebeam2-")

_INSTANCE_TOKEN_PREFIX = "tiebeam-instance-"

# Blanks, and the invisible characters that come along when a value is copied from a page.
_PADDING = " \t\r\n\0\u00a0\ufeff\u200b\u200c\u200d\u2060"

_ADDRESS = re.compile(
    r"""(?:(?P<scheme>https?)://)?
        (?:\[(?P<ipv6>[0-9a-f:.]+)\] | (?P<name>[a-z0-9_-]{1,63}(?:\.[a-z0-9_-]{1,63})*\.?))
        (?::(?P<port>[0-9]{1,5}))?
        (?P<path>/[a-z0-9/._~%-]*)?""",
    re.ASCII | re.IGNORECASE | re.VERBOSE,
)


@dataclass(frozen=True)
class Address:
    """The HTTP address of a node."""

    host: str
    port: int
    is_tls: bool = False
    path: str = ""
    """The path below which a reverse proxy serves the node. It goes before the path of each request."""

    def __str__(self) -> str:
        scheme = "https" if self.is_tls else "http"
        return f"{scheme}://{self.authority}{self.path}"

    @property
    def authority(self) -> str:
        """The host and the port, as in the header `Host`."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{host}:{self.port}"

    @property
    def is_loopback(self) -> bool:
        """Whether the host is `localhost` or a loopback address. No name is looked up."""
        try:
            ip = ipaddress.ip_address(self.host)
        except ValueError:
            return self.host.lower() == "localhost"

        if isinstance(ip, ipaddress.IPv6Address) and ip.ipv4_mapped is not None:
            return ip.ipv4_mapped.is_loopback
        return ip.is_loopback


class Cluster:
    """The addresses of some nodes of one cluster, and the credentials for them."""

    def __init__(
        self,
        addresses: Sequence[Address],
        *,
        token: str | None = None,
        ca: str | os.PathLike[str] | None = None,
        tls_server_name: str | None = None,
        token_without_tls: bool = False,
    ) -> None:
        if not addresses:
            raise ConfigurationError("no address of a node is given")
        if token is not None and not re.fullmatch(r"[!-~]+", token):
            raise ConfigurationError("token is empty, or has blanks or characters outside ASCII")

        for address in addresses:
            if address.is_tls:
                continue
            if ca is not None or tls_server_name is not None:
                raise ConfigurationError(f"options for TLS are given, but address {address} doesn't begin with https://")
            if token is not None and not address.is_loopback and not token_without_tls:
                hint = "use an https:// address, or token_without_tls=True in a network that you trust"
                raise ConfigurationError(f"token would be sent to {address} without encryption; hint: {hint}")

        self.addresses: tuple[Address, ...] = tuple(addresses)
        self._token = token
        self._tls_server_name = tls_server_name
        self._tls = _tls_context(ca) if any(address.is_tls for address in addresses) else None

    @classmethod
    def find(
        cls,
        addresses: str | Sequence[str] | None = None,
        *,
        token: str | None = None,
        context: str | None = None,
        ca: str | os.PathLike[str] | None = None,
        token_without_tls: bool = False,
    ) -> Cluster:
        """Return the cluster that the first of these names: `addresses`, `context`, TIEBEAM_NODE, TIEBEAM_CONTEXT, the current context.

        A context's credentials go to `addresses` only if `context` names it. TIEBEAM_TOKEN applies if there is no other token.
        """
        is_node_of_environment = False
        if addresses is None and context is None:
            addresses = _variable("TIEBEAM_NODE")
            is_node_of_environment = addresses is not None
            if addresses is None:
                context = _variable("TIEBEAM_CONTEXT") or _current_context()

        stored = _Context() if context is None else _named_context(context)
        if token is None:
            token = stored.token

        if token is None:
            # The variable may hold another cluster's token, which the context's permission doesn't cover.
            token = _token_of_environment()
            # The node that has made the token of an instance has also set the address, which is on the same machine.
            if is_node_of_environment and token is not None and token.startswith(_INSTANCE_TOKEN_PREFIX):
                token_without_tls = True
        elif stored.token_without_tls:
            token_without_tls = True

        return cls(
            _parse_addresses(stored.addresses if addresses is None else addresses),
            token=token,
            ca=stored.ca if ca is None else ca,
            tls_server_name=stored.tls_server_name,
            token_without_tls=token_without_tls,
        )

    def __repr__(self) -> str:
        return f"Cluster({[str(address) for address in self.addresses]})"

    def headers(self, address: Address) -> dict[str, str]:
        """Return the headers that each request to this node has."""
        headers = {"Host": address.authority}
        if self._token is not None:
            headers["Authorization"] = f"Bearer {self._token}"
        return headers

    def tls(self, address: Address) -> tuple[ssl.SSLContext, str] | None:
        """Return the TLS settings for a node and the name that its certificate must have; none without TLS."""
        if self._tls is None or not address.is_tls:
            return None
        return self._tls, self._tls_server_name or address.host

    def connect(self, address: Address, timeout: float) -> socket.socket:
        """Connect to a node, or raise `OSError`. The socket keeps the timeout, which is in seconds."""
        connection = socket.create_connection((address.host, address.port), timeout)
        try:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            tls = self.tls(address)
            if tls is None:
                return connection

            context, server_name = tls
            return context.wrap_socket(connection, server_hostname=server_name)
        except BaseException:
            connection.close()
            raise


@dataclass(frozen=True)
class _Context:
    """One entry of the file that `tiebeam context` writes."""

    addresses: Sequence[str] = ()
    token: str | None = field(default=None, repr=False)
    token_without_tls: bool = False
    ca: str | None = None
    tls_server_name: str | None = None


def _parse_addresses(given: str | Sequence[str]) -> list[Address]:
    texts = given.split(",") if isinstance(given, str) else given
    return [address for text in texts for address in _parse_address(text)]


def _parse_address(text: str) -> list[Address]:
    """Return the addresses that a text can mean. A host alone means the node's own port, or a reverse proxy at port 80."""
    match = _ADDRESS.fullmatch(text.strip(_PADDING))
    if match is None:
        # What stands before an @ may be a password.
        shown = text.rpartition("@")[2]
        raise ConfigurationError(f"{shown!r} is not an address; expected HOST:PORT, or a URL with http:// or https:// and no user")

    host = match["ipv6"] or match["name"]
    is_tls = (match["scheme"] or "").lower() == "https"
    path = (match["path"] or "").rstrip("/")

    if match["port"] is not None:
        port = int(match["port"])
        if not 1 <= port <= 65535:
            raise ConfigurationError(f"port of address {text!r} is not a number from 1 to 65535")
        return [Address(host, port, is_tls, path)]

    if is_tls or path:
        return [Address(host, 443 if is_tls else 80, is_tls, path)]
    return [Address(host, _HTTP_PORT), Address(host, 80)]


def _tls_context(ca: str | os.PathLike[str] | None) -> ssl.SSLContext:
    """Trust the authorities of the system, and those in the file `ca`."""
    context = ssl.create_default_context()
    # Since Python 3.13 the default refuses certificates that the command accepts, such as those without a key identifier.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT

    if ca is not None:
        try:
            context.load_verify_locations(ca)
        except OSError as error:
            raise ConfigurationError(f"certificate authorities in {os.fspath(ca)} can't be read: {error}") from error
    return context


def _current_context() -> str:
    return str(_read_contexts().get("current", _LOCAL_CONTEXT))


def _named_context(name: str) -> _Context:
    if name == _LOCAL_CONTEXT:
        return _Context(addresses=[f"127.0.0.1:{_HTTP_PORT}"])

    contexts = _read_contexts().get("contexts")
    entry = contexts.get(name) if isinstance(contexts, dict) else None
    if not isinstance(entry, dict):
        raise ConfigurationError(f"there is no context {name!r}; hint: tiebeam context list")
    if "identity" in entry:
        hint = "use a context with HTTP addresses and a token"
        raise ConfigurationError(f"context {name!r} signs in with a certificate, which only the command can do; hint: {hint}")

    # Other fields are left alone, since a newer command may have written them.
    types = {"addresses": list, "token": str, "token_without_tls": bool, "ca": str, "tls_server_name": str}
    known = {key: value for key, value in entry.items() if key in types}
    for key, value in known.items():
        if not isinstance(value, types[key]) or (key == "addresses" and not all(isinstance(text, str) for text in known[key])):
            raise ConfigurationError(f"field {key} of context {name!r} has the wrong type; hint: tiebeam context show {name}")
    return _Context(**known)


def _read_contexts() -> dict[str, Any]:
    """Read the user's contexts. As with the keys of SSH, a file that is open to other users is refused."""
    path = _contexts_path()
    if path is None:
        return {}

    try:
        mode = path.stat().st_mode
    except (FileNotFoundError, NotADirectoryError, PermissionError):
        # A service's user often can't enter the home directory that its environment names.
        return {}
    if os.name == "posix" and mode & 0o077:
        raise ConfigurationError(f"{path} holds credentials, but is open to other users; hint: chmod 600 {path}")

    try:
        return tomllib.loads(path.read_text(encoding="utf-8-sig"))
    except (OSError, ValueError) as error:
        raise ConfigurationError(f"{path} can't be read: {error}") from None


def _contexts_path() -> Path | None:
    if directory := _variable("XDG_CONFIG_HOME"):
        return Path(directory, "tiebeam/contexts.toml")
    if home := _variable("HOME"):
        return Path(home, ".config/tiebeam/contexts.toml")
    return None


def _token_of_environment() -> str | None:
    token = _variable("TIEBEAM_TOKEN")
    if token is None or token.startswith(_JOIN_TOKEN_PREFIXES):
        return None
    return token


def _variable(name: str) -> str | None:
    """Return a variable of the environment. An empty one counts as missing."""
    return os.environ.get(name, "").strip(_PADDING) or None
