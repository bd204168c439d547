#!/usr/bin/python3
"""Runs the chat of the examples on three edges beside stock cores, with a browser and 200 further clients.

It kills an edge and a core, splits the network, and rolls out the next version. Each client must end with each line of
its room once and in order. Needs root, and what dashboard/setup-browser.sh installs.
"""

import argparse
import asyncio
import contextlib
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from chat_clients import Client, balance
from selenium import webdriver

from harness.command import Command
from harness.core_nodes import CoreNodes, core_nodes
from harness.network import partition
from harness.ports import free_ports
from harness.waiting import until

EDGES = (4, 5, 6)
ROOMS = ("lobby", "games", "help", "news")
CLIENTS = 200
WRITERS = 12
MARKUP = "<img src=x onerror=alert(1)><b>bold</b>"


def add_edges(nodes: CoreNodes) -> tuple[list[int], list[int]]:
    """Writes the files of the edges, and returns the ports of their sites and of their ingresses."""
    sites = free_ports(len(EDGES))
    ingresses = free_ports(len(EDGES))
    authority = Command(nodes.program, ["--dir", str(nodes.folder / "ca"), "--cluster", "test"])
    for edge, site, ingress in zip(EDGES, sites, ingresses, strict=True):
        authority.run("ca", "issue", "--role", "edge", "--name", f"edge-{edge}", "--id", str(edge))
        nodes.ports[edge] = free_ports(1)[0]
        text = nodes.file(1).read_text().replace("core-1", f"edge-{edge}").replace("data-1", f"data-{edge}")
        text = text.replace("id = 1", f"id = {edge}").replace('role = "core"', 'role = "edge"')
        text = text.replace(nodes.address(1), nodes.address(edge), 2)
        sections = f'[services]\nlisten = "127.0.0.1:{ingress}"\n[apps.chat]\nlisten = "127.0.0.1:{site}"\n'
        (nodes.folder / f"edge-{edge}.toml").write_text(text + sections)
    return sites, ingresses


def start_edge(nodes: CoreNodes, edge: int, program: str) -> None:
    with (nodes.folder / f"{edge}.log").open("ab") as log:
        command = [program, "--config", str(nodes.folder / f"edge-{edge}.toml")]
        nodes.processes[edge] = subprocess.Popen(command, stdout=log, stderr=log)
    until(f"edge {edge} is ready", nodes.http(edge).is_ready)


@contextlib.contextmanager
def browser() -> Iterator[Any]:
    options = webdriver.ChromeOptions()
    for argument in [
        "--headless=new",
        "--no-sandbox",
        "--disable-gpu",
        "--disable-dev-shm-usage",
        "--no-proxy-server",
        "--disable-background-networking",
    ]:
        options.add_argument(argument)
    driver = webdriver.Chrome(service=webdriver.chrome.service.Service("/usr/bin/chromedriver"), options=options)
    try:
        yield driver
    finally:
        driver.quit()


class Chat:
    """The clients, and what they have posted."""

    def __init__(self, site: int, ingress: int) -> None:
        self.clients = [Client(f"c{number}", ROOMS[number % len(ROOMS)], site, ingress) for number in range(CLIENTS)]
        self.posted: dict[str, list[str]] = {room: [] for room in ROOMS}
        self.extra: dict[str, str] = {}
        self.is_open = True

    async def write(self, client: Client) -> None:
        number = 0
        while self.is_open:
            number += 1
            await client.post({"text": f"line {number}", **self.extra})
            self.posted[client.room].append(f"{client.name}: line {number}")
            await asyncio.sleep(0.3)

    def count(self) -> int:
        return sum(map(len, self.posted.values()))

    def check(self, shown: list[str]) -> None:
        for room, posted in self.posted.items():
            views = [client.lines for client in self.clients if client.room == room] + ([shown] if room == "lobby" else [])
            if sorted(views[0]) != sorted(posted) or any(view != views[0] for view in views):
                sys.exit(f"wrong: the clients of {room} don't all have each line once, in one order")
            for name in {line.split(":")[0] for line in posted}:
                if [line for line in views[0] if line.startswith(f"{name}:")] != [line for line in posted if line.startswith(f"{name}:")]:
                    sys.exit(f"wrong: the lines of {name} have changed their order")


def disturb(nodes: CoreNodes, chat: Chat, options: argparse.Namespace, say: Callable[[str], None]) -> None:
    def continues(what: str) -> None:
        before = chat.count()
        say(what)
        until(f"the chat continues: {what}", lambda: chat.count() > before + 3 * WRITERS)
        print(f"{what}: {chat.count()} lines so far", flush=True)

    continues(MARKUP)
    nodes.stop(4, by=signal.SIGKILL)
    continues("an edge is killed")
    start_edge(nodes, 4, options.chat)
    nodes.stop(1, by=signal.SIGKILL)
    continues("a core is killed")
    nodes.start(1)

    try:
        partition(nodes.folder, "split", "core-2,edge-5", "/", "core-1,core-3,edge-4,edge-6")
        continues("the network is split")
    finally:
        partition(nodes.folder, "heal")
    continues("the network is healed")

    for edge in EDGES:
        nodes.stop(edge)
        start_edge(nodes, edge, options.updated)
        continues(f"edge {edge} is updated")
        chat.extra = {"mood": "glad"}


async def run(nodes: CoreNodes, driver: Any, options: argparse.Namespace) -> None:
    sites, ingresses = add_edges(nodes)
    nodes.start(1, 2, 3)
    for edge in EDGES:
        start_edge(nodes, edge, options.chat)
    site, ingress = free_ports(2)
    await balance(site, sites)
    await balance(ingress, ingresses)

    def texts(selector: str) -> list[str]:
        return list(driver.execute_script("return [...document.querySelectorAll(arguments[0])].map(item => item.textContent)", selector))

    def say(text: str) -> None:
        driver.find_element("id", "text").send_keys(text + "\n")
        chat.posted["lobby"].append(f"ada: {text}")

    async def wait(what: str, condition: Callable[[], bool]) -> None:
        await asyncio.to_thread(until, what, condition)

    chat = Chat(site, ingress)
    followers = [asyncio.create_task(client.follow()) for client in chat.clients]
    await asyncio.to_thread(driver.get, f"http://127.0.0.1:{site}/?name=ada&port={ingress}")
    await wait("all clients follow", lambda: all(client.connections for client in chat.clients))
    await wait("the page lists everybody", lambda: len(texts("#people")[0].split(", ")) == CLIENTS // len(ROOMS) + 1)

    async with asyncio.TaskGroup() as writers:
        for client in chat.clients[:WRITERS]:
            writers.create_task(chat.write(client))
        await asyncio.to_thread(disturb, nodes, chat, options, say)
        chat.is_open = False

    await wait("all clients have all lines", lambda: all(len(client.lines) >= len(chat.posted[client.room]) for client in chat.clients))
    await wait("the page has all lines", lambda: len(texts("#lines li")) >= len(chat.posted["lobby"]))
    await wait("the page lists everybody again", lambda: len(texts("#people")[0].split(", ")) == CLIENTS // len(ROOMS) + 1)
    chat.check(texts("#lines li"))
    if texts("#lines li *") or not all(client.moods for client in chat.clients):
        sys.exit("wrong: markup became elements, or the new field didn't reach every client")

    for follower in followers:
        follower.cancel()
    connections = sum(client.connections for client in chat.clients)
    print(f"right: {chat.count()} lines reached {CLIENTS} clients and the browser once and in order, over {connections} connections")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", required=True, help="the command tiebeam")
    parser.add_argument("--chat", required=True, help="the example chat")
    parser.add_argument("--updated", required=True, help="the example chat_updated")
    parser.add_argument("--keep", type=Path, help="a new folder in which the nodes' files and logs stay")
    options = parser.parse_args()
    with core_nodes(options.binary, dict.fromkeys((1, 2, 3), ""), (1, 2, 3), options.keep) as nodes, browser() as driver:
        asyncio.run(run(nodes, driver, options))


if __name__ == "__main__":
    main()
