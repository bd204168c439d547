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
use tiebeam_topics::fetch::FetchServer;
use tiebeam_topics::partition::{Arrival, Command, Partition, USE_SEGMENTS};
use tiebeam_topics::segments::SegmentInfo;
use tiebeam_topics::settings::{TopicSettings, WhenFull};
use tiebeam_wire::{ClusterVersion, GroupId, NodeId};

use crate::catalog::{Catalog, CreateTopicError};
use crate::pace::paced;

/// How often the leader of a partition looks for such records.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long a partition without a quorum may hold up the others.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How many partitions get a command at a time.
const PROPOSALS_MAX: usize = 64;

/// How far the cluster's clock may be behind while voters are missing, when it follows the slowest clock of a majority.
/// Records with true timestamps must not count as coming from the future then, or they would expire that much earlier.
const CLOCK_LAG_MS_MAX: i64 = 60_000;

/// Removes records from the partitions that `node` leads. Never returns. The leader decides by the cluster's clock and
/// writes the decision to the log, so that all replicas remove the same records.
pub(crate) async fn enforce(node: NodeId, catalog: Catalog, replicas: FetchServer) {
    loop {
        tiebeam_world::sleep(paced(CHECK_INTERVAL, &replicas)).await;
        let mut led = replicas.groups();
        led.retain(|group| group.leader() == Some(node));
        let missing: Vec<_> = led.iter().filter_map(|group| Some(propose(group, missing_command(group)?))).collect();
        stream::iter(missing).buffer_unordered(PROPOSALS_MAX).count().await;
        if let Err(error) = remove_expired(&led, &catalog).await {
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

async fn remove_expired(led: &[Group<Partition>], catalog: &Catalog) -> Result<(), CreateTopicError> {
    let mut candidates = Vec::new();
    for group in led {
        // No record is too old while the time is unverified.
        let now_ms = group.clock().verified_now_ms().unwrap_or(i64::MIN);
        let settings = group.read(|partition| partition.settings().get());
        candidates
            .extend(group.read(|partition| expired(partition, &settings, now_ms)).map(|cut| (group, settings, cut)));
    }
    if candidates.is_empty() {
        return Ok(());
    }
    let current = read_settings(catalog).await?;
    candidates.retain(|(group, settings, _)| current.get(&group.id()) == Some(settings) && settings.restore.is_none());
    let removals: Vec<_> = candidates.into_iter().map(|(group, _, cut)| remove(group, cut, catalog)).collect();
    stream::iter(removals).buffer_unordered(PROPOSALS_MAX).count().await;
    Ok(())
}

async fn remove(group: &Group<Partition>, cut: Cut, catalog: &Catalog) {
    let before = crate::staged::deletable_before(catalog, group.id(), cut.before).await;
    if before > group.read(Partition::start) {
        tracing::debug!(group = %group.id(), %before, "removing old records");
        let command = if cut.is_exact { Command::DeleteRecords { before } } else { Command::Trim { before } };
        propose(group, command.encode()).await;
    }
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
        group.read(|at| (at.uses_segments(), at.end(), at.settings().get().retention));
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
        let (mut partition, mut batch) = (Partition::default(), BatchBuilder::default());
        batch.push(&Record { timestamp_ms, ..Record::new("a") }).unwrap();
        partition.apply(1, &tiebeam_topics::partition::append(&batch.build(None).unwrap()));
        let after_lag = |seconds: i64| has_future_records(&partition, timestamp_ms - seconds * 1_000);
        assert_eq!([0, 30, 60, 3_600].map(after_lag), [false, false, false, true]);
    }

    #[tokio::test(start_paused = true)]
    async fn trim_that_may_still_commit_is_not_given_up_while_old_replicas_may_exist() {
        let slow_commit = || tiebeam_world::sleep(Duration::from_secs(3_600));
        assert_eq!(wait_for_commit(ClusterVersion::V2, slow_commit()).await, Some(()));
        assert_eq!(wait_for_commit(ClusterVersion::V3, slow_commit()).await, None);
    }
}
