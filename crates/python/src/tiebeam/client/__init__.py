"""Clients that call durable actors, start workflows, and use keys, topics and queues over the HTTP API.

Each operation is written once, without IO, as a generator of requests. `Client` and `AsyncClient` only run these.
"""

from tiebeam.client._async_client import AsyncClient, AsyncKeys, AsyncQueue, AsyncWorkflowHandle
from tiebeam.client._async_transport import AsyncFollower
from tiebeam.client._client import Client, Keys, Queue, WorkflowHandle
from tiebeam.client._events import Event, Notice, Reset, Update
from tiebeam.client._keys import Entry
from tiebeam.client._queues import Job
from tiebeam.client._response import Conflict
from tiebeam.client._topics import Record, RecordPosition
from tiebeam.client._transport import Follower

__all__ = [
    "AsyncClient",
    "AsyncFollower",
    "AsyncKeys",
    "AsyncQueue",
    "AsyncWorkflowHandle",
    "Client",
    "Conflict",
    "Entry",
    "Event",
    "Follower",
    "Job",
    "Keys",
    "Notice",
    "Queue",
    "Record",
    "RecordPosition",
    "Reset",
    "Update",
    "WorkflowHandle",
]
