//! Changes settings in whole clusters, and follows each change to the event store, the metrics and the subscribers.

use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use serde::Deserialize;
use serde_json::{Value, json};
use tiebeam_api::operations::ListEvents;
use tiebeam_node::actor::{Actor, Ctx, ExitReason, Handler};
use tiebeam_node::kv::settings::{LiveSettings, SettingChanged, SettingsError};
use tiebeam_node::wire::ClusterVersion;
use tiebeam_node::{Config, Node, world};
use tiebeam_testkit::{http_body, http_request_async, http_status, lay_out, start_node, until};
use tokio::sync::mpsc;

use crate::supervision::processes;

const PATIENCE: Duration = Duration::from_secs(60);

pub(crate) async fn start(dir: &Path, name: &str) -> Node {
    start_node(&dir.join(format!("{name}.toml"))).await
}

pub(crate) async fn start_cluster(dir: &Path, cores: usize, edges: usize) -> Vec<Node> {
    let mut nodes = Vec::new();
    for node in lay_out(dir, cores, edges, "") {
        nodes.push(start(dir, &node.name).await);
    }
    for node in &nodes {
        node.handle().live_settings().wait_until_current().await;
        until("the cluster has its version", async || node.handle().cluster().version() >= ClusterVersion::V3).await;
    }
    nodes
}

/// Returns the status and the body of the answer.
pub(crate) async fn http(node: &Node, request: &str, body: &str) -> (u16, String) {
    let answer = http_request_async(node.http(), request, "", body).await;
    (http_status(&answer), http_body(&answer).to_owned())
}

pub(crate) async fn metric(node: &Node, series: &str) -> u64 {
    let text = http(node, "GET /metrics", "").await.1;
    let value = text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    value.unwrap_or_else(|| panic!("no {series} in\n{text}")).parse().unwrap()
}

/// Waits for the event about `last`, and returns the details of all events about settings.
async fn events_up_to(node: &Node, last: &str) -> Vec<Value> {
    let mut all = Vec::new();
    until(&format!("the change of {last} is an event"), async || {
        let page = node.handle().events().query(ListEvents::new().kind("setting.changed").limit(1_000)).await;
        all = page.map(|page| page.events.into_iter().map(|event| event.data).collect()).unwrap_or_default();
        all.last().is_some_and(|data: &Value| data["path"] == last)
    })
    .await;
    all
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Provider {
    Mock,
    Local,
    Remote,
}

/// Subscribes to `ai/provider`, and passes on its values.
struct Assistant(mpsc::UnboundedSender<Provider>);

impl Actor for Assistant {
    type Args = (LiveSettings, mpsc::UnboundedSender<Provider>);

    async fn init((settings, values): Self::Args, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        settings.subscribe("ai/provider", Provider::Mock, ctx.addr()).unwrap();
        Ok(Self(values))
    }
}

impl Handler<SettingChanged<Provider>> for Assistant {
    type Reply = ();

    async fn handle(&mut self, change: SettingChanged<Provider>, _: &mut Ctx<Self>) {
        self.0.send(change.value).unwrap();
    }
}

async fn each_receives(receivers: &mut [mpsc::UnboundedReceiver<Provider>], expected: Provider) {
    for receiver in receivers {
        assert_eq!(world::timeout(PATIENCE, receiver.recv()).await.unwrap(), Some(expected.clone()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn update_is_validated_stored_as_one_event_counted_and_sent_to_the_subscribers_of_three_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = start_cluster(dir.path(), 3, 0).await;
    let mut actors = Vec::new();
    let mut received = Vec::new();
    for handle in nodes.iter().map(Node::handle) {
        let (sender, receiver) = mpsc::unbounded_channel();
        actors.push(handle.system().spawn::<Assistant>((handle.live_settings().clone(), sender)).await.unwrap());
        received.push(receiver);
        handle.live_settings().add_check("ai", |name: String| if name == "off" { Err("no".into()) } else { Ok(()) });
    }
    each_receives(&mut received, Provider::Mock).await;
    let settings = nodes[0].handle().settings();
    let live = |index: usize| nodes[index].handle().live_settings();
    settings.set_schema("ai", Some(json!({ "type": "string" }))).await.unwrap();

    let refused = settings.set(None, "ai/provider", Some(json!(7)), "ann").await;
    assert!(matches!(refused, Err(SettingsError::Refused { .. })), "{refused:?}");
    assert_eq!(http(&nodes[1], "PUT /api/config/ai/provider", r#""off""#).await.0, 400);

    settings.set(None, "ai/provider", Some(json!("local")), "ann").await.unwrap();
    assert_eq!(live(0).get("ai/provider").unwrap(), Some(Provider::Local), "the writer reads its write");
    each_receives(&mut received, Provider::Local).await;
    assert_eq!(http(&nodes[1], "PUT /api/config/ai/provider", r#""remote""#).await.0, 200);
    assert_eq!(live(1).get("ai/provider").unwrap(), Some(Provider::Remote), "also over HTTP");
    each_receives(&mut received, Provider::Remote).await;

    // The schema allows this value, but the subscribers' type doesn't.
    settings.set(None, "ai/provider", Some(json!("unheard-of")), "ann").await.unwrap();
    for node in &nodes {
        until("it is counted", async || metric(node, "tiebeam_kv_setting_decode_failures_total").await == 1).await;
    }
    settings.roll_back(None, "ai/provider", 1, "bob").await.unwrap();
    each_receives(&mut received, Provider::Local).await;
    settings.set(Some("core-3"), "ai/provider", Some(json!("remote")), "bob").await.unwrap();
    each_receives(&mut received[2..], Provider::Remote).await;
    settings.set(None, "ai/provider", None, "bob").await.unwrap();
    each_receives(&mut received[..2], Provider::Mock).await;
    settings.set(None, "tiebeam/secrets/bank", Some(json!("open sesame")), "cid").await.unwrap();

    let mut events = events_up_to(&nodes[2], "tiebeam/secrets/").await;
    let revisions = events.iter_mut().map(|data| data.as_object_mut().unwrap().remove("revision").unwrap().as_u64());
    assert!(revisions.is_sorted_by(|a, b| a < b));
    let expected = json!([
        { "path": "ai/provider", "version": 1, "by": "ann" },
        { "path": "ai/provider", "version": 2, "by": "this machine" },
        { "path": "ai/provider", "version": 3, "by": "ann" },
        { "path": "ai/provider", "version": 4, "by": "bob" },
        { "path": "ai/provider", "version": 1, "by": "bob", "of": "core-3" },
        { "path": "ai/provider", "version": 5, "by": "bob", "removed": true },
        { "path": "tiebeam/secrets/", "version": 1, "by": "cid" },
    ]);
    assert_eq!(json!(events), expected);
    for (outcome, counts) in [("stored", [6, 1, 0]), ("refused", [1, 1, 0])] {
        let series = format!("tiebeam_kv_setting_changes_total{{outcome=\"{outcome}\"}}");
        assert_eq!(join_all(nodes.iter().map(|node| metric(node, &series))).await, counts);
    }

    let subscriptions = async || metric(&nodes[2], "tiebeam_kv_setting_subscriptions").await;
    let before = subscriptions().await;
    actors[2].stop(ExitReason::Normal).await.unwrap();
    assert_eq!(received[2].recv().await, None, "the node's own value hid the removal");
    until("the subscription ends with its actor", async || subscriptions().await == before - 1).await;
    let ended = live(2).subscribe("ai/provider", Provider::Mock, actors[2].clone());
    assert!(matches!(ended, Err(SettingsError::Subscriber(_))));
    join_all(nodes.into_iter().map(Node::stop)).await;
}

/// Fails if an event is lost or repeated when its writer is killed, when the history of keys is gone, or when the leader
/// changes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_change_is_one_event_although_writers_and_leaders_fail() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = start_cluster(dir.path(), 3, 1).await;
    let edge = nodes.pop().unwrap();
    let settings = edge.handle().settings();
    let kv = edge.handle().kv();
    for version in 1..=90_u64 {
        settings.set(None, "rate", Some(json!(version)), "ann").await.unwrap();
        if version % 10 == 0 {
            kv.compact(kv.revision().await.unwrap()).await.unwrap();
        }
        if version % 30 == 0 {
            let node = nodes.remove(0);
            let name = node.handle().name().to_owned();
            node.stop().await;
            nodes.push(start(dir.path(), &name).await);
        } else if version % 4 == 0 {
            world::sleep(Duration::from_millis(version % 7)).await;
            for system in nodes.iter().map(|node| node.handle().system()) {
                let writers = processes(system).into_iter().filter(|(path, _)| path.ends_with("/setting-changes"));
                writers.for_each(|(_, pid)| system.exit(pid, ExitReason::Kill));
            }
        }
    }
    settings.set(None, "last", Some(json!(true)), "ann").await.unwrap();
    let events = events_up_to(&edge, "last").await;
    let versions: Vec<_> = events.iter().map(|data| data["version"].as_u64().unwrap()).collect();
    assert_eq!(versions, (1..=90).chain([1]).collect::<Vec<_>>());
    assert!(events.is_sorted_by(|a, b| a["revision"].as_u64() < b["revision"].as_u64()));
    for node in &nodes {
        until("all have the value", async || node.handle().live_settings().get("rate").unwrap() == Some(90)).await;
    }
    join_all(nodes.into_iter().chain([edge]).map(Node::stop)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn core_and_edge_start_with_their_last_values_without_a_majority() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = start_cluster(dir.path(), 3, 1).await;
    let settings = nodes[1].handle().settings();
    settings.set(None, "tiebeam/secrets/bank", Some(json!("open sesame")), "ann").await.unwrap();
    settings.set(Some("edge-1"), "rate", Some(json!(5)), "ann").await.unwrap();
    nodes[1].handle().kv().put("tables/settings/rows/all%2Fjunk", "not a setting").await.unwrap();
    settings.set(None, "rate", Some(json!(10)), "ann").await.unwrap();
    // The file is written while the node runs, since the node may be killed.
    let file = Config::load(&dir.path().join("core-1.toml"), []).unwrap().node.dir.join("settings.json");
    until("it is saved", async || std::fs::read_to_string(&file).is_ok_and(|text| text == r#"{"rate":10}"#)).await;
    until("the edge has its value", async || nodes[3].handle().live_settings().get("rate").unwrap() == Some(5)).await;
    join_all(nodes.into_iter().map(Node::stop)).await;

    let core = start(dir.path(), "core-1").await;
    let edge = start(dir.path(), "edge-1").await;
    let live = core.handle().live_settings();
    let mut rate = edge.handle().live_settings().watch("rate", 1).unwrap();
    assert_eq!((live.get("rate").unwrap(), rate.next().await), (Some(10), 5));
    assert_eq!(live.get::<String>("tiebeam/secrets/bank").unwrap(), None);

    let second = start(dir.path(), "core-2").await;
    live.wait_until_current().await;
    assert_eq!(live.get::<String>("tiebeam/secrets/bank").unwrap().unwrap(), "open sesame");
    core.handle().settings().set(Some("edge-1"), "rate", None, "ann").await.unwrap();
    assert_eq!(world::timeout(PATIENCE, rate.next()).await, Ok(10));
    join_all([core, second, edge].map(Node::stop)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn check_that_rejects_or_panics_is_named_in_the_refusal() {
    let node = Node::builder().in_memory().start().await.unwrap();
    node.handle().live_settings().add_check("limits", |rate: u32| match rate {
        0 => panic!("a bug"),
        _ => Err("too high".into()),
    });
    let refused = node.handle().settings().set(None, "limits/rate", Some(json!(9)), "ann").await.unwrap_err();
    assert_eq!(refused.to_string(), "limits/rate can't be 9: too high, by the program's check of limits");
    let (status, refused) = http(&node, "PUT /api/config/limits/rate", "0").await;
    assert!(status == 400 && refused.contains("check panicked: a bug"), "{status} {refused}");
    node.stop().await;
}
