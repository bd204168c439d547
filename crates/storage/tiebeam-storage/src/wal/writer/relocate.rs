//! Copies the last needed entries out of old segments, so that these can be removed. Otherwise a single entry of an
//! idle group would keep a whole segment alive.

use std::sync::Arc;

use tiebeam_world::lock;

use super::Writer;
use super::usage::record_bytes;
use crate::format::RecordKind;
use crate::wal::WriteError;
use crate::wal::entry::{Entry, Location};
use crate::wal::group::Group;
use crate::wal::read::read_located;
use crate::wal::write::{Change, Write};

/// Entries are moved out of a sealed segment when less than this fraction of a full segment is needed, and each new
/// segment takes over at most this fraction. The log thus takes at most about eight times the size of its needed
/// entries.
const SPARSE_DIVISOR: u64 = 8;

/// The entries of one group to be moved, by index and current location.
type Moving = (Arc<Group>, Vec<(u64, Location)>);

/// An entry that is written again, and where it was.
struct Moved<'a> {
    group: &'a Group,
    before: Location,
    entry: Entry,
}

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
            // Blobs are to be written once, and their owner purges them soon.
            if !moving.iter().any(has_blob) {
                self.relocate_entries(seq, &moving)?;
            }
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

    /// Copies the entries `moving` of segment `seq` to the current segment, in batches of the usual size. Groups share
    /// these, since there may be thousands.
    fn relocate_entries(&mut self, seq: u64, moving: &[Moving]) -> Result<(), WriteError> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        let entries =
            moving.iter().flat_map(|(group, entries)| entries.iter().map(move |located| (&**group, *located)));
        for (group, located @ (_, location)) in entries {
            if bytes + record_bytes(&location) > self.shared.config.batch_bytes_max as u64 {
                self.write_moved(&std::mem::take(&mut batch))?;
                bytes = 0;
            }

            bytes += record_bytes(&location);
            match read_located(group, &self.shared, &[located]) {
                Ok(entries) => batch.extend(entries.into_iter().map(|entry| Moved { group, before: location, entry })),
                // The next reader of this entry gets the error. Leaving the entries in place loses nothing.
                Err(error) => {
                    tracing::warn!(segment = seq, %error, "needed entries of an old segment can't be moved");
                    return Ok(());
                }
            }
        }

        self.write_moved(&batch)?;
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
            let moved = entries.iter().filter(located).map(|entry| {
                let before = state.located[position(entry, state.located_purged)];
                Moved { group: &write.group, before, entry: entry.clone() }
            });
            let moved: Vec<_> = moved.collect();
            drop(state);

            self.write_moved(&moved)?;
        }
        Ok(())
    }

    /// Writes the entries of `batch` to the current segment, and only then points their locations there and releases
    /// the former ones.
    fn write_moved(&mut self, batch: &[Moved<'_>]) -> Result<(), WriteError> {
        if batch.is_empty() {
            return Ok(());
        }

        let mut offsets = Vec::with_capacity(batch.len());
        self.write_to_current_segment(|records| {
            for Moved { group, entry, .. } in batch {
                offsets.push(records.push(RecordKind::Moved, group.id, entry.index, &entry.payload));
            }
        })?;

        let segment = self.current.seq;
        for (Moved { group, entry, .. }, offset) in batch.iter().zip(offsets) {
            let offset = u32::try_from(offset).expect("a segment and a write are at most 1 GiB each");
            let length = u32::try_from(entry.payload.len()).expect("a write is at most 1 GiB");
            let moved = Location { segment, offset, length };
            let mut state = group.lock();
            let at = position(entry, state.located_purged);
            state.located[at] = moved;
            // The new record holds the whole payload, so a blob that the entry had is no longer needed.
            lock(&self.blob_files).release(state.blobs.remove(&entry.index));
            self.usage.add(segment, [&moved]);
        }

        self.usage.release(batch.iter().map(|moved| moved.before));
        Ok(())
    }
}

fn has_blob((group, located): &Moving) -> bool {
    let state = group.lock();
    located.iter().any(|(index, _)| state.blobs.contains_key(index))
}

/// Returns the position of `entry` among the locations of a group, which begin after the index `purged`.
fn position(entry: &Entry, purged: u64) -> usize {
    usize::try_from(entry.index - purged - 1).expect("a position in a deque fits in usize")
}
