//! Native actors keep their state while the edges restart one after the other.

use std::time::Duration;

use futures::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tiebeam_api::EventView;
use tiebeam_node::Node;
use tiebeam_node::actor::{Actor, CodeChange, Ctx, ExitReason, ExportedState, Handler, MessageTable, Offer};
use tiebeam_node::cluster::virtual_actors::{HostingConfig, Kind};
use tiebeam_testkit::until;

use super::cluster::AgentCluster;

const OFFER: Offer<Counter, bool> = Offer::checked("counter");
const PLAIN: Offer<Counter, bool> = Offer::checked("plain");
const KIND: Kind<Counter> = Kind::new("counter");
const LONG: Duration = Duration::from_secs(60);

struct Counter(u64);

#[derive(Serialize, Deserialize)]
struct Add;

impl Actor for Counter {
    /// Whether it can import a state.
    type Args = bool;

    async fn init(_: bool, _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self(0))
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call::<Add>(1)
    }
}

impl Handler<Add> for Counter {
    type Reply = u64;

    async fn handle(&mut self, _: Add, _: &mut Ctx<Self>) -> u64 {
        self.0 += 1;
        self.0
    }
}

impl CodeChange for Counter {
    const VERSION: u32 = 3;

    fn export(&self) -> Vec<u8> {
        self.0.to_le_bytes().to_vec()
    }

    async fn import(exported: ExportedState, imports: bool, _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        let bytes = exported.state.try_into().ok().filter(|_| imports && exported.version == Self::VERSION);
        Ok(Self(u64::from_le_bytes(bytes.ok_or_else(|| ExitReason::other("it is unreadable"))?)))
    }
}

async fn install(edge: &Node) {
    let handle = edge.handle();
    handle.deployments().accept_json::<Add, _, _, _>(&OFFER);
    handle.system().offer_with_handover(&OFFER, |imports| imports);
    handle.deployments().accept_json::<Add, _, _, _>(&PLAIN);
    handle.system().offer(&PLAIN, |imports| imports);
    handle.cluster().virtual_actors().host_with_handover(&KIND, HostingConfig::default(), |_| true).await.unwrap();
}

async fn start() -> AgentCluster {
    let cluster = AgentCluster::start(2).await;
    join_all(cluster.edges.iter().map(install)).await;
    until_all_host(&cluster).await;
    cluster
}

async fn until_all_host(cluster: &AgentCluster) {
    let sees_both = |node: &Node| node.handle().cluster().virtual_actors().hosts(&KIND).len() == 2;
    until("all see both hosts", async || cluster.edges.iter().chain(&cluster.core).all(sees_both)).await;
}

async fn until_lost(cluster: &AgentCluster, reason: &str) {
    let has_reason = |events: &[EventView]| events.iter().any(|event| event.data["reason"] == reason);
    crate::cluster_events::until_events(cluster.core(), "actor.state-lost", has_reason).await;
}

async fn restart(cluster: &mut AgentCluster, name: &str) {
    cluster.edges.remove(0).stop().await;
    cluster.edges.push(cluster.start_node(name).await);
    install(&cluster.edges[1]).await;
    until_all_host(cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn virtual_actors_follow_their_shards_to_the_other_host_and_back() {
    let mut cluster = start().await;
    let actors = cluster.core().handle().cluster().virtual_actors();
    let counters: Vec<_> = (0..200).map(|key| actors.actor_ref(&KIND, key.to_string())).collect();
    let add =
        async || join_all(counters.iter().map(async |counter| counter.call(Add).timeout(LONG).await.unwrap())).await;
    assert_eq!(add().await, [1; 200]);
    for (count, name) in [(2, "edge-1"), (3, "edge-2")] {
        restart(&mut cluster, name).await;
        let returned = cluster.edges[1].handle().cluster().virtual_actors();
        until("actors have returned without a call", async || returned.activations(&KIND) > 0).await;
        assert_eq!(add().await, [count; 200]);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deployed_actor_keeps_its_state_through_restarts_and_a_failed_import_but_not_through_a_crash() {
    let mut cluster = start().await;
    let spec = |imports| json!({ "program": null, "health": {}, "actor": { "offer": "counter", "args": imports } });
    cluster.apply(spec(true)).await;
    let client = cluster.core().handle().deployments().client("worker").timeout(LONG);
    let add = async || client.call::<u64>(&()).await.unwrap();
    assert_eq!(add().await, 1);
    for (count, name) in [(2, "edge-1"), (3, "edge-2")] {
        restart(&mut cluster, name).await;
        assert_eq!(add().await, count);
    }

    cluster.apply(spec(false)).await;
    let has_failed =
        async |edge| cluster.has_logged(edge, "can't import the state of version 3: it is unreadable").await;
    until("the import fails", async || has_failed(&cluster.edges[0]).await || has_failed(&cluster.edges[1]).await)
        .await;
    assert_eq!(add().await, 4, "the update is rolled back");

    let services = cluster.core().handle().cluster().services();
    let actor = services.passing("worker")[0].actor.unwrap();
    cluster.edges[cluster.index_of(actor.node)].handle().system().exit(actor, ExitReason::Kill);
    until("it is back", async || services.passing("worker").iter().any(|of| of.actor != Some(actor))).await;
    assert_eq!(add().await, 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn state_that_a_successor_could_not_take_does_not_return_later() {
    let cluster = start().await;
    let client = cluster.core().handle().deployments().client("worker").timeout(LONG);
    let services = cluster.core().handle().cluster().services();
    let mut before = None;
    for offer in ["counter", "plain", "counter"] {
        cluster.apply(json!({ "program": null, "health": {}, "actor": { "offer": offer, "args": true } })).await;
        until("it is replaced", async || matches!(&services.passing("worker")[..], [of] if of.actor != before)).await;
        before = services.passing("worker")[0].actor;
        assert_eq!(client.call::<u64>(&()).await.unwrap(), 1, "{offer}");
    }
    until_lost(&cluster, "its successor has no handover").await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn virtual_actors_keep_their_states_when_a_host_leaves_while_it_receives_them() {
    let mut cluster = start().await;
    let actors = cluster.core().handle().cluster().virtual_actors();
    install(cluster.core()).await;
    let sees_all = |node: &Node| node.handle().cluster().virtual_actors().hosts(&KIND).len() == 3;
    until("all see three hosts", async || cluster.edges.iter().chain(&cluster.core).all(sees_all)).await;
    let counters: Vec<_> = (0..200).map(|key| actors.actor_ref(&KIND, key.to_string())).collect();
    let add =
        async || join_all(counters.iter().map(async |counter| counter.call(Add).timeout(LONG).await.unwrap())).await;
    assert_eq!(add().await, [1; 200]);

    let [first, second] = [0, 1].map(|edge| cluster.edges[edge].handle().cluster().virtual_actors());
    let before = first.activations(&KIND);
    let leave_next = async {
        while first.activations(&KIND) == before {
            tiebeam_world::sleep(Duration::from_millis(1)).await;
        }
        tokio::join!(second.withdraw(&KIND), add()).1
    };
    assert_eq!(tokio::join!(first.withdraw(&KIND), leave_next).1, [2; 200]);
    join_all(cluster.edges.drain(..).map(Node::stop)).await;
    assert_eq!(add().await, [3; 200]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn last_host_that_stops_reports_the_lost_state() {
    let mut cluster = AgentCluster::start(1).await;
    install(&cluster.edges[0]).await;
    let actors = cluster.edges[0].handle().cluster().virtual_actors();
    actors.actor_ref(&KIND, "a").call(Add).timeout(LONG).await.unwrap();
    cluster.edges.remove(0).stop().await;
    // On a busy machine the event may have stayed in the spool.
    cluster.edges.push(cluster.start_node("edge-1").await);
    until_lost(&cluster, "no other node hosts the kind").await;
    cluster.stop().await;
}
