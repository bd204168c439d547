"""The durable actors and workflows of a program."""

from __future__ import annotations

import inspect
from dataclasses import dataclass, field
from typing import Any

from tiebeam._json import encode
from tiebeam._kind import Kind, Method
from tiebeam._schema import object_schema, schema
from tiebeam._types import LENIENT, STRICT, read_back
from tiebeam._version import __version__
from tiebeam._workflow import Workflow
from tiebeam.errors import ConfigurationError

PROTOCOL_VERSION = 1


@dataclass
class Code:
    hang_timeout_ms: int
    threads_max: int
    kinds: dict[str, Kind] = field(default_factory=dict)
    workflows: dict[str, Workflow[Any, Any]] = field(default_factory=dict)

    def manifest(self, purpose: str) -> dict[str, Any]:
        """Return the reply to `hello`. Raises `ConfigurationError` if a type can't be used."""
        for workflow in self.workflows.values():
            for hint in workflow.input_hints:
                LENIENT.of(hint)

        return {
            "version": PROTOCOL_VERSION,
            "sdk": f"python {__version__}",
            "purpose": purpose,
            "hang_timeout_ms": self.hang_timeout_ms,
            "kinds": [_describe_kind(kind) for kind in self.kinds.values()],
            "workflows": list(self.workflows),
        }


def _describe_kind(kind: Kind) -> dict[str, Any]:
    STRICT.of(kind.event_hint)
    STRICT.of(kind.cls)
    try:
        default = encode(kind.cls())
        read_back(kind.cls, default)
    except (TypeError, ValueError) as error:
        reason = f"a new actor has the default state, but {kind.cls.__qualname__}() fails: {error}"
        raise ConfigurationError(f"{reason}; hint: give each field a default of its type") from None
    if default != encode(kind.cls()):
        raise ConfigurationError(f"{kind.cls.__qualname__}() differs each time; hint: let a method set ids and times")

    return {
        "name": kind.name,
        "version": kind.version,
        "has_fold": kind.fold is not None,
        "has_migration": kind.migrate is not None,
        "is_exposed": kind.is_exposed,
        "events_topic": kind.events_topic,
        "methods": [_describe_method(method) for method in kind.methods.values()],
    }


def _describe_method(method: Method) -> dict[str, Any]:
    LENIENT.of(method.reply_hint)
    http = None
    if method.is_http:
        docs = inspect.getdoc(method.function) or ""
        http = {"docs": docs, "arguments": object_schema(method.parameters), "reply": schema(method.reply_hint)}
    return {"name": method.name, "is_read": method.is_read, "http": http}
