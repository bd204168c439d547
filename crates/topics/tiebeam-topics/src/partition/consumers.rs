//! The committed offsets and states of consumers.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_wire::codec;

use super::command::{CommitReply, IdleCommit};
use super::error::InvalidProgress;
use super::name::is_name;
use crate::Offset;
use crate::offset_ranges::OffsetRanges;

/// The largest state of a consumer, in bytes; a commit with a larger one is refused.
pub const STATE_BYTES_MAX: usize = 1024 * 1024;

/// The most consumers of a partition; the first commit of one more is refused.
pub const CONSUMERS_MAX: usize = 4_096;

/// The most consumers of a partition that keep state beside their offset; the first state of one more is refused.
pub const STATEFUL_CONSUMERS_MAX: usize = 64;

/// First byte of a [`SetOffset`].
const SET_OFFSET: u8 = 20;

/// Moves a consumer without state to any offset, also beyond the end. Needs cluster version 3. Answered by
/// [`CommitReply`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SetOffset {
    pub(crate) consumer: String,
    /// The offset that it must have; `None` means that it must not have committed yet.
    pub(crate) expected: Option<Offset>,
    pub(crate) to: Offset,
    /// The epoch of the last record that it has read, as a Kafka client names it.
    pub(crate) leader_epoch: Option<u32>,
}

impl SetOffset {
    pub(crate) fn encode(&self) -> Bytes {
        codec::encode(SET_OFFSET, self).into()
    }

    /// Reads `command`; `None` if it is another command.
    pub(super) fn decode(command: &[u8]) -> Option<Self> {
        codec::decode(SET_OFFSET, command).ok()
    }
}

/// The committed progress of a consumer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumerState {
    /// The offset of the next record that it processes.
    pub offset: Offset,
    /// Its state after the record before that.
    pub state: Bytes,
    /// The offset before its last commit, with which a repetition of that commit is recognised.
    from: Offset,
}

impl ConsumerState {
    /// Returns whether the consumer was marked as idle or moved, and has committed no record since.
    pub(crate) fn is_idle(&self) -> bool {
        self.from == self.offset
    }

    /// Returns whether a partition that ends at `end` can have this consumer. Only a move leads beyond the end.
    fn fits(&self, end: Offset) -> bool {
        (self.from..=end).contains(&self.offset) || self.is_idle()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Consumers {
    by_name: BTreeMap<String, ConsumerState>,
    /// The records that consumers have finished beyond their offsets. No entry is empty.
    done: BTreeMap<String, OffsetRanges>,
}

impl Consumers {
    pub(super) fn from_parts(parts: Vec<(String, ConsumerState)>) -> Self {
        Self { by_name: parts.into_iter().collect(), done: BTreeMap::new() }
    }

    pub(super) fn with_done(self, done: Vec<(String, OffsetRanges)>) -> Self {
        Self { done: done.into_iter().collect(), ..self }
    }

    pub(super) const fn done(&self) -> &BTreeMap<String, OffsetRanges> {
        &self.done
    }

    pub(super) fn parts(&self) -> impl ExactSizeIterator<Item = (&String, &ConsumerState)> {
        self.by_name.iter()
    }

    /// Moves `consumer` to the end of `read` if it is at its start. `read` ends at or before `end`.
    pub(super) fn commit(&mut self, consumer: String, read: Range<Offset>, state: Bytes, end: Offset) -> CommitReply {
        if let Some(reason) = invalid_commit_reason(&consumer, &read, end) {
            return CommitReply::Invalid { reason };
        }

        let state = if tiebeam_world::mutation("commit-without-state") { Bytes::new() } else { state };
        let next = ConsumerState { offset: read.end, state, from: read.start };
        if let Some(reason) = self.invalid_state_reason(&consumer, &next.state) {
            return CommitReply::Invalid { reason };
        }

        let full = self.by_name.len() >= CONSUMERS_MAX;
        match self.by_name.get_mut(&consumer) {
            Some(current) if current.offset == read.start => *current = next,
            // A repetition, or the commit of another process with the same result. The wanted state is there in both
            // cases.
            Some(current) if *current == next => {}
            Some(current) => return CommitReply::Conflict { offset: current.offset },
            None if read.start != Offset::ZERO => return CommitReply::Conflict { offset: Offset::ZERO },
            None if full => {
                let reason = format!("partition has {CONSUMERS_MAX} consumers, the most it may");
                return CommitReply::Invalid { reason };
            }
            None => {
                self.by_name.insert(consumer.clone(), next);
            }
        }

        self.forget_done_before(&consumer, read.end);
        CommitReply::Committed
    }

    /// Checks that `consumer` is at `offset`. One that has never committed is at 0, and is added.
    pub(super) fn confirm(&mut self, consumer: &str, offset: Offset) -> CommitReply {
        match self.by_name.get(consumer).map(|current| current.offset) {
            Some(current) if current == offset => CommitReply::Committed,
            None if offset == Offset::ZERO => self.set_offset(consumer.to_owned(), None, offset, offset),
            current => CommitReply::Conflict { offset: current.unwrap_or_default() },
        }
    }

    /// Notes that `consumer` has finished the records `added`, and keeps the lowest `ranges_max` of its ranges.
    pub(super) fn add_done(&mut self, consumer: String, added: &OffsetRanges, ranges_max: usize) {
        let Some(offset) = self.find(&consumer).map(|current| current.offset) else { return };
        let mut done = self.done.remove(&consumer).unwrap_or_default();
        done.extend(added.iter());
        done.remove_before(offset);
        done.truncate(ranges_max);

        if !done.is_empty() {
            self.done.insert(consumer, done);
        }
    }

    fn forget_done_before(&mut self, consumer: &str, offset: Offset) {
        let Some(done) = self.done.get_mut(consumer) else { return };
        done.remove_before(offset);
        if done.is_empty() {
            self.done.remove(consumer);
        }
    }

    /// Marks a consumer as idle if it has read all `kept` records. So the mark always precedes the consumer's next
    /// record in the log, and every replica that has this record has the mark.
    pub(super) fn commit_idle(&mut self, commit: IdleCommit, kept: Range<Offset>) -> CommitReply {
        let IdleCommit { consumer, offset, state } = commit;
        if let Some(reason) = self.invalid_state_reason(&consumer, &state) {
            return CommitReply::Invalid { reason };
        }
        match self.by_name.get_mut(&consumer) {
            Some(current) if current.offset == offset && offset.max(kept.start) >= kept.end => {
                *current = ConsumerState { offset, state, from: offset };
                CommitReply::Committed
            }
            current => CommitReply::Conflict { offset: current.map_or(Offset::ZERO, |current| current.offset) },
        }
    }

    fn invalid_state_reason(&self, consumer: &str, state: &Bytes) -> Option<String> {
        if state.len() > STATE_BYTES_MAX {
            return Some(format!("state has {} bytes, more than the limit of {STATE_BYTES_MAX}", state.len()));
        }
        let has_state = |consumer: &ConsumerState| !consumer.state.is_empty();
        let is_one_too_many = !state.is_empty()
            && !self.by_name.get(consumer).is_some_and(has_state)
            && self.by_name.values().filter(|consumer| has_state(consumer)).count() >= STATEFUL_CONSUMERS_MAX;
        is_one_too_many.then(|| format!("partition has {STATEFUL_CONSUMERS_MAX} consumers with state, the most it may"))
    }

    /// Moves `consumer` to offset `to` if it is at the expected one. All records from there on are open again.
    pub(super) fn set_offset(
        &mut self,
        consumer: String,
        expected: Option<Offset>,
        to: Offset,
        end: Offset,
    ) -> CommitReply {
        let invalid = |reason| CommitReply::Invalid { reason };
        if !is_name(&consumer) {
            return invalid(format!("consumer name of {} bytes", consumer.len()));
        }
        if to > end {
            return invalid(format!("offset {to} lies beyond the end of the partition, {end}"));
        }

        let current = self.by_name.get(&consumer);
        match current.map(|current| current.offset) {
            // A repetition of the same move.
            Some(offset) if offset == to => {
                self.done.remove(&consumer);
                return CommitReply::Committed;
            }
            offset if offset != expected => return CommitReply::Conflict { offset: offset.unwrap_or_default() },
            None if self.by_name.len() >= CONSUMERS_MAX => {
                return invalid(format!("partition has {CONSUMERS_MAX} consumers, the most it may"));
            }
            _ => {}
        }
        if current.is_some_and(|current| !current.state.is_empty()) {
            return invalid("consumer keeps state that follows from the records before its offset".to_owned());
        }

        self.done.remove(&consumer);
        self.by_name.insert(consumer, ConsumerState { offset: to, state: Bytes::new(), from: to });
        CommitReply::Committed
    }

    /// Adds a consumer from a backup to a partition that ends at `end`, unless it has one of that name.
    pub(super) fn restore(
        &mut self,
        name: String,
        consumer: ConsumerState,
        end: Offset,
    ) -> Result<(), InvalidProgress> {
        if self.by_name.contains_key(&name) {
            return Ok(());
        }
        if !is_name(&name) || self.by_name.len() >= CONSUMERS_MAX || !consumer.fits(end) {
            return Err(InvalidProgress::Consumer { name, offset: consumer.offset, end });
        }
        if let Some(reason) = self.invalid_state_reason(&name, &consumer.state) {
            return Err(InvalidProgress::Refused { reason });
        }

        self.by_name.insert(name, consumer);
        Ok(())
    }

    pub(super) fn remove(&mut self, consumer: &str) {
        self.by_name.remove(consumer);
        self.done.remove(consumer);
    }

    pub(super) fn find(&self, consumer: &str) -> Option<&ConsumerState> {
        self.by_name.get(consumer)
    }

    pub(super) fn offsets(&self) -> Vec<(String, Offset)> {
        self.by_name.iter().map(|(name, state)| (name.clone(), state.offset)).collect()
    }

    pub(super) fn check(&self, end: Offset) {
        assert!(self.by_name.len() <= CONSUMERS_MAX);
        for (name, current) in &self.by_name {
            assert!(current.from <= current.offset, "{name} came from {} to {}", current.from, current.offset);
            assert!(current.fits(end), "{name} is at offset {}, beyond the end {end}", current.offset);
        }
        for (name, done) in &self.done {
            assert!(self.by_name.contains_key(name) && done.end() <= end, "{name} has finished {done:?}");
        }
    }
}

fn invalid_commit_reason(consumer: &str, read: &Range<Offset>, end: Offset) -> Option<String> {
    if !is_name(consumer) {
        return Some(format!("consumer name of {} bytes", consumer.len()));
    }
    // A commit that doesn't change the offset could not be distinguished from one of another process.
    if read.is_empty() {
        return Some(format!("commit from {} to {} moves nothing", read.start, read.end));
    }
    (read.end > end).then(|| format!("commit up to {}, but the partition ends at {end}", read.end))
}

#[cfg(test)]
mod tests {
    use tiebeam_log::StateMachine;
    use tiebeam_wire::ClusterVersion;

    use super::*;
    use crate::partition::{Partition, decode_reply};

    #[test]
    fn offset_beyond_the_end_is_kept_in_snapshots_and_backups() {
        let ahead = Offset::ZERO.advance(50);
        let command = SetOffset { consumer: "c".to_owned(), expected: None, to: ahead, leader_epoch: Some(3) }.encode();
        assert_eq!(command[..], *b"\x14\x01c\x00\x32\x01\x03", "the bytes are in logs");
        let mut partition = Partition::default();
        let mut restored = Partition::default();
        assert_eq!(partition.admit(&command, ClusterVersion::V2), Err(Bytes::new()));
        assert_eq!(partition.admit(&command, ClusterVersion::V3), Ok(()));
        assert!(matches!(decode_reply(&partition.apply(1, &command)), Ok(CommitReply::Committed)));
        restored.restore(&partition.snapshot()).unwrap();
        restored.check();
        assert_eq!(restored.extent().consumers, [("c".to_owned(), ahead)]);
        let saved = partition.consumer("c").unwrap().clone();
        assert_eq!(Consumers::default().restore("c".to_owned(), saved, Offset::ZERO), Ok(()));
    }
}
