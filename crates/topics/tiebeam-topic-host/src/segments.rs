//! Looks after the segments of this node's replicas: fills, removes, verifies and repairs them.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use tiebeam_kv::KvState;
use tiebeam_log::{Group, Groups};
use tiebeam_subsystem::Replicas;
use tiebeam_topics::Offset;
use tiebeam_topics::fetch::FetchServer;
use tiebeam_topics::hosting::Copier;
use tiebeam_topics::partition::{Partition, Unmoved};
use tiebeam_wire::{GroupId, Instant, NodeId};
use tiebeam_world::{blocking_io, error_chain};

use crate::catalog::{self, DeletedGroups};
use crate::directories::Directories;
use crate::pace::{are_many, paced};
use crate::volume::Volume;

/// How often the replicas are looked at.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How long batches stay in the node's log alone, unless their topic's segments are younger.
const UNMOVED_AGE_MAX: Duration = Duration::from_secs(60);

/// The same for a few bytes on a node with many replicas. Each move wakes a replica, and takes several syncs.
const FEW_BYTES_AGE_MAX: Duration = Duration::from_hours(1);
const FEW_BYTES: u64 = 64 * 1024;

/// More bytes than these wait only after a migration, because a replica's own snapshots come earlier.
const UNMOVED_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// How many replicas move their batches at a time.
const MOVES_MAX: usize = 4;

/// The pause after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// All segments are verified at 8 MiB a second, a while after the start and then a day after the last pass.
const VERIFY_BYTES: usize = 1024 * 1024;
const VERIFY_PAUSE: Duration = Duration::from_millis(125);
const VERIFY_FIRST_AFTER: Duration = Duration::from_mins(10);
const VERIFY_AGAIN_AFTER: Duration = Duration::from_hours(24);

/// Moves batches from the node's log to segments, so that the log stays short. Never returns.
pub(crate) async fn fill(replicas: FetchServer) {
    loop {
        tiebeam_world::tick(paced(CHECK_INTERVAL, &replicas)).await;
        let mut due = replicas.groups();
        let are_many = are_many(&replicas);
        due.retain(|group| {
            group.read(Partition::uses_segments)
                && (group.read(|partition| is_overdue(partition, are_many)) || group.keeps_old_segments())
        });

        let moves = stream::iter(due).map(|group: Group<Partition>| async move {
            let has_moved = group.shorten_log().await;
            if !has_moved {
                tracing::debug!(group = %group.id(), "overdue batches haven't moved to segments, trying again");
            }
            has_moved
        });
        if moves.buffer_unordered(MOVES_MAX).collect::<Vec<bool>>().await.contains(&false) {
            tiebeam_world::sleep(RETRY_PAUSE).await;
        }
    }
}

fn is_overdue(partition: &Partition, are_many: bool) -> bool {
    partition.unmoved().is_some_and(|Unmoved { bytes, since, .. }| {
        let age_max = if are_many && bytes < FEW_BYTES { FEW_BYTES_AGE_MAX } else { UNMOVED_AGE_MAX };
        let age_max = partition.settings().get().segment_age_max.min(age_max);
        bytes > UNMOVED_BYTES_MAX || tiebeam_world::now().since(since) >= age_max
    })
}

/// Removes the files of deleted topics. Never returns.
pub(crate) async fn remove_topics(directories: Directories, replicas: Replicas) {
    let meta: Group<KvState> = replicas.wait_for(GroupId::META).await;
    let mut removed = DeletedGroups::default();
    let mut is_logged = false;
    loop {
        let applied = meta.applied();
        let deleted = meta.read(catalog::deleted_groups);
        if deleted != removed {
            let directories = directories.clone();
            let groups = deleted.clone();
            let remove = move || {
                directories.all().map(|store| store.remove(|group| groups.contains(group))).fold(Ok(()), Result::and)
            };
            match blocking_io(remove).await {
                Ok(()) => {
                    removed = deleted;
                    is_logged = false;
                }
                Err(error) => {
                    if !std::mem::replace(&mut is_logged, true) {
                        tracing::error!(%error, "file of a deleted topic can't be removed, trying again");
                    }
                    tiebeam_world::sleep(RETRY_PAUSE).await;
                    continue;
                }
            }
        }

        meta.applied_past(applied).await;
        tiebeam_world::sleep(CHECK_INTERVAL).await;
    }
}

/// Removes the segments whose records were deleted. Never returns.
pub(crate) async fn remove(directories: Directories, replicas: Replicas, partitions: FetchServer) {
    let meta: Group<KvState> = replicas.wait_for(GroupId::META).await;
    // For each replica with such segments: its start when they were first seen, and the time.
    let mut waiting: BTreeMap<GroupId, (Offset, Instant)> = BTreeMap::new();
    // The replicas whose last removal has failed, which was logged.
    let mut failed = BTreeSet::new();
    loop {
        let full = full_volumes(directories.clone()).await;
        for group in partitions.groups() {
            split_if_due(&group, &full).await;
            let Some((segments, moved)) = group.read(Partition::segments) else { continue };
            if segments.first_end().is_none_or(|end| end > moved.start) {
                continue;
            }

            let (start, since) = *waiting.entry(group.id()).or_insert_with(|| (moved.start, tiebeam_world::now()));
            if tiebeam_world::now().since(since) < group.read(|partition| partition.settings().get().file_delete_delay)
            {
                continue;
            }

            waiting.remove(&group.id());
            match blocking_io(move || segments.remove_before(start)).await {
                Ok(()) => {
                    tracing::debug!(group = %group.id(), %start, "segments with deleted records are removed");
                    failed.remove(&group.id());
                }
                Err(_) if meta.read(catalog::deleted_groups).contains(group.id()) => {}
                Err(error) if failed.insert(group.id()) => {
                    tracing::error!(%error, "segment with deleted records can't be removed, trying again");
                }
                Err(error) => tracing::debug!(group = %group.id(), %error, "segment still can't be removed"),
            }
        }

        waiting.retain(|group, _| partitions.find(*group).is_some());
        tiebeam_world::tick(paced(CHECK_INTERVAL, &partitions)).await;
    }
}

/// Copies the kept records out of the replica's first segment, if that is oversized or on one of the `full` volumes.
async fn split_if_due(group: &Group<Partition>, full: &[Volume]) {
    let Some((segments, moved)) = group.read(Partition::segments) else { return };
    let volume = || group.read(|partition| Volume::of(&partition.settings().get()));
    // A full volume takes no newer records, which would let the segment expire as a whole.
    let is_urgent = !full.is_empty() && full.contains(&volume()) && segments.has_deleted(moved.start);
    if !is_urgent && !segments.has_oversized(moved.start) {
        return;
    }
    // A split seals the segment. Blobs that it hasn't adopted would then be copied, and need room for that.
    if group.read(Partition::unmoved).is_some() {
        group.shorten_log().await;
    }
    if let Err(error) = blocking_io(move || segments.split_at(moved.start)).await {
        tracing::debug!(group = %group.id(), %error, "segment can't be split yet");
    }
}

/// Returns the volumes that have only their reserve left.
async fn full_volumes(directories: Directories) -> Vec<Volume> {
    let measure =
        move || directories.spaces().filter(|(_, space)| space.spare_bytes() == 0).map(|(volume, _)| volume).collect();
    tiebeam_world::blocking(measure).await.unwrap_or_default()
}

/// Replaces damaged and missing segments by copies from other replicas. Never returns.
pub(crate) async fn repair(copier: Copier, node: NodeId, groups: Groups, replicas: FetchServer) {
    // The replicas whose last repair has failed, which was logged.
    let mut failed = Vec::new();
    loop {
        if failed.is_empty() {
            tiebeam_world::tick(paced(2 * CHECK_INTERVAL, &replicas)).await
        } else {
            tiebeam_world::sleep(RETRY_PAUSE).await
        }

        let mut damaged = replicas.groups();
        // A replica that starts may not have applied the deletion of segments yet.
        damaged.retain(|group| group.read(is_damaged) && group.leader().is_some());
        // Nor may it know the compaction point, without which a repair could bring deleted keys back.
        let is_compacted = |partition: &Partition| partition.settings().get().retention.compact;
        damaged.retain(|group| group.has_caught_up() || !group.read(is_compacted));

        let holders = if damaged.is_empty() { BTreeMap::new() } else { replica_nodes(&groups) };
        let logged = std::mem::take(&mut failed);
        for group in damaged {
            let others: Vec<NodeId> =
                holders.get(&group.id()).into_iter().flatten().copied().filter(|holder| *holder != node).collect();
            let dir = group.read(|partition| partition.directory().map(|dir| dir.display().to_string()));
            let error = loop {
                match copier.repair(&group, &others).await {
                    Ok(Some(offsets)) => tracing::warn!(dir, ?offsets, "damaged or missing segment was copied again"),
                    Ok(None) => break None,
                    Err(error) => break Some(error_chain(&error)),
                }
            };

            let Some(error) = error else { continue };
            if logged.contains(&group.id()) {
                tracing::debug!(group = %group.id(), ?others, error, "segment still can't be copied");
            } else {
                tracing::error!(dir, error, "segment is damaged or missing, and can't be copied yet");
            }
            failed.push(group.id());
        }
    }
}

/// Returns whether the replica is known to lack records that it should have in its segments.
pub(crate) fn is_damaged(partition: &Partition) -> bool {
    partition.segments().is_some_and(|(segments, moved)| segments.first_missing(moved).is_some())
}

/// Reads all segments again and again, so that damage is repaired before a reader or another replica needs the
/// records. Never returns.
pub(crate) async fn verify(replicas: FetchServer) {
    tiebeam_world::sleep(VERIFY_FIRST_AFTER).await;

    loop {
        for group in replicas.groups() {
            let Some((segments, moved)) = group.read(Partition::segments) else { continue };
            for segment in segments.consecutive_from(moved.start) {
                let mut next = segment.offsets.start;
                while next < segment.offsets.end {
                    let segments = Arc::clone(&segments);
                    let verified = blocking_io(move || segments.verify(next, VERIFY_BYTES).map_err(io::Error::other));
                    next = match verified.await {
                        Ok(end) => end,
                        Err(error) => {
                            // The segment was removed, or is marked for its repair.
                            tracing::debug!(group = %group.id(), %next, %error, "segment can't be verified, skipping");
                            segment.offsets.end
                        }
                    };
                    tiebeam_world::sleep(VERIFY_PAUSE).await;
                }
            }
        }

        tiebeam_world::sleep(VERIFY_AGAIN_AFTER).await;
    }
}

/// Returns for each group of this node the nodes that vote in it or are to vote in it.
pub(crate) fn replica_nodes(groups: &Groups) -> BTreeMap<GroupId, Vec<NodeId>> {
    let with_nodes = |status: tiebeam_log::GroupStatus| {
        let mut nodes = [status.members, status.holders].concat();
        nodes.sort_unstable();
        nodes.dedup();
        (status.group, nodes)
    };
    groups.status().into_iter().map(with_nodes).collect()
}
