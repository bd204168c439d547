"""Both clients against a real node: keys, topics, queues and definitions."""

import json
import uuid
from dataclasses import dataclass
from datetime import timedelta

import pytest
from test_client_support import connect_fixture, dead_url_fixture  # noqa: F401

from tiebeam._workflow import Workflow
from tiebeam.client import Conflict, Entry, Record, RecordPosition, _keys
from tiebeam.errors import RequestError, WorkflowFailed

ODD_TEXTS = ["..", "a/../b", "/a//b/", " ü ?#%2F+&"]


@dataclass
class Order:
    fruit: str


@pytest.fixture
def client(connect, node, dead_url):
    return connect([dead_url, node.url])


@pytest.fixture
def name():
    return f"client-{uuid.uuid4().hex[:12]}"


@pytest.fixture
def queue(client, node, name):
    node.run("topic", "create", name, "--partitions", "1")
    node.run("queue", "create", name, "work")
    return client.queue(name, "work")


@pytest.fixture
def deploy(node, name, tmp_path):
    def deploy(state):
        file = tmp_path / "definition.json"
        file.write_text(json.dumps({"StartAt": "Only", "States": {"Only": state}}))
        node.run("workflow", "deploy", str(file), "--name", name)
        return Workflow.definition(name, result=Order)

    return deploy


def test_key_keeps_bytes_text_and_json(client, name):
    for value, stored in [(b"\xff\x00", b"\xff\x00"), ("ü", "ü".encode()), ("", b"")]:
        revision = client.keys.put(name, value)
        assert client.keys.get(name) == Entry(name, stored, revision)

    client.keys.put(name, Order("pear"))
    assert client.keys.get(name).json(Order) == Order("pear")

    client.keys.delete(name)
    client.keys.delete(name)
    assert client.keys.get(name) is None


def test_key_changes_only_at_its_revision(client, name):
    first = client.keys.put(name, "a", revision=0)
    second = client.keys.put(name, "b", revision=first)

    with pytest.raises(Conflict):
        client.keys.put(name, "c", revision=0)
    with pytest.raises(Conflict):
        client.keys.delete(name, revision=first)
    client.keys.delete(name, revision=second)


def test_odd_keys_are_listed_in_pages(client, name, monkeypatch):
    monkeypatch.setattr(_keys, "_PAGE_KEYS_MAX", 1)
    keys = sorted(f"{name}/{text}" for text in ODD_TEXTS)
    for key in keys:
        client.keys.put(key, key)

    assert [(entry.key, entry.text) for entry in client.keys.list(f"{name}/")] == [(key, key) for key in keys]
    assert [entry.key for entry in client.keys.list(f"{name}/", after=keys[0], limit=2)] == keys[1:3]


def test_published_records_arrive_as_jobs(client, queue, name):
    for _ in range(2):
        position = client.publish(name, Order("pear"), "ada", headers={"via": b"\xff"}, idempotency_key=' "ü" ')
        assert position == RecordPosition(0, 0)
    assert client.publish_many(name, [b"\xff", Record("text", key="bob")]) == [RecordPosition(0, 1), RecordPosition(0, 2)]

    order, binary, text = queue.take(10, wait=5, lease=timedelta(minutes=1))
    assert (order.json(Order), order.key, order.headers["via"], order.lease) == (Order("pear"), b"ada", b"\xff", 60)
    assert (binary.value, binary.key) == (b"\xff", None)
    assert (text.text, text.key) == ("text", b"bob")

    queue.acknowledge(order, binary, text)
    queue.acknowledge(order, binary, text)
    assert queue.take(wait=0.02) == []


def test_job_is_extended_postponed_released_and_rejected(client, node, queue, name):
    client.publish(name, "cat.png")

    [first] = queue.take(wait=5)
    queue.extend(first, lease=60)
    queue.postpone(first, delay=0)
    [second] = queue.take(wait=5)
    queue.release(second, error="busy")
    [third] = queue.take(wait=5)
    assert [job.deliveries for job in (first, second, third)] == [1, 1, 2]
    assert first.idempotency_key == third.idempotency_key != ""

    with pytest.raises(Conflict, match=first.receipt):
        queue.acknowledge(first)
    queue.reject(third, error="not an image\n" * 10_000)
    assert queue.take() == []


def test_missing_topic_is_reported(client, name):
    with pytest.raises(RequestError, match=name) as error:
        client.publish(name, "pear")
    assert error.value.status == 404


def test_definition_runs_once_for_each_id(client, deploy, name):
    echo = deploy({"Type": "Pass", "End": True})
    assert client.run(echo, Order("pear")) == Order("pear")
    assert client.run(Workflow.definition(name, result=dict)) == {}

    for id in [name + text for text in ODD_TEXTS]:
        assert client.run(echo, Order("first"), id=id) == Order("first")
        assert client.start(echo, Order("second"), id=id).result() == Order("first")


def test_waiting_definition_is_cancelled(client, deploy):
    handle = client.start(deploy({"Type": "Wait", "Seconds": 3600, "End": True}))
    handle.signal("unread", 1)
    assert handle.status() == "running"
    assert handle.answer("progress") is None
    with pytest.raises(TimeoutError):
        handle.result(timeout=0.05)

    follower = handle.follow()
    handle.cancel("a mistake & more")
    assert list(follower) == []

    with pytest.raises(WorkflowFailed, match="a mistake & more") as error:
        handle.result()
    assert error.value.status == "cancelled"
    with pytest.raises(Conflict):
        handle.cancel()


def test_unknown_instance_is_reported(client, name):
    handle = client.workflow(Workflow.code("refund", result=int), name)
    for operation in [handle.result, handle.status, handle.follow, handle.cancel, lambda: handle.answer("a"), lambda: handle.signal("a")]:
        with pytest.raises(RequestError) as error:
            operation()
        assert error.value.status == 404
