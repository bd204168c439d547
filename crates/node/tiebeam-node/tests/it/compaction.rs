//! Tests topics that keep only the last record of each key.
#![expect(deprecated, reason = "the former ways to create and change topics must keep working")]

use std::collections::BTreeMap;
use std::time::Duration;

use tiebeam_node::topics::batch::Record;
use tiebeam_node::topics::catalog::{NewTopic, Retention};
use tiebeam_node::topics::{ReadOptions, Start, Topics};
use tiebeam_testkit::restart_single;

use crate::site;

const KEYS: usize = 20;
const RECORDS: usize = 4_000;

/// How long the test waits for the compaction before it fails.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the offset, key and value of all remaining records.
async fn read(topics: &Topics) -> Vec<(u64, String, String)> {
    let mut cursor = topics.cursor("prices", Start::Beginning, None).await.unwrap();
    let mut found = Vec::new();
    loop {
        let page = topics.read("prices", &cursor, &ReadOptions::default()).await.unwrap();
        if page.records.is_empty() {
            return found;
        }
        let text = |bytes: Option<bytes::Bytes>| String::from_utf8(bytes.unwrap().to_vec()).unwrap();
        found.extend(page.records.into_iter().map(|(_, r)| (r.offset.get(), text(r.key), text(r.value))));
        cursor = page.next;
    }
}

/// Fails if the last value of a key is lost, if a record gets another offset, or if removed records return after a
/// restart.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn last_record_of_each_key_keeps_its_offset() {
    let (node, dir) = site::start().await;
    let topics = node.handle().topics();
    let retention = Retention { compact: true, ..Retention::default() };
    let new = NewTopic { name: "prices".to_owned(), partitions: 1, replicas: None, retention };
    topics.create_with(new).await.unwrap();
    for first in (0..RECORDS).step_by(100) {
        let record = |number: usize| (None, Record::new(number.to_string()).with_key(format!("key {}", number % KEYS)));
        topics.publish_all("prices", (first..first + 100).map(record).collect()).await.unwrap();
    }
    let compacted = async {
        loop {
            let found = read(topics).await;
            if found.len() <= KEYS {
                return found;
            }
            tiebeam_node::world::sleep(Duration::from_millis(200)).await;
        }
    };
    let found = tiebeam_node::world::timeout(TIMEOUT, compacted).await.expect("superseded records are removed");
    assert!(found.iter().all(|(offset, key, value)| {
        let number: usize = value.parse().unwrap();
        *offset == number as u64 && *key == format!("key {}", number % KEYS)
    }));
    let last: BTreeMap<&str, &str> = found.iter().map(|(_, key, value)| (key.as_str(), value.as_str())).collect();
    assert_eq!(last.len(), KEYS);
    assert!(last.values().all(|value| value.parse::<usize>().unwrap() >= RECORDS - KEYS), "{last:?}");
    node.stop().await;

    let node = restart_single(dir.path()).await;
    assert_eq!(read(node.handle().topics()).await, found);
    let at = node.handle().topics().publish("prices", Record::new("new").with_key("key 0")).await.unwrap();
    assert_eq!(at.offset.get(), RECORDS as u64);
    node.stop().await;
}
