//! The logs and the background tasks of two programs, as an operator sees them.

use std::future::{IntoFuture as _, pending};
use std::process::{Command, ExitCode};
use std::time::Duration;

use serde_json::{Value, json};
use tiebeam_node::actor::{Actor, Ctx, ExitReason, Handler, MessageTable};
use tiebeam_node::wire::{NodeId, Role};
use tiebeam_node::world::spans::{self, TraceContext};
use tiebeam_node::{AppError, Application, BoxFuture, Handle, Node, telemetry};
use tiebeam_testkit::{NodeFile, Process, Site, TIMEOUT, signal};
use tracing::Instrument as _;
use tracing_subscriber::prelude::*;

use crate::EXE;

const TEST: &str = "logs::operator_reads_logs_changes_filters_and_cancels_tasks";

/// Names the configuration. With it, the test is the program.
const CONFIG: &str = "LOGS_TEST_CONFIG";

const TRACE: &str = "000000000000000000000000000000ab";
const CORE: NodeId = NodeId(1);

/// Takes an order. The clerk of the edge passes it on to that of the core.
struct Clerk;

impl Actor for Clerk {
    type Args = ();

    async fn init((): (), _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self)
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call::<u32>(1)
    }
}

impl Handler<u32> for Clerk {
    type Reply = ();

    async fn handle(&mut self, items: u32, ctx: &mut Ctx<Self>) {
        tracing::info!(target: "shop", items, "order taken");
        if ctx.system().node() != CORE {
            ctx.system().named::<Self>(CORE, "clerk").call(items).timeout(TIMEOUT).await.unwrap();
            tracing::warn!(target: "shop", "order passed on\nERROR forged");
        }
    }
}

struct Shop;

impl Application for Shop {
    fn name(&self) -> &'static str {
        "shop"
    }

    fn start(&self, node: Handle, _: toml::Table) -> BoxFuture<'static, Result<(), AppError>> {
        Box::pin(async move {
            let clerk = node.system().starter().named("clerk").spawn::<Clerk>(()).await?;
            if node.system().node() != CORE {
                node.cluster().wait_for_majority().await;
                let order =
                    clerk.call(3).timeout(TIMEOUT).into_future().instrument(tracing::info_span!("order", id = 7));
                spans::within(TraceContext { trace: 0xab, span: 1 }, order).await?;
            }
            let tasks = node.tasks();
            let kv = node.kv().clone();
            tasks.spawn("endless", pending::<()>()).await?;
            assert!(tasks.spawn("faulty", async { panic!("no price list") }).await?.await.is_err());
            let mut stopping = Box::pin(tasks.stopping());
            let ticker = async move {
                while tiebeam_world::timeout(Duration::from_millis(100), &mut stopping).await.is_err() {
                    tracing::debug!(target: "shop", "tick");
                }
                kv.put("checkpoint", "saved").await.unwrap();
                tracing::info!(target: "shop", "checkpoint saved");
            };
            tasks.spawn("ticker", ticker).await?;
            Ok(())
        })
    }
}

/// Runs the program. That of the edge has a subscriber of its own.
fn program(config: std::ffi::OsString) {
    if config.to_string_lossy().ends_with("-2.toml") {
        let text = tracing_subscriber::fmt::layer().with_ansi(false).with_writer(std::io::stderr);
        let filter = telemetry::live_filter("info,openraft=off");
        tracing_subscriber::registry().with(filter).with(telemetry::layer()).with(text).init();
    }
    assert_eq!(Node::builder().app(Shop).args(["--config".into(), config]).run(), ExitCode::SUCCESS);
}

fn start(site: &Site, text: &str, format: &str) -> Process {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", TEST, "--nocapture"]).stdout(std::process::Stdio::null());
    let node = Process::run(command.env(CONFIG, site.write(text)).env("TIEBEAM_LOG_FORMAT", format));
    node.until("application started");
    node
}

/// Runs a command, and returns the objects that it prints.
fn objects(node: &NodeFile, command: &str) -> Vec<Value> {
    let printed = node.run_ok(&command.split(' ').chain(["--output", "json"]).collect::<Vec<_>>());
    printed.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

fn refused(node: &NodeFile, command: &str, reason: &str) {
    let (status, printed) = node.tiebeam(&command.split(' ').collect::<Vec<_>>());
    assert!(status != 0 && printed.contains(reason), "{command}: {printed}");
}

#[test]
fn operator_reads_logs_changes_filters_and_cancels_tasks() {
    if let Some(config) = std::env::var_os(CONFIG) {
        return program(config);
    }
    let site = Site::new();
    let core = site.node(1, Role::Core);
    let edge = NodeFile { cores: core.cores.clone(), ..site.node(2, Role::Edge) };
    assert!(site.refused(&(core.text() + "[log]\nformat = \"xml\"\n")).contains("expected `text` or `json`"));
    let core_process = start(&site, &core.text(), "json");
    let mut edge_process = start(&site, &(edge.text() + "[background]\ndrain_ms = 20000\n"), "text");

    one_request_is_found_on_both_nodes(&core, &edge);
    let mut follow = Command::new("sh");
    follow.args(["-c", "exec \"$0\" logs --follow --limit 1 >&2", EXE]).env("TIEBEAM_NODE", core.http.to_string());
    let follower = Process::run(&mut follow);
    follower.until("earlier lines are not shown");
    filter_changes_on_one_node_or_on_all(&core, &follower);
    tasks_are_listed_and_cancelled(&core, &edge);

    // A task that ends within the deadline can still write.
    signal("-TERM", edge_process.id());
    assert!(edge_process.wait().success());
    assert_eq!(core.run_ok(&["kv", "get", "checkpoint"]).trim(), "saved");
    follower.until("warning: node edge-2 is missing");
    refused(&core, "logs --from edge-2", "the log of edge-2 can't be read");

    // Every line of the core is JSON, also the report of the panic.
    signal("-TERM", core_process.id());
    let next = || Some(serde_json::from_str::<Value>(&core_process.until("")).unwrap());
    let lines: Vec<_> = std::iter::from_fn(next).take_while(|line| line["message"] != "node stopped").collect();
    assert!(lines.iter().all(|line| line["node"] == "core-1"));
    let find = |text| lines.iter().find(|line| line["message"].as_str().unwrap().contains(text)).unwrap();
    assert_eq!(find("no price list")["target"], "panic");
    assert_eq!(find("order taken")["trace"], TRACE);
    assert_eq!(find("did not end within")["fields"]["oldest"], "endless");

    // The stream continues with the first line after the restart, although its limit is 1.
    follower.until("connecting again");
    let _core_process = start(&site, &core.text(), "json");
    follower.until("core-1 INFO  tiebeam_node::node: node started");
}

#[test]
fn warnings_and_errors_of_the_start_have_the_format_of_the_log() {
    let site = Site::new();
    let lines = |text: &str, variables: &[(&str, &str)]| {
        let mut command = Command::new(EXE);
        command.args(["node", "run", "--config"]).arg(site.write(text)).envs(variables.iter().copied());
        let output = command.output().unwrap();
        assert_eq!(output.status.code(), Some(1));
        let shown = |line: Value| format!("{} {}", line["level"].as_str().unwrap(), line["message"].as_str().unwrap());
        let printed = String::from_utf8(output.stderr).unwrap();
        printed.lines().map(|line| shown(serde_json::from_str(line).expect(line))).collect::<Vec<_>>()
    };
    let variables = [("TIEBEAM_TRACE", "shop=loud"), ("TIEBEAM_NODE_NAM", "a")];
    let [filter, variable, error] = lines("[log]\nformat = \"json\"\n", &variables).try_into().unwrap();
    assert!(filter.starts_with("warn TIEBEAM_TRACE is \"shop=loud\"") && filter.ends_with("default filter applies"));
    assert!(variable.starts_with("warn environment variable") && error.starts_with("error configuration key"));
    let [error] = lines("no TOML", &[("TIEBEAM_LOG_FORMAT", "json"), ("TIEBEAM_TRACE", "off")]).try_into().unwrap();
    assert!(error.starts_with("error configuration") && error.contains("line 1"), "{error}");
}

fn one_request_is_found_on_both_nodes(core: &NodeFile, edge: &NodeFile) {
    let lines = objects(edge, &format!("logs --trace {TRACE}"));
    let shown = |line: &Value| json!([line["node"], line["level"], line["spans"], line["fields"], line["actor_type"]]);
    let expected = [
        json!(["edge-2", "info", ["order"], { "id": 7, "items": 3 }, "it::logs::Clerk"]),
        json!(["core-1", "info", null, { "items": 3 }, "it::logs::Clerk"]),
        json!(["edge-2", "warn", ["order"], { "id": 7 }, "it::logs::Clerk"]),
    ];
    assert_eq!(lines.iter().map(shown).collect::<Vec<_>>(), expected);
    assert_eq!(objects(core, &format!("logs --trace {TRACE} --node core-1")), lines[1..2]);
    assert_eq!(objects(core, &format!("logs --trace {TRACE} --level warn --since 1h")), lines[2..]);
    assert!(
        core.run_ok(&["logs", "--trace", TRACE]).contains(r"order: shop: order passed on\nERROR forged id=7 actor=<")
    );
    refused(core, "logs --from edge-9", "there is no node \"edge-9\"");
    refused(core, "logs --trace ab", "expected 32 hexadecimal digits");
    refused(core, "logs --limit 10001", "expected 1 to 10000");
}

fn filter_changes_on_one_node_or_on_all(core: &NodeFile, follower: &Process) {
    let last_tick = || {
        let lines = objects(core, "logs --limit 10000 --from core-1");
        lines.into_iter().rfind(|line| line["message"] == "tick")
    };
    refused(core, "logs filter dbug", "\"dbug\" is neither a level nor TARGET=LEVEL");
    refused(core, "config set tiebeam/log/filter shop=loud", "is neither a level");
    refused(core, "logs filter debug --from edge-9", "there is no node");
    refused(core, "logs filter --reset --from edge-9", "there is no node");
    assert_eq!(core.run_ok(&["logs", "filter", "--reset", "--from", "2"]), "directives for node edge-2 are removed\n");
    let done = core.run_ok(&["logs", "filter", "shop=debug", "--from", "edge-2"]);
    assert_eq!(done, "directives for node edge-2 are now \"shop=debug\", until --reset\n");
    follower.until("edge-2 DEBUG shop: tick");
    assert_eq!(last_tick(), None);
    assert_eq!(objects(core, "logs filter --node edge-2")[0]["filter"], "openraft=off,shop=debug,info");

    core.run_ok(&["logs", "filter", "shop=debug,openraft=info"]);
    follower.until("core-1 DEBUG shop: tick");
    core.run_ok(&["topic", "create", "orders"]);
    follower.until(" openraft::");
    core.run_ok(&["logs", "filter", "--reset"]);
    follower.until("log filter changed filter=openraft=off,chitchat=warn,quinn=warn,info");
    // The edge still has its own directive.
    let before = last_tick().unwrap();
    let is_later = |line: String| line.split(' ').next() > before["time"].as_str();
    std::iter::repeat_with(|| follower.until("edge-2 DEBUG shop: tick")).map(is_later).filter(|later| *later).nth(10);
    assert_eq!(last_tick(), Some(before));
}

fn tasks_are_listed_and_cancelled(core: &NodeFile, edge: &NodeFile) {
    let list =
        |command| objects(edge, command).iter().map(|task| json!([task["node"], task["name"]])).collect::<Value>();
    let all = json!([["core-1", "endless"], ["core-1", "ticker"], ["edge-2", "endless"], ["edge-2", "ticker"]]);
    assert_eq!(list("task list"), all);
    let endless = objects(core, "task list --name endless");
    let [on_core, on_edge] = [0, 1].map(|at| endless[at]["pid"].as_str().unwrap());
    refused(edge, &format!("task cancel {on_core}"), "an edge cancels only its own tasks");
    core.run_ok(&["task", "cancel", on_edge]);
    refused(core, &format!("task cancel {on_edge}"), "there is no task");
    assert_eq!(list("task list --from edge-2"), json!([["edge-2", "ticker"]]));
}
