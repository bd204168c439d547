//! Tests delayed records against real nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use tiebeam_node::Node;
use tiebeam_node::topics::batch::{PushError, Record};
use tiebeam_node::topics::catalog::{Retention, TopicError};
use tiebeam_node::topics::delay::{DELAY_MAX, delay_topic};
use tiebeam_node::topics::settings::SettingChanges;
use tiebeam_node::topics::{PublishError, Topics};
use tiebeam_node::wire::Role;
use tiebeam_testkit::{Site, http_request, lay_out, start_node};

use crate::topics::topic_with;
use crate::topics_groups::topics_client;
use crate::topics_handlers::{poll, records, text, wait_for_metric};

const DAY: Duration = Duration::from_hours(24);

/// Fails if a record is early, holds up another, is lost with its node, or outlives its topic.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delayed_records_enter_their_topic_when_they_are_due_also_after_a_crash() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let node = site.start(&file.text());
    file.run_ok(&["topic", "create", "orders", "--partitions", "2"]);
    let produce = |delay, line: &str| {
        topic_with(&file, &["produce", "orders", "--partition", "1", "--delay", delay], line.as_bytes())
    };
    assert_eq!(produce("1d", "tomorrow"), (0, "1 records scheduled for orders\n".to_owned()));
    let (code, printed) = produce("367d", "never");
    assert!(code == 1 && printed.contains("the limit is 366 days"), "{printed}");
    let published_ms = tiebeam_world::wall_clock_ms();
    assert_eq!(produce("6s", "soon").0, 0);
    drop(node);

    let _node = site.start(&file.text());
    let topics = topics_client(&site, "shop", &file);
    let found = records(&topics, "orders", 1).await;
    assert!(found.iter().all(|(partition, record)| (*partition, text(record)) == (1, "soon")), "{found:?}");
    assert!(found[0].1.timestamp_ms >= published_ms + 6_000, "{found:?}");
    assert!(matches!(&found[0].1.headers[..], [only] if only.key == "tiebeam-item"), "{found:?}");

    topics.delete("orders").await.unwrap();
    assert!(matches!(topics.find_latest(&delay_topic("orders")).await, Err(TopicError::NotFound(_))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delayed_record_keeps_its_fields_and_is_checked_when_it_is_published() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let topics = node.handle().topics();
    let refused = topics.publish_delayed("orders", "a", DAY).await;
    assert!(matches!(refused, Err(PublishError::Topic(TopicError::NotFound(name))) if name == "orders"));
    topics.create("orders", 1).await.unwrap();
    let refused = topics.publish_all_delayed("orders", vec![(Some(1), Record::new("a"))], DAY).await;
    assert!(matches!(refused, Err(PublishError::Partition { partition: 1, .. })));

    topics.update("orders").set("max.message.bytes", 4_096).await.unwrap();
    let refused = topics.publish_delayed("orders", "x".repeat(5_000), DAY).await;
    assert!(matches!(refused, Err(PublishError::Record { topic, .. }) if topic == "orders"));

    topics.publish_delayed("orders", "next year", DELAY_MAX).await.unwrap();
    let record = Record { timestamp_ms: 7, ..Record::new("pear").with_key("ada").with_header("from", "shop") };
    topics.publish_delayed("orders", record.clone(), Duration::from_millis(50)).await.unwrap();
    let found = records(topics, "orders", 1).await;
    let id = found[0].1.header("tiebeam-item").unwrap().clone();
    assert_eq!(found, [(0, record.with_header("tiebeam-item", id))]);
    wait_for_metric(&node, r#"tiebeam_topics_delayed_records{topic="orders"} 1"#).await;
    node.stop().await;
}

/// Fails if only the node that led a queue when the records were published could move them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delayed_records_survive_a_failover() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = Vec::new();
    for laid_out in lay_out(dir.path(), 3, 0, "") {
        nodes.push(start_node(&laid_out.config).await);
    }
    let topics: Topics = nodes[0].handle().topics().clone();
    poll("cluster has a leader", async || topics.create("orders", 1).await.ok()).await;
    let orders = (0..100).map(|number| (None, Record::new(number.to_string()))).collect();
    topics.publish_all_delayed("orders", orders, Duration::from_secs(8)).await.unwrap();
    // The records begin in the queue of 4 s.
    let leader = topics.status(&delay_topic("orders")).await.unwrap().partitions[2].leader.unwrap();
    let at = nodes.iter().position(|node| node.handle().cluster().node() == leader).unwrap();
    nodes.remove(at).stop().await;

    let found = records(nodes[0].handle().topics(), "orders", 100).await;
    assert_eq!(found.iter().map(|(_, record)| text(record)).collect::<BTreeSet<_>>().len(), 100);
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topic_of_delayed_records_can_only_be_deleted_and_needs_room_for_its_name() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let topics = node.handle().topics();
    let queues = delay_topic("orders");
    topics.create("orders", 1).await.unwrap();
    let created = topics.create(&queues, 1).await;
    topics.publish_delayed("orders", "a", DAY).await.unwrap();
    let limit = Retention { max_age_ms: Some(1_000), ..Retention::default() };
    for refused in [created, topics.update(&queues).retention(limit).await, topics.update(&queues).partitions(12).await]
    {
        assert!(matches!(refused, Err(TopicError::Invalid(reason)) if reason.contains("is reserved")));
    }
    topics.delete(&queues).await.unwrap();

    let long = "x".repeat(234);
    topics.create(&long, 1).await.unwrap();
    let refused = topics.publish_delayed(&long, "a", DAY).await.unwrap_err().to_string();
    assert!(refused.ends_with("can't have delayed records: its name is over 233 bytes"), "{refused}");
    node.stop().await;
}

/// Fails if a record is acknowledged and then never enters its topic.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timestamp_of_a_delayed_record_must_be_valid_when_it_is_due() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let topics = node.handle().topics();
    topics.create("orders", 1).await.unwrap();
    let now_ms = tiebeam_world::wall_clock_ms();
    topics
        .publish_delayed("orders", Record { timestamp_ms: 7, ..Record::new("old") }, Duration::from_secs(3))
        .await
        .unwrap();
    topics.update("orders").set("message.timestamp.before.max.ms", 60_000).await.unwrap();
    let refused = topics.publish_delayed("orders", Record { timestamp_ms: now_ms, ..Record::new("a") }, DAY).await;
    assert!(matches!(refused, Err(PublishError::Record { source: PushError::TooOld { .. }, .. })));
    assert_eq!(text(&records(topics, "orders", 1).await[0].1), "old");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn halted_partition_keeps_only_its_own_delayed_records_waiting() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let topics = node.handle().topics();
    topics.create("orders", 2).await.unwrap();
    let halt = SettingChanges::new().set("retention.bytes", 1 << 20).set("when.full", "halt");
    topics.update("orders").settings(halt).await.unwrap();
    let filling = vec![(Some(0), Record::new(vec![b'x'; 100_000]))];
    let is_full =
        async || matches!(topics.publish_all("orders", filling.clone()).await, Err(PublishError::Full { .. }));
    poll("partition halts", async || is_full().await.then_some(())).await;

    for end in 1..=2 {
        let orders = vec![(Some(0), Record::new("waits")), (Some(1), Record::new("enters"))];
        topics.publish_all_delayed("orders", orders, Duration::ZERO).await.unwrap();
        let entered = async || topics.status("orders").await.ok()?.partitions.pop()?.extent.ok();
        poll("record enters", async || (entered().await?.end.get() == end).then_some(())).await;
    }
    wait_for_metric(&node, r#"tiebeam_topics_delayed_records{topic="orders"} 2"#).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_delayed_record_is_a_dead_letter_that_the_hint_of_qa_redrives() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&file.text());
    file.run_ok(&["topic", "create", "orders", "--partitions", "2"]);
    let topics = topics_client(&site, "shop", &file);
    let limit = |bytes: u32| SettingChanges::new().set("max.message.bytes", bytes);

    let large = Record::new("x".repeat(2_000)).with_header("shop", "paris");
    let orders = vec![(Some(1), large.clone()), (Some(0), Record::new("small"))];
    topics.publish_all_delayed("orders", orders, Duration::from_secs(6)).await.unwrap();
    topics.update("orders").settings(limit(1_000)).await.unwrap();

    let redrive = ["group", "redrive", "orders.tiebeam.delayed.dead-letter", "tiebeam.delayed"];
    let is_listed = || file.tiebeam(&["qa"]).1.contains(&redrive.join(" "));
    poll("the letter is a problem", async || is_listed().then_some(())).await;
    assert_eq!(text(&records(&topics, "orders", 1).await[0].1), "small");

    topics.update("orders").settings(limit(10_000)).await.unwrap();
    file.run_ok(&redrive);
    let found = records(&topics, "orders", 2).await;
    let (_, arrived) = found.iter().find(|(partition, _)| *partition == 1).unwrap();
    assert_eq!((&arrived.value, arrived.header("shop")), (&large.value, large.header("shop")));
    poll("the problem ends", async || (!is_listed()).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delayed_json_is_encoded_if_its_topic_has_begun_to_validate() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&file.text());
    file.run_ok(&["topic", "create", "orders", "--partitions", "1"]);
    let schema = r#"{"schemaType": "JSON", "schema": "{\"type\": \"object\"}"}"#;
    let answer = http_request(file.http, "POST /schema-registry/subjects/orders-value/versions", "", schema);
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");

    let topics = topics_client(&site, "shop", &file);
    let orders = vec![(None, Record::new("no JSON")), (None, Record::new(r#"{"order":7}"#))];
    topics.publish_all_delayed("orders", orders, Duration::from_secs(6)).await.unwrap();
    let validation = SettingChanges::new().set("confluent.value.schema.validation", true);
    topics.update("orders").settings(validation).await.unwrap();

    let value = records(&topics, "orders", 1).await.remove(0).1.value.unwrap();
    assert_eq!((value[0], &value[5..]), (0, &br#"{"order":7}"#[..]));
    let letters = "orders.tiebeam.delayed.dead-letter";
    poll("the letters have a topic", async || topics.find_latest(letters).await.ok()).await;
    assert_eq!(text(&records(&topics, letters, 1).await[0].1), "no JSON");
}
