//! Tests nodes inside a program.

use std::path::PathBuf;

use tiebeam_node::{ConfigError, Node, StartError};

async fn value(node: &Node, key: &str) -> Option<Vec<u8>> {
    node.handle().kv().get(key).await.unwrap().map(|pair| pair.value.to_vec())
}

/// Fails if the data is gone after a restart in the same process, or if two nodes can use one directory.
#[tokio::test(flavor = "multi_thread")]
async fn embedded_node_keeps_its_data_and_its_directory() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::builder().dir(dir.path()).start().await.unwrap();
    node.handle().kv().put("greeting", "hello").await.unwrap();
    assert!(matches!(Node::builder().dir(dir.path()).start().await, Err(StartError::Http(_))));
    node.stop().await;
    let node = Node::builder().dir(dir.path()).start().await.unwrap();
    assert_eq!(value(&node, "greeting").await.as_deref(), Some(&b"hello"[..]));
    node.stop().await;
}

/// Fails if a handle that outlives its node keeps a port or the directory.
#[tokio::test(flavor = "multi_thread")]
async fn stop_frees_ports_and_directory_although_handles_live() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::builder().dir(dir.path()).start().await.unwrap();
    let handle = node.handle().clone();
    let http = node.http();
    node.stop().await;
    drop(std::net::UdpSocket::bind(handle.cluster().local_addr()).unwrap());
    drop(std::net::TcpListener::bind(http).unwrap());
    Node::builder().dir(dir.path()).start().await.unwrap().stop().await;
    drop(handle);
}

/// Fails if a joining node forms its own cluster, takes the id of another one, or changes the core's configuration.
#[tokio::test(flavor = "multi_thread")]
async fn node_that_joins_sees_the_same_keys() {
    let dir = tempfile::tempdir().unwrap();
    assert!(matches!(Node::builder().join(dir.path()).start().await, Err(StartError::NoNode { .. })));
    let first = Node::builder().dir(dir.path()).start().await.unwrap();
    first.handle().kv().put("greeting", "hello").await.unwrap();
    let core_config = || std::fs::read_to_string(dir.path().join("core-1.toml")).unwrap();
    let config_before = core_config();
    let joined = futures::future::try_join_all((0..3).map(|_| Node::builder().join(dir.path()).start())).await.unwrap();
    assert_eq!(core_config(), config_before);
    for node in &joined {
        assert_eq!(value(node, "greeting").await.as_deref(), Some(&b"hello"[..]));
    }
    for node in joined {
        node.stop().await;
    }
    first.stop().await;
}

/// Fails if an in-memory node leaves files behind.
#[tokio::test(flavor = "multi_thread")]
async fn in_memory_node_leaves_nothing() {
    let node = Node::builder().in_memory().start().await.unwrap();
    node.handle().kv().put("greeting", "hello").await.unwrap();
    assert_eq!(value(&node, "greeting").await.as_deref(), Some(&b"hello"[..]));
    let left = || {
        let entries = std::fs::read_dir("/dev/shm").into_iter().flatten().flatten();
        let prefix = format!("tiebeam-{}-", std::process::id());
        entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix)).count()
    };
    assert!(left() > 0 || !PathBuf::from("/dev/shm").is_dir());
    node.stop().await;
    assert_eq!(left(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn key_that_the_program_sets_takes_effect_or_is_refused() {
    let start = |key, value| Node::builder().in_memory().set(key, value).start();

    let node = start("node.zone", "north").await.unwrap();
    assert_eq!(node.handle().cluster().members()[0].info.zone, "north");
    node.reload_config().await.unwrap();
    node.stop().await;

    let misspelt = start("node.zome", "north").await.unwrap_err();
    assert!(matches!(misspelt, StartError::Config(ConfigError::UnknownKey { nearest, .. }) if nearest == "node.zone"));
    for key in ["zone", "node.name.first"] {
        assert!(matches!(start(key, "north").await, Err(StartError::Config(ConfigError::Set { .. }))), "{key}");
    }
    assert!(matches!(start("node.drain_ms", "soon").await, Err(StartError::Config(ConfigError::Parse { .. }))));
}

/// Fails if a node whose program names seeds founds a cluster of its own.
#[tokio::test(flavor = "multi_thread")]
async fn seeds_that_the_program_sets_name_a_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let laid_out = tiebeam_testkit::lay_out(dir.path(), 1, 1, "");
    let core = Node::builder().config_file(&laid_out[0].config).start().await.unwrap();
    core.handle().kv().put("greeting", "hello").await.unwrap();

    let mut file: toml::Table = std::fs::read_to_string(&laid_out[1].config).unwrap().parse().unwrap();
    file["cluster"].as_table_mut().unwrap().remove("cores");
    let mut builder = Node::builder().set("cluster.seeds", [laid_out[0].quic.to_string()]);
    for (section, keys) in &file {
        for (key, value) in keys.as_table().unwrap() {
            builder = builder.set(&format!("{section}.{key}"), value);
        }
    }

    let edge = builder.start().await.unwrap();
    edge.handle().cluster().wait_for_majority().await;
    assert_eq!(value(&edge, "greeting").await.as_deref(), Some(&b"hello"[..]));
    edge.stop().await;
    core.stop().await;
}

#[tokio::test]
async fn keys_that_a_generated_configuration_decides_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    for key in ["listen.quic", "cluster.cookie", "cluster.seeds", "cluster.cores.2"] {
        for builder in [Node::builder().dir(dir.path()), Node::builder().join(dir.path()), Node::builder().in_memory()]
        {
            let error = builder.set(key, "127.0.0.1:4999").start().await.unwrap_err();
            assert!(matches!(error, StartError::Config(ConfigError::Set { .. })), "{key}: {error}");
        }
    }
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[tokio::test]
async fn start_refuses_arguments() {
    let started = Node::builder().in_memory().args(["--config", "node.toml"]).start().await;
    assert!(matches!(started, Err(StartError::UnreadArguments)));
}
