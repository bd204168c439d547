//! Removes records that exceed the limits of their topic.
//!
//! Cached limits only select candidates. The limits are read again after the candidates are known, so a record is
//! removed only if it exceeded a limit while that limit was in force.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tiebeam_log::Group;
use tiebeam_topics::Offset;
use tiebeam_topics::catalog::Retention;
use tiebeam_topics::fetch::FetchServer;
use tiebeam_topics::partition::{Arrival, Command, Partition};
use tiebeam_wire::{ClusterVersion, GroupId, Instant, NodeId};

use crate::catalog::Catalog;

/// How often the leader of a partition looks for such records.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long the limits of all topics are cached.
const LIMITS_CACHED_FOR: Duration = Duration::from_secs(8);

/// How long a partition without a quorum may hold up the others.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How far the cluster's clock may be behind while voters are missing, when it follows the slowest clock of a majority.
/// Records with true timestamps must not count as coming from the future then, or they would expire that much earlier.
const CLOCK_LAG_MS_MAX: i64 = 60_000;

/// The limits of partitions, as they were last read.
#[derive(Default)]
struct CachedLimits {
    /// Topics without limits are missing here. Compacted topics never have limits.
    by_group: BTreeMap<GroupId, Retention>,
    read_at: Option<Instant>,
}

/// Removes records from the partitions that `node` leads. Never returns. The leader decides by the cluster's clock and
/// writes the decision to the log, so that all replicas remove the same records.
pub(crate) async fn enforce(node: NodeId, catalog: Catalog, replicas: FetchServer) {
    let mut cached = CachedLimits::default();
    loop {
        tiebeam_world::sleep(CHECK_INTERVAL).await;
        let led: Vec<Group<Partition>> =
            replicas.groups().into_iter().filter(|group| group.leader() == Some(node)).collect();
        if !led.is_empty()
            && let Err(error) = check(&led, &catalog, &mut cached).await
        {
            tracing::debug!(%error, "limits of topics can't be read, trying again");
        }
    }
}

/// Returns the retention of each partition, except for topics that keep everything.
pub(crate) async fn limits(catalog: &Catalog) -> Result<BTreeMap<GroupId, Retention>, crate::CreateTopicError> {
    let topics = catalog.list().await?.into_iter().filter(|topic| topic.retention != Retention::default());
    let groups = topics.flat_map(|topic| topic.partitions.into_iter().map(move |at| (at.group, topic.retention)));
    Ok(groups.collect())
}

impl CachedLimits {
    async fn refresh(&mut self, catalog: &Catalog) -> Result<(), crate::CreateTopicError> {
        *self = Self { by_group: limits(catalog).await?, read_at: Some(tiebeam_world::now()) };
        Ok(())
    }
}

async fn check(
    led: &[Group<Partition>],
    catalog: &Catalog,
    cached: &mut CachedLimits,
) -> Result<(), crate::CreateTopicError> {
    if cached.read_at.is_none_or(|read_at| tiebeam_world::now().since(read_at) >= LIMITS_CACHED_FOR) {
        cached.refresh(catalog).await?;
    }
    let mut candidates = Vec::new();
    for group in led {
        let Some(retention) = cached.by_group.get(&group.id()).copied() else { continue };
        if retention.max_age_ms.is_some()
            && let Some(arrival) = missing_arrival(group)
        {
            propose(group, arrival.encode()).await;
        }
        candidates.extend(expired(group, retention).map(|before| (group, retention, before)));
    }
    if !candidates.is_empty() {
        cached.refresh(catalog).await?;
    }
    for (group, retention, before) in candidates {
        if cached.by_group.get(&group.id()) != Some(&retention) {
            continue;
        }
        let before = crate::staged::deletable_before(catalog, group.id(), before).await;
        if before > group.read(Partition::start) {
            tracing::debug!(group = %group.id(), %before, "removing old records");
            propose(group, Command::Trim { before }.encode()).await;
        }
    }
    Ok(())
}

/// Returns the offset before which all records exceed `retention`. No record is too old while the time is unverified.
fn expired(group: &Group<Partition>, retention: Retention) -> Option<Offset> {
    let now_ms = group.clock().verified_now_ms().unwrap_or(i64::MIN);
    group.read(|partition| partition.expired(retention, now_ms))
}

/// Returns the command that lets records from the future age, if the partition has such records.
fn missing_arrival(group: &Group<Partition>) -> Option<Arrival> {
    // The end is read first, so that no record before it is newer than the time.
    let before = group.read(Partition::end);
    let at_ms = group.clock().verified_now_ms()?;
    let is_allowed = group.cluster_version() >= ClusterVersion::V3;
    (is_allowed && group.read(|partition| has_future_records(partition, at_ms))).then_some(Arrival { before, at_ms })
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
