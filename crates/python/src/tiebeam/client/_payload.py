"""Converts the values of keys, records and jobs, which the cluster stores as bytes."""

from __future__ import annotations

from typing import Any, TypeVar, overload

from tiebeam._json import dumps, encode, loads
from tiebeam._types import decode
from tiebeam.errors import UnfitValue

T = TypeVar("T")


class Payload:
    """Reads the bytes in the field `value` as text or as JSON."""

    value: bytes

    @property
    def text(self) -> str:
        """The value as UTF-8."""
        return self.value.decode()

    @overload
    def json(self, type: type[T]) -> T: ...

    @overload
    def json(self, type: Any = ...) -> Any: ...

    def json(self, type: Any = Any) -> Any:
        """Return the value as JSON, converted to `type`. Raise `UnfitValue` if it is something else."""
        try:
            data = loads(self.value)
        except ValueError as error:
            raise UnfitValue(f"value is not JSON: {error}") from error
        return decode(type, data)


def to_bytes(value: object) -> bytes:
    """Return bytes as they are, a text as UTF-8, and anything else as JSON."""
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value)
    if isinstance(value, str):
        return value.encode()
    return dumps(encode(value))


def to_data(value: object) -> str | dict[str, str]:
    """Return the bytes of a value as the API's type `Data`."""
    data = to_bytes(value)
    try:
        return data.decode()
    except UnicodeDecodeError:
        return {"hex": data.hex()}


def from_data(data: str | dict[str, str] | None) -> bytes:
    """Return the bytes of the API's type `Data`."""
    if isinstance(data, dict):
        return bytes.fromhex(data["hex"])
    return (data or "").encode()
