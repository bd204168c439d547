//! Removes records that exceed the limits of their topic.

use std::collections::BTreeMap;
use std::time::Duration;

use tiebeam_log::Group;
use tiebeam_topics::catalog::Retention;
use tiebeam_topics::fetch::FetchServer;
use tiebeam_topics::partition::{Command, Partition};
use tiebeam_wire::{GroupId, NodeId};

use crate::catalog::Catalog;

/// How often the leader of a partition looks for such records.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long the limits of all topics are cached.
const LIMITS_CACHED_FOR: Duration = Duration::from_secs(8);

/// Removes records from the partitions that `node` leads. Never returns. The leader decides by its own clock and writes
/// the decision to the log, so that all replicas remove the same records.
pub(crate) async fn enforce(node: NodeId, catalog: Catalog, replicas: FetchServer) {
    let mut known = None;
    loop {
        tiebeam_world::sleep(CHECK_INTERVAL).await;
        let led: Vec<Group<Partition>> =
            replicas.groups().into_iter().filter(|group| group.leader() == Some(node)).collect();
        if led.is_empty() {
            continue;
        }
        let now = tiebeam_world::now();
        let (limits, since) = match known.take() {
            Some((limits, since)) if now.since(since) < LIMITS_CACHED_FOR => (limits, since),
            _ => match limits(&catalog).await {
                Ok(limits) => (limits, now),
                Err(error) => {
                    tracing::debug!(%error, "limits of topics can't be read, trying again");
                    continue;
                }
            },
        };
        for group in led {
            // Topics without limits are missing here. Compacted topics never have limits.
            if let Some(retention) = limits.get(&group.id()) {
                trim(&catalog, &group, *retention).await;
            }
        }
        known = Some((limits, since));
    }
}

/// Returns the retention of each partition, except for topics that keep everything.
pub(super) async fn limits(catalog: &Catalog) -> Result<BTreeMap<GroupId, Retention>, crate::CreateTopicError> {
    let topics = catalog.list().await?.into_iter().filter(|topic| topic.retention != Retention::default());
    let groups = topics.flat_map(|topic| topic.partitions.into_iter().map(move |at| (at.group, topic.retention)));
    Ok(groups.collect())
}

async fn trim(catalog: &Catalog, group: &Group<Partition>, retention: Retention) {
    let now_ms = tiebeam_world::wall_clock_ms();
    let Some(before) = group.read(|partition| partition.expired(retention, now_ms)) else { return };
    let before = super::staged::deletable_before(catalog, group.id(), before).await;
    if before <= group.read(Partition::start) {
        return;
    }
    match group.propose(Command::Trim { before }.encode()).await {
        Ok(_) => tracing::debug!(group = %group.id(), %before, "old records removed"),
        // The next check tries again, on this node or on a new leader.
        Err(error) => tracing::debug!(group = %group.id(), %error, "old records can't be removed yet"),
    }
}
