#!/usr/bin/env python3
"""Measures the ingress: its memory with large bodies and many WebSockets, and its rate beside nginx.

    testbed/suites/services/service-proxy.py [--bin target/release/tiebeam] [--parts bodies websockets stalled rate]

Of two cores, one runs the instances. So Raft needs the connection that carries the streams. The part `rate` needs wrk and nginx.
"""

import argparse
import contextlib
import http.client
import itertools
import json
import os
import re
import resource
import shutil
import socket
import statistics
import subprocess
import sys
import time
import zlib
from collections.abc import Iterator
from pathlib import Path

from service_streams import BLOCK

from harness.core_nodes import CoreNodes, core_nodes
from harness.endpoint import Endpoint
from harness.ports import free_address, free_ports
from harness.report import Report
from harness.waiting import until

ENTRY = 1
HOST = 2
NAMES = {ENTRY: "entry node", HOST: "instance's node"}
STREAMS = Path(__file__).resolve().with_name("service_streams.py")
TIMEOUT_S = 120
BODY_MEMORY_MB_MAX = 32
# The rates, as shares of that of nginx.
TARGETS = {"on the instance's node": 1.0, "through another node": 0.6}

NGINX = """#!/bin/sh
echo "daemon off; master_process off; pid $0.$PORT.pid; events {} http { access_log off; keepalive_requests 1000000; ${UPSTREAM:-}
    server { listen 127.0.0.1:$PORT; location / { ${ANSWER:-return 200 hello;} } } }" > "$0.$PORT.conf"
PATH=$PATH:/usr/sbin exec nginx -e stderr -c "$0.$PORT.conf"
"""


class Bench:
    def __init__(self, cores: CoreNodes, report: Report) -> None:
        self.cores = cores
        self.folder = cores.folder
        self.report = report
        self.listeners = {node: free_address() for node in NAMES}
        for node, address in self.listeners.items():
            cores.configure(node, f'[services]\nlisten = "{address}"\n')
        cores.configure(HOST, f'on_core = true\nallow_programs = ["{sys.executable} {STREAMS}", "{self.folder}/nginx"]\n')
        cores.start(*NAMES)

    def deploy(self, name: str, *command: str) -> None:
        file = self.folder / f"{name}.toml"
        program = f'[program]\ncommand = {json.dumps(command)}\nprotocol = "http"\n'
        file.write_text(f'name = "{name}"\n{program}[expose]\npaths = ["/{name}"]\npublic = true\n')
        self.cores.run("deploy", "apply", str(file))
        until(f"{name} answers", lambda: all(Endpoint(address).send("GET", f"/{name}")[0] == 200 for address in self.listeners.values()))

    @contextlib.contextmanager
    def memory(self, what: str, target: float | None = None) -> Iterator[None]:
        """Reports by how much the peak of each node's resident memory exceeds its value at the beginning."""
        processes = {node: Path(f"/proc/{self.cores.processes[node].pid}") for node in (ENTRY, HOST)}
        for process in processes.values():
            (process / "clear_refs").write_text("5")
        before = {node: peak_mb(process) for node, process in processes.items()}
        yield
        for node, process in processes.items():
            self.report.add(f"{what}: {NAMES[node]}", peak_mb(process) - before[node], "MB more", target)

    def connect(self) -> http.client.HTTPConnection:
        return http.client.HTTPConnection(self.listeners[ENTRY], timeout=TIMEOUT_S)

    def download(self, blocks: int) -> http.client.HTTPResponse:
        connection = self.connect()
        connection.request("GET", "/streams", headers={"Blocks": str(blocks)})
        answer = connection.getresponse()
        assert answer.status == 200, answer.read()
        return answer

    def bodies(self, megabytes: int) -> None:
        expected = 0
        for _ in range(megabytes):
            expected = zlib.crc32(BLOCK, expected)
        with self.memory(f"{megabytes} MB up and down", BODY_MEMORY_MB_MAX):
            began = time.monotonic()
            connection = self.connect()
            connection.request("PUT", "/streams", itertools.repeat(BLOCK, megabytes), {"Content-Length": str(megabytes * len(BLOCK))})
            assert int(connection.getresponse().read()) == expected, "the upload was changed"
            self.report.add("upload", megabytes / (time.monotonic() - began), "MB/s")

            answer = self.download(megabytes)
            # Without back-pressure, the nodes would fill their memory now.
            time.sleep(3)
            began = time.monotonic()
            for _ in range(megabytes):
                assert answer.read(len(BLOCK)) == BLOCK, "the download was changed"
            self.report.add("download", megabytes / (time.monotonic() - began), "MB/s")

    def open_websocket(self) -> socket.socket:
        connection = self.connect()
        handshake = {
            "Connection": "Upgrade",
            "Upgrade": "websocket",
            "Sec-WebSocket-Version": "13",
            "Sec-WebSocket-Key": "dGhlIHNhbXBsZSBub25jZQ==",
        }
        connection.request("GET", "/streams", headers=handshake)
        opened: socket.socket = connection.sock
        with connection.getresponse() as answer:
            assert answer.getheader("Sec-WebSocket-Accept") == "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=", answer.read()
        return opened

    def websockets(self, count: int) -> None:
        with self.memory(f"{count} WebSockets"), contextlib.ExitStack() as stack:
            sockets = [stack.enter_context(self.open_websocket()) for _ in range(count)]
            began = time.monotonic()
            for number, opened in enumerate(sockets):
                opened.sendall(b"\x81\x88\0\0\0\0%08d" % number)
            for number, opened in enumerate(sockets):
                with opened.makefile("rb") as echoed:
                    assert echoed.read(10) == b"\x81\x08%08d" % number
            self.report.add("one echo on each WebSocket", time.monotonic() - began, "s")
            self.other_work()

    def stalled(self, count: int) -> None:
        with self.memory(f"{count} stalled downloads"), contextlib.ExitStack() as stack:
            for _ in range(count):
                stack.enter_context(self.download(1000))
            time.sleep(5)
            self.other_work()

    def other_work(self) -> None:
        """Times requests that use the same connection between the nodes."""
        began = time.monotonic()
        self.cores.http(HOST).fetch("PUT", "/api/kv/probe", b"1")
        self.report.add("meanwhile, writing a key", (time.monotonic() - began) * 1000, "ms")
        began = time.monotonic()
        assert self.download(1).read() == BLOCK
        self.report.add("meanwhile, downloading 1 MB", (time.monotonic() - began) * 1000, "ms")

    @contextlib.contextmanager
    def nginx(self, **settings: str) -> Iterator[str]:
        [port] = free_ports(1)
        with subprocess.Popen([self.folder / "nginx"], env={**os.environ, **settings, "PORT": str(port)}) as process:
            try:
                until("nginx runs", (self.folder / f"nginx.{port}.pid").exists)
                yield f"127.0.0.1:{port}"
            finally:
                process.terminate()

    def rate(self) -> None:
        script = self.folder / "nginx"
        script.write_text(NGINX)
        script.chmod(0o755)
        self.deploy("hello", str(script))
        forward = 'proxy_pass http://origin; proxy_http_version 1.1; proxy_set_header Connection "";'
        with self.nginx() as origin, self.nginx(UPSTREAM=f"upstream origin {{ server {origin}; keepalive 64; }}", ANSWER=forward) as proxy:
            rounds = [[requests_per_second(address) for address in (proxy, self.listeners[HOST], self.listeners[ENTRY])] for _ in range(3)]
        theirs, *ours = (statistics.median(rates) for rates in zip(*rounds, strict=True))
        self.report.add("nginx as a proxy", theirs, "requests/s")
        for (where, target), rate in zip(TARGETS.items(), ours, strict=True):
            is_missed = rate / theirs < target
            self.report.missed |= is_missed
            self.report.add(where, rate, f"requests/s {rate / theirs:.2f} of nginx, target {target}{': MISSED' if is_missed else ''}")


def peak_mb(process: Path) -> float:
    return int(re.findall(r"VmHWM:\s+(\d+)", (process / "status").read_text())[0]) * 1024 / 1e6


def requests_per_second(address: str) -> float:
    output = subprocess.check_output(["wrk", "-t1", "-c64", "-d5s", f"http://{address}/hello"], text=True)
    assert not re.search("Non-2xx|Socket errors", output), output
    return float(re.findall(r"Requests/sec:\s+(\S+)", output)[0])


def main() -> None:
    parts = ["bodies", "websockets", "stalled", "rate"]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--bin", default="target/release/tiebeam")
    parser.add_argument("--parts", nargs="+", choices=parts, default=parts)
    parser.add_argument("--megabytes", type=int, default=1000)
    parser.add_argument("--websockets", type=int, default=5000)
    parser.add_argument("--stalled", type=int, default=100)
    arguments = parser.parse_args()
    if "rate" in arguments.parts and not all(shutil.which(tool, path=f"{os.environ['PATH']}:/usr/sbin") for tool in ("wrk", "nginx")):
        sys.exit("error: wrk or nginx is missing; hint: apt-get install wrk nginx")
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    report = Report()
    # Each part has new nodes, so that it can't use memory that an earlier one has left.
    for part in arguments.parts:
        with core_nodes(arguments.bin, dict.fromkeys(NAMES, ""), NAMES) as cores:
            bench = Bench(cores, report)
            bench.deploy("streams", sys.executable, str(STREAMS))
            match part:
                case "bodies":
                    bench.bodies(arguments.megabytes)
                case "websockets":
                    bench.websockets(arguments.websockets)
                case "stalled":
                    bench.stalled(arguments.stalled)
                case "rate":
                    bench.rate()
    sys.exit(report.missed)


if __name__ == "__main__":
    main()
