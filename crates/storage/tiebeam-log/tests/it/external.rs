//! Tests the client of a program that isn't a node.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tiebeam_cluster::probe::ProbeAnswer;
use tiebeam_cluster::{Cluster, Config, Service};
use tiebeam_log::{Client, ExternalTransport};
use tiebeam_net::ca::Authority;
use tiebeam_net::{AdminConnector, Cookie, Credentials, Identity};
use tiebeam_wire::{ClusterVersion, Incarnation, NodeId, Role};

const LONG: Duration = Duration::from_secs(25);

fn credentials(authority: &Authority, node: u64, role: Role) -> Credentials {
    let identity = Identity { node: NodeId(node), name: format!("node-{node}"), role, cluster: "test".into() };
    let issued = authority.issue(identity).unwrap();
    Credentials::from_pem(authority.pem().as_bytes(), issued.certificate.as_bytes(), issued.key.as_bytes()).unwrap()
}

/// Fails if each failed request costs a handshake, or if a program can never get a new connection.
#[tokio::test(flavor = "multi_thread")]
async fn connection_that_is_left_again_and_again_is_replaced_only_after_two_seconds() {
    let authority = Authority::ephemeral("test").unwrap();
    let cookie = Cookie::new("a secret of this test").unwrap();
    let core = credentials(&authority, 1, Role::Core);
    let net = tiebeam_net::Config::new("127.0.0.1:0".parse().unwrap(), Incarnation(1), core, cookie.clone());
    let node = Cluster::start(Config::new(net), tiebeam_actor::System::new(NodeId(1), Incarnation(1))).await.unwrap();
    let admin = credentials(&authority, 2, Role::Admin);
    let connector = AdminConnector::new(admin, cookie, vec![node.local_addr()]).unwrap();

    let began = tiebeam_world::now();
    let first = connector.peer().await.unwrap();
    let replaced = async {
        while connector.peer().await.unwrap().connection_id() == first.connection_id() {
            connector.leave(&first).await;
            tiebeam_world::sleep(Duration::from_millis(20)).await;
        }
    };
    tiebeam_world::timeout(LONG, replaced).await.unwrap();
    assert!(tiebeam_world::now().since(began) >= Duration::from_secs(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn version_is_right_before_the_first_request_and_after_a_raise() {
    let authority = Authority::ephemeral("test").unwrap();
    let cookie = Cookie::new("a secret of this test").unwrap();
    let core = credentials(&authority, 1, Role::Core);
    let net = tiebeam_net::Config::new("127.0.0.1:0".parse().unwrap(), Incarnation(1), core, cookie.clone());
    let node = Cluster::start(Config::new(net), tiebeam_actor::System::new(NodeId(1), Incarnation(1))).await.unwrap();
    let served = node.clone();
    let answer = move |_, _| {
        let version = served.version();
        let supported = ClusterVersion::NEWEST;
        let answer = ProbeAnswer { wall_clock_ms: 0, version, supported, is_founding: false, agreed_ms: Some(0) };
        std::future::ready(Ok(answer.encode())).boxed()
    };
    node.serve(Service::ADMIN, Arc::new(answer));
    let client = || {
        let admin = credentials(&authority, 2, Role::Admin);
        let connector = AdminConnector::new(admin, cookie.clone(), vec![node.local_addr()]).unwrap();
        Client::new(Arc::new(ExternalTransport::new(connector)))
    };

    let early = client();
    assert_eq!(early.cluster_version(LONG).await.unwrap(), ClusterVersion::V2);
    node.raise_version(ClusterVersion::V3);
    assert_eq!(early.cluster_version(LONG).await.unwrap(), ClusterVersion::V3);
    assert_eq!(client().cluster_version(LONG).await.unwrap(), ClusterVersion::V3);
}
