//! A producer that writes to a compacted topic and to one with a limit of size, both with small segments.
//!
//! In the end each topic must have what its policy keeps, unchanged, and must have deleted much of the rest. The sizes of
//! the records are such that replicas both copy batches from their log and take over its files.

mod check;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context;
use futures::FutureExt;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tiebeam_node::topics::batch::Record;
use tiebeam_node::topics::settings::SettingChanges;
use tiebeam_node::topics::{ReadOptions, Start, Topics};
use tokio::task::JoinHandle;

pub(super) use self::check::check;
use super::{Load, Setup, pace};
use crate::clock;
use crate::history::History;

/// The limit of the topic that deletes by size.
const KEPT_BYTES: u64 = 3 * 1024 * 1024;
const SEGMENT_BYTES: u64 = 64 * 1024;
/// Most records have one of so many keys.
const KEYS: u64 = 50;

/// How a topic gets rid of records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Policy {
    Compact,
    Delete,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "lowercase")]
pub(crate) enum Event {
    /// A record was acknowledged.
    Published { policy: Policy, number: u64, offset: u64, at: u64 },
    /// A record was there in the end.
    Kept { policy: Policy, number: u64, offset: u64 },
}

struct Running {
    topics: Topics,
    history: Arc<History<Event>>,
    is_over: Arc<AtomicBool>,
    producers: Vec<(Policy, String, JoinHandle<anyhow::Result<()>>)>,
}

pub(super) async fn start(setup: &Setup) -> anyhow::Result<Box<dyn Load>> {
    let topics = setup.testbed.client(0)?.topics().clone();
    let (history, is_over) = (Arc::new(History::create(&setup.history)?), Arc::<AtomicBool>::default());
    let mut producers = Vec::new();
    for policy in [Policy::Compact, Policy::Delete] {
        let topic = format!("chaos-{policy:?}-{}", clock::now());
        let settings = SettingChanges::new().set("segment.bytes", SEGMENT_BYTES).set("segment.ms", 2_000);
        let settings = match policy {
            Policy::Compact => settings.set("cleanup.policy", "compact"),
            Policy::Delete => settings.set("retention.bytes", KEPT_BYTES),
        };
        topics.create(&topic, 1).settings(settings).await?;
        let (topics, name, history, is_over) = (topics.clone(), topic.clone(), history.clone(), is_over.clone());
        let mut ticks = pace(setup.rate / 2.0);
        let produce = async move {
            for number in (0..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                ticks.tick().await;
                // After an error the record may be there or not.
                if let Ok(position) = topics.publish(&name, record(number)).await {
                    history.add(&Event::Published {
                        policy,
                        number,
                        offset: position.offset.get(),
                        at: clock::now(),
                    })?;
                }
            }
            Ok(())
        };
        producers.push((policy, topic, tokio::spawn(produce)));
    }
    Ok(Box::new(Running { topics, history, is_over, producers }))
}

/// Every twentieth record has a key of its own, which no compaction may remove.
const fn key(number: u64) -> u64 {
    if number.is_multiple_of(20) { KEYS + number } else { number % KEYS }
}

/// Values have 8 kB and 200 bytes, for a hundred records each in turn.
fn value(number: u64) -> Vec<u8> {
    number.to_le_bytes().repeat(if number % 200 < 100 { 1_000 } else { 25 })
}

fn record(number: u64) -> Record {
    Record::new(value(number)).with_key(key(number).to_string())
}

impl Running {
    async fn read_all(&self, policy: Policy, topic: &str) -> anyhow::Result<()> {
        let mut cursor = self.topics.cursor(topic, Start::Beginning, None).await?;
        loop {
            let page = self.topics.read(topic, &cursor, &ReadOptions::default()).await?;
            if page.next == cursor {
                return Ok(());
            }
            cursor = page.next;
            for (_, record) in page.records {
                let (offset, read) = (record.offset.get(), record.value.unwrap_or_default());
                let number =
                    read.first_chunk().copied().map(u64::from_le_bytes).filter(|number| read == value(*number));
                let number = number.with_context(|| format!("record {offset} of {topic} was never published"))?;
                self.history.add(&Event::Kept { policy, number, offset })?;
            }
        }
    }
}

impl Load for Running {
    fn finish(mut self: Box<Self>) -> BoxFuture<'static, anyhow::Result<()>> {
        async move {
            self.is_over.store(true, Ordering::Relaxed);
            for (policy, topic, producer) in std::mem::take(&mut self.producers) {
                producer.await??;
                self.read_all(policy, &topic).await?;
            }
            self.history.flush()
        }
        .boxed()
    }
}
