//! Remembers where terms began in the part of a log that is purged.
//!
//! Two logs that differ do so from the first entry of a term on. So these entries show a returning replica that the
//! group has gone on without entries which it had committed, when only a snapshot is left of both histories.

use std::io;

use tiebeam_storage::SnapshotStore;
use tiebeam_wire::GroupId;

use crate::record_file;
use crate::store::Store;
use crate::type_config::LogId;

/// How many of the latest terms are remembered. A group begins one each time it wakes from hibernation.
const TERMS_MAX: usize = 4_096;

/// The first entries of a replica's purged terms, in a file beside its snapshots. All methods block.
pub(crate) struct TermStarts {
    pub(crate) group: GroupId,
    pub(crate) snapshots: SnapshotStore,
}

impl TermStarts {
    /// Records the terms that begin among the first `count` entries of `store`. Call it before these are purged.
    pub(crate) fn record(&self, store: &Store, count: u64) -> io::Result<()> {
        let first = store.purged()?.or(store.id_at(0)?);
        let last = store.id_at(count.saturating_sub(1))?;
        let (Some(first), Some(last)) = (first, last) else { return Ok(()) };

        let found = starts_between(store, first, last)?;
        if found.is_empty() {
            return Ok(());
        }

        let mut starts = self.read()?;
        starts.retain(|start| start.index() <= first.index());
        starts.extend(found);
        let latest = &starts[starts.len().saturating_sub(TERMS_MAX)..];

        let (disk, dir) = self.snapshots.location();
        record_file::replace(dir, &self.file_name(), &record_file::encode(&latest), &**disk)
    }

    /// Returns the latest committed entry at or before `index` whose id is still known.
    pub(crate) fn committed_up_to(&self, store: &Store, index: u64) -> io::Result<Option<LogId>> {
        let Some(committed) = store.committed()? else { return Ok(None) };
        let index = index.min(committed.index());
        if let Some(entry) = store.id_at(index)? {
            return Ok(Some(entry));
        }

        let mut known = self.read()?;
        known.extend(store.purged()?);
        Ok(known.into_iter().rfind(|entry| entry.index() <= index))
    }

    /// Removes the file, if there is one.
    pub(crate) fn remove(&self) -> io::Result<()> {
        let (disk, dir) = self.snapshots.location();
        match disk.remove(&dir.join(self.file_name())) {
            Ok(()) => disk.sync_dir(dir),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn read(&self) -> io::Result<Vec<LogId>> {
        let (disk, dir) = self.snapshots.location();
        let path = dir.join(self.file_name());

        match record_file::read(&path, &**disk) {
            Ok(bytes) => Ok(record_file::decode(&bytes).unwrap_or_else(|reason| {
                let reason = reason.to_string();
                tracing::warn!(file = %path.display(), reason, "record of purged terms is damaged and ignored");
                Vec::new()
            })),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    fn file_name(&self) -> String {
        format!("{:020}.terms", self.group.0)
    }
}

/// Returns the first entries of the terms that begin after `low` and not after `high`, in order. It bisects, because a
/// term may have millions of entries.
fn starts_between(store: &Store, low: LogId, high: LogId) -> io::Result<Vec<LogId>> {
    if low.committed_leader_id() == high.committed_leader_id() {
        return Ok(Vec::new());
    }
    if high.index() <= low.index() + 1 {
        return Ok(vec![high]);
    }

    // A snapshot of the leader may have replaced the log meanwhile.
    let Some(middle) = store.id_at(low.index().midpoint(high.index()))? else { return Ok(Vec::new()) };
    let mut starts = starts_between(store, low, middle)?;
    starts.extend(starts_between(store, middle, high)?);
    Ok(starts)
}

#[cfg(test)]
mod tests {
    use openraft::vote::RaftLeaderId;

    use super::*;
    use crate::type_config::Vote;

    #[test]
    fn bytes_are_golden() {
        let start = LogId::new(Vote::new(8, 1).leader_id().to_committed(), 4);
        let bytes = record_file::encode(&[start].as_slice());
        assert_eq!(bytes[..bytes.len() - 4], [1, 1, 8, 1, 4]);
    }
}
