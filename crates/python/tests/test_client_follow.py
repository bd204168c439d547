"""How followers parse streams and resume them."""

import threading
from itertools import islice

import pytest
from test_client_support import DROP, STREAM_HEAD, Reply, connect_fixture, dead_url_fixture, mock_fixture, problem, stream  # noqa: F401

from tiebeam._workflow import Workflow
from tiebeam.client import Client, Event, Notice, Reset, _events
from tiebeam.client._events import EventStream
from tiebeam.errors import RequestError, Unavailable, UnfitValue

ANSWER = Workflow.code("answer", result=str)
END = "event: end\ndata: null\n\n"


@pytest.fixture(autouse=True)
def no_pauses(monkeypatch):
    monkeypatch.setattr(EventStream, "pause", lambda _: 0.0)


@pytest.mark.parametrize("line_end", ["\n", "\r\n"])
def test_updates_are_the_same_however_their_bytes_arrive(line_end):
    text = ': following\nid: 0\n\nid: 1-a\ndata: ["ü\u2028",\ndata:2]\n\n: heartbeat\n\nevent: notice\ndata: "typing"\n\n'
    text += "event: future\ndata: 1\n\nevent: reset\nid: 0\ndata: null\n\n" + END
    data = text.replace("\n", line_end).encode()

    for size in range(1, len(data) + 1):
        events = EventStream("/events", list, None, None)
        for start in range(0, len(data), size):
            events.feed(data[start : start + size])

        assert [events.take_update() for _ in range(3)] == [Event("1-a", ["ü\u2028", 2]), Notice("typing"), Reset()]
        assert events.has_ended and not events.has_update


def test_endless_event_is_refused(monkeypatch):
    monkeypatch.setattr(_events, "BODY_BYTES_MAX", 100)
    with pytest.raises(RequestError, match="longer than the limit"):
        EventStream("/events", str, None, None).feed(b"data: aaaaaaaaa\n" * 20)


def test_follower_resumes_at_another_node_after_its_last_whole_event(connect, mock):
    first = mock(stream(": following\n\nid: 4-a\ndata: 4\n\nid: 5-b\ndata: 5\n"))
    second = mock(stream(": following\n\nid: 5-b\ndata: 5\n\n", then="silence"))

    with connect([first.url, second.url]).follow("room", "lobby", last=1) as follower:
        assert list(islice(follower, 2)) == [Event("4-a", 4), Event("5-b", 5)]
    assert [request.query for request in first.requests + second.requests] == [{"last": "1"}, {"after": "4-a", "last": "1"}]


def test_follower_without_an_event_resumes_where_it_began(connect, mock):
    node = mock(Reply(STREAM_HEAD, "close"), stream(": following\nid: 7-a\n\n"), stream("id: 8-b\ndata: 8\n\n", then="silence"))

    with connect(node.url).follow("room", "lobby") as follower:
        assert len(node.requests) == 2
        assert next(follower).number == 8
    assert node.requests[-1].query == {"after": "7-a"}


def test_silent_stream_is_replaced(connect, mock, monkeypatch):
    monkeypatch.setattr(_events, "SILENCE_MAX", 0.05)
    node = mock(stream("id: 1-a\ndata: 1\n\n", then="silence"), stream("id: 2-b\ndata: 2\n\n" + END))
    assert [event.value for event in connect(node.url).workflow(ANSWER, "a").follow()] == [1, 2]


def test_stream_that_has_begun_outlasts_the_timeout(connect, mock):
    node = mock(stream("id: 1-a\ndata: 1\n\n"), DROP, problem(429, "quota", "retry-after: 3600\r\n"), stream(END))
    assert list(connect(node.url).workflow(ANSWER, "a").follow()) == [Event("1-a", 1)]


def test_first_connection_reports_its_failure(connect, mock, dead_url):
    with pytest.raises(Unavailable):
        connect(dead_url, timeout=0.05).follow("room", "lobby")
    with pytest.raises(RequestError, match="no right"):
        connect(mock(problem(403, "no right")).url).follow("room", "lobby")


def test_follower_goes_on_after_an_event_of_another_type(connect, mock):
    node = mock(stream('id: 1-a\ndata: "one"\n\nid: 2-b\ndata: 2\n\n' + END))
    follower = connect(node.url).workflow(ANSWER, "a").follow(int)

    with pytest.raises(UnfitValue):
        next(follower)
    assert list(follower) == [Event("2-b", 2)]


def test_close_ends_the_iteration_of_another_thread(mock):
    node = mock(stream("id: 1-a\ndata: 1\n\n", then="silence"))
    follower = Client(node.url).follow("room", "lobby")
    has_event = threading.Event()

    def read():
        for _ in follower:
            has_event.set()

    reader = threading.Thread(target=read, daemon=True)
    reader.start()
    assert has_event.wait(10)

    follower.close()
    reader.join(10)
    assert not reader.is_alive()
    assert len(node.requests) == 1
