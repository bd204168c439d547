"""The rows of an actor, as its methods see them.

A method can't wait for the node. If it needs a row that the job lacks, it ends, and the job comes again with that row.
"""

from __future__ import annotations

import bisect
from operator import itemgetter
from typing import Any

_COUNT_MAX = 2**32 - 1

DELETED: Any = object()
"""Stands for the value of a row that doesn't exist."""

NO_ROWS: list[dict[str, Any]] = [{"prefix": "", "from": "", "rows": [], "is_last": True}]


class Interruption(BaseException):
    """A method can't go on. `Rows` remembers why, in case the method catches this."""


class Rows:
    """The pages of a job, with the changes of its methods so far. Values are plain JSON data."""

    def __init__(self, pages: list[dict[str, Any]]) -> None:
        self._pages = pages
        self._written: dict[str, Any] = {}
        self._written_keys: list[str] = []
        self.obstacle: dict[str, Any] | None = None

    def write(self, key: str, value: Any) -> None:
        if key not in self._written:
            bisect.insort(self._written_keys, key)
        self._written[key] = value

    def get(self, key: str) -> Any:
        if key in self._written:
            return self._written[key]
        stored = self._first_stored(key, key, 1)
        return stored[1] if stored is not None and stored[0] == key else DELETED

    def range(self, prefix: str, after: str | None, limit: int) -> list[tuple[str, Any]]:
        rows: list[tuple[str, Any]] = []
        start = prefix if after is None else max(prefix, _successor(after))
        while len(rows) < limit and start.startswith(prefix):
            # Of equal keys, `min` returns the first, which is the newer.
            firsts = [self._first_written(start), self._first_stored(prefix, start, limit - len(rows))]
            first = min((row for row in firsts if row is not None), key=itemgetter(0), default=None)
            if first is None or not first[0].startswith(prefix):
                break

            start = _successor(first[0])
            if first[1] is not DELETED:
                rows.append(first)
        return rows

    def interrupt(self, obstacle: dict[str, Any]) -> Interruption:
        self.obstacle = self.obstacle or obstacle
        return Interruption()

    def _first_written(self, start: str) -> tuple[str, Any] | None:
        index = bisect.bisect_left(self._written_keys, start)
        if index == len(self._written_keys):
            return None
        return self._written_keys[index], self._written[self._written_keys[index]]

    def _first_stored(self, prefix: str, start: str, count: int) -> tuple[str, Any] | None:
        page = next((page for page in reversed(self._pages) if _covers(page, prefix, start)), None)
        if page is None:
            raise self.interrupt({"needs_rows": {"prefix": prefix, "from": start, "count": min(count, _COUNT_MAX)}})

        rows = page["rows"]
        index = bisect.bisect_left(rows, start, key=itemgetter(0))
        return (rows[index][0], rows[index][1]) if index < len(rows) and rows[index][0].startswith(prefix) else None


def _covers(page: dict[str, Any], prefix: str, key: str) -> bool:
    """Return whether the page tells which row with `prefix` is the first from `key` on."""
    reaches = page["is_last"] or (bool(page["rows"]) and key <= page["rows"][-1][0])
    return bool(prefix.startswith(page["prefix"]) and page["from"] <= key and reaches)


def _successor(key: str) -> str:
    return key + "\0"
