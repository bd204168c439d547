"""Workflows on the real engine, which replays them at every step."""

import asyncio
import threading
import time
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta

import pydantic
import pytest

import tiebeam
from tiebeam import Retry, Wf, Workflow, WorkflowFailed, current_step
from tiebeam.testing import Kit, KitError

app = tiebeam.App()
effects = []


@pytest.fixture
def kit():
    effects.clear()
    with Kit(app) as kit:
        yield kit


def failure_of(handle):
    with pytest.raises(WorkflowFailed) as failed:
        handle.result()
    return failed.value.status, failed.value.error


@dataclass
class Seat:
    flight: str
    number: int


def hold(flight: str) -> Seat:
    effects.append(f"hold {flight}")
    if flight == "full":
        raise tiebeam.Permanent("no seat is left")
    return Seat(flight, len(flight))


async def release(flight: str) -> None:
    step = current_step()
    effects.append(f"release {step.undone_result} for {step.undone_key} as {step.key}")


@app.workflow
async def trip(wf: Wf, flights: list[str]) -> list[Seat]:
    seats = [await wf.call(hold, flight, undo=release) for flight in flights]
    await wf.answer("seats", seats)
    await wf.receive("paid", within=timedelta(days=7))
    return seats


def test_steps_run_once_although_the_code_is_replayed_and_restarted(kit):
    handle = kit.start(trip, ["a", "bc"])
    assert handle.answer("seats", list[Seat]) == [Seat("a", 1), Seat("bc", 2)]
    kit.restart()
    handle.signal("paid")
    assert handle.result() == [Seat("a", 1), Seat("bc", 2)]
    assert effects == ["hold a", "hold bc"]


def test_failure_compensates_in_reverse_order(kit):
    status, error = failure_of(kit.start(trip, ["a", "bc", "full"], id="t"))
    assert (status, error) == ("compensated", "step hold#3 failed at attempt 1: no seat is left")
    assert effects[3:] == [
        "release Seat(flight='bc', number=2) for t/hold/2 as t/hold/2/undo",
        "release Seat(flight='a', number=1) for t/hold/1 as t/hold/1/undo",
    ]


def test_timeout_that_is_not_caught_fails_the_workflow_after_a_skipped_week(kit):
    status, error = failure_of(kit.start(trip, ["a"]))
    assert (status, error.splitlines()[0]) == ("compensated", "TimeoutError: no signal has come in time")
    assert kit.now.date() == datetime(2000, 1, 8).date()


@pytest.mark.parametrize("restarts", [False, True])
def test_compensations_are_callable_after_a_cancellation(kit, restarts):
    handle = kit.start(trip, ["a"], id="t")
    if restarts:
        kit.restart()
    kit.skip(60)
    handle.cancel()
    assert failure_of(handle)[0] == "compensated"
    assert effects == ["hold a", "release Seat(flight='a', number=1) for t/hold/1 as t/hold/1/undo"]


def test_input_that_does_not_fit_fails_the_instance(kit):
    assert failure_of(kit.start(trip, [1])) == ("failed", "input doesn't fit workflow trip: [0]: expected str, found 1")


def flaky(successful_attempt: int) -> str:
    if current_step().attempt < successful_attempt:
        raise ConnectionError("reset")
    return current_step().key


async def endless() -> None:
    try:
        await asyncio.Event().wait()
    finally:
        effects.append("cancelled")


@app.workflow
async def retries(wf: Wf) -> list[str]:
    results = [await wf.call(flaky, 3, retry=Retry(first_pause=600, pause_max=600))]
    for step, args, retry in [(flaky, [3], Retry(attempts=2)), (endless, [], Retry(attempts=1, timeout=0.05))]:
        try:
            await wf.call(step, *args, retry=retry)
        except tiebeam.StepFailed as error:
            results.append(f"{error.step} {error.attempts} {error.error.splitlines()[0]}")
    return results


def test_attempts_are_retried_with_one_key_and_limited_in_number_and_time(kit):
    handle = kit.start(retries, id="r")
    assert handle.result() == ["r/flaky/1", "flaky#2 2 ConnectionError: reset", "endless#1 1 no outcome within 50ms"]
    assert effects == ["cancelled"]

    first_failure = next(entry for entry in handle.history() if entry.event == "StepFailed")
    assert 'in flaky\n    raise ConnectionError("reset")' in first_failure.details["error"]


def slow_booking() -> None:
    time.sleep(0.3)
    effects.append("booked")


def cancel_booking() -> None:
    effects.append("cancelled")


@app.workflow
async def abandons_a_thread(wf: Wf) -> None:
    await wf.call(slow_booking, retry=Retry(attempts=1, timeout=0.05), undo=cancel_booking)


def test_compensation_waits_for_a_step_whose_thread_still_runs(kit):
    assert failure_of(kit.start(abandons_a_thread))[0] == "compensated"
    assert effects == ["booked", "cancelled"]


all_running = threading.Barrier(20)


def meet(number: int) -> int:
    all_running.wait(20)
    return number


@app.workflow
async def fans_out(wf: Wf) -> list[int]:
    return await asyncio.gather(*(wf.call(meet, number) for number in range(20)))


def test_plain_steps_run_concurrently(kit):
    assert kit.run(fans_out) == list(range(20))


async def double(number: int) -> int:
    return 2 * number


@app.workflow
async def many(wf: Wf, count: int) -> int:
    doubled = await asyncio.gather(*(wf.call(double, number) for number in range(count)))
    await wf.receive("go")
    return sum(doubled)


def test_three_thousand_concurrent_steps_replay(kit):
    handle = kit.start(many, 3000)
    kit.restart()
    handle.signal("go")
    assert handle.result() == 3000 * 2999


@app.workflow
async def group(wf: Wf) -> None:
    async def leg(flight: str, delay: int) -> None:
        await wf.sleep(delay)
        await wf.call(hold, flight, undo=release)

    async with asyncio.TaskGroup() as tasks:
        for flight, delay in [("a", 1), ("full", 2), ("late", 3)]:
            tasks.create_task(leg(flight, delay))


def test_task_group_cancels_the_others_and_fails_the_workflow(kit):
    assert failure_of(kit.start(group, id="g")) == ("compensated", "step hold#2 failed at attempt 1: no seat is left")
    assert [effect.split(" for ")[0] for effect in effects] == ["hold a", "hold full", "release Seat(flight='a', number=1)"]


@app.workflow
async def clocks(wf: Wf) -> list[float]:
    began = await wf.now()
    times = []

    async def note() -> None:
        times.append(round((await wf.now() - began) / timedelta(hours=1), 2))

    await asyncio.sleep(3600)
    await note()
    try:
        async with asyncio.timeout(7200):
            await wf.receive("never")
    except TimeoutError:
        await note()
    await asyncio.wait_for(wf.sleep(timedelta(hours=1)), 9999)
    await note()
    await wf.sleep_until(datetime(2000, 1, 2, tzinfo=UTC))
    await note()
    return times


def test_timers_of_asyncio_are_durable(kit):
    handle = kit.start(clocks)
    kit.skip(5400)
    kit.restart()
    assert handle.result() == [1, 3, 4, 24]


@app.workflow
async def meter(wf: Wf, total: int) -> tuple[int, int]:
    amount = await wf.receive("add", int)
    if amount:
        await wf.continue_as_new(total + amount)
    return total, wf.run_number


def test_continue_as_new_keeps_unread_signals_and_a_payload_of_another_type_is_set_aside(kit):
    handle = kit.start(meter, 1)
    for payload in (2, "three", 4, 0):
        handle.signal("add", payload)
    assert handle.result() == (7, 3)


@app.workflow
async def parent(wf: Wf) -> list[object]:
    results: list[object] = list(await asyncio.gather(wf.child(many, 2), wf.child(Workflow.definition("echo"), {"a": 1})))
    try:
        await wf.child(trip, ["full"])
    except tiebeam.StepFailed as error:
        results.append(error.error)
    return results


def test_children_are_code_or_definitions(kit):
    kit.deploy("echo", '{"StartAt": "a", "States": {"a": {"Type": "Pass", "End": true}}}')
    handle = kit.start(parent, id="p")
    kit.workflow(many, "p/many/1").signal("go")
    assert handle.result() == [2, {"a": 1}, "workflow p/trip/1 is failed: step hold#1 failed at attempt 1: no seat is left"]


def test_definition_starts_a_workflow(kit):
    kit.deploy(
        "caller",
        """
        StartAt: start
        States:
          start:
            Type: Task
            Resource: arn:aws:states:::states:startExecution.sync:2
            Parameters: {StateMachineArn: "transfer:$CODE", Input: 0}
            OutputPath: $.Output
            End: true
        """.replace("\n        ", "\n"),
    )
    assert kit.run(Workflow.definition("caller"), {}) == 10


@app.durable(kind="purse")
@dataclass
class Purse:
    cents: int = 10

    @tiebeam.call
    def add(self, cents: int) -> int:
        if not 0 <= self.cents + cents <= 15:
            raise tiebeam.Refused("out of range")
        self.cents += cents
        return self.cents


@app.workflow
async def transfer(wf: Wf, cents: int) -> int:
    await wf.actor(Purse, "from", undo=lambda purse: purse.add(cents)).add(-cents)
    return await wf.actor(Purse, "to", undo=lambda purse: purse.add(-cents)).add(cents)


def test_only_the_calls_that_took_effect_are_undone(kit):
    assert kit.run(transfer, 3) == 13
    status, error = failure_of(kit.start(transfer, 4))
    assert (status, error.splitlines()[0]) == ("compensated", "Refused: out of range")
    assert [kit.state(Purse, key) for key in ("from", "to")] == [Purse(7), Purse(13)]


@app.workflow
async def stops_waiting_for_a_call(wf: Wf) -> None:
    call = asyncio.create_task(wf.actor(Purse, "from", undo=lambda purse: purse.add(3)).add(-3))
    await wf.now()
    call.cancel()
    await wf.sleep(timedelta(days=3))
    raise tiebeam.Abort("too late")


def test_cancelled_call_is_undone_once_after_the_actor_has_forgotten_its_key(kit):
    assert failure_of(kit.start(stops_waiting_for_a_call))[0] == "compensated"
    assert kit.state(Purse, "from") == Purse(10)


@app.workflow
async def takes_and_fails(wf: Wf) -> None:
    await wf.actor(Purse, "from", undo=lambda purse: purse.add(5)).add(-5)
    raise tiebeam.Abort(await wf.receive("fail", str))


def test_refused_undo_makes_the_instance_stuck_and_a_retry_asks_again(kit):
    handle = kit.start(takes_and_fails)
    kit.actor(Purse, "from").add(10)
    handle.signal("fail", "now")
    status, error = failure_of(handle)
    assert status == "stuck" and error.endswith('the actor has refused to undo the call: "out of range"')

    kit.actor(Purse, "from").add(-10)
    handle.retry()
    assert failure_of(handle)[0] == "compensated"
    assert kit.state(Purse, "from") == Purse(10)


async def speak(words: list[str]) -> str:
    for word in words:
        current_step().notify(word)
    words.clear()
    return "spoken"


@app.workflow
async def streams(wf: Wf) -> list[str]:
    words = ["a", "b"]
    await wf.emit({"said": await wf.call(speak, words)})
    await wf.set_attribute("topic", "letters")
    wf.notify("done")
    return words


def test_events_and_notices_are_sent_once_and_a_step_cannot_change_its_arguments(kit):
    handle = kit.start(streams)
    assert handle.result() == ["a", "b"]
    assert (handle.events(), handle.notices()) == ([{"said": "spoken"}], ["a", "b"])


def order_app(is_patched):
    version = tiebeam.App()

    async def branch(wf: Wf, flight: str) -> None:
        if is_patched and flight == "a" and wf.patched("extra"):
            await wf.call(hold, "extra")
        await wf.call(hold, flight)

    @version.workflow
    async def order(wf: Wf) -> None:
        await asyncio.gather(branch(wf, "a"), branch(wf, "b"))
        await wf.receive("go")

    return version, order


def test_patch_keeps_old_instances_on_their_path_also_in_a_concurrent_branch(kit):
    old, order = order_app(is_patched=False)
    kit.restart(old)
    first = kit.start(order)
    kit.restart(order_app(is_patched=True)[0])
    second = kit.start(order)

    for handle in (first, second):
        handle.signal("go")
        handle.result()
    assert sorted(effects) == ["hold a", "hold a", "hold b", "hold b", "hold extra"]


def test_bug_makes_the_instance_stuck_and_corrected_code_continues_it(kit):
    def version(key):
        other = tiebeam.App()

        @other.workflow
        async def lookup(wf: Wf) -> int:
            return {"right": (await wf.call(hold, "a")).number}[key]

        kit.restart(other)
        return lookup

    handle = kit.start(version("wrong"))
    status, error = failure_of(handle)
    assert status == "stuck"
    assert error.startswith("code raised KeyError: 'wrong'\n  File \"") and ", in lookup\n    return {" in error

    version("right")
    handle.retry()
    assert (handle.result(), effects) == (1, ["hold a"])


def not_json() -> float:
    return float("nan")


def wrong_type() -> int:
    return "seven"


@app.workflow
async def bad_result(wf: Wf, is_json: bool) -> None:
    await wf.call(wrong_type if is_json else not_json)


def test_result_that_cannot_be_kept_makes_the_instance_stuck(kit):
    status, error = failure_of(kit.start(bad_result, False))
    assert status == "stuck" and error.endswith("can't be recorded: nan is not a finite number")
    status, error = failure_of(kit.start(bad_result, True))
    assert status == "stuck" and error.endswith("can't be recorded: expected int, found 'seven'")


def test_wait_in_vain_fails_the_test(kit):
    with pytest.raises(KitError, match="does the workflow wait for a signal"):
        kit.run(many, 0)


@app.workflow
async def forgetful(wf: Wf, makes_a_task: bool) -> None:
    call = wf.call(hold, "a")
    if makes_a_task:
        asyncio.create_task(call)


@pytest.mark.parametrize("makes_a_task", [False, True])
def test_forgotten_await_makes_the_instance_stuck(kit, makes_a_task):
    status, error = failure_of(kit.start(forgetful, makes_a_task))
    assert status == "stuck" and error.startswith("code ends before the operation at test_workflows.py:")


@app.workflow
async def forgets_to_continue(wf: Wf) -> None:
    wf.continue_as_new()


def test_continuation_needs_its_await_too(kit):
    status, error = failure_of(kit.start(forgets_to_continue))
    assert status == "stuck" and error.startswith("code ends before the operation at test_workflows.py:")


@app.workflow
async def cancels_the_queued(wf: Wf) -> str:
    room = asyncio.Semaphore(1)

    async def in_turn(operation):
        async with room:
            await operation

    tasks = [asyncio.create_task(in_turn(wf.call(hold, name))) for name in "abcd"]
    await tasks[0]
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
    return "done"


def test_operation_of_a_cancelled_task_is_not_forgotten(kit):
    assert kit.run(cancels_the_queued) == "done"


@dataclass
class OldItem:
    sku: str


@dataclass
class NewItem(OldItem):
    count: int = 1
    tags: list[str] = field(default_factory=list)


class NewModel(pydantic.BaseModel):
    sku: str
    count: int = 1


@pytest.mark.parametrize("new_type", [NewItem, NewModel])
def test_class_in_the_arguments_of_steps_calls_and_children_can_gain_a_field(kit, new_type):
    def deploy(item_type):
        version = tiebeam.App()

        @version.durable(kind="shelf")
        @dataclass
        class Shelf:
            @tiebeam.call
            def put(self, item: item_type) -> None: ...

        @version.workflow
        async def packs(wf: Wf, item: item_type) -> None: ...

        @version.workflow
        async def ships(wf: Wf, item: item_type) -> str:
            await wf.call(describe, [item] * 1000)
            await wf.actor(Shelf, "a").put(item)
            await wf.child(packs, item)
            return await wf.receive("go", str)

        kit.restart(version)
        return ships

    handle = kit.start(deploy(OldItem), OldItem("pear"))
    deploy(new_type)
    handle.signal("go", "shipped")
    assert handle.result() == "shipped"


def describe(items: list[object]) -> int:
    return len(items)
