"""The client for asyncio."""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Generic, Self, TypeVar, cast

from tiebeam._cluster import Cluster
from tiebeam._stub import Stub
from tiebeam._time import Duration
from tiebeam._workflow import Workflow
from tiebeam.client import _actors, _keys, _topics
from tiebeam.client._async_transport import AsyncFollower, AsyncTransport
from tiebeam.client._keys import Entry
from tiebeam.client._queues import Job, QueueOperations
from tiebeam.client._request import timeout_seconds
from tiebeam.client._topics import Record, RecordPosition
from tiebeam.client._workflows import Instance

In = TypeVar("In")
Out = TypeVar("Out")


class AsyncClient:
    """A client of a cluster for asyncio. The tasks of one event loop can share one.

    Without arguments, it finds the cluster as the command `tiebeam` does. It connects at the first request.

    A request is tried at one address after the other for `timeout` seconds, and then raises `Unavailable`. A change is
    sent again only if it can't take effect twice. Other refusals by the node raise `RequestError`.
    """

    def __init__(
        self,
        addresses: str | Sequence[str] | None = None,
        *,
        token: str | None = None,
        context: str | None = None,
        ca: str | os.PathLike[str] | None = None,
        token_without_tls: bool = False,
        timeout: Duration = 30.0,
    ) -> None:
        cluster = Cluster.find(addresses, token=token, context=context, ca=ca, token_without_tls=token_without_tls)
        self._transport = AsyncTransport(cluster, timeout_seconds(timeout))
        self.keys = AsyncKeys(self._transport)

    def __repr__(self) -> str:
        return f"AsyncClient({self._transport.cluster!r})"

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def aclose(self) -> None:
        """Close the connections, except those of followers."""
        await self._transport.close()

    def actor(self, kind: type | str, key: str, *, idempotency_key: str | None = None, timeout: Duration | None = None) -> Any:
        """Return an object whose methods call those of a durable actor, as in `await client.actor(Account, "ada").credit(cents=5)`.

        A call returns the method's reply, or raises `Refused`. It takes effect once, although the client may repeat it.
        To make your own repetitions count once too, give them the same `idempotency_key`.
        """
        return Stub(kind, lambda invocation: self._transport.run(_actors.call(invocation, key, idempotency_key, timeout)))

    def follow(self, kind: type | str, key: str, *, after: str | int | None = None, last: int | None = None) -> AsyncFollower:
        """Follow a durable actor from now on, or `after` the position of an event, or beginning with its `last` events."""
        return AsyncFollower(self._transport, _actors.events(kind, key, after, last))

    async def start(self, workflow: Workflow[In, Out], input: In | None = None, *, id: str | None = None) -> AsyncWorkflowHandle[Out]:
        """Start an instance of a workflow, unless one with this `id` exists. The default id is random."""
        instance = Instance(workflow, id)
        await self._transport.run(instance.start(input))
        return AsyncWorkflowHandle(self._transport, instance)

    async def run(
        self, workflow: Workflow[In, Out], input: In | None = None, *, id: str | None = None, timeout: Duration | None = None
    ) -> Out:
        """Start an instance as `start` does, and wait for it as `result` does."""
        return cast(Out, await self._transport.run(Instance(workflow, id).run(input, timeout)))

    def workflow(self, workflow: Workflow[Any, Out], id: str) -> AsyncWorkflowHandle[Out]:
        """Return the handle of an instance, without checking that it exists."""
        return AsyncWorkflowHandle(self._transport, Instance(workflow, id))

    async def publish(
        self,
        topic: str,
        value: object,
        key: str | bytes | None = None,
        *,
        headers: Mapping[str, str | bytes] | None = None,
        idempotency_key: str | None = None,
    ) -> RecordPosition:
        """Publish a record, and return once it is durable. Bytes and texts are stored as they are, and other values as JSON."""
        positions = await self.publish_many(topic, [Record(value, key, headers or {})], idempotency_key=idempotency_key)
        return positions[0]

    async def publish_many(self, topic: str, records: Iterable[object], *, idempotency_key: str | None = None) -> list[RecordPosition]:
        """Publish up to 10,000 records in one request. Each is a `Record`, or only a value."""
        return await self._transport.run(_topics.publish(topic, records, idempotency_key))

    def queue(self, topic: str, name: str) -> AsyncQueue:
        """Return a queue of a topic, without checking that it exists."""
        return AsyncQueue(self._transport, QueueOperations(topic, name))


class AsyncWorkflowHandle(Generic[Out]):
    """One instance of a workflow."""

    def __init__(self, transport: AsyncTransport, instance: Instance) -> None:
        self.id = instance.id
        self._transport = transport
        self._instance = instance

    def __repr__(self) -> str:
        return f"AsyncWorkflowHandle({self.id!r})"

    async def result(self, timeout: Duration | None = None) -> Out:
        """Wait for the end of the instance, also through outages of the cluster, and return its result.

        Raises `WorkflowFailed` if it has failed, was cancelled or is stuck. After `timeout`, this raises `TimeoutError`,
        and the instance goes on.
        """
        return cast(Out, await self._transport.run(self._instance.result(timeout)))

    async def status(self) -> str:
        """Return `running`, `compensating`, `stuck`, `completed`, `compensated`, `failed` or `cancelled`."""
        return await self._transport.run(self._instance.status())

    async def signal(self, name: str, payload: object = None, *, idempotency_key: str | None = None) -> None:
        """Send a signal, and return once it is durable. The instance receives it now or later."""
        await self._transport.run(self._instance.signal(name, payload, idempotency_key))

    async def answer(self, name: str, type: Any = Any) -> Any:
        """Return the last answer that the instance has set under this name, or `None` if there is none."""
        return await self._transport.run(self._instance.answer(name, type))

    async def cancel(self, reason: str = "") -> None:
        """Ask the instance to end after its compensations. Raise `Conflict` if it has ended already."""
        await self._transport.run(self._instance.cancel(reason))

    def follow(self, type: Any = Any, *, after: str | int | None = None, last: int | None = None) -> AsyncFollower:
        """Follow the instance until it ends, by default from its first event. Its events are converted to `type`."""
        return AsyncFollower(self._transport, self._instance.events(type, after, last))


class AsyncKeys:
    """The cluster's keys.

    If the answer to a change is lost, it raises `Unavailable`, since a repetition could undo another client's change.
    """

    def __init__(self, transport: AsyncTransport) -> None:
        self._transport = transport

    async def get(self, key: str) -> Entry | None:
        """Return a key with its value and revision, or `None` if it doesn't exist."""
        return await self._transport.run(_keys.get(key))

    async def put(self, key: str, value: object, *, revision: int | None = None) -> int:
        """Set a key, and return its new revision. Bytes and texts are stored as they are, and other values as JSON.

        With `revision`, this raises `Conflict` unless the key still has that one. With 0, the key must not exist.
        """
        return await self._transport.run(_keys.put(key, value, revision))

    async def delete(self, key: str, *, revision: int | None = None) -> None:
        """Delete a key if it exists. With `revision`, this raises `Conflict` unless the key still has that one."""
        await self._transport.run(_keys.delete(key, revision))

    async def list(self, prefix: str = "", *, after: str | None = None, limit: int | None = None) -> list[Entry]:
        """Return the keys with a prefix in order. A long list is read in pages, between which keys can change."""
        return await self._transport.run(_keys.list_entries(prefix, after, limit))


class AsyncQueue:
    """A queue, as its workers use it.

    A method that takes jobs takes up to 1,000. It raises `Conflict` if the leases of some have ended, and still applies to the others.
    """

    def __init__(self, transport: AsyncTransport, operations: QueueOperations) -> None:
        self._transport = transport
        self._operations = operations

    async def take(self, limit: int = 1, *, wait: Duration = 0.0, lease: Duration | None = None) -> list[Job]:
        """Lease up to `limit` jobs as soon as there are some. The list is empty if none arrives within `wait`."""
        return await self._transport.run(self._operations.take(limit, wait, lease))

    async def acknowledge(self, *jobs: Job) -> None:
        """Finish jobs."""
        await self._transport.run(self._operations.acknowledge(jobs))

    async def release(self, *jobs: Job, delay: Duration | None = None, error: str | None = None) -> None:
        """Let jobs be delivered again. One whose deliveries are used up becomes a dead letter."""
        await self._transport.run(self._operations.release(jobs, delay, error))

    async def postpone(self, *jobs: Job, delay: Duration | None = None) -> None:
        """Give jobs back without using up a delivery, by default for one second."""
        await self._transport.run(self._operations.postpone(jobs, delay))

    async def reject(self, *jobs: Job, error: str | None = None) -> None:
        """Make jobs dead letters without further deliveries."""
        await self._transport.run(self._operations.reject(jobs, error))

    async def extend(self, *jobs: Job, lease: Duration | None = None) -> None:
        """Let the leases of jobs last for `lease` from now on, by default as long as the queue says."""
        await self._transport.run(self._operations.extend(jobs, lease))
