"""Turns plain JSON data into the types of annotations."""

from __future__ import annotations

import base64
import collections.abc
import dataclasses
import functools
import itertools
import types
import typing
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any
from uuid import UUID

from tiebeam._hints import allows_none, alternatives, fields_of, is_record, is_typed_dict, name_of, unwrapped
from tiebeam._json import dumps, encode, is_model
from tiebeam.errors import ConfigurationError, UnfitValue

Reader = Callable[[Any], Any]

# A float above this may be the rounded form of another integer.
_EXACT_FLOAT_MAX = 2**53

_FROM_TEXT: dict[Any, Callable[[str], Any]] = {
    datetime: datetime.fromisoformat,
    date: date.fromisoformat,
    time: time.fromisoformat,
    Decimal: Decimal,
    UUID: UUID,
    bytes: lambda text: base64.b64decode(text, validate=True),
}

COLLECTIONS: dict[Any, Callable[[list[Any]], Any]] = {
    list: list,
    collections.abc.Sequence: list,
    set: set,
    frozenset: frozenset,
    collections.abc.Set: frozenset,
}

MAPPINGS = (dict, collections.abc.Mapping, collections.abc.MutableMapping)


class _Number:
    """Stands for `int | float`, whose values stay what they are."""


class Readers:
    """Makes a function for each type, once.

    Strict readers refuse a field that the type lacks. Newer code has written it, and storing the value would lose it.
    """

    def __init__(self, *, is_strict: bool) -> None:
        self._is_strict = is_strict
        self._made: dict[Any, Reader] = {}

    def of(self, hint: Any) -> Reader:
        """Return the reader of a type. Raises `ConfigurationError` if its values can't be stored."""
        hint = unwrapped(hint)
        reader = self._made.get(hint)
        if reader is not None:
            return reader

        # A type may contain itself. Another thread that finds this stand-in meanwhile makes a reader of its own.
        made: list[Reader] = []
        self._made[hint] = lambda data: (made[0] if made else self._make(hint))(data)
        try:
            made.append(self._make(hint))
        except ConfigurationError:
            self._made.clear()
            raise
        self._made[hint] = made[0]
        return made[0]

    def _make(self, hint: Any) -> Reader:
        origin = typing.get_origin(hint) or hint
        arguments = typing.get_args(hint)
        if hint is Any:
            return lambda data: data
        if hint in _SCALARS:
            return _SCALARS[hint]
        if hint in _FROM_TEXT:
            return _parser(hint)
        if origin is typing.Literal:
            return _choice(arguments)
        if _is_enum(hint):
            return _choice(tuple(hint))

        if len(alternatives(hint)) > 1:
            return self._union(hint)
        if origin in COLLECTIONS:
            return self._collection(COLLECTIONS[origin], arguments[0] if arguments else Any)
        if origin is tuple:
            return self._tuple(arguments or (Any, ...))
        if origin in MAPPINGS:
            return self._mapping(*(arguments or (str, Any)))

        if is_model(hint):
            return self._model(hint)
        if is_record(hint):
            return self._record(hint)
        raise ConfigurationError(f"a {name_of(hint)} can't be read from JSON; hint: use a dataclass, a TypedDict or a model")

    def _union(self, hint: Any) -> Reader:
        members = alternatives(hint)
        _check_distinct([member for member in members if is_record(member)])
        _check_forms(members)
        if int in members and float in members:
            members = tuple(member for member in members if member not in (int, float)) + (_Number,)

        is_optional = types.NoneType in members
        readers = [self.of(member) for member in members if member is not types.NoneType]

        def read(data: Any) -> Any:
            if data is None and is_optional:
                return None

            errors = []
            for reader in readers:
                try:
                    return reader(data)
                except UnfitValue as error:
                    errors.append(error)
            raise errors[0] if len(errors) == 1 else UnfitValue(f"expected {name_of(hint)}: {'; or '.join(map(str, errors))}")

        return read

    def _collection(self, make: Callable[[list[Any]], Any], item_hint: Any) -> Reader:
        reader = self.of(item_hint)
        return lambda data: make(_read_items(itertools.repeat(reader), _expect(list, data)))

    def _tuple(self, arguments: tuple[Any, ...]) -> Reader:
        if arguments[-1] is ...:
            return self._collection(tuple, arguments[0])
        readers = [self.of(argument) for argument in arguments]

        def read(data: Any) -> Any:
            if len(_expect(list, data)) != len(readers):
                raise UnfitValue(f"expected {len(readers)} items, found {len(data)}")
            return tuple(_read_items(readers, data))

        return read

    def _mapping(self, key_hint: Any, value_hint: Any) -> Reader:
        read_key = self.of(key_hint)
        read_value = self.of(value_hint)

        def read(data: Any) -> Any:
            items = _expect(dict, data).items()
            return {_read_key(read_key, key): _read_field(read_value, key, value) for key, value in items}

        return read

    def _record(self, cls: Any) -> Reader:
        fields = fields_of(cls)
        readers = {field.name: self.of(field.hint) for field in fields}
        required = [(field.name, allows_none(field.hint)) for field in fields if not field.has_default]
        make = dict if is_typed_dict(cls) else _constructor(cls)

        def read(data: Any) -> Any:
            values = {}
            for name, value in _expect(dict, data).items():
                if name in readers:
                    values[name] = _read_field(readers[name], name, value)
                elif self._is_strict:
                    raise UnfitValue(f"{cls.__qualname__} has no field {name!r}")

            for name, is_optional in required:
                if name not in values and not is_optional:
                    raise UnfitValue(f"the field {name!r} is missing")
                values.setdefault(name, None)
            return make(values)

        return read

    def _model(self, cls: Any) -> Reader:
        def read(data: Any) -> Any:
            try:
                model = cls.model_validate_json(dumps(data))
            except ValueError as error:
                raise UnfitValue(" ".join(str(error).split())) from None
            if self._is_strict:
                _check_nothing_lost(data, encode(model))
            return model

        return read


STRICT = Readers(is_strict=True)
LENIENT = Readers(is_strict=False)


def decode(hint: Any, data: Any) -> Any:
    """Read a value that isn't stored again, so that fields which its type lacks do no harm."""
    return LENIENT.of(hint)(data)


def decode_payload(hint: Any, data: Any) -> Any:
    """As `decode`, for an input or a signal. The command sends `{}` if it is given no value."""
    try:
        value = decode(hint, data)
    except UnfitValue:
        if data == {} and allows_none(hint):
            return None
        raise

    if encode(value) != encode(decode(hint, data)):
        raise UnfitValue("a missing field has another default each time, so replays would differ; hint: send that field")
    return value


def read_back(hint: Any, data: Any) -> Any:
    """Read data that is about to be stored, and refuse it unless that gives the value that was written."""
    # The copy keeps users' code from changing the data through a field without a type.
    value = STRICT.of(hint)(encode(data))
    check_unchanged(data, encode(value))
    return value


def check_result(hint: Any, data: Any) -> None:
    """As `read_back`, for the result of a step. Its reader ignores the fields that the type lacks, and so does this."""
    again = encode(decode(hint, encode(data)))
    check_unchanged(_only_fields_of(again, data), again)


def _only_fields_of(model: Any, data: Any) -> Any:
    if isinstance(model, dict) and isinstance(data, dict):
        return {name: _only_fields_of(model[name], value) for name, value in data.items() if name in model}
    if isinstance(model, list) and isinstance(data, list) and len(model) == len(data):
        return [_only_fields_of(*pair) for pair in zip(model, data, strict=True)]
    return data


def _expect(cls: type, data: Any) -> Any:
    if type(data) is not cls:
        raise _unexpected(name_of(cls), data)
    return data


def _unexpected(expected: str, data: Any) -> UnfitValue:
    return UnfitValue(f"expected {expected}, found {data!r:.60}")


def _read_integer(data: Any) -> int:
    if type(data) is float and data.is_integer() and abs(data) < _EXACT_FLOAT_MAX:
        return int(data)
    return int(_expect(int, data))


def _read_float(data: Any) -> float:
    if type(data) is int and abs(data) <= _EXACT_FLOAT_MAX:
        return float(data)
    return float(_expect(float, data))


def _read_duration(data: Any) -> timedelta:
    try:
        return timedelta(seconds=_read_float(data))
    except OverflowError:
        raise _unexpected("seconds", data) from None


_SCALARS: dict[Any, Reader] = {
    types.NoneType: lambda data: _expect(types.NoneType, data),
    bool: lambda data: _expect(bool, data),
    str: lambda data: _expect(str, data),
    _Number: lambda data: data if type(data) is float else _expect(int, data),
    int: _read_integer,
    float: _read_float,
    timedelta: _read_duration,
}


def _parser(cls: type) -> Reader:
    def read(data: Any) -> Any:
        try:
            return _FROM_TEXT[cls](_expect(str, data))
        except (ValueError, ArithmeticError):
            raise _unexpected(f"a {cls.__name__} as text", data) from None

    return read


def _choice(choices: tuple[Any, ...]) -> Reader:
    by_json = {dumps(encode(choice)): choice for choice in choices}

    def read(data: Any) -> Any:
        try:
            return by_json[dumps(data)]
        except KeyError:
            raise _unexpected(f"one of {b', '.join(by_json).decode():.200}", data) from None

    return read


def _read_items(readers: collections.abc.Iterable[Reader], data: list[Any]) -> list[Any]:
    items: list[Any] = []
    try:
        for reader, item in zip(readers, data, strict=False):
            items.append(reader(item))
    except UnfitValue as error:
        raise error.within(f"[{len(items)}]") from None
    return items


def _read_field(reader: Reader, name: str, data: Any) -> Any:
    try:
        return reader(data)
    except UnfitValue as error:
        raise error.within(f".{name}") from None


def _read_key(reader: Reader, key: str) -> Any:
    try:
        return reader(key)
    except UnfitValue:
        # JSON has integer keys as text.
        if len(key) > 20 or not (key.isascii() and key.removeprefix("-").isdigit()):
            raise
        return reader(int(key))


def _constructor(cls: Any) -> Callable[[dict[str, Any]], Any]:
    set_later = [field.name for field in dataclasses.fields(cls) if not field.init]

    def make(values: dict[str, Any]) -> Any:
        later = [(name, values.pop(name)) for name in set_later if name in values]
        try:
            record = cls(**values)
        except Exception as error:
            raise UnfitValue(f"{cls.__qualname__} refuses its fields: {error!r}") from None

        for name, value in later:
            object.__setattr__(record, name, value)
        return record

    return make


def _check_distinct(records: list[Any]) -> None:
    """Refuse a union in which one class could be read as another."""
    for first, second in itertools.combinations(records, 2):
        first_tags = _tags(first)
        second_tags = _tags(second)
        if not any(tags.isdisjoint(second_tags[name]) for name, tags in first_tags.items() if name in second_tags):
            example = f'type: Literal["{first.__name__.lower()}"] = "{first.__name__.lower()}"'
            raise ConfigurationError(
                f"JSON can't tell a {first.__name__} from a {second.__name__}; hint: give each a field such as {example}"
            )


def _check_forms(members: tuple[Any, ...]) -> None:
    """Refuse a union in which a value of one type would come back as one of another."""
    for first, second in itertools.combinations(members, 2):
        are_alike = {first, second} == {int, float} or all(map(is_record, (first, second))) or all(map(_is_enum, (first, second)))
        shared = _forms(first) & _forms(second)
        if shared and not are_alike:
            raise ConfigurationError(
                f"JSON can't tell a {name_of(first)} from a {name_of(second)}, since both are {min(shared)}; hint: choose one"
            )


def _forms(hint: Any) -> set[str]:
    if _is_enum(hint):
        return set().union(*(_forms(type(member.value)) for member in hint))
    if hint is str or hint in _FROM_TEXT:
        return {"text"}
    if hint in (int, float, timedelta):
        return {"numbers"}
    if is_record(hint) or (typing.get_origin(hint) or hint) in MAPPINGS:
        return {"objects"}
    return set()


def _is_enum(hint: Any) -> bool:
    return isinstance(hint, type) and issubclass(hint, Enum)


def _tags(cls: Any) -> dict[str, set[Any]]:
    hints = {field.name: unwrapped(field.hint) for field in fields_of(cls)}
    return {name: set(typing.get_args(hint)) for name, hint in hints.items() if typing.get_origin(hint) is typing.Literal}


def _check_nothing_lost(read: Any, kept: Any) -> None:
    """Find the fields that a model has ignored."""
    if isinstance(read, dict) and isinstance(kept, dict):
        for name, value in read.items():
            if name not in kept:
                raise UnfitValue(f"the model has no field {name!r}")
            _check_nothing_lost(value, kept[name])
    elif isinstance(read, list) and isinstance(kept, list):
        for value, kept_value in zip(read, kept, strict=False):
            _check_nothing_lost(value, kept_value)


def check_unchanged(written: Any, again: Any) -> None:
    """Compare data with what came of reading and writing it again. That may have gained fields."""
    if written == again:
        return
    if isinstance(written, dict) and isinstance(again, dict):
        for name, value in written.items():
            _read_field(functools.partial(check_unchanged, value), name, again.get(name))
    elif isinstance(written, list) and isinstance(again, list) and len(written) == len(again):
        _read_items([functools.partial(check_unchanged, value) for value in written], again)
    else:
        raise UnfitValue(f"{written!r:.60} would come back as {again!r:.60}; hint: does __post_init__ change it?")
