//! Hosts the partitions of topics with [`Storage::Memory`](tiebeam_topics::settings::Storage::Memory).
//!
//! A replica is empty after its node's restart, and gets the records from the others. If a partition has lost its
//! majority that way, its topic gets new, empty partitions. For clients it was deleted and created again.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::{StreamExt, stream};
use tiebeam_log::{Founding, GroupConfig, Groups, Rejoining};
use tiebeam_storage::disk::Disk;
use tiebeam_subsystem::Replicas;
use tiebeam_wire::{GroupId, Instant};
use tiebeam_world::{error_chain, lock};
use tokio::sync::Notify;

use crate::catalog::Catalog;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// How many replicas ask their peers at a time.
const CHECKS_MAX: usize = 64;

/// How long a replica may fail to rejoin although all others answer. The voters can be without a majority although most
/// replicas have a log, if nodes restart while the members change.
const STALLED_TIMEOUT: Duration = Duration::from_secs(15);

/// The replicas in memory that haven't rejoined since this node's start. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemoryReplicas {
    restarted: Arc<Mutex<BTreeMap<GroupId, Restarted>>>,
    is_inserted: Arc<Notify>,
}

#[derive(Debug)]
struct Restarted {
    topic: Arc<str>,
    state: Rejoining,
    /// When the replica was first found in this state.
    since: Instant,
}

impl MemoryReplicas {
    /// Makes `replicas` keep `group` on `memory`. Returns the configuration with which to open it.
    pub(crate) async fn prepare(
        replicas: &Replicas,
        group: GroupId,
        config: GroupConfig,
        memory: Arc<dyn Disk>,
    ) -> io::Result<GroupConfig> {
        replicas.groups().keep_in_memory(group, memory).await?;
        Ok(if has_restarted(replicas, group) { GroupConfig { founding: Founding::Never, ..config } } else { config })
    }

    /// Watches the open replica of `group` until it has rejoined, if this node had it before its start.
    pub(crate) fn watch(&self, replicas: &Replicas, topic: Arc<str>, group: GroupId) {
        if has_restarted(replicas, group) {
            self.insert(topic, group);
        }
    }

    fn insert(&self, topic: Arc<str>, group: GroupId) {
        tracing::debug!(%topic, %group, "replica in memory is empty after the restart, and has to rejoin");
        lock(&self.restarted)
            .insert(group, Restarted { topic, state: Rejoining::Unknown, since: tiebeam_world::now() });
        self.is_inserted.notify_one();
    }

    /// Gives topics new partitions if a replica can't rejoin. Never returns.
    pub(crate) async fn renew_lost(self, groups: Groups, catalog: Catalog) {
        loop {
            while lock(&self.restarted).is_empty() {
                self.is_inserted.notified().await;
            }
            tiebeam_world::sleep(CHECK_INTERVAL).await;
            let waiting: Vec<GroupId> = lock(&self.restarted).keys().copied().collect();
            let checks = stream::iter(waiting).map(async |group| self.lost(group, groups.rejoining(group).await));
            let lost: Vec<_> = checks.buffer_unordered(CHECKS_MAX).collect().await;
            for (topic, group) in lost.into_iter().flatten().collect::<BTreeMap<_, _>>() {
                if let Err(error) = catalog.renew(&topic, group).await {
                    tracing::warn!(%topic, error = error_chain(&error), "topic in memory can't begin again yet");
                }
            }
        }
    }

    /// Records the `state` of a replica. Returns its topic and its group if it has no way to rejoin.
    fn lost(&self, group: GroupId, state: Option<Rejoining>) -> Option<(Arc<str>, GroupId)> {
        let mut all = lock(&self.restarted);
        let now = tiebeam_world::now();
        let Some(state) = state else {
            tracing::debug!(%group, "replica in memory no longer waits to rejoin");
            all.remove(&group);
            return None;
        };

        let replica = all.get_mut(&group)?;
        if std::mem::replace(&mut replica.state, state) != state {
            tracing::debug!(topic = %replica.topic, %group, ?state, "replica in memory hasn't rejoined yet");
            replica.since = now;
        }

        let patience = match state {
            // Twice in a row, because an empty replica may be a new one beside an intact majority.
            Rejoining::NoMajority => CHECK_INTERVAL,
            Rejoining::AllAnswer => STALLED_TIMEOUT,
            _ => return None,
        };
        (now.since(replica.since) >= patience).then(|| (Arc::clone(&replica.topic), group))
    }
}

fn has_restarted(replicas: &Replicas, group: GroupId) -> bool {
    replicas.had_log(group)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails if records are given up while a replica that may have them is only unreachable.
    #[tokio::test(start_paused = true)]
    async fn partition_is_lost_only_after_its_replicas_have_reported_it_for_a_while() {
        use Rejoining::{AllAnswer, NoMajority, Unknown};
        let replicas = MemoryReplicas::default();
        let group = GroupId(7);
        replicas.insert("t".into(), group);
        for (seconds, state, is_lost) in [
            (3_600, Some(Unknown), false),
            (1, Some(NoMajority), false),
            (1, Some(NoMajority), true),
            (1, Some(AllAnswer), false),
            (14, Some(AllAnswer), false),
            (1, Some(AllAnswer), true),
            (1, None, false),
        ] {
            tiebeam_world::sleep(Duration::from_secs(seconds)).await;
            assert_eq!(replicas.lost(group, state).is_some(), is_lost, "{state:?} after {seconds} s");
        }
        assert!(lock(&replicas.restarted).is_empty());
    }
}
