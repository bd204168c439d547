"""Both clients against a real node and a program in Python: actors and workflows in code."""

import uuid
from itertools import islice

import pytest
from client_app import Account, Claim, Credited, client_refund
from test_client_support import connect_fixture  # noqa: F401

from tiebeam.client import Notice
from tiebeam.errors import Refused, RequestError


@pytest.fixture(scope="module")
def program(node):
    with node.connect("client_app.py"):
        yield


@pytest.fixture
def client(connect, node, program):
    return connect(node.url)


@pytest.fixture
def key():
    return f"../ü ?#%/{uuid.uuid4().hex}"


def test_call_returns_the_reply_or_the_refusal(client, key):
    assert client.actor(Account, key).credit(cents=5) == 5
    assert client.actor("client-account", key).credit(cents=2) == 7

    with pytest.raises(Refused) as error:
        client.actor(Account, key).credit(cents=-1)
    assert error.value.error == "negative"


def test_calls_with_one_idempotency_key_count_once(client, key):
    account = client.actor(Account, key, idempotency_key="gift ü")
    assert [account.credit(cents=5), account.credit(cents=5)] == [5, 5]

    with pytest.raises(RequestError) as error:
        account.credit(cents=6)
    assert error.value.status == 422


def test_follower_gets_events_and_notices_and_continues_after_a_position(client, key):
    account = client.actor(Account, key)
    account.credit(cents=1)

    with client.follow(Account, key) as follower:
        account.credit(cents=2)
        second = next(follower)
        assert (second.number, second.value) == (2, Credited(2))

        account.announce(text="hello")
        assert next(follower) == Notice("hello")

    account.credit(cents=3)
    with client.follow(Account, key, after=second.position) as follower:
        assert next(follower).value == Credited(3)
    with client.follow("client-account", key, last=2) as follower:
        assert [event.value for event in islice(follower, 2)] == [{"cents": 2}, {"cents": 3}]


def test_workflow_is_followed_asked_signalled_and_awaited(client, key):
    handle = client.start(client_refund, Claim("ada", 500), id=key)
    follower = handle.follow(str)

    assert next(follower).value == "waiting"
    assert handle.answer("claim", Claim) == Claim("ada", 500)

    handle.signal("approve", 300, idempotency_key="approval")
    assert [event.value for event in follower] == ["approved"]
    assert client.workflow(client_refund, key).result() == Claim("ada", 300)

    # A repetition succeeds although the instance has ended.
    handle.signal("approve", 300, idempotency_key="approval")
    assert handle.status() == "completed"
