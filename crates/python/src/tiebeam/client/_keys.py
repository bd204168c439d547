"""The operations on the cluster's keys."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from tiebeam.client._payload import Payload, to_bytes
from tiebeam.client._request import Effect, Operation, Request, segment
from tiebeam.errors import Unavailable

_PAGE_KEYS_MAX = 1000


@dataclass(frozen=True)
class Entry(Payload):
    """A key with its value."""

    key: str
    value: bytes
    revision: int
    """The revision of its last change. Pass it to `put` or `delete` to change the key only if nobody else has."""


def get(key: str) -> Operation[Entry | None]:
    """Return a key, or none."""
    response = yield Request("GET", _path(key), Effect.NONE)
    return None if response.status == 404 else _entry(response.json())


def put(key: str, value: object, revision: int | None) -> Operation[int]:
    """Set a key, and return the revision of the change."""
    return _change("PUT", key, to_bytes(value), revision)


def delete(key: str, revision: int | None) -> Operation[None]:
    """Delete a key."""
    yield from _change("DELETE", key, b"", revision)


def list_entries(prefix: str, after: str | None, limit: int | None) -> Operation[list[Entry]]:
    """Read the keys with a prefix, page by page."""
    entries: list[Entry] = []
    while limit is None or len(entries) < limit:
        page_limit = _PAGE_KEYS_MAX if limit is None else min(limit - len(entries), _PAGE_KEYS_MAX)
        response = yield Request("GET", "/api/kv", Effect.NONE, {"prefix": prefix or None, "after": after, "limit": page_limit})

        page = response.json()
        entries.extend(_entry(view) for view in page["pairs"])
        if not page["pairs"] or not page.get("more"):
            break
        after = entries[-1].key

    return entries


def _change(method: str, key: str, body: bytes, revision: int | None) -> Operation[int]:
    # A repetition could undo another client's change. Only a revision rules that out, and not 0, to which a key can return.
    effect = Effect.IDEMPOTENT if revision else Effect.NOT_IDEMPOTENT
    response = yield Request(method, _path(key), effect, {"revision": revision}, body)

    if response.status == 409 and response.follows_lost_attempt:
        raise Unavailable(f"{response.detail()}, perhaps by an attempt whose answer was lost", may_have_been_done=True)
    return int(response.json()["revision"])


def _path(key: str) -> str:
    return f"/api/kv/{segment(key, 'key')}"


def _entry(view: dict[str, Any]) -> Entry:
    text = view.get("value")
    value = bytes.fromhex(view["hex"]) if text is None else text.encode()
    return Entry(view["key"], value, view["revision"])
