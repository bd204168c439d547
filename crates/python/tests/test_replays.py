"""Code that would replay differently is stopped at its line, and code that only looks like that isn't."""

import asyncio
import gc
import inspect
import itertools
import logging
import os
import random
import socket
import subprocess
import threading
import time
import uuid
from dataclasses import dataclass, field
from datetime import date, datetime
from decimal import Decimal
from pathlib import Path

import pydantic
import pytest

import tiebeam
from tiebeam import Wf, WorkflowFailed
from tiebeam.testing import Kit

app = tiebeam.App()
effects = []
counter = itertools.count()


@pytest.fixture
def kit():
    effects.clear()
    with Kit(app) as kit:
        yield kit


def note(value: object) -> object:
    effects.append(value)
    return value


def stuck_reason(handle):
    with pytest.raises(WorkflowFailed) as failed:
        handle.result()
    assert failed.value.status == "stuck"
    return failed.value.error


def place(function, text):
    lines, first = inspect.getsourcelines(function)
    return f"test_replays.py:{first + next(number for number, line in enumerate(lines) if text in line)}"


@dataclass
class Ticket:
    id: uuid.UUID = field(default_factory=uuid.uuid4)


class Stamp(pydantic.BaseModel):
    at: datetime = pydantic.Field(default_factory=datetime.now)


class Label(pydantic.BaseModel):
    id: uuid.UUID = pydantic.Field(default_factory=uuid.uuid4)


async def mistake(wf: Wf, name: str) -> None:
    def closure() -> str:
        return name

    match name:
        case "time":
            time.time()
        case "now":
            datetime.now()
        case "today":
            date.today()
        case "sleep":
            time.sleep(1)
        case "choice":
            random.choice("ab")
        case "uuid4":
            uuid.uuid4()
        case "Ticket":
            Ticket()
        case "Stamp":
            Stamp()
        case "Label":
            Label()
        case "read_text":
            Path(os.devnull).read_text()
        case "getaddrinfo":
            socket.getaddrinfo("127.0.0.1", 1)
        case "run":
            subprocess.run(["true"], stdin=None)
        case "start":
            threading.Thread().start()
        case "to_thread":
            await asyncio.to_thread(int)
        case "loop().time":
            asyncio.get_running_loop().time()
        case "as_completed":
            list(asyncio.as_completed([]))
        case "wait":
            await asyncio.wait([asyncio.gather(wf.sleep(1))])
        case "call":
            await wf.call(closure)


@app.workflow
async def careless(wf: Wf, name: str) -> None:
    try:
        await mistake(wf, name)
    except BaseException:
        await wf.call(note, "went on")


MISTAKES = ["time", "now", "today", "sleep", "choice", "uuid4", "Ticket", "read_text", "getaddrinfo", "run", "start"]
MISTAKES += ["Stamp", "Label", "to_thread", "loop().time", "as_completed", "wait", "call"]


def test_each_mistake_is_stopped_at_its_line_even_if_the_code_catches_that(kit):
    for name in MISTAKES:
        reason = stuck_reason(kit.start(careless, name))
        line = int(place(mistake, f'case "{name}"').split(":")[1]) + 1
        assert reason.startswith("code would replay differently: ") and f" at test_replays.py:{line}; hint: " in reason, name
    assert effects == []


@app.workflow
async def harmless(wf: Wf) -> list[int]:
    import colorsys  # noqa: F401

    logging.getLogger("shop").warning("logging reads the clock")
    print("and printing does no harm")
    return random.Random(wf.id).sample(range(100), 3)


def test_logs_imports_and_seeded_generators_are_allowed(kit):
    assert kit.run(harmless, id="h") == random.Random("h").sample(range(100), 3)


@app.workflow
async def global_input(wf: Wf) -> None:
    await wf.call(note, next(counter))


@app.workflow
async def global_branch(wf: Wf) -> None:
    await wf.call(note, 0, name=f"step-{next(counter)}")


@pytest.mark.parametrize("workflow", [global_input, global_branch])
def test_dependence_on_a_global_is_found_by_the_replay_with_its_line(kit, workflow):
    reason = stuck_reason(kit.start(workflow))
    assert reason.startswith("code doesn't replay: ")
    assert place(workflow.function, "wf.call") in reason


@app.workflow
async def waits_for_nothing(wf: Wf) -> None:
    await asyncio.Event().wait()


def test_code_that_can_never_go_on_is_stuck(kit):
    expected = f"code waits at {place(waits_for_nothing.function, 'Event')} for something that can't happen"
    assert stuck_reason(kit.start(waits_for_nothing)) == expected


def test_code_that_polls_in_a_loop_is_stuck(monkeypatch):
    monkeypatch.setattr("tiebeam._workflows.loop._CALLBACKS_MAX", 1000)
    other = tiebeam.App()

    @other.workflow
    async def polls(wf: Wf) -> None:
        while True:
            await asyncio.sleep(0)

    with Kit(other) as kit:
        assert "awaits without waiting for anything" in stuck_reason(kit.start(polls))


@app.workflow
async def over_a_set(wf: Wf, is_sorted: bool) -> None:
    names = {"ada", "bob", "eve", "max", "kim"}
    for name in sorted(names) if is_sorted else names:
        await wf.call(note, name)


def test_loop_over_a_set_is_found_in_other_processes():
    with Kit(app) as kit:
        kit.run(over_a_set, True)

    with pytest.raises(AssertionError, match=f"would replay differently: at {place(over_a_set.function, 'wf.call')}"):
        with Kit(app) as kit:
            kit.run(over_a_set, False)


@app.workflow
async def cleans_up(wf: Wf, is_stubborn: bool) -> None:
    loop = asyncio.get_running_loop()
    while True:
        try:
            return await wf.receive("go")
        except BaseException:
            effects.append(asyncio.get_running_loop() is loop)
            if not is_stubborn:
                await wf.call(note, "the step of an evicted run")
                raise


@pytest.mark.parametrize("is_stubborn", [False, True])
def test_evicted_run_unwinds_on_its_own_loop_and_has_no_effect(kit, is_stubborn):
    handle = kit.start(cleans_up, is_stubborn)
    kit.restart()
    gc.collect()
    handle.signal("go")
    handle.result()
    assert set(effects) == {True}


@app.workflow
async def catches_everything(wf: Wf) -> str:
    try:
        await wf.sleep(86400)
    except Exception:
        return "suspension was an exception"
    return "slept"


def test_waiting_raises_nothing(kit):
    handle = kit.start(catches_everything)
    kit.skip(3600)
    kit.restart()
    assert handle.result() == "slept"


shared_modules = []


@app.workflow
async def sees_modules(wf: Wf) -> None:
    import decimal

    shared_modules.append(decimal)


def test_no_module_is_imported_anew(kit):
    import decimal

    kit.run(sees_modules)
    assert shared_modules and all(module is decimal for module in shared_modules)


def test_changed_code_is_stuck_with_its_line_instead_of_getting_the_result_of_another_step(kit):
    def deploy(flight):
        version = tiebeam.App()

        @version.workflow
        async def book(wf: Wf) -> None:
            await wf.call(note, flight)
            await wf.receive("go")

        kit.restart(version)
        return book

    handle = kit.start(deploy("old"))
    book = deploy("new")
    handle.signal("go")
    reason = stuck_reason(handle)
    assert reason.startswith("code changed: note#1 was recorded with input ") and place(book.function, "wf.call") in reason
    assert effects == ["old"]


@app.workflow
async def odd_delay(wf: Wf) -> None:
    await asyncio.sleep(Decimal("1.5"))


def test_value_that_a_timer_cannot_take_concerns_only_its_instance(kit):
    assert "test_replays.py" in stuck_reason(kit.start(odd_delay))
    assert kit.run(harmless)


class ClosesASocket:
    def __del__(self):
        time.time()


@app.workflow
async def allocates(wf: Wf) -> int:
    garbage = ClosesASocket()
    garbage.cycle = garbage
    del garbage
    return len([[] for _ in range(100_000)])


def test_finalizers_of_garbage_do_not_count_as_the_workflows_code(kit):
    assert kit.run(allocates) == 100_000


def test_new_patch_does_not_change_the_order_of_tasks_in_a_set(kit):
    def deploy(is_patched):
        version = tiebeam.App()

        @version.workflow
        async def waits_for_tasks(wf: Wf, padding: int) -> None:
            await asyncio.gather(*(wf.now() for _ in range(padding)))
            assert not (is_patched and wf.patched("new"))
            done, _ = await asyncio.wait([asyncio.create_task(wf.call(note, number)) for number in range(3)])
            for task in done:
                await wf.call(note, task.result(), name="second")
            await wf.receive("go")

        kit.restart(version)
        return waits_for_tasks

    workflow = deploy(is_patched=False)
    handles = [kit.start(workflow, padding) for padding in range(8)]
    deploy(is_patched=True)
    for handle in handles:
        handle.signal("go")
        handle.result()


@app.workflow
async def takes_a_label(wf: Wf, label: Label) -> None: ...


def test_input_that_gets_a_random_default_is_refused(kit):
    kit.run(takes_a_label, Label())
    with pytest.raises(WorkflowFailed, match="a missing field has another default each time"):
        kit.run(takes_a_label, {})
