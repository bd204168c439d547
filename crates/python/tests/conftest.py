"""The fixture `node`: one real node for all tests. TIEBEAM_BINARY names the command."""

import contextlib
import json
import os
import re
import subprocess
import sys
import time
from pathlib import Path

import pytest

TESTS = Path(__file__).parent
SOURCES = TESTS.parent / "src"
sys.path.insert(0, str(SOURCES))


def wait_until(what, condition, seconds=90):
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        assert time.monotonic() < deadline, f"waited in vain for {what}"
        time.sleep(0.02)
    return result


class Program:
    """A program that connects by itself."""

    def __init__(self, command, environment, log):
        self.log = log
        with log.open("w") as output:
            self.process = subprocess.Popen(command, env=environment, stdout=output, stderr=output, cwd=TESTS)

    def output(self):
        return self.log.read_text()

    def wait_until_accepted(self, times=1):
        def is_accepted():
            assert self.process.poll() is None, self.output()
            return self.output().count("serving the kinds") >= times

        wait_until("the program to be accepted", is_accepted)


class Node:
    def __init__(self, directory):
        self.directory = directory
        self.binary = os.environ["TIEBEAM_BINARY"]
        self.programs = 0
        # Deployments find this Python on the node's path.
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("TIEBEAM_")}
        self.environment["PATH"] = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        self.environment["XDG_CONFIG_HOME"] = str(directory / "config")

        with (directory / "dev.log").open("w") as log:
            command = [self.binary, "dev", "--cores", "1", "--edges", "0", "--free-ports", "--dir", directory / "dev"]
            self.process = subprocess.Popen(command, env=self.environment, stdout=log, stderr=log)

    def wait_until_ready(self):
        def find_url():
            assert self.process.poll() is None, (self.directory / "dev.log").read_text()
            status = subprocess.run([self.binary, "dev", "status", "--dir", self.directory / "dev"], capture_output=True, text=True)
            return re.search(r"running .*(http://[0-9.:]+)", status.stdout)

        self.url = wait_until("the node's address", find_url)[1]
        self.environment["TIEBEAM_NODE"] = self.url
        wait_until("the node", lambda: self.try_run("workflow", "list").returncode == 0)

    def try_run(self, *arguments, input=None):
        return subprocess.run([self.binary, *map(str, arguments)], env=self.environment, input=input, capture_output=True, text=True)

    def run(self, *arguments, input=None):
        """Run the command against the node, and return its output."""
        done = self.try_run(*arguments, input=input)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def json(self, *arguments):
        return [json.loads(line) for line in self.run(*arguments, "--output", "json").splitlines()]

    def dev(self, *arguments):
        return self.run("dev", *arguments, "--dir", self.directory / "dev")

    def start(self, *arguments, **variables):
        self.programs += 1
        environment = {**self.environment, "PYTHONPATH": str(SOURCES), **variables}
        return Program([sys.executable, *arguments], environment, self.directory / f"program-{self.programs}.log")

    @contextlib.contextmanager
    def connect(self, file, **variables):
        """Run a program of the tests' folder, and wait until the node has accepted it."""
        program = self.start(file, **variables)
        try:
            program.wait_until_accepted()
            yield program
        finally:
            program.process.kill()
            program.process.wait()

    def stop(self):
        self.process.terminate()
        self.process.wait()


@pytest.fixture(scope="session")
def node(tmp_path_factory):
    node = Node(tmp_path_factory.mktemp("node"))
    try:
        node.wait_until_ready()
        yield node
    finally:
        node.stop()
