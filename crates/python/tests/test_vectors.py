"""The package answers the test vectors of the protocol."""

import asyncio
import json
import socket
import threading
from dataclasses import dataclass

import pytest
from conftest import TESTS

import tiebeam
from tiebeam._program.session import Session
from tiebeam._program.workers import Workers

VECTORS = TESTS.parents[1] / "workflows/tiebeam-sdk-host/vectors"

app = tiebeam.App()


@app.durable(kind="account", version=2, migrate=lambda _, old: {"cents": 100 * old["euros"]})
@dataclass
class Account:
    cents: int = 0

    @tiebeam.call(http=True)
    def credit(self, tx: tiebeam.Tx, cents: int) -> int:
        self.cents += cents
        tx.emit(cents)
        return self.cents

    @tiebeam.call
    def pay(self, tx: tiebeam.Tx, to: str, cents: int) -> None:
        if cents > self.cents:
            raise tiebeam.Refused("too little")
        self.cents -= cents
        tx.actor(Account, to).credit(cents)
        tx.put_row(f"paid/{to}", cents)

    @tiebeam.read
    def paid(self, tx: tiebeam.Tx) -> list[tuple[str, int]]:
        return tx.rows("paid/", int, limit=10)


def double(number: int) -> int:
    tiebeam.current_step().notify(number)
    if number < 0:
        raise tiebeam.Permanent("negative")
    return 2 * number


def forget(number: int) -> None: ...


@app.workflow
async def order(wf: tiebeam.Wf, number: int) -> tuple[int, int]:
    results = await asyncio.gather(wf.call(double, number, undo=forget), wf.call(double, number + 1))
    if wf.patched("approval"):
        await wf.receive("approve", int, within=60)
    return results


def with_wildcards(actual, expected):
    if expected == "*" and actual is not None:
        return "*"
    if isinstance(actual, dict) and isinstance(expected, dict):
        return {name: with_wildcards(value, expected.get(name)) for name, value in actual.items()}
    if isinstance(actual, list) and isinstance(expected, list) and len(actual) == len(expected):
        return list(map(with_wildcards, actual, expected))
    return actual


@pytest.mark.parametrize("name", ["hello", "actors", "workflows"])
def test_vector(name, monkeypatch):
    monkeypatch.setattr("tiebeam._actors.jobs._SECONDS_MAX", 60)
    node, program = socket.socketpair()
    node.settimeout(60)
    workers = Workers(4)
    serving = threading.Thread(target=Session(app._code, app._code.manifest("serve"), workers, program).serve)
    serving.start()

    with node, node.makefile("rb") as answers:
        for line in map(json.loads, (VECTORS / f"{name}.jsonl").read_text().splitlines()):
            if "node" in line:
                node.sendall(json.dumps(line["node"]).encode() + b"\n")
            else:
                assert with_wildcards(json.loads(answers.readline()), line["program"]) == line["program"]
    serving.join()
    workers.close()
