"""Durable actors on the real engine."""

import contextlib
import random
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, datetime, timedelta
from typing import Literal

import pydantic
import pytest

import tiebeam
from tiebeam import Record, Tx
from tiebeam.testing import Kit, KitError

app = tiebeam.App()


@app.workflow
async def audit(wf: tiebeam.Wf, owner: str) -> str:
    return f"{owner}: {await wf.receive('verdict', str)}"


@app.durable(kind="account")
@dataclass
class Account:
    cents: int = 0
    ticks: list[int] = field(default_factory=list)

    @tiebeam.call
    def credit(self, cents: int, note: str | None = None) -> int:
        self.cents += cents
        return self.cents

    @tiebeam.call
    def pay(self, tx: Tx, to: str, cents: int) -> None:
        self.cents -= cents
        tx.actor(Account, to).credit(cents)
        tx.publish("payments", {"to": to, "cents": cents})
        if self.cents < 0:
            raise tiebeam.Refused({"missing": -self.cents})

    @tiebeam.read
    def balance(self, tx: Tx) -> tuple[int, datetime]:
        return self.cents, tx.now

    @tiebeam.call
    def schedule(self, tx: Tx) -> None:
        tx.timer("bonus", timedelta(days=30)).credit(cents=100)
        tx.every("tick", 3600).tick()

    @tiebeam.call
    def tick(self, tx: Tx) -> None:
        self.ticks.append(tx.now.hour)
        if len(self.ticks) == 3:
            tx.cancel_timer("tick")

    @tiebeam.call
    def ask_for_audit(self, tx: Tx) -> None:
        tx.start(audit, tx.key, id="audit")
        tx.signal(audit, "audit", "verdict", "fine")

    @tiebeam.call
    def misbehave(self, tx: Tx, how: str) -> None:
        self.cents += 1
        match how:
            case "raise":
                raise KeyError("lost")
            case "exit":
                raise SystemExit(3)
            case "type":
                self.cents = "many"
            case "attribute":
                self.cent = 5
            case "state":
                self.ticks = [0] * 200_000
            case "huge state":
                self.ticks = [10**9] * 1_000_000
            case "effects":
                for number in range(30):
                    tx.put_row(str(number), "x" * 100_000)
            case "topic":
                tx.publish("no such name", 1)

    @tiebeam.read
    def misread(self, tx: Tx, how: str) -> None:
        if how == "state":
            self.cents += 1
        else:
            tx.publish("payments", 1)

    @tiebeam.call
    def spread(self, tx: Tx, hows: list[str]) -> None:
        for how in hows:
            tx.actor(Account, "target").misbehave(how)

    @tiebeam.call
    def close(self, tx: Tx) -> None:
        tx.delete()


@app.durable(kind="table")
class Table(pydantic.BaseModel):
    @tiebeam.call
    def apply(self, tx: Tx, changes: list[tuple[str, int | None]], prefix: str, after: str | None) -> list[tuple[str, int]]:
        for key, value in changes:
            tx.delete_row(key) if value is None else tx.put_row(key, value)
        return tx.rows(prefix, int, after=after, limit=60)

    @tiebeam.read
    def careless(self, tx: Tx, key: str) -> int | None:
        with contextlib.suppress(BaseException):
            return tx.row(key, int)
        return -1


@dataclass
class Added:
    amount: int
    type: Literal["added"] = "added"


@dataclass
class Cleared:
    type: Literal["cleared"] = "cleared"


@app.durable(kind="tally", events_topic="tallies")
@dataclass
class Tally:
    total: int = 0

    @tiebeam.call
    def add(self, tx: Tx, amounts: list[int]) -> None:
        for amount in amounts:
            tx.emit(Added(amount) if amount else Cleared())

    @tiebeam.fold
    def apply(self, event: Added | Cleared) -> None:
        self.total = self.total + event.amount if isinstance(event, Added) else 0


@pytest.fixture
def kit():
    with Kit(app) as kit:
        yield kit


def test_state_messages_and_records_are_committed_together_or_not_at_all(kit):
    ada = kit.actor(Account, "ada")
    assert ada.credit(10) == 10
    ada.pay("bob", cents=7)
    with pytest.raises(tiebeam.Refused) as refused:
        ada.pay("bob", cents=7)
    assert refused.value.error == {"missing": 4}

    kit.restart()
    assert [kit.state(Account, key) for key in ("ada", "bob", "eve")] == [Account(3), Account(7), None]
    assert kit.records("payments") == [Record({"to": "bob", "cents": 7}, key="ada")]


def test_idempotency_key_makes_a_call_take_effect_once(kit):
    assert [kit.actor(Account, "ada", idempotency_key="k").credit(5) for _ in range(2)] == [5, 5]


def test_timers_follow_the_skipped_time(kit):
    kit.actor(Account, "ada").schedule()
    kit.skip(timedelta(days=31))
    assert kit.state(Account, "ada") == Account(100, [1, 2, 3])
    assert kit.actor(Account, "ada").balance()[1].date() == datetime(2000, 2, 1, tzinfo=UTC).date()


def test_method_starts_and_signals_a_workflow(kit):
    kit.actor(Account, "ada").ask_for_audit()
    assert kit.workflow(audit, "audit").result() == "ada: fine"


def test_deleted_actor_begins_anew(kit):
    kit.actor(Account, "ada").credit(5)
    kit.actor(Account, "ada").close()
    assert kit.actor(Account, "ada").credit(1) == 1


@pytest.mark.parametrize(
    ("how", "error"),
    [
        ("raise", r"KeyError: 'lost'\n  File \".*test_actors.py\", line \d+, in misbehave\n    raise KeyError"),
        ("exit", "SystemExit: 3"),
        ("type", "the state can't be stored: cents: expected int, found 'many'"),
        ("attribute", "cent is no field of Account"),
        ("state", "more than the limit of 262144"),
        ("huge state", "far more than their limits"),
        ("effects", "its effects exceed their limit"),
        ("topic", "no topic can have the name"),
    ],
)
def test_method_that_fails_leaves_nothing_and_the_program_goes_on(kit, how, error):
    with pytest.raises(KitError, match=error):
        kit.actor(Account, "ada").misbehave(how)
    assert kit.actor(Account, "ada").credit(0) == 0


@pytest.mark.parametrize("how", ["state", "effect"])
def test_read_that_changes_something_fails(kit, how):
    with pytest.raises(KitError, match="misread has @read, but changes its actor"):
        kit.actor(Account, "ada").misread(how)


def test_only_the_faulty_message_of_a_job_becomes_a_dead_letter(kit):
    kit.actor(Account, "source").spread(["", "effects", "", "raise", ""])
    kit.skip(3600)
    assert kit.state(Account, "target") == Account(3)
    assert [letter["data"] for letter in kit.dead_letters(Account)] == [{"how": "effects"}, {"how": "raise"}]


def test_arguments_are_checked_by_the_sender_and_by_the_receiver(kit):
    with pytest.raises(tiebeam.UnfitValue, match="cents: expected int"):
        kit.actor(Account, "ada").credit("5")
    with pytest.raises(KitError, match="credit has no argument 'euros'"):
        kit.actor("account", "ada").credit(euros=5)
    with pytest.raises(KitError, match="it has the methods"):
        kit.actor("account", "ada").steal()


def test_rows_behave_as_a_sorted_dictionary(kit):
    chance = random.Random(1)
    keys = ["".join(chance.choices("abü🙂\uffff", k=chance.randint(1, 4))) for _ in range(400)]
    model = {}
    for _ in range(60):
        changes = [(chance.choice(keys), chance.choice([None, 1, 2, 3])) for _ in range(chance.randrange(30))]
        prefix = chance.choice(["", "a", "ü", "ab"])
        after = chance.choice([None, *keys[:3]])
        model = {key: value for key, value in (model | dict(changes)).items() if value is not None}

        expected = sorted(row for row in model.items() if row[0].startswith(prefix) and (after is None or row[0] > after))
        assert kit.actor(Table, "t").apply(changes, prefix, after) == expected[:60]


def test_method_that_catches_the_request_for_a_row_gets_the_row_all_the_same(kit):
    kit.actor(Table, "t").apply([("a", 7)], "", None)
    assert [kit.actor(Table, "t").careless(key) for key in "ab"] == [7, None]


def test_events_are_folded_published_and_rebuild_a_new_version(kit):
    kit.actor(Tally, "t").add([5, 0, 2])
    for _ in range(5):
        kit.actor(Tally, "t").add([1] * 1000)
    assert kit.state(Tally, "t") == Tally(5002)
    assert kit.events(Tally, "t")[:3] == [Added(5), Cleared(), Added(2)]
    assert kit.records("tallies")[1] == Record({"type": "cleared"}, key="t")

    new = tiebeam.App()

    @new.durable(kind="tally", version=2)
    @dataclass
    class Count:
        events: int = 0

        @tiebeam.read
        def count(self) -> int:
            return self.events

        @tiebeam.fold
        def apply(self, event: Added | Cleared) -> None:
            self.events += 1

    kit.restart(new)
    assert kit.actor(Count, "t").count() == 5003


def test_new_version_migrates_and_old_code_leaves_its_state_alone(kit):
    kit.actor(Account, "ada").credit(250)
    new = tiebeam.App()

    @new.durable(kind="account", version=2, migrate=lambda version, old: {"euros": old["cents"] / 100})
    @dataclass
    class InEuros:
        euros: float = 0

        @tiebeam.call
        def double(self) -> float:
            self.euros *= 2
            return self.euros

    kit.restart(new)
    assert kit.actor(InEuros, "ada").double() == 5
    kit.restart(app)
    with pytest.raises(KitError, match="its state has version 2, and the code only 1"):
        kit.actor(Account, "ada").credit(1)


def test_old_code_does_not_drop_a_field_of_newer_code(kit):
    new = tiebeam.App()

    @new.durable(kind="account")
    @dataclass
    class Named(Account):
        name: str = "Ada"

    kit.restart(new)
    kit.actor(Named, "ada").credit(1)
    kit.restart(app)
    with pytest.raises(KitError, match="Account has no field 'name'"):
        kit.actor(Account, "ada").credit(1)


def test_method_is_a_plain_function():
    tx = Tx.test(Account, "ada")
    Account(cents=9).pay(tx, "bob", 4)
    assert tx.effects["messages"] == [{"kind": "account", "key": "bob", "method": "credit", "arguments": {"cents": 4}}]


def test_declarations_that_cannot_work_are_refused():
    def refuses(error, cls):
        other = tiebeam.App()
        with pytest.raises(tiebeam.ConfigurationError, match=error):
            other.durable(kind="k")(cls)
            other._code.manifest("serve")

    @dataclass
    class WithoutDefault:
        cents: int

    @dataclass
    class LosesNone:
        @tiebeam.call
        def limit(self, cents: int | None = 5) -> None: ...

    refuses("must be a dataclass", type("Plain", (), {}))
    refuses("give each field a default", WithoutDefault)
    refuses("differs each time", make_dataclass("Random", [("id", float, field(default_factory=random.random))]))
    refuses("its default must be None", LosesNone)
    with pytest.raises(tiebeam.ConfigurationError, match="can't wait"):

        @tiebeam.call
        async def slow(self): ...
