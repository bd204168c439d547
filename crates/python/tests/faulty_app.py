"""A program that crashes and hangs on request. Its steps leave their traces as files in the folder TRACES."""

import asyncio
import os
import socket
import time
from dataclasses import dataclass
from pathlib import Path

import tiebeam
from tiebeam import Wf, current_step

app = tiebeam.App(hang_timeout=float(os.environ.get("HANG_TIMEOUT", "60")))
VERSION = os.environ.get("VERSION", "1")
HANGS_IN = os.environ.get("HANGS_IN")


@app.durable(kind="counter")
@dataclass
class Counter:
    count: int = 0

    @tiebeam.call(http=True)
    def add(self, amount: int = 1) -> int:
        """Add to the count."""
        print(f"adding {amount} with {os.environ.get('PASSWORD')}")
        self.count += amount
        return self.count

    @tiebeam.call
    def private(self) -> None: ...

    @tiebeam.call(http=True)
    def crash(self) -> None:
        os._exit(7)


def gated(name: str) -> str:
    """Note the attempt, and wait until the test opens the gate."""
    folder = Path(os.environ["TRACES"])
    with (folder / f"{name}.attempts").open("a") as attempts:
        attempts.write(f"{os.getpid()} {current_step().attempt}\n")
    while not (folder / f"{name}.gate").exists():
        time.sleep(0.01)
    return VERSION


def share_sockets(name: str) -> str:
    """Send the program's sockets to the test, so that its connection outlasts it."""
    sockets = [int(link.name) for link in Path("/dev/fd").iterdir() if link.is_socket()]
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
        sender.connect(f"{os.environ['TRACES']}/sockets")
        socket.send_fds(sender, [b"sockets"], sockets)
    return gated(name)


async def version() -> str:
    if HANGS_IN == "async step":
        time.sleep(3600)
    await asyncio.sleep(0)
    return VERSION


@app.workflow
async def two_steps(wf: Wf, name: str) -> list[str]:
    once = tiebeam.Retry(attempts=1, timeout=120)
    return [await wf.call(gated, name, retry=once), await wf.call(version, retry=once)]


@app.workflow
async def quick(wf: Wf, input: object) -> str:
    while HANGS_IN == "turn":
        pass
    return await wf.call(version, retry=tiebeam.Retry(attempts=1))


@app.workflow
async def waits(wf: Wf) -> int:
    await wf.call(version, name=os.environ.get("STEP_NAME", "version"))
    await wf.answer("waiting", True)
    return await wf.receive("go", str if os.environ.get("SIGNAL_TYPE") == "str" else int)


@app.workflow
async def deadly(wf: Wf, name: str) -> None:
    await wf.call(gated, name)
    os._exit(7)


@app.workflow
async def deadly_with_open_connection(wf: Wf, name: str) -> None:
    await wf.call(share_sockets, name)
    os._exit(7)


@app.workflow
async def buggy(wf: Wf) -> None:
    raise LookupError("<b>no such thing</b>")


if __name__ == "__main__":
    app.run()
