//! Tests groups in which one record waits while others are done.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_node::Node;
use tiebeam_node::topics::batch::Record;
use tiebeam_node::topics::group::{ConsumeOptions, Consumption, Delivery, dead_letter_topic};
use tiebeam_node::topics::{GroupError, Offset, Position, Topics};
use tiebeam_world::lock;

use crate::topics_handlers::{poll, records, text};

/// The offsets of the records that the members of a group have handled.
#[derive(Clone, Default)]
struct Handled(Arc<Mutex<Vec<u64>>>);

impl Handled {
    /// Starts a member for which the value "fails" waits an hour for its retry, and "hangs" never ends.
    async fn join(&self, topics: &Topics) -> Consumption {
        let options = ConsumeOptions {
            concurrency: 2,
            retries: vec![Duration::from_hours(1)],
            drain_timeout: Duration::from_millis(50),
            ..ConsumeOptions::default()
        };
        let handled = self.clone();
        let handler = move |order: Delivery| {
            let handled = handled.clone();
            async move {
                match text(&order) {
                    "fails" => return Err("no".into()),
                    "hangs" => std::future::pending().await,
                    _ => lock(&handled.0).push(order.offset.get()),
                }
                Ok(())
            }
        };
        topics.consume_with("orders", "billing", options, handler).await.unwrap()
    }

    /// Waits until the record at `offset` is handled, and returns the offsets of all that are.
    async fn until(&self, offset: u64) -> Vec<u64> {
        let all = async || Some(lock(&self.0).clone()).filter(|all| all.contains(&offset));
        poll("the record is handled", all).await
    }
}

async fn publish(topics: &Topics, key: &'static str, value: &str, count: usize) {
    let record = Record::new(value.to_owned()).with_key(key);
    topics.publish_all("orders", vec![(None, record); count]).await.unwrap();
}

async fn lag(topics: &Topics) -> u64 {
    topics.group("orders", "billing").await.unwrap().partitions[&0].lag
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_behind_a_waiting_one_are_not_handled_again_after_a_stop() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let topics = node.handle().topics();
    topics.create("orders", 1).await.unwrap();
    publish(topics, "ada", "fails", 1).await;
    publish(topics, "bob", "hangs", 1).await;
    publish(topics, "eve", "good", 300).await;

    let handled = Handled::default();
    let member = handled.join(topics).await;
    handled.until(301).await;
    member.stop().await;
    assert_eq!(lag(topics).await, 2);
    assert_eq!(topics.backlog("orders", "billing").await, Ok(Some(2)));

    publish(topics, "eve", "good", 1).await;
    let member = handled.join(topics).await;
    assert!(handled.until(302).await.into_iter().eq(2..=302));
    member.stop().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_keys_pass_a_waiting_record_and_its_own_follows_when_it_is_skipped() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let topics = node.handle().topics();
    topics.create("orders", 1).await.unwrap();
    publish(topics, "ada", "fails", 1).await;
    for _ in 0..30 {
        publish(topics, "ada", "good", 1_000).await;
    }
    publish(topics, "bob", "good", 1).await;

    let handled = Handled::default();
    let member = handled.join(topics).await;
    assert_eq!(handled.until(30_001).await, [30_001]);

    let position = |offset| Position { partition: 0, offset: Offset::ZERO.advance(offset) };
    topics.skip_record("orders", "billing", position(0), None).await.unwrap();
    assert!(handled.until(30_000).await.into_iter().eq([30_001].into_iter().chain(1..=30_000)));
    member.stop().await;
    assert_eq!(lag(topics).await, 0);

    for offset in [0, 30_002] {
        let skipped = topics.skip_record("orders", "billing", position(offset), None).await;
        assert!(matches!(skipped, Err(GroupError::NotSkipped { .. })), "{skipped:?}");
    }
    let [(_, letter)] = records(topics, &dead_letter_topic("orders", "billing"), 1).await.try_into().unwrap();
    assert_eq!(text(&letter), "fails");

    assert_eq!(topics.discard_dead_letters("orders", "billing", None).await.unwrap(), 1);
    assert_eq!(topics.redrive("orders", "billing", None).await.unwrap(), 0);
    node.stop().await;
}
