"""Programs on a real node: those that connect by themselves, and deployments."""

import contextlib
import json
import os
import shutil
import signal
import socket
import urllib.error
import urllib.request

import pytest
from conftest import SOURCES, TESTS, Node, wait_until
from faulty_app import Counter, buggy, deadly, deadly_with_open_connection, quick, two_steps, waits

import tiebeam

OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """These tests restart their node."""
    node = Node(tmp_path_factory.mktemp("own-node"))
    try:
        node.wait_until_ready()
        yield node
    finally:
        node.stop()


@pytest.fixture
def client(node):
    with tiebeam.Client(node.url, timeout=60) as client:
        yield client


class Traces:
    def __init__(self, folder):
        self.folder = folder

    def attempts(self, name, count=1):
        """Wait for `count` attempts, and return the process and the number of each."""
        file = self.folder / f"{name}.attempts"
        wait_until(f"attempt {count} of {name}", lambda: file.exists() and file.read_text().count("\n") >= count)
        return [tuple(map(int, line.split())) for line in file.read_text().splitlines()]

    def open_gate(self, name):
        (self.folder / f"{name}.gate").touch()


@pytest.fixture
def traces(tmp_path):
    return Traces(tmp_path)


def get(node, path):
    with OPENER.open(node.url + path) as answer:
        return answer.read().decode()


def test_killed_program_fails_no_attempt(node, client, traces):
    with node.connect("faulty_app.py", TRACES=str(traces.folder)):
        handle = client.start(two_steps, "a")
        traces.attempts("a")
    with node.connect("faulty_app.py", TRACES=str(traces.folder), VERSION="2"):
        assert [number for _, number in traces.attempts("a", 2)] == [1, 1]
        traces.open_gate("a")
        assert handle.result(60) == ["2", "2"]


def test_stopped_program_finishes_its_step_and_another_on_the_same_node_goes_on(node, client, traces):
    with node.connect("faulty_app.py", TRACES=str(traces.folder)) as first:
        handle = client.start(two_steps, "b")
        traces.attempts("b")
        with node.connect("faulty_app.py", TRACES=str(traces.folder), VERSION="2"):
            first.process.terminate()
            wait_until("the first program to take no more work", lambda: {client.run(quick, 0) for _ in range(20)} == {"2"})
            traces.open_gate("b")
            assert first.process.wait(60) == 0
            assert handle.result(60) == ["1", "2"]
            assert len(traces.attempts("b")) == 1


def test_program_reconnects_after_its_node_was_killed(node, client):
    with node.connect("faulty_app.py") as program:
        assert client.actor(Counter, "kept").add(2) == 2
        node.dev("kill", "core-1")
        node.dev("start", "core-1")
        program.wait_until_accepted(times=2)
        assert client.actor(Counter, "kept").add(3) == 5


@pytest.mark.parametrize("place", ["turn", "async step"])
def test_work_of_a_program_that_hangs_goes_to_another(node, client, place):
    with node.connect("faulty_app.py", HANGS_IN=place, HANG_TIMEOUT="1") as hanging:
        handle = client.start(quick, 0)
        sign = ", in quick\n" if place == "turn" else "an async step blocks its event loop"
        wait_until("the report of the hang", lambda: sign in hanging.output())
        hanging.process.send_signal(signal.SIGSTOP)
        with node.connect("faulty_app.py", VERSION="2"):
            assert handle.result(60) == "2"


def test_slow_turn_makes_no_instance_stuck(node, client):
    with node.connect("faulty_app.py") as program:
        program.process.send_signal(signal.SIGSTOP)
        handle = client.start(quick, 0)
        with pytest.raises(TimeoutError):
            handle.result(2.5)
        program.process.send_signal(signal.SIGCONT)
        assert handle.result(60) == "1"


def test_signal_goes_to_the_program_that_can_read_it(node, client):
    with node.connect("faulty_app.py"):
        handle = client.start(waits)
        wait_until("the wait", lambda: handle.answer("waiting"))
        with node.connect("faulty_app.py", SIGNAL_TYPE="str"):
            handle.signal("go", "text")
            assert client.workflow(tiebeam.Workflow.code("waits"), handle.id).result(60) == "text"


def test_replay_finds_the_instances_that_new_code_would_make_stuck(node, client):
    def replay(**variables):
        program = node.start("-m", "tiebeam", "replay", "faulty_app:app", **variables)
        return program.process.wait(60), program.output()

    with node.connect("faulty_app.py"):
        handle = client.start(waits, id="unfinished")
        wait_until("the wait", lambda: handle.answer("waiting"))
        assert replay()[0] == 0
        status, output = replay(STEP_NAME="renamed")
        assert status == 1
        assert "'unfinished' of waits would get stuck: code changed: recorded version#1, code asks renamed#1" in output
        assert "the code is at faulty_app.py:" in output
        handle.signal("go", 1)
        assert handle.result(60) == 1


def test_api_and_dashboard_show_methods_and_tracebacks(node, client):
    with node.connect("faulty_app.py"):
        with pytest.raises(tiebeam.WorkflowFailed, match="is stuck: code raised LookupError"):
            client.run(buggy, id="bug")
        page = get(node, "/workflow?id=bug")
        assert "LookupError: &lt;b&gt;no such thing&lt;/b&gt;" in page and "faulty_app.py" in page
        node.run("workflow", "cancel", "bug")

        assert "Add to the count." in get(node, "/api/openapi.json")
        with pytest.raises(tiebeam.RequestError, match="a method opts in with http=True"):
            client.actor(Counter, "a").private()


@pytest.mark.parametrize("amount", ["[" * 5000 + "]" * 5000, "9" * 5000, "1e999", '"\\ud800"', "{"])
def test_arguments_that_python_could_not_parse_do_not_reach_it(node, client, amount):
    with node.connect("faulty_app.py") as program:
        body = f'{{"amount":\r\n{amount}}}'.encode()
        request = urllib.request.Request(f"{node.url}/api/durable/counter/a/add", body, {"content-type": "application/json"})
        with pytest.raises(urllib.error.HTTPError, match="400"):
            OPENER.open(request)
        assert client.actor(Counter, "a").add(0) == 0
        assert program.output().count("serving") == 1


def test_program_that_is_refused_ends_with_the_reason(node):
    program = node.start("-c", "import tiebeam; tiebeam.App().run()")
    assert program.process.wait(60) == 1
    assert "the program is refused: it has neither durable actors nor workflows" in program.output()


@contextlib.contextmanager
def deployed(node, folder, resources="", source=None):
    """Yield a function that applies a version of the application."""
    (folder / "files").mkdir()
    shutil.copy(TESTS / "faulty_app.py", folder / "files/app.py")
    if source is not None:
        (folder / "files/app.py").write_text(source)

    def apply(version):
        (folder / "tiebeam.toml").write_text(f"""
            application = "faulty"
            {resources}
            [deployments.faulty]
            files.path = "files"
            program.command = ["python3", "app.py"]
            process.code = true
            update.healthy_after = "100ms"
            secrets.PASSWORD = "tiebeam/secrets/faulty/password"
            env = {{ PYTHONPATH = "{SOURCES}", PYTHONDONTWRITEBYTECODE = "1", TRACES = "{folder}", VERSION = "{version}" }}
        """)
        node.run("apply", folder)

    node.run("config", "set", "tiebeam/secrets/faulty/password", "swordfish")
    try:
        apply(1)
        yield apply
    finally:
        node.run("deploy", "delete", "faulty")
        wait_until("the end of the deployment", lambda: "faulty" not in node.run("deploy", "list"))


def test_deployment_is_restarted_and_updated_without_repeating_a_finished_step(node, client, traces):
    with deployed(node, traces.folder) as apply:
        assert client.actor(Counter, "deployed").add(5) == 5
        wait_until("the output", lambda: "adding 5 with (secret)" in node.run("deploy", "logs", "faulty"))

        handle = client.start(two_steps, "c")
        os.kill(traces.attempts("c")[0][0], signal.SIGKILL)
        traces.attempts("c", 2)

        apply(2)
        wait_until("the old version to take no more work", lambda: {client.run(quick, 0) for _ in range(20)} == {"2"})
        traces.open_gate("c")
        assert handle.result(60) == ["1", "2"]
        assert len(traces.attempts("c")) == 2


def test_method_that_crashes_its_program_fails_in_the_end_and_others_go_on(node, client, tmp_path):
    with deployed(node, tmp_path):
        assert client.actor(Counter, "bystander").add() == 1
        with pytest.raises(tiebeam.RequestError, match="it has crashed its program, or taken more than 10s, 3 times"):
            client.actor(Counter, "poisoned").crash()
        assert [client.actor(Counter, key).add() for key in ("bystander", "poisoned")] == [2, 1]


def test_workflow_that_crashes_its_program_repeats_no_step_and_is_stuck_in_the_end(node, client, traces):
    with deployed(node, traces.folder):
        traces.open_gate("d")
        with pytest.raises(tiebeam.WorkflowFailed, match="is stuck: code has crashed or blocked its program 3 times"):
            client.run(deadly, "d", timeout=90)
        assert len(traces.attempts("d")) == 1
        assert client.run(quick, 0) == "1"


def test_finished_step_is_not_repeated_if_the_program_ends_before_its_connection(node, client, traces):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as holder, deployed(node, traces.folder):
        holder.bind(f"{traces.folder}/sockets")
        traces.open_gate("e")
        with pytest.raises(tiebeam.WorkflowFailed, match="is stuck"):
            client.run(deadly_with_open_connection, "e", timeout=90)
        assert len(traces.attempts("e")) == 1


def test_workflows_that_wait_behind_deadly_ones_are_not_blamed(node, client, traces):
    with deployed(node, traces.folder):
        deadly_ones, harmless = [], []
        for name in ("d1", "d2"):
            traces.open_gate(name)
            deadly_ones.append(client.start(deadly, name))
            harmless += [client.start(quick, 0) for _ in range(20)]

        for handle in deadly_ones:
            with pytest.raises(tiebeam.WorkflowFailed, match="is stuck"):
                handle.result(timeout=150)
        assert [handle.result(timeout=90) for handle in harmless] == ["1"] * 40


def test_routes_and_schedules_reach_the_code(node, client, tmp_path):
    resources = """
        topics.amounts.partitions = 1
        routes.to-actor = { from.topic = "amounts", to.actor = "counter/add" }
        routes.to-workflow = { from.topic = "amounts", to.workflow_code = "quick" }
        schedules.often = { every = "1s", workflow_code = "quick" }
    """
    with deployed(node, tmp_path, resources):
        client.publish("amounts", {"amount": 4}, key="routed")
        wait_until("the call", lambda: client.actor(Counter, "routed").add(0) == 4)

        def completed():
            return json.dumps(node.json("workflow", "list", "--status", "completed"))

        wait_until("both workflows", lambda: "to-workflow" in completed() and "often" in completed())
        node.run("schedule", "delete", "often")


SPEAKER = """
import os, sys, time
from tiebeam._program.dial import connect_to_parent
connection = connect_to_parent(os.environ["TIEBEAM_CODE_ADDRESS"])
connection.sendall(b'{"id":1,"reply":{"version":1,"sdk":"x","purpose":"serve","hang_timeout_ms":9000,"kinds":[],"workflows":["w"]}}\\n'
    if connection.recv(999) else b"")
connection.recv(999)
connection.sendall(b"hello, world\\n")
time.sleep(60)
"""


@pytest.mark.parametrize(
    ("source", "reason"),
    [(SPEAKER, "the program has written a malformed line: expected value at line 1"), ("", "does it call app.run()?")],
)
def test_deployment_that_breaks_the_protocol_fails_with_a_clear_reason(node, tmp_path, source, reason):
    with deployed(node, tmp_path, source=source):
        wait_until("the reason", lambda: reason in node.run("deploy", "logs", "faulty"))
