//! Snapshots of a group on this node's disk, and as openraft passes them on.

use serde::{Deserialize, Serialize};
use tiebeam_storage::{SnapshotDraft, SnapshotError, SnapshotReader, SnapshotStore};
use tiebeam_wire::GroupId;

use crate::store::{from_disk, to_disk};
use crate::type_config::{LogId, RaftTypes, SnapshotMeta, StoredMembership, Vote};

pub(crate) type Snapshot = openraft::type_config::alias::SnapshotOf<RaftTypes, SnapshotData>;

/// The last entry and the membership that a snapshot covers. Stored and sent with its data.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Meta {
    pub(crate) last_log_id: Option<LogId>,
    pub(crate) membership: StoredMembership,
}

impl Meta {
    /// Returns the number of entries that the snapshot covers: the Raft index of the last one plus one.
    pub(crate) fn applied(&self) -> u64 {
        self.last_log_id.map_or(0, |id| id.index() + 1)
    }
}

/// The snapshots of one group on this node's disk.
#[derive(Clone, Debug)]
pub(crate) struct GroupSnapshots {
    pub(crate) group: GroupId,
    pub(crate) snapshots: SnapshotStore,
}

impl GroupSnapshots {
    /// Opens the newest one.
    pub(crate) fn read(&self) -> Result<Option<SnapshotReader>, SnapshotError> {
        self.snapshots.read_latest(self.group)
    }

    /// Saves a snapshot unless one that is at least as new exists. Returns whether it did.
    pub(crate) fn save(&self, meta: &Meta, data: &[u8]) -> Result<bool, SnapshotError> {
        let mut draft = self.snapshots.begin(self.group, &to_disk(meta))?;
        draft.write(data)?;
        draft.commit(|newest| is_older(newest, meta))
    }
}

/// Returns whether the snapshot with the meta `stored` is older than `meta`. One whose meta can't be read isn't.
pub(crate) fn is_older(stored: &[u8], meta: &Meta) -> bool {
    from_disk::<Meta>(stored).is_ok_and(|stored| stored.last_log_id < meta.last_log_id)
}

/// The data of a snapshot as openraft passes it on. Its bytes stay on the disk.
#[derive(Debug)]
pub(crate) enum SnapshotData {
    /// The newest snapshot that this node has when the data is read.
    Stored(GroupSnapshots),
    /// A received snapshot that isn't installed yet.
    Received(SnapshotDraft),
}

/// A partly received snapshot.
#[derive(Debug)]
pub(crate) struct IncomingSnapshot {
    pub(crate) vote: Vote,
    /// Tells the snapshots of one leader apart.
    pub(crate) last_log_id: Option<LogId>,
    pub(crate) draft: SnapshotDraft,
}

pub(crate) fn openraft_snapshot(meta: &Meta, data: SnapshotData) -> Snapshot {
    let meta = SnapshotMeta { last_log_id: meta.last_log_id, last_membership: meta.membership.clone() };
    Snapshot { meta, snapshot: data }
}
