//! Causes changes and faults, and finds them among the stored events.

use std::time::Duration;

use serde_json::{Value, json};
use tiebeam_api::EventView;
use tiebeam_api::operations::ListEvents;
use tiebeam_node::actor::{Actor, Ctx, ExitReason, Handler};
use tiebeam_node::resources::Thresholds;
use tiebeam_node::wire::NodeId;
use tiebeam_node::{AccessRole, Node, token_entry};
use tiebeam_testkit::{Wait, configs_with_one_founder, http_request_async};
use tiebeam_world::{now, sleep};

/// Waits until the stored events of `kind` meet the condition, and returns them.
pub(crate) async fn until_events(node: &Node, kind: &str, holds: impl Fn(&[EventView]) -> bool) -> Vec<EventView> {
    let query = async || node.handle().events().query(ListEvents::new().kind(kind).limit(10_000)).await;
    let wait = Wait::secs(120).every_ms(100);
    let found = wait.until_value(kind, query, |found| found.as_ref().is_ok_and(|page| holds(&page.events))).await;
    found.unwrap().events
}

/// Waits for an event of `kind` whose data has `value` in `field`.
async fn expect(node: &Node, kind: &str, field: &str, value: Value) {
    until_events(node, kind, |events| events.iter().any(|event| event.data[field] == value)).await;
}

fn total(events: &[EventView]) -> u64 {
    events.iter().map(|event| event.data["count"].as_u64().unwrap_or(1)).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_of_members_leaders_and_topics_are_recorded() {
    let dir = tempfile::tempdir().unwrap();
    let [old, new, edge_config] = configs_with_one_founder(dir.path(), 2, 1);
    let start = async |config| tiebeam_node::start_with_config(config, Vec::new()).await.unwrap();
    let old = start(old).await;
    let new = start(new).await;
    let edge = start(edge_config.clone()).await;
    until_events(&old, "node.joined", |events| events.len() == 3).await;

    let topics = edge.handle().topics();
    topics.create("orders", 1).await.unwrap();
    topics.delete("orders").await.unwrap();
    let is_of_orders = |event: &&EventView| event.data["topics"].as_array().unwrap().contains(&json!("orders"));
    until_events(&old, "topic", |events| {
        events.iter().filter(is_of_orders).map(|event| &event.kind).eq(["topic.created", "topic.deleted"])
    })
    .await;

    assert!(old.handle().cluster().disconnect(edge.handle().cluster().node()));
    expect(&old, "node.reachable", "nodes", json!(["edge-1"])).await;
    edge.stop().await;
    expect(&old, "node.left", "nodes", json!(["edge-1"])).await;
    // On a busy machine the event of the stop may have stayed in the spool.
    let edge = start(edge_config).await;
    expect(&old, "node.started", "last_stop", json!("clean")).await;
    until_events(&old, "node.stopped", |events| events.iter().map(|event| &event.node).eq(["edge-1"])).await;
    // A clean stop is no fault, and a core that doesn't vote records no members.
    until_events(&old, "node.unreachable", |events| events.iter().map(|event| &event.node).eq(["core-1"])).await;
    edge.stop().await;

    old.handle().layout().replace(NodeId(1), NodeId(2)).await.unwrap();
    expect(&new, "core.added", "nodes", json!(["core-2"])).await;
    expect(&new, "voters.changed", "nodes", json!(["core-2"])).await;
    expect(&new, "leader.changed", "groups", json!(["meta"])).await;
    expect(&new, "node.removed", "nodes", json!(["core-1"])).await;
    old.stop().await;
    new.stop().await;
}

struct Fragile;

impl Actor for Fragile {
    type Args = ();

    async fn init((): (), _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self)
    }
}

impl Handler<&'static str> for Fragile {
    type Reply = ();

    async fn handle(&mut self, secret: &'static str, ctx: &mut Ctx<Self>) {
        ctx.stop(ExitReason::other(secret));
    }
}

async fn put(node: &Node, path: &str) {
    let headers = "authorization: Bearer token\r\n";
    let answer = http_request_async(node.http(), &format!("PUT {path}"), headers, "\"sesame\"").await;
    assert!(answer.starts_with("HTTP/1.1 2"), "{answer}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn floods_are_counted_exactly_without_secrets_and_survive_a_restart() {
    const FLOOD: u64 = 1_500;
    let dir = tempfile::tempdir().unwrap();
    let [mut config] = configs_with_one_founder(dir.path(), 1, 0);
    config.access.tokens.insert("ada".to_owned(), token_entry(AccessRole::Administrator, "token"));
    let node = tiebeam_node::start_with_config(config.clone(), Vec::new()).await.unwrap();
    until_events(&node, "node.joined", |events| events.len() == 1).await;

    let mut thresholds = Thresholds::default();
    for (percent, kind) in [(0, "alarm.raised"), (100, "alarm.cleared")] {
        thresholds.files_alarm_percent = percent;
        node.handle().resources().set_thresholds(thresholds);
        expect(&node, kind, "resources", json!(["files"])).await;
    }
    for _ in 0..FLOOD {
        let actor = node.handle().system().spawn::<Fragile>(()).await.unwrap();
        actor.cast("sesame").await;
        node.handle().system().wait(actor.pid()).await;
    }
    let write = async || {
        for _ in 0..FLOOD / 50 {
            put(&node, "/api/kv/a").await;
        }
    };
    let began = now();
    futures::future::join_all((0..50).map(|_| write())).await;
    let singles_max = 1_000 + 10 * (now().since(began).as_secs() + 1);
    put(&node, "/api/config/tiebeam/secrets/sesame").await;
    node.stop().await;

    let node = tiebeam_node::start_with_config(config, Vec::new()).await.unwrap();
    expect(&node, "node.started", "last_stop", json!("clean")).await;
    let crashes = until_events(&node, "actor.crashed", |events| total(events) == FLOOD).await;
    assert!(crashes.len() < 50 && crashes.iter().all(|event| event.data["reason"] == "error"), "{crashes:?}");
    until_events(&node, "audit.data,audit.summary", |events| total(events) == FLOOD).await;
    until_events(&node, "audit.data", |events| (1_000..=singles_max).contains(&total(events))).await;
    // The flood has used up the rate for data, which doesn't apply to other changes. Viewers can read events, so the
    // name of a secret is left out.
    expect(&node, "audit.change", "path", json!("/api/config/tiebeam/secrets/")).await;
    assert!(!format!("{:?}", until_events(&node, "audit,actor", |_| true).await).contains("sesame"));
    node.stop().await;
}

/// The observer that starts again is in the position of a new leader of the key store.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_of_topics_without_an_observer_are_recorded_later() {
    let (node, _dir) = crate::site::start().await;
    let topics = node.handle().topics();
    let kv = node.handle().kv();
    let system = node.handle().system();
    for topic in ["grows", "goes"] {
        topics.create(topic, 1).await.unwrap();
    }
    while kv.get("groups/topic-events/goes").await.unwrap().is_none() {
        sleep(Duration::from_millis(20)).await;
    }
    let processes = crate::supervision::processes(system);
    let find = |name| processes.iter().find(|(path, _)| path.ends_with(name)).unwrap().1;
    system.suspend(find("foundation")).await.unwrap();
    system.exit(find("cluster-events"), ExitReason::Kill);
    system.wait(find("cluster-events")).await;

    topics.update("grows").partitions(2).await.unwrap();
    topics.delete("goes").await.unwrap();
    topics.create("new", 1).await.unwrap();
    kv.put("key", "value").await.unwrap();
    kv.compact(kv.revision().await.unwrap()).await.unwrap();
    topics.create("brief", 1).await.unwrap();
    topics.delete("brief").await.unwrap();
    system.resume(find("foundation")).await.unwrap();

    for (kind, topic) in [
        ("topic.altered", "grows"),
        ("topic.deleted", "goes"),
        ("topic.created", "new"),
        ("topic.created", "brief"),
        ("topic.deleted", "brief"),
    ] {
        let names_topic = |event: &EventView| event.data["topics"].as_array().unwrap().contains(&json!(topic));
        until_events(&node, kind, |events| events.iter().any(names_topic)).await;
    }
    node.stop().await;
}
