//! Tests edges that the cluster confines to their own work.

mod intruder;

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use tiebeam_node::wire::Role;
use tiebeam_testkit::{NodeFile, Site, Wait, http_body, http_request, http_status, set_founders};

/// Answers with its secret.
const WEB: &str = r#"
import os
from http.server import BaseHTTPRequestHandler, HTTPServer
class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        body = os.environ["SECRET"].encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"#;

const INGRESS_PORT: u16 = 8080;

fn edge_text(file: &NodeFile) -> String {
    let host = file.http.ip();
    format!(
        "{}\n[services]\nallow_files = true\nlisten = '{host}:{INGRESS_PORT}'\nlisten_tcp = '{host}'\n",
        file.text()
    )
}

/// Returns the keys of a deployment that runs [`WEB`], with the secret `tiebeam/secrets/NAME`, on the nodes with `label`.
fn deployment(site: &Site, core: &NodeFile, name: &str, label: &str) -> String {
    core.until_ok(&["config", "set", &format!("tiebeam/secrets/{name}"), &format!("\"secret of {name}\"")]);
    site.write_file(&format!("{name}.py"), &format!("# {name}{WEB}"));
    format!(
        "[deployments.{name}]\nfiles.path = '{name}.py'\nprogram.command = ['python3', '{name}.py']\n\
         program.protocol = 'http'\nupdate.healthy_after = '1s'\nplacement.labels = {{ {label} }}\n\
         secrets.SECRET = 'tiebeam/secrets/{name}'\nenv.PLAIN = 'variable of {name}'\n"
    )
}

fn get(address: SocketAddr, path: &str) -> (u16, String) {
    let answer = http_request(address, &format!("GET {path}"), "", "");
    (http_status(&answer), http_body(&answer).to_owned())
}

fn ingress(edge: &NodeFile) -> SocketAddr {
    SocketAddr::new(edge.http.ip(), INGRESS_PORT)
}

#[test]
fn confined_edges_run_and_serve_deployments_but_give_their_programs_no_rights() {
    let site = Site::new();
    let mut files = [site.node(1, Role::Core), site.confined_edge(2), site.confined_edge(3)];
    set_founders(&mut files, 1);
    let [core, first, second] = &files;
    let _nodes = [site.start(&core.text()), site.start(&edge_text(first)), site.start(&edge_text(second))];

    let application = [
        deployment(&site, core, "web", "tiebeam-node = 'edge-2'") + "expose = { paths = ['/web'], public = true }\n",
        deployment(&site, core, "inner", "tiebeam-node = 'edge-2'") + "expose = { paths = ['/inner'] }\n",
        deployment(&site, core, "single", "tiebeam-node = 'edge-3'").replace("program.protocol = 'http'", "")
            + "exclusive = true\ntcp.port = 5433\n",
    ];
    core.expect(&["apply", "--wait", &site.write_file("application.toml", &application.concat())], 0, "runs version 1");

    for edge in [first, second] {
        let is_served = |answer: &(u16, String)| *answer == (200, "secret of web".to_owned());
        Wait::secs(30).block_until_value("the page", || get(ingress(edge), "/web"), is_served);
        let (status, text) = get(ingress(edge), "/inner");
        assert!(status == 403 && text.contains("can't check tokens"), "{text}");
    }
    let mut connection = TcpStream::connect((first.http.ip(), 5433)).unwrap();
    connection.write_all(b"GET / HTTP/1.0\r\n\r\n").unwrap();
    let mut answer = String::new();
    connection.read_to_string(&mut answer).unwrap();
    assert!(answer.ends_with("secret of single"), "{answer}");

    // The core is on the same machine, and trusts its loopback.
    first.expect(&["kv", "put", "color", "red"], 1, "through a confined edge");
    core.run_ok(&["user", "set", "ada", "--role", "administrator"]);
    let printed = core.run_ok(&["user", "token", "ada"]);
    let token = printed.split_whitespace().find(|word| word.starts_with("tiebeam-")).unwrap();
    first.until_ok(&["--token", token, "kv", "put", "color", "blue"]);
    core.expect(&["kv", "get", "color"], 0, "blue");
    let answer = http_request(second.http, "GET /services/inner/", &format!("Authorization: Bearer {token}\r\n"), "");
    assert!(answer.contains("secret of inner"), "{answer}");

    assert_eq!(get(first.http, "/api/health").0, 200);
    assert!(
        get(second.http, "/metrics").1.contains(r#"tiebeam_gateway_requests_total{deployment="web",outcome="ok"}"#)
    );
    core.run_ok(&["logs", "filter", "tiebeam_agent=debug", "--of", "edge-2"]);
    core.until_printed(&["logs", "filter"], "tiebeam_agent=debug");
    core.expect(&["cluster", "members"], 0, "| edge | confined |");
    core.expect(&["deploy", "logs", "web"], 0, "has started");
    core.until_printed(&["deploy", "status", "single"], &format!("{}:5433", second.http.ip()));
    let problems = get(core.http, "/api/problems").1;
    assert!(
        ["check_failed", "node_unchecked", "node_silent"].iter().all(|kind| !problems.contains(kind)),
        "{problems}"
    );
    for listing in [&["alerts", "list"][..], &["model", "list"], &["cache", "list"], &["logs"]] {
        let printed = core.run_ok(listing);
        assert!(!printed.contains("too old") && !printed.contains("forbids"), "{listing:?}: {printed}");
    }
}

#[test]
fn confined_edge_refuses_settings_that_need_trust() {
    let site = Site::new();
    let mut files = [site.node(1, Role::Core), site.confined_edge(2)];
    set_founders(&mut files, 1);

    let printed = site.refused(&format!("{}\n[services]\nallow_nodes = true\n", files[1].text()));
    assert!(printed.contains("services.allow_nodes can't take effect on a confined edge"), "{printed}");
}
