//! Removes records that exceed the limits of their topic.
//!
//! The limits that a replica knows only select candidates. They are read from the key store after that, so a record is
//! removed only if it exceeded a limit while that limit was in force.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use tiebeam_log::Group;
use tiebeam_topics::Offset;
use tiebeam_topics::catalog::{PartitionMeta, TopicMeta};
use tiebeam_topics::fetch::FetchServer;
use tiebeam_topics::loss::{Reader, Readers};
use tiebeam_topics::partition::{Arrival, Command, Partition, USE_SEGMENTS};
use tiebeam_topics::segments::SegmentInfo;
use tiebeam_topics::settings::{Storage, TopicSettings, WhenFull};
use tiebeam_wire::{ClusterVersion, GroupId};

use crate::backup_holds::{Held, keeps_records};
use crate::catalog::{Catalog, CreateTopicError};
use crate::node_topics::NodeTopics;
use crate::pace::paced;

/// How often the leader of a partition looks for such records.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long a partition without a quorum may hold up the others.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How many partitions get a command at a time.
const PROPOSALS_MAX: usize = 64;

/// From how many topics records are removed at a time.
const TOPICS_MAX: usize = 32;

/// The share of a limit from which records count as near their deletion.
const NEAR_PERCENT: u64 = 80;

/// Stands for all readers in `retention.readers`.
const ALL_READERS: &str = "*";

/// How far the cluster's clock may be behind while voters are missing, when it follows the slowest clock of a majority.
/// Records with true timestamps must not count as coming from the future then, or they would expire that much earlier.
const CLOCK_LAG_MS_MAX: i64 = 60_000;

/// Removes records from the partitions that `node` leads. Never returns. The leader decides by the cluster's clock and
/// writes the decision to the log, so that all replicas remove the same records.
pub(crate) async fn enforce(node: NodeTopics, replicas: FetchServer) {
    loop {
        tiebeam_world::tick(paced(CHECK_INTERVAL, &replicas)).await;
        let mut led = replicas.groups();
        led.retain(|group| group.leader() == Some(node.cluster.node()));
        let missing: Vec<_> = led.iter().filter_map(|group| Some(propose(group, missing_command(group)?))).collect();
        stream::iter(missing).buffer_unordered(PROPOSALS_MAX).count().await;
        if let Err(error) = remove_expired(&led, &node).await {
            tracing::debug!(%error, "limits of topics can't be read, trying again");
        }
    }
}

/// Returns the settings of each partition, with every change that was acknowledged before.
pub(crate) async fn read_settings(
    catalog: &Catalog,
) -> Result<BTreeMap<GroupId, Arc<TopicSettings>>, CreateTopicError> {
    let mut all = BTreeMap::new();
    for (topic, settings) in catalog.list_with_settings().await? {
        let settings = Arc::new(settings);
        all.extend(topic.partitions.iter().map(|partition| (partition.group, Arc::clone(&settings))));
    }
    Ok(all)
}

/// A partition with records to remove, by the settings that its replica knows.
struct Candidate<'a> {
    group: &'a Group<Partition>,
    settings: Arc<TopicSettings>,
    excess: Excess,
}

impl Candidate<'_> {
    /// Producers come before a backup, so a partition that refuses their records doesn't wait.
    fn can_wait_for_backup(&self, topic: &str) -> bool {
        let is_full = self.group.read(|partition| partition.is_halted() || partition.lack_of_room().is_some());
        keeps_records(topic, &self.settings) && !is_full
    }
}

async fn remove_expired(led: &[Group<Partition>], node: &NodeTopics) -> Result<(), CreateTopicError> {
    let mut candidates: BTreeMap<_, _> = led.iter().filter_map(|group| Some((group.id(), candidate(group)?))).collect();
    if candidates.is_empty() {
        return Ok(());
    }

    if Held::Cleanup.is_held(node.catalog().kv()).await? {
        candidates =
            candidates.into_iter().filter_map(|(id, candidate)| Some((id, during_backup(candidate)?))).collect();
    }

    let is_held = Held::Deletions.is_held(node.catalog().kv()).await?;
    let mut removals = Vec::new();
    for (topic, settings) in node.catalog().list_with_settings().await? {
        let take = |partition: &PartitionMeta| Some((partition.clone(), candidates.remove(&partition.group)?));
        let mut of_topic: Vec<_> = topic.partitions.iter().filter_map(take).collect();
        of_topic.retain(|(_, candidate)| *candidate.settings == settings);
        if is_held {
            of_topic.retain(|(_, candidate)| !candidate.can_wait_for_backup(&topic.name));
        }
        if !of_topic.is_empty() && settings.restore.is_none() {
            removals.push(remove_in_topic(node, topic, settings, of_topic));
        }
    }

    stream::iter(removals).buffer_unordered(TOPICS_MAX).count().await;
    Ok(())
}

fn candidate(group: &Group<Partition>) -> Option<Candidate<'_>> {
    // No record is too old while the time is unverified.
    let now_ms = group.clock().verified_now_ms().unwrap_or(i64::MIN);
    group.read(|partition| {
        let settings = partition.settings().get();
        let excess = Excess::of(partition, &settings, now_ms)?;
        excess.removable(partition, &settings, &Readers::default())?;
        Some(Candidate { group, settings, excess })
    })
}

/// Keeps the records that are only too old, since a backup with transactions can't take later ones in their place.
fn during_backup(mut candidate: Candidate<'_>) -> Option<Candidate<'_>> {
    if candidate.settings.storage != Storage::Memory {
        candidate.excess.any_limit = candidate.excess.size_limit?;
    }
    Some(candidate)
}

async fn remove_in_topic(
    node: &NodeTopics,
    topic: TopicMeta,
    settings: TopicSettings,
    candidates: Vec<(PartitionMeta, Candidate<'_>)>,
) {
    let mut readers = node.topics().readers(&topic).await;
    // A flow that fails at its first record has no position anywhere, nor has a named reader that never ran.
    readers.known.extend(node.consumers.names(&topic.name).iter().map(|name| Reader::group(name)));
    for name in &settings.retention_readers {
        if name != ALL_READERS && !readers.known.contains(&Reader::queue(name)) {
            readers.known.insert(Reader::group(name));
        }
    }
    let removals: Vec<_> =
        candidates.iter().map(|(meta, candidate)| remove(node, &topic.name, meta, candidate, &readers)).collect();
    stream::iter(removals).buffer_unordered(PROPOSALS_MAX).count().await;
}

async fn remove(node: &NodeTopics, topic: &str, meta: &PartitionMeta, candidate: &Candidate<'_>, readers: &Readers) {
    let Candidate { group, settings, excess } = candidate;
    let Some(cut) = group.read(|partition| excess.removable(partition, settings, readers)) else { return };
    let before = crate::staged::deletable_before(node.catalog(), group.id(), cut.before).await;
    if before <= group.read(Partition::start) {
        return;
    }

    // A backup may have begun while other partitions had their turn.
    if candidate.can_wait_for_backup(topic) && Held::Deletions.is_held(node.catalog().kv()).await.unwrap_or(true) {
        tracing::debug!(topic, group = %group.id(), "old records stay, since a backup may need them");
        return;
    }

    tracing::debug!(group = %group.id(), %before, "removing old records");
    if group.cluster_version() < ClusterVersion::V4 {
        let command = if cut.is_exact { Command::DeleteRecords { before } } else { Command::Trim { before } };
        propose(group, command.encode()).await;
    } else if let Err(error) = node.topics().delete_and_note_losses(meta, before, readers, PROPOSE_TIMEOUT).await {
        tracing::debug!(group = %group.id(), error, "limits of a partition can't be enforced yet");
    }
}

/// Returns the offset before which records have used up most of a limit, and will be deleted when they reach it.
pub(crate) fn expiring_before(partition: &Partition, settings: &TopicSettings, now_ms: i64) -> Offset {
    let lower = |limit: u64| limit.saturating_mul(NEAR_PERCENT) / 100;
    let mut lowered = settings.clone();
    lowered.retention.max_age_ms = settings.retention.max_age_ms.map(lower);
    lowered.retention.max_bytes =
        settings.retention.max_bytes.filter(|_| settings.when_full != WhenFull::Halt).map(lower);
    // A full partition is always beyond the lowered size, and the exact cut would read files each time.
    let max_bytes = lowered.retention.max_bytes.take_if(|_| !settings.retention.compact);
    let estimated = max_bytes.and_then(|max_bytes| partition.estimate_excess(max_bytes));
    let excess = Excess::of(partition, &lowered, now_ms);
    let cut = excess.and_then(|excess| excess.removable(partition, &lowered, &Readers::default()));
    estimated.max(cut.map(|cut| cut.before)).unwrap_or_default()
}

/// The records of a partition that exceed its limits.
#[derive(Clone, Copy)]
struct Excess {
    any_limit: Cut,
    size_limit: Option<Cut>,
}

impl Excess {
    fn of(partition: &Partition, settings: &TopicSettings, now_ms: i64) -> Option<Self> {
        Some(Self {
            any_limit: expired(partition, settings, now_ms)?,
            size_limit: expired(partition, settings, i64::MIN),
        })
    }

    /// Returns the part that `retention.readers` doesn't keep.
    fn removable(self, partition: &Partition, settings: &TopicSettings, readers: &Readers) -> Option<Cut> {
        let finished = Cut { before: first_needed(partition, &settings.retention_readers, readers), is_exact: true };
        let cut = self.size_limit.max(Some(self.any_limit.min(finished)));
        cut.filter(|cut| cut.before > partition.start())
    }
}

/// Returns the first offset that a reader with one of these `names` hasn't finished. One without a position needs all
/// records.
fn first_needed(partition: &Partition, names: &[String], readers: &Readers) -> Offset {
    if names.is_empty() {
        return Offset::MAX;
    }
    let positions = partition.first_unfinished();
    let may_lack_position = |name: &String| match name.as_str() {
        ALL_READERS => readers.is_partial,
        name => positions.keys().all(|reader| reader.name != name),
    };
    if names.iter().any(may_lack_position) {
        return Offset::ZERO;
    }
    let is_named = |reader: &&Reader| names.iter().any(|name| name == ALL_READERS || *name == reader.name);
    let named = positions.keys().chain(&readers.known).filter(is_named);
    named.map(|reader| positions.get(reader).copied().unwrap_or_default()).min().unwrap_or(Offset::MAX)
}

/// The offset before which all records exceed the limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Cut {
    before: Offset,
    /// Whether it is the end of a segment, which may lie within a chunk of the partition's index.
    is_exact: bool,
}

fn expired(partition: &Partition, settings: &TopicSettings, now_ms: i64) -> Option<Cut> {
    let mut retention = settings.retention;
    retention.max_bytes.take_if(|_| settings.when_full == WhenFull::Halt);
    // The partition's index has the sizes before compaction.
    let compacted_bytes_max = retention.max_bytes.take_if(|_| retention.compact);
    let by_chunks = partition.expired(retention, now_ms).map(|before| Cut { before, is_exact: false });

    let has_limit = retention.max_age_ms.or(compacted_bytes_max).is_some();
    let by_segments = partition.segments().filter(|_| has_limit).and_then(|(segments, moved)| {
        let oldest_ms = retention.max_age_ms.map_or(0, |age| now_ms.saturating_sub_unsigned(age));
        let mut all = segments.consecutive_from(moved.start);
        all.retain(|segment| segment.offsets.end <= moved.end);
        let mut left: u64 = all.iter().map(|segment| segment.bytes).sum();
        let is_expired = |segment: &SegmentInfo| {
            left -= segment.bytes;
            (0..oldest_ms).contains(&segment.max_timestamp_ms) || compacted_bytes_max.is_some_and(|max| left >= max)
        };
        all.into_iter().take_while(is_expired).last().map(|last| Cut { before: last.offsets.end, is_exact: true })
    });

    by_chunks.max(by_segments).filter(|cut| cut.before > partition.start())
}

/// Returns the command that a partition needs before its disk space can be freed, if any.
fn missing_command(group: &Group<Partition>) -> Option<Bytes> {
    if group.cluster_version() < ClusterVersion::V3 {
        return None;
    }
    let (uses_segments, end, retention) =
        group.read(|partition| (partition.uses_segments(), partition.end(), partition.settings().get().retention));
    // A partition that nobody uses isn't woken for this.
    if !uses_segments && (end > Offset::ZERO || group.keeps_old_segments()) {
        return Some(USE_SEGMENTS);
    }
    retention.max_age_ms.and_then(|_| missing_arrival(group)).map(|arrival| arrival.encode())
}

/// Returns the command that lets records from the future age, if the partition has such records.
fn missing_arrival(group: &Group<Partition>) -> Option<Arrival> {
    // The end is read first, so that no record before it is newer than the time.
    let before = group.read(Partition::end);
    let at_ms = group.clock().verified_now_ms()?;
    group.read(|partition| has_future_records(partition, at_ms)).then_some(Arrival { before, at_ms })
}

/// Returns whether records without a time of arrival lie in the future, even if the clock that says `now_ms` lags.
fn has_future_records(partition: &Partition, now_ms: i64) -> bool {
    partition.lacks_arrival(now_ms.saturating_add(CLOCK_LAG_MS_MAX))
}

/// After a failure the next check tries again, on this node or on a new leader.
async fn propose(group: &Group<Partition>, command: Bytes) {
    let error = match wait_for_commit(group.cluster_version(), group.propose(command)).await {
        Some(Ok(_)) => return,
        Some(Err(error)) => error.to_string(),
        None => format!("no answer within {PROPOSE_TIMEOUT:?}"),
    };
    tracing::debug!(group = %group.id(), error, "limits of a partition can't be enforced yet");
}

/// Waits for the outcome of a proposal, or returns `None` after a timeout. The command may still commit then, and the
/// next check would repeat it. Programs of version 2 panic if they trim an empty partition, so for them this waits on.
async fn wait_for_commit<T>(version: ClusterVersion, proposal: impl Future<Output = T>) -> Option<T> {
    if version < ClusterVersion::V3 {
        return Some(proposal.await);
    }
    tiebeam_world::timeout(PROPOSE_TIMEOUT, proposal).await.ok()
}

#[cfg(test)]
mod tests {
    use tiebeam_log::StateMachine;
    use tiebeam_topics::batch::{BatchBuilder, Record};

    use super::*;

    /// Fails if a lagging clock gives true records an earlier time of arrival, by which they would expire too early.
    #[test]
    fn records_with_true_timestamps_are_not_from_the_future_while_the_clock_lags() {
        let timestamp_ms = 1_800_000_000_000;
        let mut partition = Partition::default();
        let mut batch = BatchBuilder::default();
        batch.push(&Record { timestamp_ms, ..Record::new("a") }).unwrap();
        partition.apply(1, &tiebeam_topics::partition::append(&batch.build(None).unwrap()));
        let after_lag = |seconds: i64| has_future_records(&partition, timestamp_ms - seconds * 1_000);
        assert_eq!([0, 30, 60, 3_600].map(after_lag), [false, false, false, true]);
    }

    #[test]
    fn named_readers_keep_old_records_up_to_the_size_limit() {
        let mut partition = Partition::default();
        for index in 1..=8 {
            let mut batch = BatchBuilder::default();
            batch.push(&Record { timestamp_ms: 1, ..Record::new(vec![0; 600_000]) }).unwrap();
            partition.apply(index, &tiebeam_topics::partition::append(&batch.build(None).unwrap()));
        }
        for (name, offset) in [("slow", 1), ("fast", 7)] {
            let to = Offset::ZERO.advance(offset);
            partition.apply(9, &Command::MoveConsumer { consumer: name.to_owned(), expected: None, to }.encode());
        }
        let removed = |names: &str, max_bytes, readers: &Readers| {
            let mut settings = TopicSettings::default();
            settings.retention.max_age_ms = Some(1);
            settings.retention.max_bytes = max_bytes;
            settings.retention_readers = names.split_whitespace().map(str::to_owned).collect();
            let excess = Excess::of(&partition, &settings, 1_000).unwrap();
            excess.removable(&partition, &settings, readers).map_or(0, |cut| cut.before.get())
        };
        let names = ["", "fast", "fast slow", "*", "fast unknown"];
        let mut readers = Readers::default();
        assert_eq!(names.map(|names| removed(names, None, &readers)), [8, 7, 1, 1, 0]);
        assert_eq!(names.map(|names| removed(names, Some(2_500_000), &readers)), [8, 7, 4, 4, 4]);
        readers.is_partial = true;
        assert_eq!(names.map(|names| removed(names, None, &readers)), [8, 7, 1, 0, 0]);
        readers.is_partial = false;
        readers.known.insert(Reader::queue("elsewhere"));
        assert_eq!(names.map(|names| removed(names, None, &readers)), [8, 7, 1, 0, 0]);
    }

    #[test]
    fn records_are_expiring_from_four_fifths_of_a_limit_that_would_delete_them() {
        let mut partition = Partition::default();
        for index in 1..=8 {
            let mut batch = BatchBuilder::default();
            batch.push(&Record { timestamp_ms: 1, ..Record::new(vec![0; 600_000]) }).unwrap();
            partition.apply(index, &tiebeam_topics::partition::append(&batch.build(None).unwrap()));
        }
        let expiring = |settings: &TopicSettings, now_ms| expiring_before(&partition, settings, now_ms).get();
        let mut settings = TopicSettings::default();
        settings.retention.max_age_ms = Some(1_000);
        assert_eq!([790, 810].map(|now_ms| expiring(&settings, now_ms)), [0, 8]);
        settings.retention_readers = vec!["slow".to_owned()];
        assert_eq!(expiring(&settings, 810), 0);
        settings.retention.max_bytes = Some(5_000_000);
        assert_eq!(expiring(&settings, 810), 2);
        settings.when_full = WhenFull::Halt;
        assert_eq!(expiring(&settings, 810), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn trim_that_may_still_commit_is_not_given_up_while_old_replicas_may_exist() {
        let slow_commit = || tiebeam_world::sleep(Duration::from_secs(3_600));
        assert_eq!(wait_for_commit(ClusterVersion::V2, slow_commit()).await, Some(()));
        assert_eq!(wait_for_commit(ClusterVersion::V3, slow_commit()).await, None);
    }
}
