//! What a node tells systemd. The test has the socket, and plays the service manager.

use std::os::unix::net::UnixDatagram;
use std::process::Command;
use std::time::Duration;

use tiebeam_testkit::{Process, http_request, poll_until, signal};

use crate::EXE;
use crate::cluster::Cluster;

struct Unit {
    socket: UnixDatagram,
    node: Process,
}

impl Unit {
    fn start(cluster: &Cluster, index: usize, sections: &str) -> Self {
        let file = &cluster.nodes[index];
        let path = cluster.site.path(&format!("{}.notify", file.name));
        let socket = UnixDatagram::bind(&path).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(90))).unwrap();

        let mut command = Command::new(EXE);
        command
            .args(["node", "run", "--exit-with-stdin", "--config"])
            .arg(cluster.site.write(&(file.text() + sections)));
        Self { socket, node: Process::run(command.env("NOTIFY_SOCKET", path)) }
    }

    /// Returns the next message that has `text`.
    fn until(&self, text: &str) -> String {
        let mut buffer = [0; 4096];
        loop {
            let bytes = self.socket.recv(&mut buffer).unwrap();
            let message = str::from_utf8(&buffer[..bytes]).unwrap();
            if message.contains(text) {
                return message.to_owned();
            }
        }
    }
}

#[test]
fn start_ends_when_the_node_is_ready_and_programs_do_not_get_the_socket() {
    let cluster = Cluster::new(1, 0).with_permits();
    let mut unit = Unit::start(&cluster, 0, "[services]\non_core = true\nallow_programs = ['sh']\nhandover_ms = 0");
    assert_eq!(unit.until("READY=1"), "READY=1\nSTATUS=ready");
    assert!(http_request(cluster.core().http, "GET /api/health", "", "").contains(r#""ready":true"#));

    let script = "echo socket=${NOTIFY_SOCKET:-none}; exec sleep 600";
    let spec = format!("name = 'a'\n[update]\nhealthy_after = '0s'\n[program]\ncommand = ['sh', '-c', '{script}']");
    cluster.core().until_ok(&["deploy", "apply", &cluster.site.write_file("a.toml", &spec)]);
    let output = poll_until(|| cluster.tiebeam(&["deploy", "logs", "a"]).1, |output| output.contains("socket="));
    assert!(output.contains("socket=none"), "{output}");

    signal("-TERM", unit.node.id());
    assert_eq!(unit.until("STOPPING"), "STOPPING=1\nSTATUS=stopping");
    assert!(unit.node.wait().success());
}

/// Fails if a script that starts one core after the other would wait for minutes.
#[test]
fn founders_end_their_starts_one_by_one_and_say_that_they_wait() {
    let cluster = Cluster::new(3, 0).with_permits();
    let first = Unit::start(&cluster, 0, "");
    let started = first.until("READY=1");
    assert!(started.starts_with("READY=1\nSTATUS=not ready: 1 of 3 core nodes are reached"), "{started}");
    let second = Unit::start(&cluster, 1, "");
    second.until("READY=1");

    let third = Unit::start(&cluster, 2, "");
    for unit in [&first, &second, &third] {
        unit.until("READY=1\nSTATUS=ready");
    }
}
