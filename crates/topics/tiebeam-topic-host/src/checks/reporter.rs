//! Writes the report of a core.
//!
//! Producers choose timestamps freely, so these don't say how long a record has waited. Instead, the core notes the
//! offsets of its replicas whenever it is asked. Followers do so too, since they may lead later.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tiebeam_log::Group;
use tiebeam_topics::Offset;
use tiebeam_topics::batch::RecordBatch;
use tiebeam_topics::fetch::read_batches;
use tiebeam_topics::partition::{JobCounts, Partition};
use tiebeam_wire::{GroupId, Instant, NodeId};
use tokio::sync::Mutex;

use super::report::{BACKLOG_AGE_MAX, COMMIT_INTERVAL_MAX, LagReport, PartitionReport, QueueReport, Report};
use crate::consumers::Consumers;
use crate::hosted_partition::HostedPartition;
use crate::queues::OldestJobs;
use crate::retention;

/// The time between two notes of a partition's end.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);

/// How long one report may look for records behind the offsets of groups. The next one does the rest.
const READ_TIME_MAX: Duration = Duration::from_millis(200);

/// Answers the requests for this node's report. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Reporter {
    node: NodeId,
    consumers: Consumers,
    oldest_jobs: OldestJobs,
    histories: Arc<Mutex<BTreeMap<GroupId, History>>>,
}

/// The recent offsets of one replica.
#[derive(Default)]
struct History {
    /// Ends of the partition, each with a time by which it was reached. The oldest comes first.
    ends: VecDeque<(Instant, Offset)>,
    /// The offset of each group, and when it was last seen to move.
    groups: BTreeMap<String, (Offset, Option<Instant>)>,
    /// When each group was first seen, until [`COMMIT_INTERVAL_MAX`] has passed.
    new_groups: BTreeMap<String, Instant>,
    /// The offsets that were last searched for a record, and whether they have one.
    searched: Option<(Range<Offset>, bool)>,
}

impl Reporter {
    pub(crate) fn new(node: NodeId, consumers: Consumers, oldest_jobs: OldestJobs) -> Self {
        Self { node, consumers, oldest_jobs, histories: Arc::default() }
    }

    pub(crate) async fn answer(self) -> Bytes {
        let mut histories = self.histories.lock().await;
        let held: BTreeMap<GroupId, HostedPartition> =
            self.consumers.partitions().into_iter().map(|partition| (partition.group.id(), partition)).collect();
        histories.retain(|group, _| held.contains_key(group));

        let now = tiebeam_world::now();
        let mut report = Report::default();
        for (id, HostedPartition { name, group }) in held {
            let history = histories.entry(id).or_default();
            let status = group.read(Partition::status);
            history.note(now, status.end, status.consumers);

            if group.leader() == Some(self.node) {
                let mut partition = self.describe(&group, history, now);
                partition.active_groups.extend(self.consumers.names(&name.topic));
                partition.records_end = history.records_end(&group, now + READ_TIME_MAX).await.map(Offset::get);
                report.0.entry(name.topic.to_string()).or_default().insert(name.partition, partition);
            }
            tiebeam_world::consume_budget().await;
        }
        report.encode()
    }

    /// Returns the encoded [`LagReport`].
    pub(crate) fn lags(&self) -> Bytes {
        let mut report = LagReport::default();
        for HostedPartition { name, group } in self.consumers.partitions() {
            let lags = group.read(Partition::lags_with_done_records);
            if !lags.is_empty() && group.leader() == Some(self.node) {
                report.0.insert((name.topic.to_string(), name.partition), lags);
            }
        }
        report.encode()
    }

    fn describe(&self, group: &Group<Partition>, history: &History, now: Instant) -> PartitionReport {
        let now_ms = group.clock().now_ms();
        let mut queues = BTreeMap::new();
        for (name, queue) in group.read(|state| state.queues(now_ms)) {
            let JobCounts { ready, leased, dead_letters, .. } = queue.counts;
            let timestamp_ms = queue.oldest.and_then(|job| self.oldest_jobs.timestamp_ms(group.id(), &name, job));
            let oldest_age_ms = timestamp_ms.map_or(0, |at_ms| now_ms.saturating_sub(at_ms).try_into().unwrap_or(0));
            let oldest = queue.oldest.map(Offset::get);
            queues.insert(name, QueueReport { ready, leased, dead_letters, oldest, oldest_age_ms });
        }

        PartitionReport {
            is_halted: group.read(Partition::is_halted),
            due_before: history.end_before(now, COMMIT_INTERVAL_MAX).get(),
            old_before: history.end_before(now, BACKLOG_AGE_MAX).get(),
            expiring_before: group
                .read(|state| retention::expiring_before(state, &state.settings().get(), now_ms))
                .get(),
            records_end: None,
            active_groups: history.moving_groups(now).cloned().collect(),
            new_groups: history.new_groups.keys().cloned().collect(),
            queues,
        }
    }
}

impl History {
    fn note(&mut self, now: Instant, end: Offset, groups: Vec<(String, Offset)>) {
        if self.ends.back().is_none_or(|(at, last)| end > *last && now.since(*at) >= SAMPLE_INTERVAL) {
            self.ends.push_back((now, end));
        }
        while self.ends.get(1).is_some_and(|(at, _)| now.since(*at) >= BACKLOG_AGE_MAX) {
            self.ends.pop_front();
        }
        let former = std::mem::take(&mut self.groups);
        self.new_groups.retain(|_, seen| now.since(*seen) < COMMIT_INTERVAL_MAX);
        for (name, offset) in groups {
            if !former.contains_key(&name) {
                self.new_groups.insert(name.clone(), now);
            }
            let moved = former.get(&name).and_then(|(before, moved)| if offset > *before { Some(now) } else { *moved });
            self.groups.insert(name, (offset, moved));
        }
    }

    /// Returns the end that the partition had `age` before `now`, or an earlier offset.
    fn end_before(&self, now: Instant, age: Duration) -> Offset {
        self.ends.iter().rfind(|(at, _)| now.since(*at) >= age).map_or(Offset::ZERO, |(_, end)| *end)
    }

    fn moving_groups(&self, now: Instant) -> impl Iterator<Item = &String> {
        let is_recent = move |moved: Instant| now.since(moved) < COMMIT_INTERVAL_MAX;
        self.groups.iter().filter(move |(_, (_, moved))| moved.is_some_and(is_recent)).map(|(name, _)| name)
    }

    /// Returns the offset of the group with the smallest lag, if no record follows it. Reads once for each such lag.
    async fn records_end(&mut self, group: &Group<Partition>, deadline: Instant) -> Option<Offset> {
        let (_, end) = *self.ends.back()?;
        if group.read(|state| state.end() != end || state.stable_end() != end) {
            return None;
        }
        let from = self.groups.values().map(|(offset, _)| *offset).filter(|offset| *offset < end).max()?;
        if self.searched.as_ref().is_none_or(|(offsets, _)| *offsets != (from..end)) {
            let now = tiebeam_world::now();
            if now >= deadline {
                return None;
            }
            let batches = tiebeam_world::timeout(deadline.since(now), read_batches(group, from, 1)).await.ok()?.ok()?;
            let has_record = batches.iter().flat_map(RecordBatch::records).any(|record| record.offset >= from);
            self.searched = Some((from..end, has_record));
        }
        matches!(self.searched, Some((_, false))).then_some(from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Instant {
        Instant::default() + Duration::from_secs(second)
    }

    #[test]
    fn records_grow_old_from_when_they_were_seen_and_the_history_stays_short() {
        let mut history = History::default();
        for second in 1..=1_000 {
            history.note(at(second), Offset::ZERO.advance(second), Vec::new());
            let old = history.end_before(at(second), BACKLOG_AGE_MAX).get();
            assert!((second.saturating_sub(309)..=second.saturating_sub(300)).contains(&old), "{old} at {second}");
        }
        assert_eq!(history.ends.len(), 31);
    }

    #[test]
    fn group_is_moving_for_a_while_after_its_offset_has_grown() {
        let mut history = History::default();
        let moving = [(0, 1), (5, 2), (74, 2), (75, 2), (80, 0)].map(|(second, offset)| {
            history.note(at(second), Offset::MAX, vec![("billing".to_owned(), Offset::ZERO.advance(offset))]);
            history.moving_groups(at(second)).count()
        });
        assert_eq!(moving, [0, 1, 1, 0, 0]);
    }

    #[test]
    fn group_is_new_for_a_while_after_its_first_commit() {
        let mut history = History::default();
        let new = [5, 74, 75, 76].map(|second| {
            history.note(at(second), Offset::MAX, vec![("billing".to_owned(), Offset::ZERO.advance(second))]);
            history.new_groups.len()
        });
        assert_eq!(new, [1, 1, 0, 0]);
    }
}
