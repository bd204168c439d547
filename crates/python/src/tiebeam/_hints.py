"""Takes type annotations apart."""

from __future__ import annotations

import dataclasses
import types
import typing
from dataclasses import dataclass
from typing import Any

from tiebeam._json import is_model
from tiebeam.errors import ConfigurationError

_WRAPPERS = ("Annotated", "Required", "NotRequired", "ReadOnly", "Final")


@dataclass(frozen=True)
class Field:
    """A field of a dataclass or of a TypedDict."""

    name: str
    hint: Any
    has_default: bool


def annotations_of(owner: Any) -> dict[str, Any]:
    try:
        return typing.get_type_hints(owner)
    except (NameError, TypeError) as error:
        hint = "hint: declare the type at the top level of its module, and import it outside TYPE_CHECKING"
        raise ConfigurationError(f"the annotations of {owner.__qualname__} can't be read: {error}; {hint}") from None


def unwrapped(hint: Any) -> Any:
    """Return the type behind aliases and annotations."""
    while True:
        if hint is None:
            return types.NoneType
        if isinstance(hint, typing.TypeVar) or hint is object:
            return Any

        if isinstance(hint, typing.NewType):
            hint = hint.__supertype__
        elif type(hint).__name__ == "TypeAliasType":
            hint = hint.__value__
        elif getattr(typing.get_origin(hint), "__name__", "") in _WRAPPERS:
            hint = typing.get_args(hint)[0]
        else:
            return hint


def alternatives(hint: Any) -> tuple[Any, ...]:
    """Return the members of a union, or else only the type itself."""
    hint = unwrapped(hint)
    if typing.get_origin(hint) not in (typing.Union, types.UnionType):
        return (hint,)
    return tuple(member for argument in typing.get_args(hint) for member in alternatives(argument))


def allows_none(hint: Any) -> bool:
    return any(member is Any or member is types.NoneType for member in alternatives(hint))


def is_typed_dict(hint: Any) -> bool:
    # `typing.is_typeddict` doesn't know those of typing_extensions.
    return isinstance(hint, type) and issubclass(hint, dict) and hasattr(hint, "__required_keys__")


def is_record(hint: Any) -> bool:
    """Return whether `hint` is a class whose values are objects with fixed fields."""
    return isinstance(hint, type) and (dataclasses.is_dataclass(hint) or is_typed_dict(hint) or is_model(hint))


def fields_of(cls: Any) -> list[Field]:
    if is_model(cls):
        return [Field(name, field.annotation, not field.is_required()) for name, field in cls.model_fields.items()]

    hints = annotations_of(cls)
    if is_typed_dict(cls):
        return [Field(name, hint, not _is_required_key(cls, name)) for name, hint in hints.items()]
    return [Field(field.name, hints[field.name], _has_default(field)) for field in dataclasses.fields(cls)]


def name_of(hint: Any) -> str:
    if hint is types.NoneType:
        return "None"
    return hint.__qualname__ if isinstance(hint, type) else str(hint).replace("typing.", "")


def _has_default(field: dataclasses.Field[Any]) -> bool:
    return field.default is not dataclasses.MISSING or field.default_factory is not dataclasses.MISSING or not field.init


def _is_required_key(cls: Any, name: str) -> bool:
    # `__required_keys__` is wrong if the annotations are text, as after `from __future__ import annotations`.
    marker = getattr(typing.get_origin(typing.get_type_hints(cls, include_extras=True)[name]), "__name__", "")
    return marker == "Required" or (marker != "NotRequired" and name in cls.__required_keys__)
