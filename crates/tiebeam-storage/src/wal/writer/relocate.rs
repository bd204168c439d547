//! Copies the last needed entries out of old segments, so that these can be removed. Otherwise a single entry of an
//! idle group would keep a whole segment alive.

use std::sync::Arc;

use super::Writer;
use super::usage::record_bytes;
use crate::format::RecordKind;
use crate::wal::WriteError;
use crate::wal::entry::{Entry, Location};
use crate::wal::group::Group;
use crate::wal::queue::{Change, Write};
use crate::wal::read::read_located;

/// Entries are moved out of a sealed segment when less than this fraction of a full segment is needed, and each new
/// segment takes over at most this fraction. The log thus takes at most about eight times the size of its needed
/// entries.
const SPARSE_DIVISOR: u64 = 8;

/// The entries of one group to be moved, by index and current location.
type Moving = (Arc<Group>, Vec<(u64, Location)>);

impl Writer {
    /// Moves the needed entries out of sparse old segments. Runs each time after a new segment was started.
    pub(super) fn relocate(&mut self) -> Result<(), WriteError> {
        let mut left = self.shared.config.segment_bytes_max / SPARSE_DIVISOR;
        let sparse = self.usage.sparse(self.current.seq, left);
        let chosen = sparse.into_iter().map_while(|(bytes, seq)| {
            left = left.checked_sub(bytes)?;
            Some(seq)
        });
        for seq in chosen.collect::<Vec<_>>() {
            let moving = self.located_in(seq);
            self.relocate_entries(seq, &moving)?;
        }
        Ok(())
    }

    fn located_in(&self, seq: u64) -> Vec<Moving> {
        let groups: Vec<Arc<Group>> = self.shared.groups().values().cloned().collect();
        let located = groups.into_iter().map(|group| {
            let state = group.lock();
            let locations = (state.located_purged + 1..).zip(state.located.iter().copied());
            let locations = locations.filter(|(_, location)| location.segment == seq).collect();
            drop(state);
            (group, locations)
        });
        located.filter(|(_, locations): &Moving| !locations.is_empty()).collect()
    }

    /// Copies the entries `moving` of segment `seq` to the current segment, in batches of the usual size.
    fn relocate_entries(&mut self, seq: u64, moving: &[Moving]) -> Result<(), WriteError> {
        let batch_bytes_max = self.shared.config.batch_bytes_max as u64;
        for (group, locations) in moving {
            let mut rest = &locations[..];
            while !rest.is_empty() {
                let mut bytes = 0;
                let fits = rest.iter().take_while(|(_, location)| {
                    bytes += record_bytes(location);
                    bytes <= batch_bytes_max
                });
                let (batch, later) = rest.split_at(fits.count().max(1));
                rest = later;
                let entries = match read_located(group, &self.shared, batch) {
                    Ok(entries) => entries,
                    // The next reader of these entries gets the error. Leaving them in place loses nothing.
                    Err(error) => {
                        tracing::warn!(segment = seq, %error, "needed entries of an old segment can't be moved");
                        return Ok(());
                    }
                };
                self.write_moved(group, batch, &entries)?;
            }
        }
        tracing::debug!(segment = seq, "moved the needed entries of an old segment");
        Ok(())
    }

    /// Writes the new payloads of entries that a batch replaces, as entries that were moved.
    pub(super) fn replace_entries(&mut self, batch: &[Write]) -> Result<(), WriteError> {
        for (number, write) in batch.iter().enumerate() {
            let Change::Replace(entries) = &write.change else { continue };
            // Other entries may have the same indexes by now.
            let cuts = |later: &Write| {
                Arc::ptr_eq(&later.group, &write.group)
                    && matches!(later.change, Change::Truncate { .. } | Change::Purge { .. } | Change::Remove)
            };
            if batch[number..].iter().any(cuts) {
                continue;
            }
            let state = write.group.lock();
            let located = |entry: &&Entry| (state.located_purged + 1..=state.located_last()).contains(&entry.index);
            let entries: Vec<Entry> = entries.iter().filter(located).cloned().collect();
            let at = |entry: &Entry| {
                usize::try_from(entry.index - state.located_purged - 1).expect("a position in a deque fits in usize")
            };
            let before: Vec<_> = entries.iter().map(|entry| (entry.index, state.located[at(entry)])).collect();
            drop(state);
            if !entries.is_empty() {
                self.write_moved(&write.group, &before, &entries)?;
            }
        }
        Ok(())
    }

    fn write_moved(&mut self, group: &Group, batch: &[(u64, Location)], entries: &[Entry]) -> Result<(), WriteError> {
        let mut offsets = Vec::with_capacity(entries.len());
        self.write_records(0, |records| {
            for entry in entries {
                offsets.push(records.push(RecordKind::Moved, group.id, entry.index, &entry.payload));
            }
        })?;
        let segment = self.current.seq;
        let mut state = group.lock();
        let purged = state.located_purged;
        for (entry, offset) in entries.iter().zip(offsets) {
            let offset = u32::try_from(offset).expect("a segment and a write are at most 1 GiB each");
            let length = u32::try_from(entry.payload.len()).expect("a write is at most 1 GiB");
            let moved = Location { segment, offset, length };
            state.located[usize::try_from(entry.index - purged - 1).expect("a position in a deque fits in usize")] =
                moved;
            self.usage.add(segment, [&moved]);
        }
        drop(state);
        self.usage.release(batch.iter().map(|(_, before)| *before));
        Ok(())
    }
}
