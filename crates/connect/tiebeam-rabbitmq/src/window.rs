//! The messages that an inbound bridge has stored lately, by which it recognises duplicates.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashSet, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::sync::LazyLock;
use std::time::Duration;

use tiebeam_bridge::{BridgeContext, BridgeError};
use tiebeam_topics::Offset;
use tiebeam_topics::batch::{Record, RecordBatch};
use tiebeam_topics::catalog::{PartitionMeta, TopicMeta};
use tiebeam_topics::fetch::FetchFailed;
use tiebeam_topics::item::ItemId;
use tiebeam_topics::partition::Isolation;

use crate::message::{BRIDGE, MESSAGE_ID, ROUTING_KEY, TIMESTAMP};

/// How much of a topic is read at most to recover the window. A duplicate of an older message is stored again.
const RECOVERY_BYTES_MAX: usize = 1 << 30;

/// About how much of a partition is read in one step backwards.
const STEP_BYTES: usize = 256 * 1024;

/// The records of the first step, whose size is not known.
const FIRST_STEP_RECORDS: u64 = 16;

/// How long a replica may take to apply what its leader has committed.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// The keys of the two halves of an identity. They are secret, so that no publisher can make two messages look alike.
static KEYS: LazyLock<[RandomState; 2]> = LazyLock::new(Default::default);

/// The identities of messages.
#[derive(Default)]
pub(crate) struct Window {
    size: usize,
    /// Those of earlier runs. They stay for the whole run, because the broker may deliver the messages of a lost
    /// connection again long after later ones.
    recovered: HashSet<u128>,
    recent: HashSet<u128>,
    /// The recent ones, oldest first.
    order: VecDeque<u128>,
}

/// Identifies a message that has an id. Publishers reuse ids, so the routing key and the body must be equal too.
pub(crate) fn identity(record: &Record) -> Option<u128> {
    let id = record.header(MESSAGE_ID).filter(|id| !id.is_empty())?;
    let parts = (id, record.header(ROUTING_KEY)?, record.value.as_ref()?);
    Some(KEYS.iter().fold(0, |identity, key| identity << 64 | u128::from(key.hash_one(parts))))
}

impl Window {
    /// Finds the bridge's newest `size` records. Each partition has as many of them as `appended` says, or had.
    ///
    /// Earlier runs must be fenced before, so that they add no more.
    pub(crate) async fn recover(
        context: &BridgeContext,
        topic: &TopicMeta,
        appended: &[u64],
        size: usize,
    ) -> Result<Self, BridgeError> {
        let unreadable = |reason| BridgeError(format!("the end of topic {} can't be read: {reason}", topic.name));
        let mut tails = Vec::new();
        for (partition, &left) in topic.partitions.iter().zip(appended).filter(|(_, left)| size > 0 && **left > 0) {
            let marks = context.topics.watermarks(partition).await.map_err(unreadable)?;
            let unread = marks.start.get()..marks.end.get();
            tails.push(Tail { partition, unread, left, step: FIRST_STEP_RECORDS, oldest_ms: i64::MAX });
        }

        let mut newest = BinaryHeap::new();
        let mut bytes = 0;
        while !tails.is_empty() && bytes < RECOVERY_BYTES_MAX {
            for tail in &mut tails {
                let found = |record: &Record| {
                    newest.push(Reverse((record.timestamp_ms, identity(record))));
                    if newest.len() > size {
                        newest.pop();
                    }
                };
                bytes += tail.step_back(context, found).await.map_err(|error| unreadable(error.to_string()))?;
            }

            let oldest = newest.peek().filter(|_| newest.len() == size);
            let since_ms = oldest.map_or(i64::MIN, |Reverse((timestamp_ms, _))| *timestamp_ms);
            tails.retain(|tail| tail.left > 0 && !tail.unread.is_empty() && tail.oldest_ms >= since_ms);
        }

        let recovered: HashSet<_> = newest.into_iter().filter_map(|Reverse((_, identity))| identity).collect();
        tracing::debug!(
            bridge = context.name,
            topic = topic.name,
            messages = recovered.len(),
            bytes,
            is_complete = tails.is_empty(),
            "recovered the window of duplicates"
        );
        Ok(Self { size, recovered, ..Self::default() })
    }

    /// Returns the id under which `bridge` stores a message, also when a restore has made it forget the first delivery.
    ///
    /// An id counts for ever, unlike the window, and a publisher may later use a message id and a body for new work. So
    /// the message needs a timestamp too. Without a window, equal messages are meant to be different items.
    pub(crate) fn item_id(&self, bridge: u64, record: &Record) -> Option<ItemId> {
        if self.size == 0 {
            return None;
        }

        let id = record.header(MESSAGE_ID).filter(|id| !id.is_empty())?;
        let timestamp = record.header(TIMESTAMP).filter(|seconds| *seconds != "0")?;
        let body = record.value.as_ref()?;
        Some(ItemId::derive("amqp", &[&bridge.to_be_bytes(), id, timestamp, record.header(ROUTING_KEY)?, body]))
    }

    pub(crate) fn contains(&self, identity: u128) -> bool {
        self.recent.contains(&identity) || self.recovered.contains(&identity)
    }

    pub(crate) fn insert(&mut self, identity: u128) {
        self.recent.insert(identity);
        self.order.push_back(identity);
        if self.order.len() > self.size
            && let Some(oldest) = self.order.pop_front()
        {
            self.recent.remove(&oldest);
        }
    }
}

/// Why a step through a partition has failed. Another run may succeed.
#[derive(Debug, thiserror::Error)]
enum StepError {
    #[error(transparent)]
    Fetch(#[from] FetchFailed),
    #[error("the replica that answered doesn't have offset {offset} yet")]
    ReplicaBehind { offset: u64 },
}

/// A partition that is read from its end towards its start.
struct Tail<'a> {
    partition: &'a PartitionMeta,
    unread: Range<u64>,
    /// How many records of the bridge may be among the unread ones.
    left: u64,
    /// How many records to read next.
    step: u64,
    /// The time of the oldest record of the bridge that was read.
    oldest_ms: i64,
}

impl Tail<'_> {
    /// Passes the bridge's records of one step to `found`, and returns the bytes that were read.
    async fn step_back(&mut self, context: &BridgeContext, mut found: impl FnMut(&Record)) -> Result<usize, StepError> {
        let mut reader = context.topics.reader(self.partition, STEP_BYTES as u32);
        // The open transaction of another producer must not hide the records behind it.
        reader.read_log(Isolation::ReadUncommitted);

        let end = self.unread.end;
        let mut next = self.unread.end.saturating_sub(self.step).max(self.unread.start);
        let mut start = next;
        let mut bytes = 0;
        while next < end {
            let batches = reader.fetch_next(Offset::ZERO.advance(next), CATCH_UP_TIMEOUT).await?;
            let fetched_end = batches.last().map(RecordBatch::end_offset).or_else(|| reader.trimmed());
            next = fetched_end.ok_or(StepError::ReplicaBehind { offset: next })?.get();

            // Steps begin and end between batches, so that none is read twice.
            for batch in batches.iter().filter(|batch| batch.base_offset().get() < end) {
                start = start.min(batch.base_offset().get());
                bytes += batch.uncompressed_size();
                for record in
                    batch.records().filter(|record| record.header(BRIDGE).is_some_and(|name| *name == context.name))
                {
                    self.left = self.left.saturating_sub(1);
                    self.oldest_ms = self.oldest_ms.min(record.timestamp_ms);
                    found(&record);
                }
            }
        }

        let records = end - start;
        self.step = (records * STEP_BYTES as u64 / bytes.max(1) as u64).clamp(1, 4 * records.max(1));
        self.unread.end = start;
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn window_forgets_its_oldest_messages_but_not_the_recovered_ones() {
        let mut window = Window { size: 2, recovered: [0].into(), ..Window::default() };
        (1..=3).for_each(|identity| window.insert(identity));
        assert_eq!([0, 1, 2, 3].map(|identity| window.contains(identity)), [true, false, true, true]);
        let mut off = Window::default();
        off.insert(1);
        assert!(!off.contains(1));
    }

    fn message(id: &'static str, seconds: &'static str, body: &'static str) -> Record {
        Record::new(body).with_header(ROUTING_KEY, "to.a").with_header(MESSAGE_ID, id).with_header(TIMESTAMP, seconds)
    }

    #[test]
    fn only_messages_with_the_same_id_and_timestamp_and_body_are_one_item() {
        let window = Window { size: 2, ..Window::default() };
        let item = |record: Record| window.item_id(7, &record);
        let first = item(message("1", "1000", "tea")).unwrap();
        assert_eq!(item(message("1", "1000", "tea").with_header("x-delivery-count", "1")), Some(first));

        for other in [message("2", "1000", "tea"), message("1", "1001", "tea"), message("1", "1000", "milk")] {
            assert_ne!(item(other).unwrap(), first);
        }
        assert_ne!(window.item_id(8, &message("1", "1000", "tea")).unwrap(), first);

        assert_eq!(item(message("", "1000", "tea")), None);
        assert_eq!(item(message("1", "0", "tea")), None);
        assert_eq!(item(Record::new("tea").with_header(ROUTING_KEY, "to.a").with_header(MESSAGE_ID, "1")), None);
        assert_eq!(Window::default().item_id(7, &message("1", "1000", "tea")), None);
    }
}
