use std::collections::BTreeSet;
use std::future::ready;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use tiebeam_node::actor::pool::PoolConfig;
use tiebeam_node::actor::{Agent, Pool};
use tiebeam_node::cache::CacheOptions;
use tiebeam_node::guard::{BreakerConfig, Guard};
use tiebeam_node::metrics::{counter, gauge, histogram};

use crate::site;

const SKIPPED: &str = "SKIPPED: no promtool, so metrics aren't checked with it (scripts/setup-tests.sh fetches it)";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_workflows_are_counted() {
    let (node, _dir) = site::start().await;
    let workflows = node.handle().workflows();
    workflows.deploy("refuse", r#"{"StartAt":"F","States":{"F":{"Type":"Fail"}}}"#).await.unwrap();
    workflows.start_deployed("order", "refuse", None, "{}").await.unwrap();
    workflows.wait("order", std::time::Duration::from_secs(60)).await.unwrap().unwrap();
    let text = get(node.http());
    assert!(text.lines().any(|line| line == "tiebeam_workflow_instances{state=\"failed\"} 1"), "{text}");
    node.stop().await;
}

/// Fails if Prometheus can't parse the metrics, if the documentation lists other ones, or if metrics of the program are
/// missing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn prometheus_accepts_all_metrics_and_the_documentation_lists_them() {
    let (node, _dir) = site::start().await;
    node.handle().kv().put("greeting", "hi").await.unwrap();
    counter!("orders_total", "shop" => "Graz \"Süd\"\n").increment(2);
    gauge!("carts.open").set(1.5);
    histogram!("checkout_seconds").record(0.3);
    Guard::new("bank").breaker(BreakerConfig::default()).call(|| ready(Ok::<_, ()>(()))).await.unwrap();
    let pool = Pool::<Agent<u64>>::new(node.handle().system(), "carts", PoolConfig::default(), || 0);
    node.handle().supervise(pool.child_spec()).await.unwrap();
    node.handle().cache::<u32, String>("prices", CacheOptions::new(1_000, String::len)).unwrap();
    // The node adds keys of its own meanwhile, such as those of the topics of events.
    let keys = async || node.handle().kv().list("").await.unwrap().len();
    let (before, text, after) = (keys().await, get(node.http()), keys().await);
    assert!((before..=after).any(|count| text.contains(&format!("\ntiebeam_kv_keys {count}\n"))), "{text}");

    for line in
        ["orders_total{shop=\"Graz \\\"Süd\\\"\\n\"} 2", "carts_open 1.5", "checkout_seconds_bucket{le=\"0.5\"} 1"]
    {
        assert!(text.lines().any(|found| found == line), "no {line} in\n{text}");
    }
    for line in
        ["tiebeam_pool_free{pool=\"carts\"} 1", "tiebeam_cluster_majority 1", "tiebeam_log_leader{group=\"meta\"} 1"]
    {
        assert!(text.lines().any(|found| found == line), "no {line} in\n{text}");
    }
    let is_own = |name: &&str| name.starts_with("tiebeam_") || name.starts_with("process_");
    let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next());
    let shown: BTreeSet<&str> = types.filter(is_own).collect();
    let page = std::fs::read_to_string(docs("reference/metrics.md")).unwrap();
    assert_eq!(shown, documented(&page));
    promtool(&["check", "metrics"], &text);
    node.stop().await;
}

/// Fails if Prometheus refuses an alert rule, or if a rule uses a metric that doesn't exist and so never fires.
#[test]
fn alerts_use_existing_metrics() {
    let (rules, page) = (docs("operations/alerts.yml"), std::fs::read_to_string(docs("reference/metrics.md")).unwrap());
    let documented = documented(&page);
    let text = std::fs::read_to_string(&rules).unwrap();
    let words =
        text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').filter(|word| word.starts_with("tiebeam_"));
    for metric in words {
        let metric = metric.strip_suffix("_bucket").unwrap_or(metric);
        assert!(documented.contains(metric), "{metric}");
    }
    promtool(&["check", "rules", rules.to_str().unwrap()], "");
}

pub(crate) fn docs(page: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../docs").join(page)
}

/// Returns the metrics in the table of a page, without their labels.
pub(crate) fn documented(page: &str) -> BTreeSet<&str> {
    page.lines().filter_map(|line| line.strip_prefix("| `")?.split(['`', '{']).next()).collect()
}

pub(crate) fn get(address: SocketAddr) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    write!(stream, "GET /metrics HTTP/1.0\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    assert!(head.contains(" 200 "), "{head}");
    body.to_owned()
}

/// Checks `text` with Prometheus' own tool.
fn promtool(arguments: &[&str], text: &str) {
    let fetched = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../target/tools/promtool");
    let tool = if fetched.exists() { fetched } else { PathBuf::from("promtool") };
    let command =
        Command::new(tool).args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let Ok(mut child) = command else { return eprintln!("{SKIPPED}") };
    child.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let printed = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap()).concat();
    assert!(output.status.success(), "{printed}\nof\n{text}");
}
