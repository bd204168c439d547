//! Tests what the command and the dashboard show about a deployment's use and its versions.

use tiebeam_node::wire::Role;
use tiebeam_testkit::{NodeFile, Process, Site, Wait, http_request};

/// Answers `/fail` with 500, and other paths with 200.
const WEB: &str = r#"
import os
from http.server import BaseHTTPRequestHandler, HTTPServer
class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        sum(range(500_000))
        self.send_response(500 if self.path == "/fail" else 200)
        self.end_headers()
HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"#;

fn start(site: &Site) -> (NodeFile, Process) {
    let file = site.node(1, Role::Core);
    let sections = "[services]\non_core = true\nallow_files = true\n[metrics]\ninterval_ms = 200";
    let node = site.start(&format!("{}\n{sections}\n", file.text()));
    (file, node)
}

/// Applies the file of the single deployment `web`, and returns the status and the output.
fn apply(site: &Site, file: &NodeFile, program: &str, key: &str) -> (i32, String) {
    let keys = "name = 'web'\nfiles.path = 'web.py'\nupdate.healthy_after = '1s'";
    let program_keys = "program = { command = ['python3', 'web.py'], protocol = 'http' }";
    std::fs::write(site.path("web.py"), program).unwrap();
    std::fs::write(site.path("web.toml"), format!("{keys}\n{program_keys}\nenv.KEY = '{key}'")).unwrap();
    file.tiebeam(&["apply", &site.path("web.toml").display().to_string(), "--wait"])
}

fn get(file: &NodeFile, path: &str) -> String {
    http_request(file.http, &format!("GET {path}"), "", "")
}

/// Returns the titles of the charts whose first line has a present value above zero.
fn charts_with_values(page: &str) -> Vec<&str> {
    let captions = page.split("<figcaption><span class=\"soft\">").skip(1).filter_map(|caption| {
        let (title, rest) = caption.split_once('<')?;
        let (_, value) = rest.split_once("</b>")?.0.rsplit_once('>')?;
        value.contains(|digit| ('1'..='9').contains(&digit)).then_some(title)
    });
    captions.collect()
}

#[test]
fn pages_chart_what_a_program_does_and_uses() {
    let site = Site::new();
    let (file, _node) = start(&site);
    let (status, printed) = apply(&site, &file, WEB, "sesame");
    assert_eq!(status, 0, "{printed}");

    let all = ["Requests per second", "Errors per second", "Latency", "Processor", "Memory", "Instances"];
    Wait::secs(90).block_until("a value in each chart", || {
        get(&file, "/services/web/");
        get(&file, "/services/web/fail");
        charts_with_values(&get(&file, "/deployment?name=web&minutes=5")) == all
    });

    let node = get(&file, "/node?name=core-1");
    assert!(charts_with_values(&node).contains(&"Memory") && node.contains("deployment?name=web"), "{node}");
    assert!(get(&file, "/node?name=none").starts_with("HTTP/1.1 404"));
    assert!(get(&file, "/deployment?name=web&minutes=7").starts_with("HTTP/1.1 400"));
}

/// The ingress often runs on nodes without instances.
#[test]
fn node_that_runs_no_instances_counts_its_requests() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&file.text());
    std::fs::write(site.path("web.toml"), "name = 'web'\ncount = 0\nprogram.command = ['web']").unwrap();
    file.run_ok(&["apply", &site.path("web.toml").display().to_string()]);

    assert!(get(&file, "/services/web").starts_with("HTTP/1.1 503"));
    assert!(get(&file, "/metrics").contains(r#"tiebeam_gateway_requests_total{deployment="web",outcome="failed"} 1"#));
}

#[test]
fn rolled_back_version_is_a_problem_until_somebody_acts_and_its_changes_hide_credentials() {
    let site = Site::new();
    let (file, _node) = start(&site);
    let is_listed = || get(&file, "/api/problems").contains("deployment_rolled_back");
    let break_it = || {
        assert_eq!(apply(&site, &file, "import forgotten", "sesame-2").0, 1);
        Wait::secs(60).block_until("the problem", is_listed);
    };
    assert_eq!(apply(&site, &file, WEB, "sesame-1").0, 0);

    break_it();
    let status = file.expect(&["status"], 0, "warning: version 2 of deployment web has failed");
    assert!(status.contains("| program python3 web.py |") && !status.contains("fixed"), "{status}");
    let page = get(&file, "/deployment?name=web&reveal=true");
    let versions = page.split_once("id=\"versions\"").unwrap().1.split_once("id=\"logs\"").unwrap().0;
    for text in ["Since version 1", "+ env.KEY = ", "+ files.sha256 = ", ">failed<"] {
        assert!(versions.contains(text) && !versions.contains("sesame"), "{text}: {versions}");
    }

    let (status, printed) = apply(&site, &file, WEB, "sesame-1");
    assert!(status == 0 && printed.contains("finish deployments/web"), "{printed}");
    Wait::secs(60).block_until("the end of the problem after the good file", || !is_listed());
    assert!(apply(&site, &file, WEB, "sesame-1").1.contains("0 changed"));

    break_it();
    file.expect(&["rollback", "web", "1"], 0, "version 1 runs");
    Wait::secs(60).block_until("the end of the problem after the remedy", || !is_listed());
    file.expect(&["status", "web"], 0, "count: 1");
}
