//! Looks for damage in the files of replicas, before any of them is opened.

use std::error::Error;
use std::io;

use tiebeam_state_store::{Files, Manifest, Store};
use tiebeam_storage::{ReadError, SnapshotError, SnapshotStore, Wal};
use tiebeam_wire::GroupId;

use crate::group::OpenError;

/// How much [`find_damage`] reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum VerifyDepth {
    /// What a replica reads when it opens: its newest snapshot, and the indexes of its state files.
    Opening,
    /// Also every byte of the state files and of the log's blobs.
    Everything,
}

/// Returns the first damage in the files of the groups in `wal`. Blocks.
///
/// Other errors of the disk are left to the replicas, which meet them again when they open.
#[must_use]
pub fn find_damage(wal: &Wal, snapshots: &SnapshotStore, depth: VerifyDepth) -> Option<OpenError> {
    wal.groups().into_iter().find_map(|group| {
        let verified = match depth {
            VerifyDepth::Opening => open_state(snapshots, group),
            VerifyDepth::Everything => Files::verify_newest(snapshots, group).and_then(|_| read_blobs(wal, group)),
        };
        verified.err().filter(is_damage).map(|source| OpenError::Snapshot { group, source })
    })
}

fn open_state(snapshots: &SnapshotStore, group: GroupId) -> io::Result<()> {
    let Some(snapshot) = snapshots.latest(group).map_err(io::Error::other)? else { return Ok(()) };
    let Some((manifest, _)) = Manifest::split(&snapshot.data).map_err(io::Error::other)? else { return Ok(()) };
    Store::open(&Files::new(snapshots, group), &manifest).map(drop)
}

fn read_blobs(wal: &Wal, group: GroupId) -> io::Result<()> {
    let log = wal.group(group);
    for index in (log.first_index()..=log.last_index()).filter(|index| log.blob(*index).is_some()) {
        log.read(index..index + 1, 0).map_err(io::Error::other)?;
    }
    Ok(())
}

/// Returns whether a file is corrupt, too short or missing.
fn is_damage(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidData, NotFound, UnexpectedEof};

    let is_corrupt = |cause: &(dyn Error + Send + Sync + 'static)| {
        matches!(cause.downcast_ref(), Some(SnapshotError::Corrupt { .. }))
            || matches!(cause.downcast_ref(), Some(ReadError::Corrupt { .. }))
    };
    matches!(error.kind(), InvalidData | NotFound | UnexpectedEof) || error.get_ref().is_some_and(is_corrupt)
}
