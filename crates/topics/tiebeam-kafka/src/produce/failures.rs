//! Remembers batches that their producers will send again.
//!
//! A partition takes any sequence from a producer that it doesn't know. If the first batch fails, as it may while a new
//! topic gets its leader, the second one would be stored before it.

use std::collections::HashMap;
use std::time::Duration;

use kafka_protocol::ResponseError;
use tiebeam_topics::batch::ProducerStamp;
use tiebeam_topics::partition::FirstSequence;
use tiebeam_wire::Instant;
use tiebeam_world::{ReadMostly, now};

use crate::topic_partition::TopicPartition;

/// The most batches that a node remembers; beyond that, it forgets all.
const KNOWN_MAX: usize = 100_000;

/// When a failure expires. The batches that were in flight behind it have ended by then, and its retry may have
/// succeeded through another node.
const KNOWN_FOR: Duration = Duration::from_mins(5);

/// A producer's id and epoch, with a topic and partition.
type Key = (i64, i16, String, i32);

/// The lowest sequence of each producer and partition that has failed since the last success, and the time of the
/// latest failure.
#[derive(Debug, Default)]
pub(crate) struct FailedBatches(ReadMostly<HashMap<Key, (i32, Instant)>>);

impl FailedBatches {
    /// Returns the sequences with which the producer of `stamp` may begin.
    pub(super) fn first_sequence(&self, target: TopicPartition<'_>, stamp: ProducerStamp) -> FirstSequence {
        let known = self.0.read();
        // Usually nothing has failed, and no key needs to be allocated.
        if known.is_empty() {
            return FirstSequence::Any;
        }

        match known.get(&key_of(target, stamp)) {
            Some((failed, at)) if *failed < stamp.base_sequence && now().since(*at) < KNOWN_FOR => FirstSequence::Zero,
            _ => FirstSequence::Any,
        }
    }

    /// Notes the `error` of a batch, or its success.
    pub(super) fn note(&self, target: TopicPartition<'_>, stamp: ProducerStamp, error: Option<ResponseError>) {
        if error.is_none() && !self.has_failed(target, stamp) {
            return;
        }

        let mut known = self.0.write();
        let key = || key_of(target, stamp);
        match error {
            None => {
                known.remove(&key());
            }
            Some(code) if code.is_retriable() => {
                if known.len() >= KNOWN_MAX {
                    known.clear();
                }
                let earlier = known.get(&key()).filter(|(_, at)| now().since(*at) < KNOWN_FOR);
                let lowest = earlier.map_or(stamp.base_sequence, |(failed, _)| stamp.base_sequence.min(*failed));
                known.insert(key(), (lowest, now()));
            }
            Some(_) => {}
        }
    }

    fn has_failed(&self, target: TopicPartition<'_>, stamp: ProducerStamp) -> bool {
        let known = self.0.read();
        !known.is_empty() && known.contains_key(&key_of(target, stamp))
    }
}

fn key_of(target: TopicPartition<'_>, stamp: ProducerStamp) -> Key {
    (stamp.id, stamp.epoch, target.topic.to_owned(), target.index)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails if a producer whose retry went through another node is refused for good by a partition that has
    /// forgotten it.
    #[tokio::test(start_paused = true)]
    async fn failure_holds_back_later_batches_only_for_a_while() {
        let failed = FailedBatches::default();
        let at = TopicPartition::new("orders", 0);
        let stamp = |base_sequence| ProducerStamp { id: 7, epoch: 0, base_sequence };
        let is_held_back = |sequence| matches!(failed.first_sequence(at, stamp(sequence)), FirstSequence::Zero);
        failed.note(at, stamp(100), Some(ResponseError::RequestTimedOut));
        assert_eq!([100, 500].map(is_held_back), [false, true]);
        tiebeam_world::sleep(KNOWN_FOR).await;
        assert!(!is_held_back(500));
        failed.note(at, stamp(500), Some(ResponseError::RequestTimedOut));
        assert_eq!([500, 600].map(is_held_back), [false, true]);
    }
}
