//! Tests what confined edges can and can't do in a cluster.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tiebeam_actor::Pid;
use tiebeam_cluster::ConfinedEdges as _;
use tiebeam_cluster::services::InstanceSpec;
use tiebeam_cluster::{AssignedWork, Readiness, RequestError, Service, Voters};
use tiebeam_net::{Lane, SendError};
use tiebeam_registry::multicast::{MULTICAST_VERSION, Multicast};
use tiebeam_wire::{NodeId, Role, codec};

use crate::host::{Host, WAIT, config, confined, soon, voting};
use crate::recorder::Record;

/// Assigns `web` to every edge.
struct Web;

impl AssignedWork for Web {
    fn may_register(&self, _: NodeId, service: &str) -> bool {
        service == "web"
    }

    fn may_announce(&self, topic: &str) -> bool {
        topic == "addresses"
    }

    fn may_hold(&self, _: NodeId, resource: &str) -> bool {
        resource == "web"
    }
}

struct Nothing;

impl AssignedWork for Nothing {
    fn may_register(&self, _: NodeId, _: &str) -> bool {
        false
    }

    fn may_announce(&self, _: &str) -> bool {
        false
    }

    fn may_hold(&self, _: NodeId, _: &str) -> bool {
        false
    }
}

/// Starts the core 1 and the confined edge 2.
async fn pair() -> (Host, Host) {
    let core = Host::start(voting(1, &[1], &[])).await.unwrap();
    core.cluster.set_assigned_work(Arc::new(Web));

    let mut config = confined(2, &[core.address()]);
    config.voters = core.cluster.voters().as_ref().clone();
    config.lease_time = Duration::from_millis(1500);
    let edge = Host::start(config).await.unwrap();
    WAIT.until_true("the edge to be up", || core.cluster.is_confined(edge.node()) && edge.cluster.is_up(core.node()))
        .await;
    (core, edge)
}

/// Waits until the core has handled what the edge has sent so far.
async fn catch_up(core: &Host, edge: &Host) {
    let mark = Readiness::NotReady(tiebeam_world::random().to_string());
    edge.cluster.wait_for_majority().await;
    edge.cluster.set_ready(mark.clone());
    WAIT.until_true("the edge's mark", || core.cluster.members().iter().any(|member| member.info.readiness == mark))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn other_edges_get_only_the_instances_that_a_core_has_accepted() {
    let (core, edge) = pair().await;
    let trusted = Host::start(config(3, Role::Edge, &[core.address()])).await.unwrap();
    WAIT.until_true("the edges to know each other", || edge.cluster.is_up(trusted.node())).await;
    edge.cluster.connect(trusted.node()).await.unwrap();

    let register = |service: &str| edge.cluster.services().register_guarded(InstanceSpec::new(service, "1")).unwrap();
    let _bank = register("bank");
    let _web = register("web");
    WAIT.until_true("the assigned instance", || trusted.cluster.services().list("web").len() == 1).await;
    assert!([&core, &trusted].iter().all(|host| host.cluster.services().list("bank").is_empty()));

    let _shop = trusted.cluster.services().register_guarded(InstanceSpec::new("shop", "1")).unwrap();
    WAIT.until_true("the other edge's instance", || edge.cluster.services().list("shop").len() == 1).await;

    // The edge restores an entry that others remove, which no core accepts without an assignment.
    core.cluster.set_assigned_work(Arc::new(Nothing));
    assert_eq!(core.cluster.confined_registrations(), [(edge.node(), "web".to_owned())].into());
    core.cluster.remove_registrations(edge.node(), "web");
    WAIT.until_true("the instance to leave", || trusted.cluster.services().list("web").is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_pass_in_neither_direction() {
    let (core, edge) = pair().await;
    let news = core.cluster.pubsub().topic::<Record>("news");
    let mut on_core = news.stream(10).unwrap();
    let _on_edge = edge.cluster.pubsub().topic::<Record>("news").stream(10).unwrap();

    // An honest edge knows of no subscriber, and would send nothing.
    let from = Pid { node: edge.node(), incarnation: edge.cluster.incarnation(), serial: 0 };
    let forged = Multicast::Publish { from, topic: "news".to_owned(), body: codec::encode(1, &Record(1)).into() };
    let to_core = edge.cluster.connect_peer(core.node()).await.unwrap();
    to_core
        .lane(Lane { service: Service::SHARE, index: 5 })
        .send(codec::encode(MULTICAST_VERSION, &forged).into())
        .unwrap();
    catch_up(&core, &edge).await;

    assert_eq!(news.publish(&Record(2)).nodes, 0);
    assert_eq!(soon("a message", on_core.next()).await.unwrap().0, 2);
    assert_eq!(on_core.dropped(), 0);

    let to_edge = core.cluster.connect_peer(edge.node()).await.unwrap();
    let service = Service::ACTOR;
    assert_eq!(to_edge.lane(Lane { service, index: 0 }).send(Bytes::new()), Err(SendError::Forbidden { service }));
    let call = core.cluster.request(edge.node(), Service::RPC, Bytes::new(), Duration::from_secs(5)).await;
    assert_eq!(call, Err(RequestError::Forbidden { node: edge.node(), service: Service::RPC }));
}

/// A voter that hears of later voters from a trusted node stops granting.
#[tokio::test(flavor = "multi_thread")]
async fn invented_voters_stop_no_leases() {
    let (core, edge) = pair().await;
    drop(edge.cluster.leases().acquire("web", Duration::from_secs(30)).await.unwrap());

    edge.cluster.set_voters(Voters { version: 99, nodes: [core.node()].into() });
    assert!(edge.cluster.leases().acquire("web", Duration::from_secs(1)).await.is_err());
    assert!(core.cluster.leases().acquire("other", Duration::from_secs(30)).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn edge_that_claims_the_address_of_a_core_is_refused() {
    let (core, _edge) = pair().await;
    let other = Host::core(3, &[core.address()]).await;
    WAIT.until_true("the other core", || core.cluster.is_up(other.node())).await;

    let mut config = confined(4, &[core.address()]);
    config.advertise = Some(other.address().into());
    let impostor = Host::start(config).await.unwrap();
    let honest = Host::start(confined(5, &[core.address()])).await.unwrap();
    catch_up_with(&core, &honest).await;

    assert!(!core.cluster.is_up(impostor.node()));
}

/// Waits until `host` is up, and for longer than another node takes to connect.
async fn catch_up_with(core: &Host, host: &Host) {
    WAIT.until_true("the later edge", || core.cluster.is_up(host.node())).await;
    tiebeam_world::sleep(Duration::from_millis(500)).await;
}
