//! Keeps counters small: folds the parts of ended replicas, and forgets deletions. The voter with the lowest id does this.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_crdt::ReplicaId;
use tiebeam_crdt::replicator::ShardId;
use tiebeam_wire::ClusterVersion;

use crate::count::Count;
use crate::entry::{Key, NO_REPLICA, all_shards};
use crate::error::SharedDataError;
use crate::replica::{Replica, wall_ms};
use crate::writers::{ABSENCE_MAX, Status, Writers};

/// The time between two rounds. Any change reaches all connected nodes within it.
const ROUND: Duration = Duration::from_secs(10);

/// The findings of one round. Compaction uses only those of two consecutive rounds, so changes in flight have arrived.
#[derive(Debug, Default)]
struct Round {
    ended: BTreeSet<ReplicaId>,
    are_all_up: bool,
}

/// Compacts the counters whenever this core is responsible. Never returns.
pub(crate) async fn run(replica: Arc<Replica>) {
    let mut writers = Writers::default();
    let mut previous: Option<Round> = None;
    // The revision and the ended replicas for which nothing is left to do.
    let mut finished = None;

    loop {
        tiebeam_world::sleep(ROUND).await;
        let current = look(&replica, &mut writers);

        if let (Some(current), Some(previous)) = (&current, &previous) {
            let ended = &current.ended & &previous.ended;
            // A node that is down may add to a counter without knowing that it was deleted.
            let memory = if current.are_all_up && previous.are_all_up { ROUND } else { ABSENCE_MAX };
            let state = Some((replica.revision(), ended.clone()));
            if state != finished {
                let has_deletions = compact(&replica, &ended, memory).await;
                finished = state.filter(|_| !has_deletions);
            }
        }
        previous = current;
    }
}

/// Returns `None` unless this core is the lowest voter, and has the data of all others. Two cores that fold at once
/// would overwrite each other's sums.
fn look(replica: &Replica, known: &mut Writers) -> Option<Round> {
    let cluster = &replica.cluster;
    let voters = cluster.voters();
    if cluster.version() < ClusterVersion::V5 || voters.nodes.first() != Some(&cluster.node()) {
        return None;
    }
    let peers = replica.peers();
    let has_met = |voter| peers.keys().any(|peer| peer.node == voter && replica.has_synced_from(*peer));
    if !voters.nodes.iter().copied().skip(1).all(has_met) {
        return None;
    }

    let mut writers = BTreeSet::new();
    for id in all_shards() {
        replica.read_shard(id, |shard| writers.extend(shard.context().vector().map(|(writer, _)| writer)));
    }

    let members = cluster.members();
    let status = |writer: ReplicaId| match members.iter().find(|member| member.node == writer.node) {
        _ if cluster.has_left(writer.node, writer.incarnation) => Status::Ended,
        Some(member) if member.incarnation > writer.incarnation => Status::Ended,
        Some(member) if member.live => Status::Up,
        Some(_) => Status::Down,
        None => Status::Unlisted,
    };
    let are_writers_up = known.observe(tiebeam_world::now(), &writers, status);
    let are_members_up = members.iter().all(|member| member.live || cluster.has_left(member.node, member.incarnation));
    Some(Round { ended: known.ended().clone(), are_all_up: are_writers_up && are_members_up })
}

/// Folds the parts of the `ended` replicas, and forgets the deletions that are older than `memory`. Returns whether
/// there were any deletions.
async fn compact(replica: &Replica, ended: &BTreeSet<ReplicaId>, memory: Duration) -> bool {
    let forget_before_ms = wall_ms().saturating_sub(u64::try_from(memory.as_millis()).unwrap_or(u64::MAX));
    let mut has_deletions = false;

    for id in all_shards() {
        for name in counters_to_compact(replica, id, ended) {
            has_deletions |= replica.read(&name, |shard| Count::read(shard, &name).was_deleted());
            if let Err(error) = compact_counter(replica, &name, ended, forget_before_ms) {
                tracing::debug!(counter = name, %error, "counter can't be compacted");
            }
            tiebeam_world::consume_budget().await;
        }
    }
    has_deletions
}

fn counters_to_compact(replica: &Replica, id: ShardId, ended: &BTreeSet<ReplicaId>) -> BTreeSet<String> {
    replica.read_shard(id, |shard| {
        let keys = shard.iter_from(&Key::count("", NO_REPLICA)).map_while(|(key, _)| match key {
            Key::Count { counter, replica } => Some((counter, replica)),
            _ => None,
        });
        let due = keys.filter(|(_, owner)| **owner == NO_REPLICA || ended.contains(owner));
        due.map(|(counter, _)| counter.clone()).collect()
    })
}

fn compact_counter(
    replica: &Replica,
    name: &str,
    ended: &BTreeSet<ReplicaId>,
    forget_before_ms: u64,
) -> Result<(), SharedDataError> {
    replica.change(name, |shard, _| Ok(Count::read(shard, name).forget_deletion(forget_before_ms)))?;
    replica.change(name, |shard, writer| Count::read(shard, name).fold(writer, &|owner| ended.contains(&owner)))
}
