//! Traces of a real cluster, as a collector receives them.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc;

use serde_json::Value;
use tiebeam_node::wire::Role;
use tiebeam_testkit::{NodeFile, Site, http_request};

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const PARENT: &str = "00f067aa0ba902b7";

/// Accepts everything that is sent to `/v1/traces`.
fn collector() -> (SocketAddr, mpsc::Receiver<Value>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let (sender, received) = mpsc::channel();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let sender = sender.clone();
            std::thread::spawn(move || serve(stream.unwrap(), &sender));
        }
    });
    (address, received)
}

fn serve(mut stream: TcpStream, sender: &mpsc::Sender<Value>) {
    let mut reader = BufReader::new(stream.try_clone().unwrap());
    loop {
        let mut length = 0;
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if reader.read_line(&mut head).unwrap_or(0) == 0 {
                return;
            }
            let last = head.lines().last().unwrap_or_default().to_ascii_lowercase();
            length = last.strip_prefix("content-length: ").map_or(length, |length| length.parse().unwrap());
        }
        assert!(head.starts_with("POST /v1/traces HTTP/1.1"), "{head}");
        let mut body = vec![0; length];
        reader.read_exact(&mut body).unwrap();
        let _ = sender.send(serde_json::from_slice(&body).unwrap());
        stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}").unwrap();
    }
}

fn put_key(node: &NodeFile) {
    let headers = format!("traceparent: 00-{TRACE}-{PARENT}-01\r\n");
    let answer = http_request(node.http, "PUT /api/kv/a", &headers, "x");
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
}

/// The span of the edge continues the caller's trace, and the one of the core node belongs to it.
#[test]
fn request_to_an_edge_is_one_trace_with_the_core_that_handles_it() {
    let (collector, received) = collector();
    let site = Site::new();
    let core = site.node(1, Role::Core);
    let edge = NodeFile { cores: core.cores.clone(), ..site.node(2, Role::Edge) };
    let traces = format!("\n[traces]\notlp = \"http://{collector}\"\n");
    let _nodes = [&core, &edge].map(|node| site.start(&(node.text() + &traces)));
    edge.run_ok(&["kv", "put", "b", "1"]);
    put_key(&edge);

    let mut spans = BTreeMap::new();
    while spans.len() < 2 {
        let batch = received.recv().unwrap();
        let resource = &batch["resourceSpans"][0];
        let attributes = resource["resource"]["attributes"].as_array().unwrap();
        let node = attributes.iter().find(|attribute| attribute["key"] == "service.instance.id").unwrap();
        let node = node["value"]["stringValue"].as_str().unwrap().to_owned();
        for span in resource["scopeSpans"][0]["spans"].as_array().unwrap() {
            if span["traceId"] == TRACE {
                spans.insert(node.clone(), span.clone());
            }
        }
    }
    let core = &spans["core-1"];
    let edge = &spans["edge-2"];
    assert_eq!((&edge["name"], &edge["parentSpanId"]), (&"PUT /api/kv/{*key}".into(), &PARENT.into()));
    assert_eq!((&core["name"], &core["parentSpanId"]), (&"group".into(), &edge["spanId"]));
}
