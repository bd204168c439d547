"""Stands for the arguments of an operation, so that the node notices if a replay gives it others."""

from __future__ import annotations

import dataclasses
import hashlib
import json
from collections.abc import Mapping
from typing import Any

from tiebeam._json import dumps, encode, is_model, with_sorted_sets

# The node only compares fingerprints, so a hash stands for a larger one.
_BYTES_MAX = 4096


def fingerprint(value: object) -> Any:
    """Return plain JSON data. Fields that have their defaults are left out, so that a class can gain one."""
    data = _without_defaults(value, encode(value))
    if len(dumps(data)) <= _BYTES_MAX:
        return data
    return {"sha256": hashlib.sha256(json.dumps(data, sort_keys=True).encode()).hexdigest()}


def _without_defaults(value: Any, data: Any) -> Any:
    """`data` is the encoded `value`."""
    if is_model(value.__class__):
        return with_sorted_sets(value, value.model_dump(mode="json", by_alias=True, exclude_defaults=True, exclude_none=True))
    if dataclasses.is_dataclass(value):
        given = [field.name for field in dataclasses.fields(value) if not _is_default(field, getattr(value, field.name))]
        return {name: _without_defaults(getattr(value, name), data[name]) for name in given}

    if isinstance(value, Mapping):
        return {key: _without_defaults(item, data[key]) for key, item in zip(data, value.values(), strict=True) if item is not None}
    if isinstance(value, list | tuple):
        return [_without_defaults(item, encoded) for item, encoded in zip(value, data, strict=True)]
    if isinstance(value, set | frozenset):
        return sorted((_without_defaults(item, encode(item)) for item in value), key=dumps)
    return data


def _is_default(field: dataclasses.Field[Any], value: Any) -> bool:
    if field.default_factory in (list, dict, set):
        return not value
    if isinstance(field.default_factory, type) and isinstance(value, field.default_factory):
        return bool(_without_defaults(value, encode(value)) == {})
    return value is None or bool(value == field.default)
