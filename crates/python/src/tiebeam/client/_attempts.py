"""Decides where a request is sent, and whether and when it is sent again. It does no IO."""

from __future__ import annotations

import logging
import random
import ssl
from urllib.parse import quote

from tiebeam._cluster import Address, Cluster
from tiebeam.client._request import Effect, Request
from tiebeam.client._response import Response
from tiebeam.errors import ConfigurationError, RequestError, TiebeamError, Unavailable

log = logging.getLogger("tiebeam.client")

# How long an attempt may take, in seconds. The limit doubles after each slow attempt, so that slow requests succeed too.
_FIRST_ATTEMPT_LIMIT = 5.0
_ATTEMPT_LIMIT_MAX = 60.0

# The pause after all addresses have failed, in seconds. It doubles with each round.
_FIRST_PAUSE = 0.05
_PAUSE_MAX = 1.0

_STATUSES_WITHOUT_EFFECT = (408, 429)
_STATUSES_WITH_UNKNOWN_EFFECT = (502, 503, 504)


class Nodes:
    """The addresses of a cluster, and the one that requests try first. Threads share it: a lost update costs one attempt."""

    def __init__(self, cluster: Cluster) -> None:
        self.addresses = cluster.addresses
        self.preferred = 0
        self.header_lines = [
            "".join(f"{name}: {value}\r\n" for name, value in cluster.headers(address).items()) for address in cluster.addresses
        ]

    def avoid(self, address: Address) -> None:
        """Make later requests begin with the next address, if they would begin with this one."""
        preferred = self.preferred
        if self.addresses[preferred] == address:
            self.preferred = (preferred + 1) % len(self.addresses)


class Attempts:
    """The attempts of one request. Times are those of `time.monotonic`.

    The methods that report a failed attempt return the pause before the next one, or raise the request's error.
    """

    def __init__(self, nodes: Nodes, request: Request, client_timeout: float, now: float) -> None:
        timeout = client_timeout if request.timeout is None else request.timeout
        self.wait_until = now + request.wait
        self.deadline = self.wait_until + timeout

        self._nodes = nodes
        self._request = request
        self._index = nodes.preferred
        self._limit = min(_FIRST_ATTEMPT_LIMIT, timeout / 3)
        self._began = now

        self._failure_count = 0
        self._pause = _FIRST_PAUSE
        self._may_have_been_done = False
        self._node_reason: str | None = None
        self._unfit: set[int] = set()

    @property
    def address(self) -> Address:
        """The address of the present attempt."""
        return self._nodes.addresses[self._index]

    def connect_timeout(self, now: float) -> float:
        """Return how many seconds connecting may take."""
        self._began = now
        return max(0.001, min(self._limit, self.deadline - now))

    def begin(self, now: float) -> tuple[bytes, float]:
        """Return the bytes to send, and the time until which the answer is awaited."""
        request = self._request
        self._began = max(now, self.wait_until)

        # Giving up early only helps if another attempt may follow.
        answer_deadline = self.deadline
        if request.effect is not Effect.NOT_IDEMPOTENT:
            answer_deadline = min(answer_deadline, self._began + self._limit)

        parameters = [f"{name}={quote(str(value), safe='')}" for name, value in (request.query or {}).items() if value is not None]
        if now < self.wait_until:
            parameters.append(f"wait_ms={int((self.wait_until - now) * 1000) + 1}")
        if request.takes_timeout:
            # The node gives up a little earlier than the client, so that its reason arrives.
            parameters.append(f"timeout_ms={max(1, int((answer_deadline - now) * 900))}")

        return self._encode("&".join(parameters)), answer_deadline

    def not_sent(self, error: OSError, now: float) -> float:
        """Report that there was no connection."""
        reason = f"{self.address} can't be reached: {_describe(error)}"
        if isinstance(error, ssl.SSLCertVerificationError):
            self._mark_unfit(ConfigurationError(f"{reason}; hint: name the authority of its certificate with ca="))
        return self._next_pause(reason, now)

    def lost(self, error: OSError, now: float) -> float:
        """Report that the request was sent, and no whole answer came."""
        reason = f"{self.address} gave no answer: {_describe(error)}"
        self._note_unknown_effect(reason)
        return self._next_pause(reason, now)

    def answered(self, response: Response, now: float) -> float | None:
        """Report an answer. Return none if it is the final one."""
        status = response.status
        if status in _STATUSES_WITH_UNKNOWN_EFFECT or status in _STATUSES_WITHOUT_EFFECT:
            reason = f"{self.address} answered: {response.detail()}"
            self._node_reason = reason
            if status in _STATUSES_WITH_UNKNOWN_EFFECT:
                self._note_unknown_effect(reason)
            return self._next_pause(reason, now, at_least=_retry_after(response))

        if not response.is_from_node:
            reason = f"{self.address} answered with status {status}, but not as a node does; hint: name the node's HTTP address"
            if not 300 <= status < 500:
                self._note_unknown_effect(reason)
            self._mark_unfit(RequestError(reason, status=status))
            return self._next_pause(reason, now)

        if self._failure_count:
            self._nodes.preferred = self._index
        if "tiebeam-warning" in response.headers:
            log.warning("%s %s: %s", self._request.method, self._request.path, response.headers["tiebeam-warning"])

        response.follows_lost_attempt = self._may_have_been_done
        return None

    def unavailable(self, reason: str) -> Unavailable:
        """Return the error with which the request ends."""
        # The last attempt is often cut short by the deadline, and an earlier answer says more.
        if self._node_reason not in (None, reason):
            reason = f"{reason}; before that, {self._node_reason}"

        outcome = "may have taken effect" if self._may_have_been_done else "failed"
        message = f"{self._request.method} {self._request.path} {outcome}: {reason}"
        return Unavailable(message, may_have_been_done=self._may_have_been_done)

    def _encode(self, query: str) -> bytes:
        request = self._request
        target = f"{self.address.path}{request.path}{'?' if query else ''}{query}"
        head = f"{request.method} {target} HTTP/1.1\r\n{self._nodes.header_lines[self._index]}"

        if request.idempotency_key is not None:
            # The node removes the quotation marks. They protect blanks at the ends of the key.
            head += f'Idempotency-Key: "{request.idempotency_key}"\r\n'
        if request.method != "GET":
            head += f"Content-Length: {len(request.body)}\r\n"
        return f"{head}\r\n".encode() + request.body

    def _note_unknown_effect(self, reason: str) -> None:
        if self._request.effect is not Effect.NONE:
            self._may_have_been_done = True
        if self._request.effect is Effect.NOT_IDEMPOTENT:
            self._nodes.avoid(self.address)
            raise self.unavailable(reason)

    def _mark_unfit(self, error: TiebeamError) -> None:
        """Note a failure that waiting doesn't fix, and raise it once every address has had one."""
        self._unfit.add(self._index)
        if len(self._unfit) == len(self._nodes.addresses):
            raise self.unavailable(str(error)) if self._may_have_been_done else error

    def _next_pause(self, reason: str, now: float, at_least: float = 0.0) -> float:
        log.debug("attempt of %s %s failed: %s", self._request.method, self._request.path, reason)
        address_count = len(self._nodes.addresses)
        self._nodes.avoid(self.address)
        self._index = (self._index + 1) % address_count

        if now - self._began > self._limit / 2:
            self._limit = min(2 * self._limit, _ATTEMPT_LIMIT_MAX)

        pause = at_least
        self._failure_count += 1
        if self._failure_count % address_count == 0:
            pause = max(pause, self._pause * random.uniform(0.5, 1.0))
            self._pause = min(2 * self._pause, _PAUSE_MAX)

        if now + pause >= self.deadline:
            raise self.unavailable(reason)
        return pause


def _describe(error: OSError) -> str:
    return str(error) or "timed out"


def _retry_after(response: Response) -> float:
    """Return the pause that a quota asks for. After status 503, another node may be able to answer at once."""
    text = response.headers.get("retry-after", "")
    return float(text) if response.status == 429 and text.isdecimal() else 0.0
