"""Values go to JSON and come back as they were, or are refused with their place."""

from __future__ import annotations

import enum
import math
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from typing import Annotated, Any, Literal, NotRequired, TypedDict
from uuid import UUID

import pydantic
import pytest

from tiebeam import ConfigurationError, UnfitValue
from tiebeam._json import dumps, encode, loads
from tiebeam._schema import schema
from tiebeam._types import STRICT, check_result, decode, read_back
from tiebeam._workflows.fingerprint import fingerprint


class Colour(enum.Enum):
    RED = "red"
    BLUE = 2


class Address(TypedDict):
    city: str
    floor: NotRequired[int]


class Line(pydantic.BaseModel):
    item_name: str = pydantic.Field(alias="itemName")
    count: int = pydantic.Field(1, gt=0)


@dataclass(frozen=True)
class Opened:
    cents: int
    type: Literal["opened"] = "opened"


@dataclass(frozen=True)
class Closed:
    cents: int
    type: Literal["closed"] = "closed"


@dataclass
class Tree:
    name: str
    note: str | None
    children: list[Tree] = field(default_factory=list)


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (int, 2**64 - 1),
        (int, -(2**63)),
        (float, 0.1),
        (list[float | int], [1, 1.0]),
        (list[int | float], [1, 1.0]),
        (str, 'a "b"\n\u2028\0 ü 🙂'),
        (bytes, b"\x00\xff"),
        (datetime, datetime(2020, 1, 2, 3, 4, 5, 678901, tzinfo=UTC)),
        (date, date(2020, 1, 2)),
        (timedelta, timedelta(days=1, microseconds=5)),
        (Decimal, Decimal("0.10")),
        (UUID, UUID(int=7)),
        (list[Colour], list(Colour)),
        (dict[int, set[str]], {-1: {"b", "a"}}),
        (dict[str, int], {"2": 1, "1": 2}),
        (dict[Colour, bool], {Colour.RED: True, Colour.BLUE: False}),
        (tuple[int, str], (1, "a")),
        (tuple[int, ...], (1, 2)),
        (Address, {"city": "Oslo"}),
        (list[Line], [Line(itemName="pear")]),
        (list[Opened | Closed], [Closed(1), Opened(1)]),
        (Tree, Tree("a", None, [Tree("b", "c")])),
    ],
)
def test_value_comes_back(hint, value):
    again = STRICT.of(hint)(loads(dumps(encode(value))))
    assert again == value
    assert repr(again) == repr(value) or hint == dict[int, set[str]]
    dumps(schema(hint))


@pytest.mark.parametrize(
    ("value", "error"),
    [
        ({"a": [0, math.nan]}, "a[1]: nan is not a finite number"),
        (2**64, "an integer has more than 64 bits; hint: use Decimal"),
        (["\ud800"], "[0]: a text has half of a surrogate pair"),
        ({1: 1, "1": 2}, "two keys of a dictionary are the same in JSON"),
        ({(1, 2): 3}, "a tuple can't be a key in JSON"),
        (Tree("a", object()), "note: a object can't be written as JSON; hint: use a dataclass"),
    ],
)
def test_value_that_json_lacks_is_refused(value, error):
    with pytest.raises(UnfitValue) as raised:
        encode(value)
    assert str(raised.value) == error


def test_value_that_contains_itself_is_refused():
    loop: list[Any] = []
    loop.append(loop)
    with pytest.raises(UnfitValue, match="contains itself"):
        encode(loop)


@pytest.mark.parametrize(
    ("hint", "data", "error"),
    [
        (int, True, "expected int, found True"),
        (int, 1.5, "expected int, found 1.5"),
        (int, float(2**53), "expected int, found 9007199254740992.0"),
        (float, 2**53 + 1, "expected float, found 9007199254740993"),
        (Tree, {"children": []}, "the field 'name' is missing"),
        (Tree, {"name": "a", "children": [{"name": 5}]}, "children[0].name: expected str, found 5"),
        (Address, {"floor": 1}, "the field 'city' is missing"),
        (Colour, "green", "expected one of \"red\", 2, found 'green'"),
    ],
)
def test_data_of_another_type_is_refused(hint, data, error):
    with pytest.raises(UnfitValue) as raised:
        decode(hint, data)
    assert str(raised.value) == error


@pytest.mark.parametrize(("hint", "data"), [(Tree, {"name": "a"}), (Address, {"city": "a"}), (Line, {"itemName": "a"})])
def test_unknown_field_is_refused_only_where_it_would_be_lost(hint, data):
    assert decode(hint, {**data, "added": 1}) == decode(hint, data)
    with pytest.raises(UnfitValue, match="has no field 'added'"):
        STRICT.of(list[hint])([{**data, "added": 1}])


def test_union_whose_classes_look_alike_is_refused():
    with pytest.raises(ConfigurationError, match="JSON can't tell a Tree from a Opened"):
        STRICT.of(Tree | Opened)
    with pytest.raises(ConfigurationError, match="JSON can't tell a datetime from a date"):
        STRICT.of(datetime | date)


@pytest.mark.parametrize("hint", [float | timedelta, str | Colour, int | Colour, dict[str, int] | Tree])
def test_union_whose_values_would_change_their_type_is_refused(hint):
    with pytest.raises(ConfigurationError, match="JSON can't tell"):
        STRICT.of(hint)


class Tagged(pydantic.BaseModel):
    ids: set[int] = pydantic.Field(alias="Ids")
    groups: dict[str, list[frozenset[int]]] = {}


def test_sets_in_a_model_are_written_in_one_order():
    # 7 and 15 collide in a small set, so their order is that of their insertion.
    first, second = (Tagged(Ids=ids, groups={"a": [ids]}) for ids in ([7, 15], [15, 7]))
    assert list(first.ids) != list(second.ids)

    assert encode(first) == encode(second)
    assert fingerprint(first) == fingerprint(second)
    assert read_back(Tagged, encode(first)) == first


@dataclass(frozen=True)
class Options:
    is_urgent: bool = False


@dataclass
class WithOptions:
    options: Options = field(default_factory=Options)


def test_fingerprint_leaves_out_nested_defaults():
    assert fingerprint([WithOptions(), {Options()}]) == [{}, [{}]]
    assert fingerprint(WithOptions(Options(is_urgent=True))) == {"options": {"is_urgent": True}}


@dataclass
class Doubled:
    amount: int

    def __post_init__(self):
        self.amount *= 2


def test_result_of_a_step_may_have_more_fields_than_its_type_but_must_not_change():
    check_result(list[Address], [{"city": "a", "added": 1}])
    with pytest.raises(UnfitValue, match="2 would come back as 4"):
        check_result(Doubled, encode(Doubled(1)))


def test_schema_names_the_required_fields():
    assert schema(Tree) == {
        "type": "object",
        "properties": {
            "name": {"type": "string"},
            "note": {"anyOf": [{"type": "string"}, {"type": "null"}]},
            "children": {"type": "array", "items": {}},
        },
        "required": ["name"],
    }


class Secret(pydantic.BaseModel):
    key: pydantic.SecretStr


class Renamed(pydantic.BaseModel):
    name: str = pydantic.Field("none", serialization_alias="firstName")


class Hashed(pydantic.BaseModel):
    password: Annotated[str, pydantic.AfterValidator(lambda text: f"hash:{text}")]


class BigLine(Line):
    weight: int


@dataclass
class Scaled:
    cents: int

    def __post_init__(self):
        self.cents *= 100


@pytest.mark.parametrize(
    ("hint", "value", "error"),
    [
        (Secret, Secret(key="hunter2"), "key: this Secret would come back from JSON with another value"),
        (Renamed, Renamed(name="Ada"), "name: this Renamed would come back"),
        (Hashed, Hashed(password="x"), "password: this Hashed would come back"),
        (Line, BigLine(itemName="a", weight=1), "the model has no field 'weight'"),
        (list[Scaled], [Scaled(1)], "[0].cents: 100 would come back as 10000"),
    ],
)
def test_value_that_would_come_back_changed_is_refused(hint, value, error):
    with pytest.raises(UnfitValue) as raised:
        read_back(hint, encode(value))
    assert str(raised.value).startswith(error)
