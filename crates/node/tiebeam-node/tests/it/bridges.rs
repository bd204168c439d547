//! Tests the host of bridges with a connector that writes to memory.

mod letters;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use serde_json::{Value, json};
use tiebeam_bridge::{
    Bridge, BridgeContext, BridgeError, Connector, Declaration, Direction, InvalidBridge, Outbound, Rejection, Sink,
    export, sink_stage,
};
use tiebeam_node::topics::Offset;
use tiebeam_node::topics::batch::Record;
use tiebeam_node::world::{lock, sleep};
use tiebeam_node::{AppError, Application, BoxFuture, Config, Handle, Node};
use tiebeam_pipeline::{Batching, Overflow, Pipeline, Subscription};
use tiebeam_testkit::Wait;

use crate::settings::{http, metric};
use crate::site;

/// The other system. It refuses the value `poison`, and quotes the password while it is down.
#[derive(Clone, Default)]
struct Memory {
    values: Arc<Mutex<Vec<String>>>,
    is_down: Arc<AtomicBool>,
    takes_poison: Arc<AtomicBool>,
    /// The incarnations of the values.
    incarnations: Arc<Mutex<Vec<Option<u64>>>>,
    /// Lets the next write wait for a while after it has stored its records.
    is_slow: Arc<AtomicBool>,
}

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct Settings {
    password: String,
}

struct MemoryBridge(Memory, String, Settings);

impl Application for Memory {
    fn name(&self) -> &'static str {
        "memory"
    }

    fn connectors(&self) -> Vec<Arc<dyn Connector>> {
        vec![Arc::new(self.clone())]
    }

    fn start(&self, _: Handle, _: toml::Table) -> BoxFuture<'static, Result<(), AppError>> {
        Box::pin(async { Ok(()) })
    }
}

impl Connector for Memory {
    fn kind(&self) -> &'static str {
        "memory"
    }

    fn prepare(&self, declaration: &Declaration) -> Result<Arc<dyn Bridge>, InvalidBridge> {
        if declaration.direction == Direction::Inbound {
            return Ok(Arc::new(letters::Refusing));
        }
        Ok(Arc::new(MemoryBridge(self.clone(), declaration.topic()?.to_owned(), declaration.settings()?)))
    }
}

impl Bridge for MemoryBridge {
    fn remote(&self) -> String {
        "memory".to_owned()
    }

    fn secrets(&self) -> Vec<String> {
        vec![self.2.password.clone()]
    }

    fn run(self: Arc<Self>, context: BridgeContext) -> BoxFuture<'static, Result<(), BridgeError>> {
        Box::pin(async move {
            context.progress.connected();
            export(&context, &self.1, &self.0).await
        })
    }
}

impl Sink for Memory {
    fn needs_json(&self) -> bool {
        true
    }

    fn write<'a>(&'a self, records: &'a [Outbound]) -> BoxFuture<'a, Result<Vec<Rejection>, BridgeError>> {
        Box::pin(async move {
            if self.is_down.load(Ordering::Relaxed) {
                return Err(BridgeError("sesame is refused".to_owned()));
            }
            let mut rejections = Vec::new();
            for (index, outbound) in records.iter().enumerate() {
                match str::from_utf8(outbound.record.value.as_ref().unwrap()).unwrap() {
                    "poison" if !self.takes_poison.load(Ordering::Relaxed) => {
                        rejections.push(Rejection { index, reason: "it is poison".to_owned() })
                    }
                    value => {
                        lock(&self.incarnations).push(outbound.origin.as_ref().map(|origin| origin.incarnation));
                        lock(&self.values).push(value.to_owned());
                    }
                }
            }
            if self.is_slow.swap(false, Ordering::Relaxed) {
                sleep(Duration::from_secs(1)).await;
            }
            Ok(rejections)
        })
    }
}

impl Memory {
    async fn start_node(&self, dir: &tempfile::TempDir) -> Node {
        let mut config = Config::load(&dir.path().join("node.toml"), []).unwrap();
        config.apps.insert("memory".to_owned(), toml::Table::new());
        let node = tiebeam_node::start_with_config(config, vec![Arc::new(self.clone())]).await.unwrap();
        site::until_upgraded(&node).await;
        node
    }

    async fn until_it_has(&self, expected: &[&str]) {
        Wait::secs(60)
            .until_value("the values", async || lock(&self.values).clone(), |values| values == expected)
            .await;
    }
}

async fn start() -> (Memory, Node, tempfile::TempDir) {
    let (node, dir) = site::start().await;
    let memory = Memory::default();
    node.stop().await;
    let node = memory.start_node(&dir).await;
    node.handle().topics().create("orders", 1).await.unwrap();
    for path in ["a", "b"] {
        expect(&node, &format!("PUT /api/config/tiebeam/secrets/{path}"), r#""sesame""#, 200, "").await;
    }
    (memory, node, dir)
}

fn spec(topic: &str, password: &str) -> String {
    json!({ "name": "out", "from": { "topic": topic }, "to": { "memory": { "password": password } } }).to_string()
}

async fn expect(node: &Node, request: &str, body: &str, status: u16, text: &str) {
    let answer = http(node, request, body).await;
    assert!(answer.0 == status && answer.1.contains(text) && !answer.1.contains("hunter2"), "{request}: {answer:?}");
}

async fn until_status(node: &Node, holds: impl Fn(&Value) -> bool) -> Value {
    let read = async || serde_json::from_str::<Value>(&http(node, "GET /api/bridges/out", "").await.1).unwrap();
    Wait::secs(60).until_value("the status of the bridge", read, holds).await
}

/// Deletes the first orders, as retention does.
async fn delete_before(node: &Node, offset: u64) {
    let topics = node.handle().topics();
    let topic = topics.find("orders").await.unwrap();
    let readers = topics.readers(&topic).await;
    topics
        .delete_and_note_losses(&topic.partitions[0], Offset::ZERO.advance(offset), &readers, Duration::from_mins(1))
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bridge_keeps_its_position_until_it_is_deleted() {
    let (memory, node, dir) = start().await;
    let publish =
        async |node: &Node, value: &'static str| node.handle().topics().publish("orders", value).await.unwrap();
    publish(&node, "first").await;
    publish(&node, "poison").await;
    expect(&node, "POST /api/bridges", &spec("orders", "tiebeam/secrets/a"), 200, r#""changed":true"#).await;
    expect(&node, "POST /api/bridges", &spec("orders", "tiebeam/secrets/a"), 200, r#""changed":false"#).await;
    let status = until_status(&node, |of| of["lag"] == 0 && of["dead_letters"] == 1).await;
    assert_eq!([&status["state"], &status["node"], &status["copied"]], [&json!("running"), &json!("one"), &json!(1)]);
    assert_eq!(metric(&node, r#"tiebeam_bridge_dead_letters_total{bridge="out"}"#).await, 1);

    expect(&node, "POST /api/bridges/out/pause", "", 204, "").await;
    publish(&node, "paused").await;
    expect(&node, "POST /api/bridges", &spec("orders", "tiebeam/secrets/b"), 200, r#""paused":true"#).await;
    expect(&node, "GET /api/bridges/out", "", 200, r#""state":"paused","node":null,"version":2"#).await;
    expect(&node, "GET /api/bridges", "", 200, r#""lag":1"#).await;
    memory.is_slow.store(true, Ordering::Relaxed);
    expect(&node, "POST /api/bridges/out/resume", "", 204, "").await;
    memory.until_it_has(&["first", "paused"]).await;

    // The node stops during the write, and waits for it.
    node.stop().await;
    let node = memory.start_node(&dir).await;
    publish(&node, "restarted").await;
    memory.until_it_has(&["first", "paused", "restarted"]).await;

    expect(&node, "DELETE /api/bridges/out", "", 204, "").await;
    expect(&node, "GET /api/bridges/out", "", 404, "there is no bridge").await;
    assert_eq!(node.handle().kv().list("tiebeam/bridge").await.unwrap(), []);
    expect(&node, "POST /api/bridges", &spec("orders", "tiebeam/secrets/a"), 200, r#""version":1"#).await;
    memory.until_it_has(&["first", "paused", "restarted"].repeat(2)).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mistakes_are_refused_and_failures_open_the_breaker_without_showing_the_password() {
    let (memory, node, _dir) = start().await;
    for (spec, status, text) in [
        (spec("missing", "tiebeam/secrets/a"), 404, "missing"),
        (spec("tiebeam.delayed.orders", "tiebeam/secrets/a"), 400, "belongs to the cluster"),
        (spec("orders", "hunter2"), 400, "must be the path of a setting"),
        (spec("orders", "tiebeam/secrets/none"), 400, "there is no setting tiebeam/secrets/none"),
        (spec("orders", "tiebeam/secrets/a").replace("password", "pasword"), 400, "to.memory.pasword"),
        (spec("orders", "tiebeam/secrets/a").replace("memory", "tape"), 400, r#"no node has a connector \"tape\""#),
    ] {
        expect(&node, "POST /api/bridges", &spec, status, text).await;
    }
    expect(&node, "GET /api/bridges", "", 200, "[]").await;

    memory.is_down.store(true, Ordering::Relaxed);
    node.handle().topics().publish("orders", "waits").await.unwrap();
    expect(&node, "POST /api/bridges", &spec("orders", "tiebeam/secrets/a"), 200, "").await;
    let status = until_status(&node, |of| of["state"] == "failing").await;
    assert_eq!([&status["last_error"]["error"], &status["lag"]], [&json!("*** is refused"), &json!(1)]);
    expect(&node, "GET /bridges", "", 200, "*** is refused").await;
    node.handle().topics().create("other", 1).await.unwrap();
    expect(&node, "POST /api/bridges", &spec("other", "tiebeam/secrets/a"), 409, "its topic can't change").await;

    memory.is_down.store(false, Ordering::Relaxed);
    until_status(&node, |of| of["state"] == "running" && of["lag"] == 0).await;
    memory.until_it_has(&["waits"]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stage_opens_its_sink_again_after_a_failure_and_reports_rejections() {
    let system = tiebeam_actor::System::local();
    let memory = Memory::default();
    memory.is_down.store(true, Ordering::Relaxed);
    let opened = memory.clone();
    let rejected = memory.clone();
    let has_opened = AtomicBool::new(false);
    let open = move || {
        opened.is_down.store(!has_opened.swap(true, Ordering::Relaxed), Ordering::Relaxed);
        std::future::ready(Ok(opened.clone()))
    };
    let on_rejected = move |_: &Record, reason: &str| lock(&rejected.values).push(reason.to_owned());
    let mut pipeline = Pipeline::new("out");
    let (input, stage) = tiebeam_pipeline::input("in", 2, Overflow::Block);
    let records = pipeline.add(stage);
    let sink = sink_stage("memory", Batching::new(2, Duration::from_mins(1)), open, on_rejected);
    pipeline.add(sink.subscribe(&records, Subscription::demand(4)));
    let running = pipeline.start(&system).await.unwrap();
    for value in ["good", "poison"] {
        input.send(Record::new(value)).await.unwrap();
    }
    memory.until_it_has(&["good", "it is poison"]).await;
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn position_begins_at_the_start_changes_only_in_a_pause_and_skips_nothing_silently() {
    let (memory, node, _dir) = start().await;
    let topics = node.handle().topics();
    let group = "/api/topics/orders/groups/tiebeam.bridge.out";
    topics.publish("orders", "old").await.unwrap();
    let from_end = spec("orders", "tiebeam/secrets/a").replacen('{', r#"{"start":"end","#, 1);
    // The bridge begins at the first success, although others apply it at the same time.
    let mut applies: FuturesUnordered<_> =
        (0..8).map(|_| expect(&node, "POST /api/bridges", &from_end, 200, "")).collect();
    applies.next().await;
    let (published, _) = tokio::join!(topics.publish("orders", "new"), applies.count());
    published.unwrap();
    memory.until_it_has(&["new"]).await;
    expect(&node, &format!("PUT {group}"), r#"{"to":"beginning"}"#, 409, "tiebeam bridge pause out").await;
    expect(&node, &format!("POST {group}/redrive"), "", 409, "no redrive").await;

    expect(&node, "POST /api/bridges/out/pause", "", 204, "").await;
    expect(&node, &format!("PUT {group}"), r#"{"to":"1"}"#, 200, "").await;
    topics.publish("orders", "last").await.unwrap();
    delete_before(&node, 2).await;
    expect(&node, "POST /api/bridges/out/resume", "", 204, "").await;
    memory.until_it_has(&["new", "last"]).await;
    let status = until_status(&node, |of| of["lost"][0]["records"] == 1).await;
    assert_eq!(status["dead_letters"], 0);
    node.stop().await;
}

#[cfg(feature = "schemas")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sink_that_needs_json_gets_it_for_records_with_a_schema() {
    let (memory, node, _dir) = start().await;
    let schema = json!({ "schemaType": "PROTOBUF", "schema": "syntax = 'proto3'; message Order { int32 total = 1; }" });
    expect(&node, "POST /schema-registry/subjects/orders-value/versions", &schema.to_string(), 200, "").await;
    for record in [Record::new(vec![0, 0, 0, 0, 1, 0, 8, 7]), Record::new("plain")] {
        node.handle().topics().publish("orders", record).await.unwrap();
    }
    expect(&node, "POST /api/bridges", &spec("orders", "tiebeam/secrets/a"), 200, "").await;
    memory.until_it_has(&[r#"{"total":7}"#, "plain"]).await;
    node.stop().await;
}
