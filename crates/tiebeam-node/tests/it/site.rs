//! Starts single-node clusters for tests.

use std::net::SocketAddr;

use tempfile::TempDir;
use tiebeam_net::ca::Authority;
use tiebeam_node::wire::{ClusterVersion, NodeId, Role};
use tiebeam_node::{Config, Identity, Node};
use tiebeam_world::testkit::claim_loopback_address;

/// Starts a node with all its data in the returned directory, which is removed when it is dropped.
pub(crate) async fn start() -> (Node, TempDir) {
    start_with("partitions = 3").await
}

/// Starts a node as [`start`] does, in a cluster that has version 2 until its upgrade is finalized.
pub(crate) async fn start_before_upgrade() -> (Node, TempDir) {
    let (node, dir) = start().await;
    node.handle().kv().put("key", "value").await.unwrap();
    node.stop().await;
    crate::cluster_version::forget_version(&dir.path().join("data"));
    let node = Node::start(Config::load(&dir.path().join("node.toml"), []).unwrap(), Vec::new()).await.unwrap();
    assert_eq!(node.handle().cluster().version(), ClusterVersion::V2);
    (node, dir)
}

/// Waits until the node knows that its cluster has the newest version.
pub(crate) async fn until_upgraded(node: &Node) {
    while node.handle().cluster().version() < ClusterVersion::NEWEST {
        tiebeam_node::world::sleep(std::time::Duration::from_millis(20)).await;
    }
}

/// The certificate of a node from [`start_encrypted`], in its directory.
pub(crate) const KAFKA_CERT: &str = "kafka.pem";

/// Starts a node with these lines in section `[kafka]` of its configuration.
pub(crate) async fn start_with(kafka: &str) -> (Node, TempDir) {
    start_in(tempfile::tempdir().unwrap(), kafka).await
}

/// Starts a node as [`start_with`] does, with encrypted connections for Kafka's clients.
pub(crate) async fn start_encrypted(kafka: &str) -> (Node, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let (cert, key) = (dir.path().join(KAFKA_CERT), dir.path().join("kafka.key"));
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    std::fs::write(&cert, made.cert.pem()).unwrap();
    std::fs::write(&key, made.signing_key.serialize_pem()).unwrap();
    start_in(dir, &format!("cert = {cert:?}\nkey = {key:?}\n{kafka}")).await
}

async fn start_in(dir: TempDir, kafka: &str) -> (Node, TempDir) {
    let authority = Authority::create(&dir.path().join("ca"), "tests").unwrap();
    let identity = Identity { node: NodeId(1), name: "one".to_owned(), role: Role::Core, cluster: "tests".to_owned() };
    authority.issue(identity).unwrap().write(dir.path()).unwrap();
    let quic = SocketAddr::from((claim_loopback_address(), 4400));
    let text = format!(
        "[node]\nid = 1\nname = \"one\"\nrole = \"core\"\ndir = {0:?}\ndrain_ms = 0\n\
         [listen]\nquic = \"{quic}\"\nhttp = \"127.0.0.1:0\"\n\
         [tls]\nca = {1:?}\ncert = {2:?}\nkey = {3:?}\n\
         [cluster]\nname = \"tests\"\ncookie = \"a secret of the tests\"\ncores = {{ 1 = \"{quic}\" }}\n\
         [services]\non_core = true\n\
         [kafka]\nlisten = \"127.0.0.1:0\"\n{kafka}\n",
        dir.path().join("data"),
        dir.path().join("ca/ca.pem"),
        dir.path().join("one.pem"),
        dir.path().join("one.key"),
    );
    let file = dir.path().join("node.toml");
    std::fs::write(&file, text).unwrap();
    (Node::start(Config::load(&file, []).unwrap(), Vec::new()).await.unwrap(), dir)
}
