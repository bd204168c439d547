"""Describes the classes of durable actors, and marks their methods."""

from __future__ import annotations

import dataclasses
import functools
import inspect
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, TypeVar, overload

from tiebeam._hints import Field, allows_none, annotations_of
from tiebeam._json import encode, is_model
from tiebeam._types import STRICT, check_unchanged
from tiebeam.errors import ConfigurationError, UnfitValue

Function = TypeVar("Function", bound=Callable[..., Any])

Migration = Callable[[int, Any], Any]
"""Takes the version of a stored state and its plain JSON data. Returns the present state, or its data."""

_MARK = "__tiebeam_mark__"
_KIND = "__tiebeam_kind__"
_FOLD = "fold"

# The name of the parameter that takes the transaction.
_TX = "tx"


@dataclass(frozen=True)
class _Mark:
    is_read: bool
    is_http: bool


@overload
def call(function: Function, /) -> Function: ...
@overload
def call(*, http: bool = False) -> Callable[[Function], Function]: ...
def call(function: Any = None, /, *, http: bool = False) -> Any:
    """Mark a method that may change its actor. With `http`, clients, routes and definitions can call it too.

    If its first parameter after `self` is called `tx`, that is the call's `Tx`.
    """
    return _mark(function, _Mark(is_read=False, is_http=http))


@overload
def read(function: Function, /) -> Function: ...
@overload
def read(*, http: bool = False) -> Callable[[Function], Function]: ...
def read(function: Any = None, /, *, http: bool = False) -> Any:
    """As `call`, for a method that changes nothing. It is answered without a write to any disk."""
    return _mark(function, _Mark(is_read=True, is_http=http))


def fold(function: Function, /) -> Function:
    """Mark the method that applies an event to the state. The state can then be rebuilt from all events."""
    setattr(function, _MARK, _FOLD)
    return function


def _mark(function: Any, mark: _Mark) -> Any:
    if function is None:
        return lambda function: _mark(function, mark)
    if not inspect.isfunction(function) or inspect.iscoroutinefunction(function):
        hint = "hint: a method is one transaction and can't wait; start a workflow for that"
        raise ConfigurationError(f"{getattr(function, '__qualname__', function)} must be a plain method; {hint}")
    setattr(function, _MARK, mark)
    return function


class Method:
    """A method that can be called."""

    def __init__(self, name: str, function: Callable[..., Any], mark: _Mark) -> None:
        self.name = name
        self.function = function
        self.is_read = mark.is_read
        self.is_http = mark.is_http

        parameters = list(inspect.signature(function).parameters.values())[1:]
        self.takes_tx = bool(parameters) and parameters[0].name == _TX
        self._signature = inspect.Signature(parameters[self.takes_tx :])

        hints = annotations_of(function)
        self.reply_hint = hints.get("return", Any)
        self.parameters = [self._field(parameter, hints) for parameter in self._signature.parameters.values()]
        self._readers = {field.name: STRICT.of(field.hint) for field in self.parameters}
        self._required = [(field.name, allows_none(field.hint)) for field in self.parameters if not field.has_default]

    def bind(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any]:
        """Return the given arguments by name. Defaults are left to the code that takes the call."""
        return self._signature.bind(*args, **kwargs).arguments

    def write_arguments(self, given: dict[str, Any]) -> dict[str, Any]:
        arguments: dict[str, Any] = encode(given)
        check_unchanged(arguments, encode(self.read_arguments(arguments)))
        return arguments

    def read_arguments(self, data: Any) -> dict[str, Any]:
        if not isinstance(data, dict):
            raise UnfitValue("expected an object with the arguments by name")

        arguments = {}
        for name, value in data.items():
            if name not in self._readers:
                raise UnfitValue(f"{self.name} has no argument {name!r}")
            try:
                arguments[name] = self._readers[name](value)
            except UnfitValue as error:
                raise error.within(f".{name}") from None

        for name, is_optional in self._required:
            if name not in arguments and not is_optional:
                raise UnfitValue(f"the argument {name!r} is missing")
            arguments.setdefault(name, None)
        return arguments

    def _field(self, parameter: inspect.Parameter, hints: dict[str, Any]) -> Field:
        where = f"parameter {parameter.name} of {self.function.__qualname__}"
        if parameter.kind not in (parameter.POSITIONAL_OR_KEYWORD, parameter.KEYWORD_ONLY):
            raise ConfigurationError(f"{where} can't be given by its name")

        hint = hints.get(parameter.name, Any)
        has_default = parameter.default is not parameter.empty
        # Nodes leave out arguments that are null, so that code from before their time can take the call.
        if has_default and parameter.default is not None and allows_none(hint):
            raise ConfigurationError(f"{where} can be None, so its default must be None; hint: or give it a type without None")
        return Field(parameter.name, hint, has_default)


@dataclass
class Kind:
    """A class of durable actors. Its annotations are read at the first use, when all their names exist."""

    cls: type
    name: str
    version: int
    migrate: Migration | None
    events: Any
    events_topic: str | None
    is_exposed: bool

    def __post_init__(self) -> None:
        if not (dataclasses.is_dataclass(self.cls) or is_model(self.cls)):
            raise ConfigurationError(f"{self.cls.__qualname__} must be a dataclass or a model; hint: put @dataclass below")
        setattr(self.cls, _KIND, self)

    @functools.cached_property
    def methods(self) -> dict[str, Method]:
        marked = self._marked().items()
        return {name: Method(name, function, mark) for name, (function, mark) in marked if isinstance(mark, _Mark)}

    @functools.cached_property
    def fold(self) -> Callable[[Any, Any], None] | None:
        folds = [function for function, mark in self._marked().values() if mark == _FOLD]
        if len(folds) > 1:
            raise ConfigurationError(f"{self.cls.__qualname__} has several methods with @fold")
        return folds[0] if folds else None

    @functools.cached_property
    def event_hint(self) -> Any:
        if self.events is not Any or self.fold is None:
            return self.events
        return annotations_of(self.fold).get(list(inspect.signature(self.fold).parameters)[-1], Any)

    def _marked(self) -> dict[str, tuple[Any, Any]]:
        members = {name: member for cls in reversed(self.cls.__mro__) for name, member in vars(cls).items()}
        functions = {name: member for name, member in members.items() if inspect.isfunction(member)}
        return {name: (function, getattr(function, _MARK)) for name, function in functions.items() if hasattr(function, _MARK)}


def kind_of(cls: type) -> Kind:
    kind: Kind | None = vars(cls).get(_KIND)
    if kind is None:
        raise ConfigurationError(f"{cls.__qualname__} is no durable actor; hint: put @app.durable above it")
    return kind
