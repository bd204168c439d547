"""Stands for a durable actor in the code that calls it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from tiebeam._json import checked_text, encode
from tiebeam._kind import kind_of


@dataclass(frozen=True, slots=True)
class Invocation:
    """The call of a method, without the actor's key."""

    kind: str
    method: str
    arguments: dict[str, Any]
    reply: Any
    """The type of the reply."""
    given: dict[str, Any]
    """The arguments as the caller has them."""

    def to_json(self, key: str) -> dict[str, Any]:
        return {"kind": self.kind, "key": key, "method": self.method, "arguments": self.arguments}


class Stub:
    """Has the methods of a durable actor, without `tx`.

    The target is the actor's class, or its kind if it is written elsewhere. Then arguments must have their names, and
    replies are plain JSON data.
    """

    __slots__ = ("__send", "__target")

    def __init__(self, target: type | str, send: Callable[[Invocation], Any]) -> None:
        self.__target = target
        self.__send = send

    def __getattr__(self, name: str) -> Callable[..., Any]:
        if name.startswith("_"):
            raise AttributeError(name)

        target = self.__target
        if isinstance(target, str):
            return lambda **kwargs: self.__send(Invocation(kind_name(target), name, encode(kwargs), Any, kwargs))

        kind = kind_of(target)
        method = kind.methods.get(name)
        if method is None:
            raise AttributeError(f"{target.__qualname__} has no method {name} with @call or @read, only {list(kind.methods)}")

        def call(*args: Any, **kwargs: Any) -> Any:
            given = method.bind(args, kwargs)
            return self.__send(Invocation(kind.name, name, method.write_arguments(given), method.reply_hint, given))

        return call


def kind_name(target: type | str) -> str:
    return checked_text("a kind", target) if isinstance(target, str) else kind_of(target).name


def event_hint(target: type | str) -> Any:
    return Any if isinstance(target, str) else kind_of(target).event_hint
