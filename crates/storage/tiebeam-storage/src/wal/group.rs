use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeBounds;
use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;
use tiebeam_wire::{GroupId, Instant};

use super::WriteError;
use super::blob::BlobLocation;
use super::entry::{Entry, Location, SplitEntry};
use super::state_slot::{Slots, StateSlot};
use crate::format::RECORD_HEADER_BYTES;

/// The size of an entry in memory beside its payload.
const CACHED_ENTRY_BYTES: u64 = size_of::<SplitEntry>() as u64;

/// The in-memory state of a group's log.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) id: GroupId,
    state: Mutex<GroupState>,
}

impl Group {
    pub(crate) fn empty(id: GroupId) -> Self {
        Self::recovered(id, GroupState::default())
    }

    pub(crate) fn recovered(id: GroupId, state: GroupState) -> Self {
        Self { id, state: Mutex::new(state) }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, GroupState> {
        self.state.lock().expect("no code panics while it holds a group")
    }
}

/// Two views of one log. The *memory* view (purged, last, slots, recent) changes when a caller writes. The *disk* view
/// (the located entries) follows in the same order when the writer has synced. An entry leaves `recent` only when the
/// disk view has this exact version of it. A reader therefore never gets an older entry with the same index that was
/// truncated.
#[derive(Debug, Default)]
pub(crate) struct GroupState {
    /// Whether anything was written to the group since it was created or removed.
    pub(crate) exists: bool,
    pub(crate) purged: u64,
    pub(crate) last: u64,
    pub(crate) slots: Slots,
    /// The last entries, in order, up to the entry `last`.
    recent: VecDeque<SplitEntry>,
    /// The purged index of the disk view. `located` starts after it.
    pub(crate) located_purged: u64,
    /// The locations of the entries above `located_purged` on the disk.
    pub(crate) located: VecDeque<Location>,
    /// The blobs of those among them that have one, by index.
    pub(crate) blobs: BTreeMap<u64, BlobLocation>,
    /// When this process last wrote a blob of the group.
    pub(crate) blob_written: Option<Instant>,
    /// The number of truncations and purges that are in the memory view but not in the disk view. While there are any,
    /// the views may have different entries with the same index.
    pub(crate) cuts_pending: u32,
}

/// Where an entry can be read.
#[derive(Debug)]
pub(crate) enum EntrySource {
    Memory(SplitEntry),
    Disk(Location),
    DiskWithBlob(Location, BlobLocation),
}

impl GroupState {
    /// Makes the state of a log whose entries are all on the disk and not cached.
    pub(crate) fn recovered(purged: u64, last: u64, slots: Slots, located: VecDeque<Location>) -> Self {
        Self { exists: true, purged, last, slots, located_purged: purged, located, ..Self::default() }
    }

    /// Appends entries to the memory view. Returns by how many bytes the cache grew.
    pub(crate) fn append(&mut self, group: GroupId, entries: &[SplitEntry]) -> Result<u64, WriteError> {
        for (expected, entry) in (self.last + 1..).zip(entries) {
            if entry.index != expected {
                return Err(WriteError::NotConsecutive { group, expected, found: entry.index });
            }
        }
        self.exists |= !entries.is_empty();
        self.last += entries.len() as u64;
        self.recent.extend(entries.iter().cloned());
        Ok(entries.iter().map(cost).sum())
    }

    /// Replaces the payloads of those entries that are cached. Returns the size of the new ones and of the former ones.
    pub(crate) fn replace_cached(&mut self, entries: &[Entry]) -> (u64, u64) {
        let recent_from = self.last - self.recent.len() as u64;
        let mut added = 0;
        let mut freed = 0;
        for entry in entries {
            let at = entry.index.checked_sub(recent_from + 1).and_then(|at| usize::try_from(at).ok());
            if let Some(cached) = at.and_then(|at| self.recent.get_mut(at)) {
                freed += cost(&std::mem::replace(cached, entry.clone().into()));
                added += cost(cached);
            }
        }
        (added, freed)
    }

    pub(crate) fn put(&mut self, slot: StateSlot, value: Bytes) {
        self.exists = true;
        self.slots[usize::from(slot.number())] = Some(value);
    }

    /// Removes the entries after `after` from the memory view. Returns by how many bytes the cache shrank.
    pub(crate) fn truncate_and_count_freed_bytes(&mut self, after: u64) -> u64 {
        assert!(self.purged <= after, "purged {} > kept {after}", self.purged);
        assert!(after <= self.last, "kept {after} > last {}", self.last);
        let gone = (self.last - after).min(self.recent.len() as u64);
        let keep = self.recent.len() - usize::try_from(gone).expect("at most the length of a deque");
        self.last = after;
        self.recent.drain(keep..).map(|entry| cost(&entry)).sum()
    }

    /// Removes the entries up to `upto` from the memory view. Returns by how many bytes the cache shrank.
    pub(crate) fn purge(&mut self, upto: u64) -> u64 {
        assert!(self.purged < upto, "purged {} >= new {upto}", self.purged);
        let freed = self.evict(upto);
        self.purged = upto;
        self.last = self.last.max(upto);
        freed
    }

    /// Resets the memory view to an empty group. Returns by how many bytes the cache shrank.
    pub(crate) fn remove(&mut self) -> u64 {
        self.exists = false;
        self.slots = Slots::default();
        let freed = self.evict(u64::MAX);
        self.purged = 0;
        self.last = 0;
        freed
    }

    /// Evicts payloads up to `upto` that are on the disk. Returns by how many bytes the cache shrank.
    pub(crate) fn evict_located(&mut self, upto: u64) -> u64 {
        match self.cuts_pending {
            0 => self.evict(upto.min(self.located_last())),
            _ => 0,
        }
    }

    pub(crate) fn is_cached(&self, index: u64, bytes_max: usize) -> bool {
        let count = usize::try_from((self.last + 1).saturating_sub(index)).unwrap_or(usize::MAX);
        let mut payloads = self.recent.iter().rev().take(count);
        count <= self.recent.len() && payloads.try_fold(bytes_max, |left, of| left.checked_sub(of.len())).is_some()
    }

    /// Returns where entry `index` can be read. It must be above the purged index and not above the last one.
    pub(crate) fn find(&self, index: u64) -> EntrySource {
        assert!(self.purged < index, "purged {} >= wanted {index}", self.purged);
        assert!(index <= self.last, "wanted {index} > last {}", self.last);
        let position = |base: u64| usize::try_from(index - base - 1).expect("a position in a deque fits in usize");
        let recent_from = self.last - self.recent.len() as u64;
        if index > recent_from {
            return EntrySource::Memory(self.recent[position(recent_from)].clone());
        }
        let location = self.located[position(self.located_purged)];
        self.blobs.get(&index).map_or(EntrySource::Disk(location), |blob| EntrySource::DiskWithBlob(location, *blob))
    }

    /// Removes the blobs of the entries `indexes` from the disk view.
    pub(crate) fn take_blobs(&mut self, indexes: impl RangeBounds<u64>) -> impl Iterator<Item = BlobLocation> {
        self.blobs.extract_if(indexes, |_, _| true).map(|(_, blob)| blob)
    }

    /// Returns the lowest index from which all records together take at most `bytes_max`.
    pub(crate) fn first_within(&self, bytes_max: u64) -> u64 {
        let recent = self.recent.iter().map(|entry| entry.len() as u64).rev();
        // The entries that are not cached any more.
        let evicted = (self.last - self.recent.len() as u64).saturating_sub(self.located_purged);
        let evicted = usize::try_from(evicted).expect("a position in a deque fits in usize");
        let located = self.located.iter().take(evicted).map(|location| u64::from(location.length)).rev();
        let mut bytes = 0;
        let within = recent.chain(located).take_while(|length| {
            bytes += length + RECORD_HEADER_BYTES as u64;
            bytes <= bytes_max
        });
        (self.last + 1 - within.count() as u64).max(self.purged + 1)
    }

    pub(crate) fn located_last(&self) -> u64 {
        self.located_purged + self.located.len() as u64
    }

    fn evict(&mut self, upto: u64) -> u64 {
        let recent_from = self.last - self.recent.len() as u64;
        let gone = upto.saturating_sub(recent_from).min(self.recent.len() as u64);
        self.recent
            .drain(..usize::try_from(gone).expect("a position in a deque fits in usize"))
            .map(|entry| cost(&entry))
            .sum()
    }
}

const fn cost(entry: &SplitEntry) -> u64 {
    entry.len() as u64 + CACHED_ENTRY_BYTES
}
