"""Tests the parts of the kit that need no node. `make test-slow` runs them."""

import contextlib
import http.server
import io
import os
import sys
import threading
import unittest
from unittest import mock

from harness.command import Command
from harness.endpoint import Endpoint, RequestError, until_success
from harness.ports import free_ports
from harness.report import Report
from harness.waiting import until


class Echo(http.server.BaseHTTPRequestHandler):
    """Answers `/STATUS` with that status and the request's body, and `/silent` not at all."""

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.path != "/silent":
            self.send_response_only(int(self.path[1:]))
            self.end_headers()
            self.wfile.write(body)


class Kit(unittest.TestCase):
    def echo(self):
        server = self.enterContext(http.server.HTTPServer(("127.0.0.1", 0), Echo))
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        self.addCleanup(server.shutdown)
        return Endpoint(f"127.0.0.1:{server.server_port}")

    def test_only_bytes_are_sent_without_encoding(self):
        echo = self.echo()
        self.assertEqual([echo.fetch("POST", "/200", body) for body in (b"a", "a", 0, None)], [b"a", b'"a"', b"0", b""])

    def test_ask_returns_the_failures_that_call_raises(self):
        echo = self.echo()
        for path, expected in [("/503", (503, "busy")), ("/silent", (0, None))]:
            self.assertEqual(echo.ask("POST", path, "busy"), expected)
            self.assertRaises(RequestError, echo.call, "POST", path)

    def test_request_is_repeated_until_a_success_even_an_empty_one(self):
        answers = iter([(0, None), (503, "busy"), (200, [])])
        self.assertEqual(until_success("a list", lambda: next(answers)), [])

    def test_timeout_names_the_condition_and_the_state(self):
        with self.assertRaisesRegex(SystemExit, "^wrong: not within 0 s: a leader\nno quorum$"):
            until("a leader", lambda: False, patience_s=0, explain=lambda: "no quorum")

    def test_no_port_is_returned_twice(self):
        self.assertEqual(len({free_ports(1)[0] for _ in range(1000)}), 1000)

    def test_failed_command_ends_the_suite_unless_it_is_an_attempt(self):
        command = Command(sys.executable, ["-c", "raise SystemExit(input())"])
        self.assertEqual(command.attempt(stdin="refused").stdout, "refused\n")
        self.assertRaisesRegex(SystemExit, "status 1: .*\nrefused", command.run, stdin="refused")

    def test_slow_time_fails_only_a_benchmark(self):
        self.enterContext(contextlib.redirect_stdout(io.StringIO()))
        for setting, is_missed in [("", False), ("1", True)]:
            report = Report()
            with mock.patch.dict(os.environ, JUDGE_SPEED=setting):
                report.add_speed("an answer", 6, "s", target=5)
            self.assertEqual(report.missed, is_missed)
