//! Tests the ways in which released programs start a node.
#![expect(deprecated, reason = "they are the subject")]

use tiebeam_node::deprecated::Config;
use tiebeam_node::{EmbeddedError, Node, StartError};

#[tokio::test(flavor = "multi_thread")]
async fn former_constructors_return_their_former_errors() {
    let dir = tempfile::tempdir().unwrap();
    assert!(matches!(Node::join_embedded(dir.path()).await, Err(EmbeddedError::NoNode { .. })));

    let node = Node::embedded(dir.path()).await.unwrap();
    assert!(matches!(Node::embedded(dir.path()).await, Err(EmbeddedError::Start(StartError::Http(_)))));
    node.stop().await;
}

/// Fails when the node gets a key that the frozen configuration can't hold.
#[test]
fn frozen_configuration_has_every_key() {
    let frozen = toml::Table::try_from(Config::default()).unwrap();
    assert_eq!(frozen, toml::Table::try_from(tiebeam_node::Config::default()).unwrap());
}
