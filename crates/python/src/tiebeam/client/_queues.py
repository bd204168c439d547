"""The operations of a queue's worker."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from tiebeam._json import dumps
from tiebeam._time import Duration
from tiebeam.client._payload import Payload, from_data
from tiebeam.client._request import Effect, Operation, Request, milliseconds, seconds, segment

# How many seconds one request waits for jobs. Only then is a node noticed that has gone silent.
_WAIT_MAX = 20.0


@dataclass(frozen=True)
class Job(Payload):
    """A record that a worker has leased."""

    value: bytes
    key: bytes | None
    headers: dict[str, bytes]
    deliveries: int
    """How often the job was taken, including this time."""
    idempotency_key: str
    """The same in every delivery of the job."""
    receipt: str
    """The proof of this delivery."""
    lease: float
    """The length of the lease in seconds."""
    partition: int
    offset: int


class QueueOperations:
    """The operations on one queue. The node recognises a repeated change of a job by its receipt."""

    def __init__(self, topic: str, name: str) -> None:
        self._path = f"/api/topics/{segment(topic, 'topic')}/queues/{segment(name, 'name of the queue')}"

    def take(self, limit: int, wait: Duration, lease: Duration | None) -> Operation[list[Job]]:
        """Lease jobs as soon as there are some."""
        deadline = time.monotonic() + seconds(wait, "wait")
        query: dict[str, str | int | None] = {"limit": limit, "lease_ms": milliseconds(lease, "lease")}

        while True:
            # A repetition does no harm: the jobs of a lost answer return when their leases end, with or without it.
            remaining = max(0.0, deadline - time.monotonic())
            response = yield Request("POST", f"{self._path}/take", Effect.IDEMPOTENT, query, wait=min(remaining, _WAIT_MAX))

            jobs = [_job(view) for view in response.json()]
            if jobs or time.monotonic() >= deadline:
                return jobs

    def acknowledge(self, jobs: Sequence[Job]) -> Operation[None]:
        """Finish jobs."""
        return self._settle("acknowledge", jobs, {})

    def release(self, jobs: Sequence[Job], delay: Duration | None, error: str | None) -> Operation[None]:
        """Let jobs be delivered again."""
        return self._settle("release", jobs, {"delay_ms": milliseconds(delay, "delay"), "error": _shorten(error)})

    def postpone(self, jobs: Sequence[Job], delay: Duration | None) -> Operation[None]:
        """Give jobs back without using up a delivery."""
        return self._settle("postpone", jobs, {"delay_ms": milliseconds(delay, "delay")})

    def reject(self, jobs: Sequence[Job], error: str | None) -> Operation[None]:
        """Make jobs dead letters."""
        return self._settle("reject", jobs, {"error": _shorten(error)})

    def extend(self, jobs: Sequence[Job], lease: Duration | None) -> Operation[None]:
        """Extend the leases of jobs."""
        return self._settle("extend", jobs, {"lease_ms": milliseconds(lease, "lease")})

    def _settle(self, action: str, jobs: Sequence[Job], query: dict[str, str | int | None]) -> Operation[None]:
        if not jobs:
            return

        body = dumps({"receipts": [job.receipt for job in jobs]})
        response = yield Request("POST", f"{self._path}/{action}", Effect.IDEMPOTENT, query, body)
        response.check()


def _shorten(error: str | None) -> str | None:
    """A dead letter keeps 512 bytes of its error, and a whole traceback could exceed the limit of a URL."""
    return None if error is None else error[:512]


def _job(view: dict[str, Any]) -> Job:
    return Job(
        value=from_data(view.get("value")),
        key=None if view.get("key") is None else from_data(view["key"]),
        headers={header["name"]: from_data(header.get("value")) for header in view.get("headers", [])},
        deliveries=view["deliveries"],
        idempotency_key=view.get("idempotency_key") or "",
        receipt=view["receipt"],
        lease=view["lease_ms"] / 1000,
        partition=view["partition"],
        offset=view["offset"],
    )
