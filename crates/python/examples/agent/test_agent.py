import json
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from agent import Request, Wallet, app, support

from tiebeam.testing import Kit


class ScriptedModel(BaseHTTPRequestHandler):
    """Looks the order up, asks for a refund, and then repeats what became of that."""

    def do_POST(self):
        messages = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["messages"]
        self.server.requests += 1
        results = [message["content"] for message in messages if message["role"] == "tool"]
        if len(results) < 2:
            name, arguments = [("find_order", '{"order": "A-7"}'), ("refund", '{"cents": 4200}')][len(results)]
            first = {"index": 0, "id": name, "function": {"name": name, "arguments": arguments[:5]}}
            deltas = [{"tool_calls": [first]}, {"tool_calls": [{"index": 0, "function": {"arguments": arguments[5:]}}]}]
        else:
            deltas = [{"content": "Your refund: "}, {"content": results[1]}]

        self.send_response(200)
        self.end_headers()
        for delta in deltas:
            self.wfile.write(f"data: {json.dumps({'choices': [{'delta': delta}]})}\n\n".encode())
        self.wfile.write(b"data: [DONE]\n\n")


@pytest.fixture
def server(monkeypatch):
    with HTTPServer(("127.0.0.1", 0), ScriptedModel) as server:
        server.requests = 0
        monkeypatch.setenv("MODEL_URL", f"http://127.0.0.1:{server.server_port}/v1")
        monkeypatch.setenv("no_proxy", "127.0.0.1")
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield server
        server.shutdown()


def test_agent_continues_after_a_kill_and_pays_once(server):
    with Kit(app) as kit:
        handle = kit.start(support, Request("ada", "Please refund order A-7."))
        assert handle.events() == [{"tool": "find_order"}, {"tool": "refund"}, {"needs_approval": 4200}]

        kit.restart()
        handle.signal("approve", True)
        assert handle.result() == "Your refund: paid"
        assert handle.notices() == ["Your refund: ", "paid"]
        assert kit.state(Wallet, "ada") == Wallet(4200)
        assert server.requests == 3


def test_agent_pays_nothing_without_an_approval(server):
    with Kit(app) as kit:
        assert kit.run(support, Request("ada", "Please refund order A-7.")) == "Your refund: nobody has approved it in time"
        assert kit.state(Wallet, "ada") is None
