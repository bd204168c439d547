"""How the clients parse responses, share connections and use TLS."""

import asyncio
import os
import shutil
import ssl
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from test_client_support import SILENCE, answer, connect_fixture, mock_fixture  # noqa: F401

from tiebeam._workflow import Workflow
from tiebeam.client import AsyncClient, Client, _async_transport, _response
from tiebeam.client._response import ResponseParser
from tiebeam.errors import ConfigurationError, RequestError


def echo_key(request):
    return answer(request.path.split("/")[-2])


@pytest.mark.parametrize(
    ("data", "allows_reuse"),
    [
        (b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello", True),
        (b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200\r\ncontent-length: 5\r\n\r\nhello", True),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2;a=b\r\nhe\r\n3\r\nllo\r\n0\r\nA: b\r\n\r\n", True),
        (b"HTTP/1.1 200 OK\r\nConnection: Close\r\nContent-Length: 5\r\n\r\nhello", False),
        (b"HTTP/1.0 200 OK\r\n\r\nhello", False),
    ],
)
def test_response_is_the_same_however_its_bytes_arrive(data, allows_reuse):
    for size in range(1, len(data) + 1):
        parser = ResponseParser()
        pieces = [data[start : start + size] for start in range(0, len(data), size)] + [b""]
        while not parser.is_ready:
            parser.feed(pieces.pop(0))

        response = parser.take_response()
        assert (response.status, response.body, parser.allows_reuse) == (200, b"hello", allows_reuse)


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nhell", "closed before"),
        (b"HTTP/1.1 200 OK\r\ncontent-length: -5\r\n\r\n", "not a number"),
        (b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n-1\r\n", "malformed"),
        (b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1\r\nab\r\n", "malformed"),
        pytest.param(b"a" * 70_000, "longer than the limit", id="endless head"),
    ],
)
def test_broken_response_is_a_lost_connection(data, reason):
    parser = ResponseParser()
    with pytest.raises(ConnectionError, match=reason):
        parser.feed(data)
        parser.feed(b"")


def test_body_is_read_up_to_its_limit(connect, mock, monkeypatch):
    monkeypatch.setattr(_response, "BODY_BYTES_MAX", 200_002)
    account = connect(mock(answer("a" * 200_000), answer("a" * 200_001)).url).actor("account", "ada")

    assert account.read() == "a" * 200_000
    with pytest.raises(RequestError, match="longer than the limit"):
        account.read()


def test_threads_get_their_own_answers(mock):
    keys = [str(number) for number in range(200)]
    with Client(mock(echo_key).url) as client, ThreadPoolExecutor(8) as threads:
        assert list(threads.map(lambda key: client.actor("echo", key).read(), keys)) == keys


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_forked_process_leaves_the_connection_to_its_parent(mock):
    node = mock(echo_key)
    with Client(node.url) as client:
        client.actor("echo", "before").read()

        child = os.fork()
        if child == 0:
            try:
                client.actor("echo", "child").read()
                client.close()
            finally:
                os._exit(0)

        os.waitpid(child, 0)
        client.actor("echo", "after").read()

    before, in_child, after = node.requests
    assert before.client_port == after.client_port != in_child.client_port


def test_tasks_beyond_the_limit_queue_for_a_connection(mock, monkeypatch):
    monkeypatch.setattr(_async_transport, "_REQUESTS_MAX", 4)
    node = mock(echo_key)
    keys = [str(number) for number in range(100)]

    async def call_all():
        async with AsyncClient(node.url) as client:
            return await asyncio.gather(*(client.actor("echo", key).read() for key in keys))

    assert asyncio.run(call_all()) == keys
    assert len({request.client_port for request in node.requests}) == 4


def test_waiting_request_holds_up_no_call_and_its_cancellation_closes_the_connection(mock, monkeypatch):
    monkeypatch.setattr(_async_transport, "_REQUESTS_MAX", 1)
    has_arrived = threading.Event()

    def wait_silently(_):
        has_arrived.set()
        return SILENCE

    node = mock(wait_silently, echo_key)

    async def wait_and_call():
        async with AsyncClient(node.url, timeout=2) as client:
            result = asyncio.create_task(client.workflow(Workflow.code("refund", result=int), "r").result())
            assert await asyncio.to_thread(has_arrived.wait, 10)
            assert await client.actor("echo", "a").read() == "a"

            result.cancel()
            assert await asyncio.to_thread(node.closes.acquire, timeout=10)
            assert await client.actor("echo", "b").read() == "b"

    asyncio.run(wait_and_call())


@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_async_client_works_in_a_second_loop(mock):
    client = AsyncClient(mock(echo_key).url)
    with asyncio.Runner() as first, asyncio.Runner() as second:
        assert first.run(client.actor("echo", "a").read()) == "a"
        assert second.run(client.actor("echo", "b").read()) == "b"
        second.run(client.aclose())


@pytest.fixture(scope="module")
def certificate(tmp_path_factory):
    """The file of a certificate for the name core-1, and the TLS settings of a server that has it."""
    if shutil.which("openssl") is None:
        pytest.skip("openssl is not installed")

    folder = tmp_path_factory.mktemp("tls")
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out ca.pem -subj /CN=core-1"
    subprocess.run([*command.split(), "-addext", "subjectAltName=DNS:core-1"], cwd=folder, check=True, capture_output=True)

    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(folder / "ca.pem", folder / "key.pem")
    return folder / "ca.pem", server


def test_context_names_the_authority_and_the_server(connect, mock, certificate, tmp_path, monkeypatch):
    ca, server = certificate
    node = mock(echo_key, tls=server)

    file = tmp_path / "tiebeam/contexts.toml"
    file.parent.mkdir()
    file.touch(0o600)
    file.write_text(f'[contexts.shop]\naddresses = ["{node.url}"]\nca = "{ca}"\ntls_server_name = "core-1"\n')
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))

    client = connect(context="shop")
    assert [client.actor("echo", key).read() for key in "ab"] == ["a", "b"]
    assert node.requests[0].client_port == node.requests[1].client_port


def test_untrusted_certificate_and_wrong_name_are_reported_without_a_request(connect, mock, certificate):
    ca, server = certificate
    node = mock(echo_key, tls=server)

    with pytest.raises(ConfigurationError, match="self.signed"):
        connect(node.url).keys.get("a")
    with pytest.raises(ConfigurationError, match="mismatch"):
        connect(node.url, ca=ca).keys.get("a")
    assert node.requests == []
