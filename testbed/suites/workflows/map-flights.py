#!/usr/bin/env python3
"""Adds up the flights of the demo with a distributed map and workers in Python, while cores are killed.

    testbed/suites/workflows/map-flights.py target/release/tiebeam [--flights 336776] [--copies 1 10] [--kills 3] [--gzip]
    testbed/suites/workflows/map-flights.py target/release/tiebeam --flights 1000000 --copies 1 --wide --cores 1 --kills 1

Each number of copies makes one file, and gets a new cluster. The totals come from the files of the map's ResultWriter.
Exits with 1 unless they equal those of the input. Prints the time, and the highest memory of any core.

With --wide, each row has 1,000 bytes, and the script also checks that the journal of the instance does not grow.
"""

import argparse
import collections
import contextlib
import csv
import gzip
import http.server
import itertools
import json
import random
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

from harness.core_nodes import CoreNodes, core_nodes
from harness.endpoint import Endpoint, until_success
from harness.paths import ROOT
from harness.report import Report
from harness.waiting import follow, until

FLIGHTS = ROOT / "crates/node/tiebeam-demo/data/flights.csv.zst"
WIDE_ROW_BYTES = 1000
# A checkpoint has at most a page, the running batches, a file of results that is being written, and the next one.
COMPACTED_BYTES_MAX = 4 << 20
WORKERS = 4
ARN = "arn:aws:states:local:000000000000:"
ACTIVITY = f"{ARN}activity:add"
EXECUTION = f"{ARN}execution:flights:all"
# A task is lost if its core dies between taking it and passing it on, so it needs a timeout.
TASK = {"Type": "Task", "Resource": ACTIVITY, "TimeoutSeconds": 20, "Retry": [{"ErrorEquals": ["States.Timeout"]}], "End": True}
MAP = {
    "Type": "Map",
    "ItemReader": {
        "Resource": "arn:aws:states:::s3:getObject",
        "Parameters": {"Bucket": "files", "Key": "flights.csv"},
        "ReaderConfig": {"InputType": "CSV", "CSVHeaderLocation": "FIRST_ROW"},
    },
    "ItemBatcher": {"MaxItemsPerBatch": 500},
    "MaxConcurrency": WORKERS,
    "ItemProcessor": {"ProcessorConfig": {"Mode": "DISTRIBUTED", "ExecutionType": "STANDARD"}, "StartAt": "Add", "States": {"Add": TASK}},
    "ResultWriter": {
        "Resource": "arn:aws:states:::s3:putObject",
        "Parameters": {"Bucket": "files", "Prefix": "totals"},
        "WriterConfig": {"Transformation": "COMPACT", "OutputType": "JSON"},
    },
    "End": True,
}
# The workers get only the columns that they add up. The results repeat those, so that they fill many files.
WIDE_MAP = {
    **MAP,
    "ItemSelector": {f"{column}.$": f"$$.Map.Item.Value.{column}" for column in ("carrier", "distance", "dep_delay")},
    "ResultWriter": {"Resource": "arn:aws:states:::s3:putObject", "Parameters": {"Bucket": "files", "Prefix": "totals"}},
}


def add_up(flights: Iterable[Mapping[str, str]]) -> collections.Counter[str]:
    totals: collections.Counter[str] = collections.Counter()
    for flight in flights:
        totals["flights"] += 1
        totals["miles"] += int(flight["distance"])
        totals[f"flights of {flight['carrier']}"] += 1
        if flight["dep_delay"] not in ("", "NA"):
            totals["minutes of delay"] += int(float(flight["dep_delay"]))
    return totals


@contextlib.contextmanager
def bucket(objects: dict[str, bytes]) -> Iterator[str]:
    """Serves the ranges and takes the uploads of the bucket `files`, and yields its endpoint."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            whole = objects[self.path.removeprefix("/files/")]
            first, last = map(int, self.headers["Range"].removeprefix("bytes=").split("-"))
            body = whole[first : last + 1]
            self.send_response(206)
            self.send_header("Content-Range", f"bytes {first}-{first + len(body) - 1}/{len(whole)}")
            self.send_body(body)

        def do_PUT(self) -> None:
            length = int(self.headers["Content-Length"])
            body = self.rfile.read(length)
            if len(body) == length:
                objects[self.path.removeprefix("/files/")] = body
                self.send_response(200)
                self.send_body(b"")

        def send_body(self, body: bytes) -> None:
            self.send_header("ETag", '"1"')
            self.send_header("Last-Modified", "Thu, 01 Jan 2026 00:00:00 GMT")
            self.send_header("Content-Length", str(len(body)))
            with contextlib.suppress(ConnectionError):
                self.end_headers()
                self.wfile.write(body)

        def log_message(self, *_arguments: Any, **_named: Any) -> None:
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


class MapRun:
    """One execution with its workers."""

    def __init__(self, nodes: CoreNodes) -> None:
        self.nodes = nodes
        self.has_ended = False
        # The number of flights in each batch that a worker has added up.
        self.batches: list[int] = []
        self.memory_mib = 0.0
        # The size of the journal after each compaction that was seen.
        self.journal_sizes: list[int] = []

    def ask(self, action: str, **request: str) -> tuple[int, Any]:
        headers = {"X-Amz-Target": f"AWSStepFunctions.{action}", "Content-Type": "application/x-amz-json-1.0"}
        core = random.choice(self.nodes.serving or list(self.nodes.ports))
        return Endpoint(self.nodes.address(core), headers, timeout_s=70).ask("POST", "/", request)

    def call(self, action: str, **request: str) -> Any:
        return until_success(action, lambda: self.ask(action, **request))

    def start(self, endpoint: str, state: Mapping[str, object]) -> None:
        bindings = self.nodes.folder / "bindings.toml"
        bindings.write_text(
            f'[bindings.s3]\nto.storage.endpoint = "{endpoint}"\nconnection = "files"\n'
            '[connections.files]\nauth.access_key = { id = "test", secret = "tiebeam/secrets/s3" }\n'
        )
        self.nodes.run("config", "set", "tiebeam/secrets/s3", "test")
        self.nodes.run("workflow", "bind", str(bindings))
        self.call("CreateActivity", name="add")
        definition = json.dumps({"StartAt": "Flights", "States": {"Flights": state}})
        self.call("CreateStateMachine", name="flights", definition=definition, roleArn="arn:aws:iam::000000000000:role/any")
        self.call("StartExecution", stateMachineArn=f"{ARN}stateMachine:flights", name="all")
        for _ in range(WORKERS):
            threading.Thread(target=self.work, daemon=True).start()

    def work(self) -> None:
        while not self.has_ended:
            status, task = self.ask("GetActivityTask", activityArn=ACTIVITY)
            if status != 200 or not task.get("taskToken"):
                time.sleep(0.1)
                continue
            totals = add_up(json.loads(task["input"])["Items"])
            report = {"taskToken": task["taskToken"], "output": json.dumps(totals)}
            while self.ask("SendTaskSuccess", **report)[0] not in (200, 400) and not self.has_ended:
                time.sleep(0.1)
            self.batches.append(totals["flights"])

    def watch_journal(self) -> None:
        while not self.has_ended:
            status, instance = self.nodes.ask(1, "GET", "/api/workflows/flights:all")
            size = int(instance.get("attributes", {}).get("tiebeam.compacted-bytes", 0)) if status == 200 else 0
            if size and self.journal_sizes[-1:] != [size]:
                self.journal_sizes.append(size)
            time.sleep(0.25)

    def measure_memory(self) -> None:
        for process in self.nodes.processes.values():
            status = Path(f"/proc/{process.pid}/status").read_text()
            self.memory_mib = max(self.memory_mib, int(status.split("VmHWM:")[1].split()[0]) / 1024)

    def kill_evenly(self, flights: int, kills: int) -> None:
        """Kills the cores in turn, so that as many kills as cores include the one that runs the map."""
        for kill in range(kills):
            follow("the workers get flights", lambda: sum(self.batches), flights * (kill + 1) // (kills + 1))
            core = 1 + kill % len(self.nodes.ports)
            self.measure_memory()
            self.nodes.stop(core, by=signal.SIGKILL)
            self.nodes.start(core)
        follow("the workers get all flights", lambda: sum(self.batches), flights)

    def output(self) -> Any:
        until("the map ends", lambda: self.call("DescribeExecution", executionArn=EXECUTION)["status"] != "RUNNING")
        self.has_ended = True
        self.measure_memory()
        ended = self.call("DescribeExecution", executionArn=EXECUTION)
        if ended["status"] != "SUCCEEDED":
            sys.exit(f"wrong: {ended}")
        return json.loads(ended["output"])


def check_journal(sizes: list[int]) -> None:
    """The size rises and falls with the unwritten results. Late in the run, it must still fall to an early size."""
    third = len(sizes) // 3
    if third < 3:
        sys.exit(f"wrong: {len(sizes)} compactions are too few to judge the journal; take more flights")
    early = sizes[:third]
    late = sizes[-third:]
    if min(late) > max(early) or max(sizes) > COMPACTED_BYTES_MAX:
        sys.exit(f"wrong: the journal grows; after its compactions it had {sizes} bytes")
    print(f"right: {len(sizes)} compactions left {min(early):,} to {max(early):,} bytes early, and {min(late):,} to {max(late):,} late")


def measure(options: argparse.Namespace, file: bytes, expected: Mapping[str, int]) -> tuple[float, float]:
    """Checks the totals of one file, and returns the seconds and the MiB that the map took."""
    objects = {"flights.csv": file}
    cores = range(1, options.cores + 1)
    with bucket(objects) as endpoint, core_nodes(options.program, dict.fromkeys(cores, ""), cores) as nodes:
        nodes.start(*cores)
        run = MapRun(nodes)
        run.start(endpoint, WIDE_MAP if options.wide else MAP)
        if options.wide:
            threading.Thread(target=run.watch_journal, daemon=True).start()
        began = time.monotonic()
        run.kill_evenly(expected["flights"], options.kills)
        output = run.output()
        seconds = time.monotonic() - began
        counted = run.call("DescribeMapRun", mapRunArn=output["MapRunArn"])["itemCounts"]["succeeded"]
    totals: collections.Counter[str] = collections.Counter()
    for listed in json.loads(objects[output["ResultWriterDetails"]["Key"]])["ResultFiles"]["SUCCEEDED"]:
        for batch in json.loads(objects[listed["Key"]]):
            totals.update(json.loads(batch["Output"]) if options.wide else batch)
    if dict(totals) != expected or counted != expected["flights"]:
        sys.exit(f"wrong: the map counts {counted} items and has the totals {totals}, but the file has {expected}")
    print(f"right: {totals['flights']:,} flights and {totals['miles']:,} miles in {len(file):,} bytes, with {options.kills} kills")
    if options.wide:
        check_journal(run.journal_sizes)
    return seconds, run.memory_mib


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program")
    parser.add_argument("--flights", type=int, help="take this many flights, and begin again after the last")
    parser.add_argument("--copies", type=int, nargs="+", default=[1, 10])
    parser.add_argument("--kills", type=int, default=3)
    parser.add_argument("--gzip", action="store_true")
    parser.add_argument("--cores", type=int, default=3)
    parser.add_argument("--wide", action="store_true")
    options = parser.parse_args()
    text = subprocess.run(["zstd", "-dc", str(FLIGHTS)], check=True, capture_output=True, text=True).stdout
    header, *rows = text.splitlines(keepends=True)
    rows = list(itertools.islice(itertools.cycle(rows), options.flights or len(rows)))
    totals = add_up(csv.DictReader([header, *rows]))
    if options.wide:
        header = f"remark,{header}"
        rows = [f",{row}".rjust(WIDE_ROW_BYTES, "x") for row in rows]
    report = Report()
    first: tuple[float, float] | None = None
    for copies in options.copies:
        file = header.encode() + "".join(rows).encode() * copies
        expected = {name: total * copies for name, total in totals.items()}
        seconds, memory_mib = measure(options, gzip.compress(file, 1) if options.gzip else file, expected)
        report.add("time", seconds, "s")
        report.add("highest memory of a core", memory_mib, "MiB")
        if first:
            report.add_speed("time, compared with the first file", seconds / first[0], "times", 1.1 * copies / options.copies[0])
            report.add("memory, compared with the first file", memory_mib / first[1], "times", 1.25)
        first = first or (seconds, memory_mib)


if __name__ == "__main__":
    main()
