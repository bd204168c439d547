"""Publishes records to topics."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from tiebeam._json import dumps
from tiebeam.client._payload import to_data
from tiebeam.client._request import Effect, Operation, Request, key_or_random, segment


@dataclass(frozen=True)
class Record:
    """A record to publish. Bytes and texts are stored as they are, and other values as JSON."""

    value: object
    """`None` makes a record without a value, which deletes its key from a compacted topic."""
    key: str | bytes | None = None
    """Records with equal keys get into the same partition."""
    headers: Mapping[str, str | bytes] = field(default_factory=dict)


@dataclass(frozen=True)
class RecordPosition:
    """Where a record is stored."""

    partition: int
    offset: int


def publish(topic: str, values: Iterable[object], idempotency_key: str | None) -> Operation[list[RecordPosition]]:
    """Publish records or plain values in one request."""
    if isinstance(values, str | bytes | Mapping):
        raise TypeError(f"expected a list of values or records, not one {type(values).__name__}")

    path = f"/api/topics/{segment(topic, 'topic')}/records"
    records = [_new_record(value if isinstance(value, Record) else Record(value)) for value in values]
    if not records:
        return []

    body = dumps({"records": records})
    response = yield Request("POST", path, Effect.IDEMPOTENT, body=body, idempotency_key=key_or_random(idempotency_key))
    return [RecordPosition(view["partition"], view["offset"]) for view in response.json()]


def _new_record(record: Record) -> dict[str, Any]:
    fields: dict[str, Any] = {}
    if record.value is not None:
        fields["value"] = to_data(record.value)
    if record.key is not None:
        fields["key"] = to_data(record.key)
    if record.headers:
        fields["headers"] = [{"name": name, "value": to_data(value)} for name, value in record.headers.items()]
    return fields
