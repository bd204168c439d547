use std::collections::BTreeSet;
use std::future::ready;
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use tiebeam_node::actor::pool::PoolConfig;
use tiebeam_node::actor::{Agent, Pool};
use tiebeam_node::cache::CacheOptions;
use tiebeam_node::guard::{BreakerConfig, Guard};
use tiebeam_node::metrics::{counter, gauge, histogram};
use tiebeam_testkit::{Site, scrape_metrics, start_single};

use crate::site;

const SKIPPED: &str = "SKIPPED: no promtool, so metrics aren't checked with it (scripts/setup-tests.sh fetches it)";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_workflows_are_counted() {
    let (node, _dir) = site::start().await;
    let workflows = node.handle().workflows();
    workflows.deploy("refuse", r#"{"StartAt":"F","States":{"F":{"Type":"Fail"}}}"#).await.unwrap();
    workflows.start_deployed("order", "refuse", None, "{}").await.unwrap();
    workflows.wait("order", std::time::Duration::from_secs(60)).await.unwrap().unwrap();
    let text = scrape_metrics(node.http());
    assert!(text.lines().any(|line| line == "tiebeam_workflow_instances{state=\"failed\"} 1"), "{text}");
    node.stop().await;
}

/// Fails if Prometheus can't parse the metrics, if the documentation lists other ones, or if metrics of the program are
/// missing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn prometheus_accepts_all_metrics_and_the_documentation_lists_them() {
    let sections = "[services]\non_core = true\nlisten = '127.0.0.1:0'\n[kafka]\nlisten = '127.0.0.1:0'\n";
    let (node, _dir) = start_single(Site::new(), sections).await;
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
    let before = keys().await;
    let text = scrape_metrics(node.http());
    let after = keys().await;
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
    assert_eq!(absent_counters_of_alerts(&text), BTreeSet::from(COUNTERS_OF_OBJECTS.map(str::to_owned)));
    promtool(&["check", "metrics"], &text);
    node.stop().await;
}

/// The counters of alerts whose series begin at 0 with their service, bridge, model, schedule or group.
const COUNTERS_OF_OBJECTS: [&str; 8] = [
    "tiebeam_bridge_dead_letters_total",
    "tiebeam_cluster_service_attempts_total",
    "tiebeam_cluster_service_failures_total",
    "tiebeam_cluster_service_seconds_bucket",
    "tiebeam_model_failures_total",
    "tiebeam_model_requests_total",
    "tiebeam_scheduler_runs_total",
    "tiebeam_topics_dead_letters_total",
];

/// Returns the counters that an alert reads and `metrics` lacks. Prometheus would miss their first increase.
fn absent_counters_of_alerts(metrics: &str) -> BTreeSet<String> {
    let rules = std::fs::read_to_string(docs("operations/alerts.yml")).unwrap().replace("increase(", "rate(");
    let selectors = rules.split("rate(").skip(1).map(|rest| rest.split('[').next().unwrap());
    let absent = selectors.filter(|selector| !metrics.lines().any(|line| line.starts_with(selector)));
    absent.map(|selector| selector.split('{').next().unwrap().to_owned()).collect()
}

/// Fails if Prometheus refuses an alert rule, or if a rule uses a metric that doesn't exist and so never fires.
#[test]
fn alerts_use_existing_metrics() {
    let rules = docs("operations/alerts.yml");
    let page = std::fs::read_to_string(docs("reference/metrics.md")).unwrap();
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
    PathBuf::from(env!("CARGO_WORKSPACE_DIR")).join("docs").join(page)
}

/// Returns the metrics in the table of a page, without their labels.
pub(crate) fn documented(page: &str) -> BTreeSet<&str> {
    page.lines().filter_map(|line| line.strip_prefix("| `")?.split(['`', '{']).next()).collect()
}

/// Checks `text` with Prometheus' own tool.
fn promtool(arguments: &[&str], text: &str) {
    let fetched = PathBuf::from(env!("CARGO_WORKSPACE_DIR")).join("target/tools/promtool");
    let tool = if fetched.exists() { fetched } else { PathBuf::from("promtool") };
    let command =
        Command::new(tool).args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let Ok(mut child) = command else { return eprintln!("{SKIPPED}") };
    child.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let printed = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap()).concat();
    assert!(output.status.success(), "{printed}\nof\n{text}");
}
