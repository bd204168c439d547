"""Describes types as JSON Schema, for the node's OpenAPI description."""

from __future__ import annotations

import types
import typing
from collections.abc import Iterable
from datetime import timedelta
from enum import Enum
from typing import Any

from tiebeam._hints import Field, allows_none, alternatives, fields_of, is_record, unwrapped
from tiebeam._json import encode
from tiebeam._types import COLLECTIONS, MAPPINGS

_TYPES: dict[Any, str] = {types.NoneType: "null", bool: "boolean", int: "integer", float: "number", timedelta: "number"}


def schema(hint: Any, outer: tuple[Any, ...] = ()) -> dict[str, Any]:
    """Return the schema of a type. Where it contains one of the `outer` types, any value is allowed."""
    hint = unwrapped(hint)
    if hint is Any or hint in outer:
        return {}

    outer = (*outer, hint)
    origin = typing.get_origin(hint) or hint
    arguments = typing.get_args(hint)
    if hint in _TYPES:
        return {"type": _TYPES[hint]}
    if origin is typing.Literal:
        return {"enum": encode(arguments)}
    if isinstance(hint, type) and issubclass(hint, Enum):
        return {"enum": encode(list(hint))}
    if len(alternatives(hint)) > 1:
        return {"anyOf": [schema(member, outer) for member in alternatives(hint)]}

    if origin in COLLECTIONS:
        return {"type": "array", "items": schema(arguments[0] if arguments else Any, outer)}
    if origin is tuple:
        return {"type": "array"}
    if origin in MAPPINGS:
        return {"type": "object", "additionalProperties": schema(arguments[1] if arguments else Any, outer)}
    if is_record(hint):
        return object_schema(fields_of(hint), outer)
    # Only a model can have a field of a class that isn't listed here. Those of the standard library are text.
    return {"type": "string"} if hint.__module__ in ("builtins", "datetime", "decimal", "uuid") else {}


def object_schema(fields: Iterable[Field], outer: tuple[Any, ...] = ()) -> dict[str, Any]:
    properties = {}
    required = []
    for field in fields:
        properties[field.name] = schema(field.hint, outer)
        if not field.has_default and not allows_none(field.hint):
            required.append(field.name)
    return {"type": "object", "properties": properties, "required": required}
