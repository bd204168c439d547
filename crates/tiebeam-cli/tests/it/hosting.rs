//! Tests programs that behave as frameworks and databases do with their production settings.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use tiebeam_node::wire::Role;
use tiebeam_testkit::{NodeFile, Site, Wait, signal};

/// Answers only requests for its own host that have come over HTTPS.
const WEB: &str = r#"
import os
from http.server import BaseHTTPRequestHandler, HTTPServer
class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        is_real = (self.headers["Host"], self.headers["X-Forwarded-Proto"]) == ("shop.example", "https")
        self.send_response(200 if is_real else 400)
        self.end_headers()
HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"#;

/// As PostgreSQL, it waits for its clients at SIGTERM, and ends at once at SIGINT. With DEAF it ignores SIGTERM.
const DATABASE: &str = r#"
import os, select, signal, socket
signals, clients = [], []
signal.signal(signal.SIGINT, lambda number, _: signals.append(number))
signal.signal(signal.SIGTERM, lambda number, _: "DEAF" in os.environ or signals.append(number))
server = socket.create_server(("127.0.0.1", int(os.environ["PORT"])))
while signal.SIGINT not in signals and (clients or not signals):
    for ready in select.select([server, *clients], [], [], 0.05)[0]:
        if ready is server:
            clients.append(server.accept()[0])
            continue
        try:
            ready.sendall(ready.recv(1) or 1 / 0)
        except (OSError, ZeroDivisionError):
            clients.remove(ready)
print("clean end after", signal.Signals(signals[0]).name)
"#;

fn node_text(file: &NodeFile) -> String {
    format!("{}\n[services]\non_core = true\nallow_files = true\nlisten_tcp = '{}'\n", file.text(), file.http.ip())
}

/// Applies the deployment `app` with this program and these further keys, and returns the status and the output.
fn apply(site: &Site, file: &NodeFile, program: &str, keys: &str, flags: &[&str]) -> (i32, String) {
    let text = "[deployments.app]\nfiles.path = 'app.py'\nprogram.command = ['python3', 'app.py']\nupdate.healthy_after = '1s'";
    std::fs::write(site.path("app.py"), program).unwrap();
    std::fs::write(site.path("application.toml"), format!("{text}\n{keys}")).unwrap();
    file.tiebeam(&[&["apply", &site.path("application.toml").display().to_string()], flags].concat())
}

#[test]
fn apply_waits_for_a_framework_in_production_and_fails_with_the_lines_of_a_broken_version() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&node_text(&file));
    let keys = "program.protocol = 'http'\nhealth.http = '/up'\nexpose.hosts = ['shop.example']";

    let (status, printed) = apply(&site, &file, WEB, keys, &[]);
    assert!(status == 0 && printed.contains("the roll-out of app goes on"), "{printed}");
    let (status, printed) = apply(&site, &file, WEB, keys, &["--wait"]);
    assert!(status == 0 && printed.contains("app runs version 1"), "{printed}");

    let (status, printed) = apply(&site, &file, "print('first words')\nimport forgotten", keys, &["--wait"]);
    assert!(status == 1 && printed.contains("version 2 of app was rolled back to version 1"), "{printed}");
    assert!(printed.contains(": first words"), "{printed}");
    assert_eq!(apply(&site, &file, WEB, keys, &["--wait"]).0, 0);
}

#[test]
fn database_with_an_idle_client_ends_cleanly_and_a_kill_is_reported() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&node_text(&file));
    let port = std::net::TcpListener::bind((file.http.ip(), 0)).unwrap().local_addr().unwrap().port();
    let deploy = |more: &str| {
        let (status, printed) = apply(&site, &file, DATABASE, &format!("tcp.port = {port}\n{more}"), &["--wait"]);
        assert_eq!(status, 0, "{printed}");
    };
    let wait_for_line = |line: &str| {
        Wait::secs(90).block_until(line, || file.run_ok(&["deploy", "logs", "app"]).contains(line));
    };

    deploy("update.stop_timeout = '3s'");
    let mut client = None;
    Wait::secs(90).block_until("an answer of the database", || {
        client = TcpStream::connect((file.http.ip(), port)).ok();
        client.as_mut().is_some_and(|client| client.write_all(b"a").and_then(|()| client.read_exact(&mut [0])).is_ok())
    });

    deploy("env.DEAF = '1'\nprocess.signal = 'SIGINT'");
    wait_for_line("v1: clean end after SIGTERM");
    deploy("env.DEAF = '1'\nupdate.stop_timeout = '1s'");
    wait_for_line("v2: clean end after SIGINT");
    deploy("");
    wait_for_line("v3: tiebeam: instance was killed, since it hadn't ended after 1s");
}

#[test]
fn two_signals_at_once_leave_the_stop_graceful() {
    let site = Site::new();
    let mut node = site.start(&site.node(1, Role::Core).text());

    // The frozen node gets both signals together, however busy the machine is.
    for name in ["-STOP", "-TERM", "-INT", "-CONT"] {
        signal(name, node.id());
    }
    node.until("node stopped");
    assert!(node.wait().success());
}
