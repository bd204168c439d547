"""Where the clients send requests, and which ones they send again."""

import pytest
from test_client_support import DROP, SILENCE, Reply, answer, connect_fixture, dead_url_fixture, mock_fixture, problem  # noqa: F401

from tiebeam._workflow import Workflow
from tiebeam.client import Conflict, _workflows
from tiebeam.errors import Refused, RequestError, TiebeamError, Unavailable, WorkflowFailed

REFUND = Workflow.code("refund", result=int)
NO_CONTENT = Reply(b"HTTP/1.1 204 No Content\r\n\r\n")
WEB_PAGE = Reply(b"HTTP/1.1 404 Not Found\r\ncontent-type: text/html\r\ncontent-length: 2\r\n\r\nno")


def instance(status, result="", error="", definition="refund"):
    return answer({"definition": definition, "status": status, "result": result, "error": error})


@pytest.mark.parametrize("failure", [DROP, problem(503, "no leader"), Reply(b"SSH-2.0\r\n\r\n")])
def test_call_goes_to_the_next_node_with_the_same_key_and_later_calls_stay_there(connect, mock, failure):
    first = mock(failure)
    second = mock(answer(5))
    account = connect([first.url, second.url]).actor("account", "ada")

    assert account.credit(cents=5) == 5
    assert account.credit(cents=5) == 5

    [lost] = first.requests
    [repeated, later] = second.requests
    assert (repeated.path, repeated.body) == (lost.path, lost.body)
    assert repeated.headers["Idempotency-Key"] == lost.headers["Idempotency-Key"]
    assert later.headers["Idempotency-Key"] != lost.headers["Idempotency-Key"]
    assert later.client_port == repeated.client_port


def test_silent_node_is_given_up_before_the_timeout(connect, mock):
    client = connect([mock(SILENCE).url, mock(answer(5)).url], timeout=0.9)
    assert client.actor("account", "ada").balance() == 5


def test_timeout_reports_the_reason_of_the_node_and_that_the_call_may_have_been_done(connect, mock):
    node = mock(problem(503, "no node has the code"), SILENCE)
    with pytest.raises(Unavailable, match="no node has the code") as error:
        connect(node.url).actor("account", "ada", timeout=0.25).balance()
    assert error.value.may_have_been_done


def test_change_that_reached_no_node_was_not_done(connect, dead_url):
    with pytest.raises(Unavailable, match="can't be reached") as error:
        connect(dead_url, timeout=0.05).keys.put("a", "b")
    assert not error.value.may_have_been_done


@pytest.mark.parametrize("revision", [None, 0])
@pytest.mark.parametrize("failure", [DROP, problem(503, "no leader")])
def test_put_with_an_unknown_outcome_is_not_repeated(connect, mock, failure, revision):
    second = mock(answer({"revision": 7}))
    client = connect([mock(failure).url, second.url])

    with pytest.raises(Unavailable) as error:
        client.keys.put("a", "b", revision=revision)
    assert error.value.may_have_been_done
    assert second.requests == []

    assert client.keys.put("a", "b") == 7


def test_put_is_repeated_where_it_had_no_effect(connect, mock, dead_url):
    node = mock(problem(429, "quota", "retry-after: 0\r\n"), answer({"revision": 7}))
    assert connect([dead_url, node.url]).keys.put("a", "b") == 7


def test_pause_of_a_quota_beyond_the_timeout_ends_the_request(connect, mock):
    node = mock(problem(429, "quota", "retry-after: 3600\r\n"))
    with pytest.raises(Unavailable, match="quota") as error:
        connect(node.url).publish("orders", "pear")
    assert not error.value.may_have_been_done
    assert len(node.requests) == 1


def test_conflict_after_a_lost_answer_is_not_reported_as_a_conflict(connect, mock):
    keys = connect(mock(DROP, problem(409, "changed")).url).keys

    with pytest.raises(Unavailable) as error:
        keys.put("a", "b", revision=3)
    assert error.value.may_have_been_done

    with pytest.raises(Conflict):
        keys.put("a", "b", revision=3)


def test_connection_that_the_node_has_closed_is_not_used(connect, mock):
    node = mock(answer({"revision": 7}, then="close"))
    keys = connect(node.url).keys

    keys.put("a", "b")
    assert node.closes.acquire(timeout=10)
    assert keys.put("a", "c") == 7


@pytest.mark.parametrize("status", [400, 403, 409, 422, 500])
def test_refusal_by_the_node_is_final(connect, mock, status):
    node = mock(problem(status, "the reason"))
    with pytest.raises(RequestError, match="the reason") as error:
        connect(node.url).actor("account", "ada").balance()
    assert error.value.status == status
    assert len(node.requests) == 1


@pytest.mark.parametrize("data", [None, {"missing": 5}])
def test_error_of_a_method_is_refused(connect, mock, data):
    with pytest.raises(Refused) as error:
        connect(mock(problem(409, "returned", data=data)).url).actor("account", "ada").pay()
    assert error.value.error == data


def test_another_web_server_is_skipped_and_its_404_is_no_missing_key(connect, mock):
    web_server = mock(WEB_PAGE)
    node = mock(answer({"key": "a", "value": "b", "revision": 7}))
    assert connect([web_server.url, node.url]).keys.get("a").text == "b"

    with pytest.raises(RequestError, match="not as a node does"):
        connect(web_server.url).keys.get("a")


def test_names_stay_one_segment_below_the_path_of_a_proxy(connect, mock, monkeypatch, dead_url):
    monkeypatch.setenv("http_proxy", dead_url)
    node = mock(answer(None))
    client = connect(f"{node.url}/tiebeam/", token="sesame")

    for key in ["..", "a/b c?ü%"]:
        client.actor("account", key).balance()

    assert [request.path for request in node.requests] == [
        "/tiebeam/api/durable/account/%2E%2E/balance",
        "/tiebeam/api/durable/account/a%2Fb%20c%3F%C3%BC%25/balance",
    ]
    assert node.requests[0].headers["Authorization"] == "Bearer sesame"


@pytest.mark.parametrize(("key", "idempotency_key"), [("", None), ("ada", ""), ("ada", "a\r\nB: c")])
def test_unfit_key_is_refused_before_it_is_sent(connect, mock, key, idempotency_key):
    node = mock(answer(None))
    with pytest.raises(ValueError, match="empty"):
        connect(node.url).actor("account", key, idempotency_key=idempotency_key).balance()
    assert node.requests == []


def test_warning_of_the_node_is_logged(connect, mock, caplog):
    connect(mock(answer({}, headers="tiebeam-warning: no code\r\n")).url).start(REFUND, id="r")
    assert caplog.messages == ["PUT /api/workflows/r: no code"]


def test_start_is_repeated_with_the_same_random_id(connect, mock):
    node = mock(DROP, answer({}))
    handle = connect(node.url).start(REFUND, {"cents": 5})
    assert [(request.path, request.query) for request in node.requests] == 2 * [(f"/api/workflows/{handle.id}", {"code": "refund"})]


def test_result_outlasts_an_outage_that_ends_a_request(connect, mock, monkeypatch):
    monkeypatch.setattr(_workflows, "_WAIT_MAX", 0.0)
    monkeypatch.setattr(_workflows, "_TIMEOUT_MAX", 0.02)
    node = mock(instance("running"), DROP, problem(503, "no leader"), instance("compensating"), instance("completed", "5"))
    assert connect(node.url).workflow(REFUND, "r").result() == 5


def test_result_tells_why_there_is_none(connect, mock):
    node = mock(instance("running"), instance("stuck", error="bug"), instance("completed"), instance("completed", "5", definition="other"))
    handle = connect(node.url).workflow(REFUND, "r")

    with pytest.raises(TimeoutError, match="still running"):
        handle.result(timeout=0)
    with pytest.raises(WorkflowFailed) as error:
        handle.result()
    assert (error.value.id, error.value.status, error.value.error) == ("r", "stuck", "bug")
    with pytest.raises(TiebeamError, match="removed with its history"):
        handle.result()
    with pytest.raises(TiebeamError, match="instance of other"):
        handle.result()


def test_signal_and_publish_are_repeated_with_their_keys(connect, mock):
    node = mock(DROP, NO_CONTENT, DROP, answer([{"partition": 0, "offset": 3}]))
    client = connect(node.url)

    client.workflow(REFUND, "r").signal("approve")
    assert client.publish("orders", "pear").offset == 3

    keys = [request.headers["Idempotency-Key"] for request in node.requests]
    assert keys[0] == keys[1] != keys[2] == keys[3]


def test_cancel_succeeds_if_its_lost_attempt_has_ended_the_instance(connect, mock):
    ended = problem(409, "has ended")
    handle = connect(mock(DROP, ended, instance("cancelled"), DROP, ended, instance("completed")).url).workflow(REFUND, "r")

    handle.cancel("mistake")
    with pytest.raises(Conflict):
        handle.cancel("mistake")
