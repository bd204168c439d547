"""Turns Python's values into JSON. A value that wouldn't come back as it is, is refused."""

from __future__ import annotations

import base64
import dataclasses
import functools
import json
import math
from collections.abc import Iterable, Mapping
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any
from uuid import UUID

from tiebeam.errors import UnfitValue

# Nodes read values of up to 128 levels. This also ends the walk through a value that contains itself.
DEPTH_MAX = 100

# Nodes keep integers of 64 bits exact, with or without a sign.
INTEGER_MIN = -(2**63)
INTEGER_MAX = 2**64 - 1

_ENCODER = json.JSONEncoder(ensure_ascii=False, allow_nan=False, check_circular=False, separators=(",", ":"))


def dumps(data: Any) -> bytes:
    """Write plain JSON data in one line."""
    # Values were checked by `encode`. Only the text of an error can still have half of a surrogate pair.
    return _ENCODER.encode(data).encode(errors="replace")


def loads(text: bytes | str) -> Any:
    return json.loads(text)


def encode(value: object, depth: int = 0) -> Any:
    """Return a copy of `value` that has only dictionaries, lists, text, numbers, booleans and `None`."""
    if type(value) is str:
        return _text(value)
    if value is None or value is True or value is False:
        return value
    if isinstance(value, Enum):
        return encode(value.value, depth)
    if isinstance(value, int):
        if not INTEGER_MIN <= value <= INTEGER_MAX:
            raise UnfitValue("an integer has more than 64 bits; hint: use Decimal")
        return int(value)
    if isinstance(value, float):
        if not math.isfinite(value):
            raise UnfitValue(f"{value} is not a finite number")
        return float(value)

    if depth >= DEPTH_MAX:
        raise UnfitValue(f"the value has more than {DEPTH_MAX} levels, or contains itself")
    return _encode_object(value, depth + 1)


def checked_text(what: str, value: object) -> str:
    """Return a name or a key, which must be text."""
    if not isinstance(value, str):
        raise TypeError(f"{what} must be a str, not {type(value).__name__}")
    return _text(str.__str__(value))


def _encode_object(value: Any, depth: int) -> Any:
    if isinstance(value, list | tuple):
        return _items(value, depth)
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return _fields(((name, getattr(value, name)) for name in field_names(value.__class__)), depth)
    if isinstance(value, Mapping):
        fields = _fields(((_key(key), item) for key, item in value.items()), depth)
        if len(fields) != len(value):
            raise UnfitValue("two keys of a dictionary are the same in JSON")
        return fields
    if isinstance(value, set | frozenset):
        return sorted(_items(value, depth), key=dumps)
    if is_model(value.__class__):
        return encode(_dump_model(value), depth)

    if isinstance(value, date | time):
        return value.isoformat()
    if isinstance(value, timedelta):
        return value.total_seconds()
    if isinstance(value, Decimal | UUID):
        return str(value)
    if isinstance(value, str):
        return _text(str.__str__(value))
    if isinstance(value, bytes | bytearray):
        return base64.b64encode(value).decode()
    raise UnfitValue(f"a {type(value).__qualname__} can't be written as JSON; hint: use a dataclass")


def is_model(cls: object) -> bool:
    """Return whether `cls` is a model of pydantic, without importing that."""
    return isinstance(cls, type) and hasattr(cls, "model_validate_json") and hasattr(cls, "model_dump")


@functools.cache
def field_names(cls: Any) -> tuple[str, ...]:
    return tuple(field.name for field in dataclasses.fields(cls))


def _dump_model(model: Any) -> Any:
    """A model may hide, rename or change its fields when it is written or read."""
    try:
        data = model.model_dump(mode="json", by_alias=True, round_trip=True)
        again = type(model).model_validate_json(dumps(data))
    except ValueError as error:
        raise UnfitValue(" ".join(str(error).split())) from None

    if again != model:
        changed = [name for name in type(model).model_fields if getattr(again, name) != getattr(model, name)]
        reason = f"this {type(model).__qualname__} would come back from JSON with another {'value' if changed else 'private attribute'}"
        raise UnfitValue(
            f"{reason}; hint: is it secret, excluded, renamed, or changed by a validator?", f".{changed[0]}" if changed else ""
        )
    return with_sorted_sets(model, data)


def with_sorted_sets(value: Any, data: Any) -> Any:
    """`data` is pydantic's dump of `value`, which has the items of sets in the order of their hashes."""
    if getattr(value, "__pydantic_root_model__", False):
        return with_sorted_sets(value.root, data)

    # A serializer of the model may have given the data another shape.
    if isinstance(data, list) and isinstance(value, list | tuple | set | frozenset) and len(data) == len(value):
        items = [with_sorted_sets(item, dumped) for item, dumped in zip(value, data, strict=True)]
        return sorted(items, key=dumps) if isinstance(value, set | frozenset) else items
    if not isinstance(data, dict):
        return data

    fields: dict[str, Any] = {}
    if is_model(value.__class__):
        fields = {field.serialization_alias or name: getattr(value, name) for name, field in type(value).model_fields.items()}
    elif dataclasses.is_dataclass(value):
        fields = {name: getattr(value, name) for name in field_names(value.__class__)}
    elif isinstance(value, Mapping) and len(data) == len(value):
        fields = dict(zip(data, value.values(), strict=True))
    return {name: with_sorted_sets(fields.get(name), dumped) for name, dumped in data.items()}


def _items(items: Iterable[object], depth: int) -> list[Any]:
    encoded: list[Any] = []
    try:
        for item in items:
            encoded.append(encode(item, depth))
    except UnfitValue as error:
        raise error.within(f"[{len(encoded)}]") from None
    return encoded


def _fields(fields: Iterable[tuple[str, object]], depth: int) -> dict[str, Any]:
    encoded = {}
    for name, value in fields:
        try:
            encoded[name] = encode(value, depth)
        except UnfitValue as error:
            raise error.within(f".{name}") from None
    return encoded


def _key(key: object) -> str:
    encoded = encode(key)
    if type(encoded) not in (str, int):
        raise UnfitValue(f"a {type(key).__qualname__} can't be a key in JSON")
    return str(encoded)


def _text(text: str) -> str:
    if not text.isascii():
        try:
            text.encode()
        except UnicodeEncodeError:
            raise UnfitValue("a text has half of a surrogate pair") from None
    return text
