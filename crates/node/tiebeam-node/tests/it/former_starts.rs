//! Tests the ways in which released programs start a node.
#![expect(deprecated, reason = "they are the subject")]

use tiebeam_node::deprecated::Config;
use tiebeam_node::local::{self, Ports};
use tiebeam_node::{EmbeddedError, Node, StartError};

#[tokio::test(flavor = "multi_thread")]
async fn former_constructors_return_their_former_errors() {
    let dir = tempfile::tempdir().unwrap();
    assert!(matches!(Node::join_embedded(dir.path()).await, Err(EmbeddedError::NoNode { .. })));

    let node = Node::embedded(dir.path()).await.unwrap();
    assert!(matches!(Node::embedded(dir.path()).await, Err(EmbeddedError::Start(StartError::Http(_)))));
    node.stop().await;
}

/// Fails when the node gets a key that the frozen configuration would lose.
#[test]
fn frozen_configuration_holds_or_refuses_every_key() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = local::lay_out(dir.path(), 1, 0, Ports::Free, |_| String::new()).unwrap();
    let mut current = toml::Table::try_from(tiebeam_node::Config::default()).unwrap();

    for (section, key, value) in [("storage", "logs", "2"), ("cluster", "workflow_partitions", "32")] {
        let variable = format!("TIEBEAM_{section}_{key}").to_uppercase();
        let refused = Config::load(&nodes[0].config, [(variable, value.to_owned())]).unwrap_err().to_string();
        assert!(refused.contains(&format!("{section}.{key}")) && refused.contains("would lose it"), "{refused}");
        current[section].as_table_mut().unwrap().remove(key);
    }

    assert_eq!(current.remove("storage"), Some(toml::Table::new().into()));
    assert_eq!(toml::Table::try_from(Config::default()).unwrap(), current);
}
