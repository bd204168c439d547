//! Tests the store of the files that deployments bring.

use bytes::Bytes;
use serde_json::json;
use tiebeam_files::{FileStore, FilesError, Manifest, PART_BYTES_MAX};
use tiebeam_node::Node;
use tiebeam_testkit::http_request_async;
use tiebeam_topics::catalog::Retention;
use tiebeam_topics::internal::{InternalTopic, Owner};
use tiebeam_topics::{ReadOptions, Start};

use super::cluster::AgentCluster;

/// Stores an archive of one part, and returns it with the name of its topic.
async fn upload(node: &Node, store: &FileStore) -> (Manifest, String) {
    let manifest = Manifest::of(&mut b"private".as_slice()).unwrap();
    assert_eq!(store.prepare(&manifest).await.unwrap(), [0]);
    store.write(&manifest.sha256(), 0, "private".into()).await.unwrap();
    let topics = node.handle().topics().admin().list().await.unwrap();
    let topic = topics.into_iter().find(|topic| topic.name.starts_with(InternalTopic::FILES_PREFIX));
    (manifest, topic.unwrap().name)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn upload_takes_only_the_announced_parts_and_continues_where_it_stopped() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let kv = &node.handle().kv().with_reserved(&[]);
    let store = FileStore::new(kv, node.handle().topics());
    let parts = [Bytes::from(vec![1; PART_BYTES_MAX]), Bytes::from("end")];
    let manifest = Manifest::of(&mut parts.concat().as_slice()).unwrap();
    let sha256 = manifest.sha256();
    assert_eq!(store.prepare(&manifest).await.unwrap(), [0, 1]);
    assert!(matches!(store.write(&sha256, 0, parts[1].clone()).await, Err(FilesError::WrongPart(0))));
    store.write(&sha256, 1, parts[1].clone()).await.unwrap();
    assert!(matches!(FileStore::reserve(kv, &sha256).await, Err(FilesError::Missing(_))));

    assert_eq!(store.prepare(&manifest).await.unwrap(), [0]);
    store.write(&sha256, 0, parts[0].clone()).await.unwrap();
    FileStore::reserve(kv, &sha256).await.unwrap();
    let archive = store.get(&sha256).await.unwrap();
    for (index, part) in parts.iter().enumerate() {
        assert!(store.read(&archive, index).await.unwrap() == *part, "part {index}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_of_topics_can_neither_read_nor_damage_files() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let topics = node.handle().topics();
    let (_, topic) = upload(&node, &FileStore::new(&node.handle().kv().with_reserved(&[]), topics)).await;
    assert!(topics.list().await.unwrap().iter().all(|listed| listed.name != topic));
    let cursor = topics.cursor(&topic, Start::Beginning, None).await.unwrap();
    let page = topics.read(&topic, &cursor, &ReadOptions::default()).await.unwrap();
    assert!(!page.records[0].1.value.as_ref().unwrap().starts_with(b"private"));
    let short = Retention { max_age_ms: Some(60_000), ..Retention::default() };
    for error in [topics.delete(&topic).await.unwrap_err(), topics.update(&topic).retention(short).await.unwrap_err()] {
        assert!(error.to_string().contains("holds the files of a deployment"), "{error}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_archive_is_uploaded_again_and_a_reservation_prevents_its_deletion() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let topics = node.handle().topics();
    let store = FileStore::new(&node.handle().kv().with_reserved(&[]), topics);
    let (_, topic) = upload(&node, &store).await;
    topics.acting_for(Owner::Deployments).delete(&topic).await.unwrap();
    let sha256 = upload(&node, &store).await.0.sha256();

    let outdated = store.get(&sha256).await.unwrap();
    FileStore::reserve(&node.handle().kv().with_reserved(&[]), &sha256).await.unwrap();
    store.delete(&outdated).await.unwrap();
    store.delete_unused_topics().await.unwrap();
    let archive = store.get(&sha256).await.unwrap();
    assert_eq!(store.read(&archive, 0).await.unwrap(), "private");

    store.delete(&archive).await.unwrap();
    store.delete_unused_topics().await.unwrap();
    assert!(store.list().await.unwrap().is_empty());
    assert!(topics.find_latest(&topic).await.is_err());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn roll_back_to_lost_files_is_refused_until_they_are_uploaded_again() {
    let cluster = AgentCluster::start(0).await;
    let core = cluster.core();
    let store = FileStore::new(&core.handle().kv().with_reserved(&[]), core.handle().topics());
    let (manifest, topic) = upload(core, &store).await;
    cluster.apply(json!({ "files": { "sha256": manifest.sha256() } })).await;
    cluster.apply(json!({})).await;
    core.handle().topics().acting_for(Owner::Deployments).delete(&topic).await.unwrap();

    let roll_back = "POST /api/deployments/worker/roll-back?version=1";
    let answer = http_request_async(core.http(), roll_back, "", "").await;
    assert!(answer.starts_with("HTTP/1.1 409") && answer.contains("the cluster lacks the files"), "{answer}");
    upload(core, &store).await;
    let answer = http_request_async(core.http(), roll_back, "", "").await;
    assert!(answer.starts_with("HTTP/1.1 200") && answer.contains(r#""changed":true"#), "{answer}");
    cluster.stop().await;
}
