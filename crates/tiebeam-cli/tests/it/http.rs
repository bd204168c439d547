//! A node's HTTP address with requests of browsers, reverse proxies, careless clients and commands.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use tiebeam_node::wire::Role;
use tiebeam_testkit::{NodeFile, Process, Site, TIMEOUT, without_resource_warnings};

use crate::EXE;

/// Sends a request without a body; returns the whole answer.
fn http_request(http: SocketAddr, request: &str, headers: &str) -> String {
    tiebeam_testkit::http_request(http, request, headers, "")
}

/// Starts a node from `bash`, after the shell command `first`.
fn start_after(site: &Site, file: &NodeFile, first: &str) -> Process {
    let config = site.write(&file.text());
    let script = format!("{first} && exec \"$0\" node run --exit-with-stdin --config \"$1\"");
    let node = Process::run(Command::new("bash").arg("-c").arg(script).arg(EXE).arg(config));
    node.until("node started");
    node
}

/// Fails if a site can change the cluster through a browser or a reverse proxy on the node's machine.
#[test]
fn other_sites_and_visitors_of_a_reverse_proxy_change_nothing() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&file.text());
    for headers in
        ["Origin: http://other.example\r\n", "Sec-Fetch-Site: cross-site\r\n", "X-Forwarded-For: 203.0.113.9\r\n"]
    {
        for request in ["POST /api/hand-over", "DELETE /api/kv/a", "GET /api/watch"] {
            let answer = http_request(file.http, request, headers);
            assert!(
                answer.starts_with("HTTP/1.1 403") && answer.contains("hint"),
                "{request} with {headers}: {answer}"
            );
        }
    }
    assert!(http_request(file.http, "POST /api/hand-over", "").starts_with("HTTP/1.1 204"));
    assert!(http_request(file.http, "GET /", "X-Forwarded-For: 203.0.113.9\r\n").starts_with("HTTP/1.1 200"));
}

/// Fails if a misspelt condition is ignored and the change is made, or if a request of a released command is refused.
#[test]
fn unknown_parameters_are_refused_and_released_ones_are_not() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&file.text());
    let answer = http_request(file.http, "PUT /api/kv/a?revison=7", "");
    assert!(answer.starts_with("HTTP/1.1 400") && answer.contains("takes the parameters revision, lease"), "{answer}");
    assert_eq!(file.tiebeam(&["kv", "get", "a"]).0, 1);
    file.run_ok(&["config", "set", "rate", "1"]);
    for request in [
        "GET /api/config/rate?by=ada",
        "GET /api/kv?prefix=&after=",
        "GET /api/crashes?&of=core-1",
        "GET /api/actors?top=1&ms=0&by=handled",
        "POST /api/dead-letters?limit=500&action=retry&",
    ] {
        let answer = http_request(file.http, request, "");
        assert!(answer.starts_with("HTTP/1.1 200"), "{request}: {answer}");
    }
}

/// Fails if clients with idle connections can use up the node's file descriptors, or block other clients.
#[test]
fn idle_clients_do_not_exhaust_file_descriptors() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let node = start_after(&site, &file, "ulimit -Sn 100 && ulimit -Hn 200");
    let idle: Vec<_> = (0..300).map(|_| TcpStream::connect(file.http).unwrap()).collect();
    let large = "x".repeat(100_000);
    for key in ["a", "b", "c"] {
        file.run_ok(&["kv", "put", key, &large]);
    }
    let metrics = http_request(file.http, "GET /metrics", "");
    assert!(
        metrics.contains("process_max_fds 200") && metrics.contains("tiebeam_admin_connections_max 50"),
        "{metrics}"
    );
    drop((idle, node));
}

/// Fails if a node ends or blocks when the reader of its log output ends.
#[test]
fn node_keeps_running_without_a_reader_of_its_log() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let config = site.write(&file.text());
    let mut node = Command::new(EXE);
    node.args(["node", "run", "--exit-with-stdin", "--config"]).arg(config).env("TIEBEAM_TRACE", "debug");
    let mut node = node.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(node.stderr.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().contains("node started")));
    drop(lines);
    file.run_ok(&["kv", "put", "a", "1"]);
    let metrics = http_request(file.http, "GET /metrics", "");
    let dropped = metrics.lines().find_map(|line| line.strip_prefix("tiebeam_node_dropped_log_lines_total "));
    assert!(dropped.unwrap().parse::<u64>().unwrap() > 0);
    drop(node.stdin.take());
    assert!(node.wait().unwrap().success());
}

/// Fails if a node whose disk is full called itself ready, or asked for a restart, which doesn't help.
#[test]
#[expect(clippy::disallowed_methods, reason = "the test waits for a real process")]
fn full_disk_is_the_reason_why_a_node_is_not_ready() {
    if !Command::new("unshare").args(["-m", "true"]).status().is_ok_and(|status| status.success()) {
        return eprintln!("SKIPPED: no mount namespaces here, so no small disk either");
    }
    let site = Site::new();
    let file = site.node(1, Role::Core);
    std::fs::create_dir(&file.dir).unwrap();
    let config = site.write(&file.text());
    let script = "mount -t tmpfs -o size=4m tmpfs \"$2\" && exec \"$0\" node run --exit-with-stdin --config \"$1\"";
    let mut command = Command::new("unshare");
    command.args(["-m", "bash", "-c", script, EXE]).args([&config, &file.dir]);
    let node = Process::run(&mut command);
    node.until("node started");
    let large = "x".repeat(1_000_000);
    let puts: Vec<_> = (0..8)
        .map(|key| {
            let http = file.http;
            let large = large.clone();
            std::thread::spawn(move || {
                let length = large.len();
                // The node may not answer the last connections.
                let mut stream = TcpStream::connect(http).unwrap();
                write!(
                    stream,
                    "PUT /api/kv/k{key} HTTP/1.1\r\nHost: {http}\r\nContent-Length: {length}\r\n\r\n{large}"
                )
                .unwrap();
                stream
            })
        })
        .collect();
    node.until("disk is full");
    // The node releases its ballast, after which the disk has room for a moment.
    let began = std::time::Instant::now();
    loop {
        let health = http_request(file.http, "GET /api/health", "");
        if health.starts_with("HTTP/1.1 503") && health.contains("disk is full") {
            break;
        }
        assert!(began.elapsed() < TIMEOUT, "{health}");
        std::thread::sleep(Duration::from_millis(100));
    }
    let live = http_request(file.http, "GET /api/live", "");
    assert!(live.starts_with("HTTP/1.1 200") && live.contains("\"live\":true"), "{live}");
    drop(puts);
}

fn run(arguments: &[&str], environment: &[(&str, &str)]) -> (i32, String) {
    let mut command = Command::new(EXE);
    command.args(arguments).envs(environment.iter().copied());
    let Output { status, stdout, stderr } = command.output().unwrap();
    (status.code().unwrap(), String::from_utf8(stdout).unwrap() + &String::from_utf8(stderr).unwrap())
}

/// Fails if commands for a node on this machine went through a company's proxy, or if a URL weren't as good as an
/// address.
#[test]
fn commands_reach_a_node_on_this_machine_whatever_proxy_there_is() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&file.text());
    file.run_ok(&["kv", "put", "a", "1"]);
    let url = format!("http://{}/", file.http);
    let get = ["kv", "get", "a", "--node", &url];
    assert_eq!(
        run(&get, &[("http_proxy", "http://127.0.0.1:1"), ("all_proxy", "http://127.0.0.1:1")]),
        (0, "1".to_owned())
    );
    let (code, printed) = run(&["kv", "get", "a", "--node", "192.0.2.1:4000"], &[("http_proxy", "http://127.0.0.1:1")]);
    assert!(code == 3 && printed.contains("through the proxy 127.0.0.1:1"), "{printed}");
}

/// Fails if a wrong port or a typing error in an address looked like a node that is down.
#[test]
fn commands_report_what_is_wrong_with_an_address() {
    let web = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = web.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for (stream, answer) in web.incoming().zip([
            "HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nContent-Length: 2\r\nConnection: close\r\n\r\nhi",
            "SSH-2.0-OpenSSH_9.2\r\n",
        ]) {
            let mut stream = stream.unwrap();
            stream.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
            let mut request = [0; 1024];
            let _ = stream.read(&mut request);
            stream.write_all(answer.as_bytes()).unwrap();
        }
    });
    let (code, printed) = run(&["cluster", "step-down", "--node", &address], &[]);
    assert!(code == 1 && printed.contains("is not a Tiebeam node"), "{printed}");
    let (code, printed) = run(&["cluster", "status", "--node", &address], &[]);
    assert!(code == 3 && printed.contains("doesn't speak HTTP"), "{printed}");
    let (code, printed) = run(&["cluster", "status", "--node", "htp://127.0.0.1:4000"], &[]);
    assert!(code == 2 && printed.contains("htp:// is unknown"), "{printed}");
}

/// Fails if `tiebeam kv list | head -1` ended with a panic.
#[test]
fn commands_exit_quietly_on_a_broken_pipe() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&file.text());
    file.run_ok(&["kv", "put", "a", "1"]);
    for arguments in [["kv", "list"], ["cluster", "status"], ["actor", "tree"]] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let mut command = Command::new(EXE);
        let output =
            command.args(arguments).env("TIEBEAM_NODE", file.http.to_string()).stdout(writer).output().unwrap();
        let errors = without_resource_warnings(&String::from_utf8_lossy(&output.stderr));
        assert_eq!((output.status.code(), &*errors), (Some(0), ""), "{arguments:?}");
    }
}
