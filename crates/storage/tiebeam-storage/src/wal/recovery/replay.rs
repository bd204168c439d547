use std::collections::{BTreeMap, BTreeSet, btree_map};

use bytes::Bytes;
use tiebeam_wire::GroupId;

use crate::format::{RecordHeader, RecordKind};
use crate::wal::Corruption;
use crate::wal::blob::BlobLocation;
use crate::wal::checkpoint::{GroupCheckpoint, decode_segments};
use crate::wal::entry::Location;
use crate::wal::group::GroupState;
use crate::wal::state_slot::{Slots, StateSlot};

/// The state that results from the records read so far.
#[derive(Debug, Default)]
pub(super) struct Replay {
    /// The segments that must exist, without an incomplete one.
    pub(super) segments: BTreeSet<u64>,
    groups: BTreeMap<GroupId, ReplayedGroup>,
    batches: u64,
}

/// A group. `locations` may have gaps below a later purge, where segments were removed.
#[derive(Debug, Default, PartialEq, Eq)]
struct ReplayedGroup {
    bounds: GroupCheckpoint,
    locations: BTreeMap<u64, Location>,
    blobs: BTreeMap<u64, BlobLocation>,
}

/// A verified record.
#[derive(Debug)]
pub(super) struct Record {
    pub(super) head: RecordHeader,
    pub(super) offset: u64,
    /// Empty for entries, whose payloads stay on the disk.
    pub(super) payload: Bytes,
}

impl Replay {
    /// Returns the number of the next batch.
    pub(super) const fn next_batch(&self) -> u64 {
        self.batches + 1
    }

    /// Skips the batches before `batch`, whose segments were removed.
    pub(super) fn skip_to(&mut self, batch: u64) {
        self.batches = batch - 1;
    }

    /// Applies the first batch of segment `seq`, which is a checkpoint. If the previous segment was read, the
    /// checkpoint must match the state; otherwise it replaces it.
    pub(super) fn apply_checkpoint(&mut self, seq: u64, records: Vec<Record>, follows: bool) -> Result<(), Corruption> {
        let mut segments = None;
        let mut groups = BTreeMap::new();
        for Record { head, payload, .. } in records {
            match head.kind {
                RecordKind::CheckpointSegments if segments.is_none() => {
                    segments = Some(decode_segments(payload, seq - 1).ok_or(Corruption::Shape)?);
                }
                RecordKind::CheckpointGroup if segments.is_some() => {
                    let group = GroupCheckpoint::decode(head.index, payload).ok_or(Corruption::Shape)?;
                    groups.insert(head.group, group);
                }
                _ => return Err(Corruption::Shape),
            }
        }

        let mut segments = segments.ok_or(Corruption::Shape)?;
        if segments.last().is_some_and(|last| *last >= seq) {
            return Err(Corruption::Shape);
        }
        let same = self.segments == segments && self.groups.iter().map(|(id, g)| (id, &g.bounds)).eq(groups.iter());
        if follows && !same {
            return Err(Corruption::Checkpoint);
        }

        segments.insert(seq);
        self.segments = segments;
        self.groups.retain(|id, _| groups.contains_key(id));
        for (id, bounds) in groups {
            self.groups.entry(id).or_default().apply_checkpoint(bounds);
        }
        self.batches += 1;
        Ok(())
    }

    /// Applies a complete batch of segment `seq`.
    pub(super) fn apply_batch(&mut self, seq: u64, records: Vec<Record>) -> Result<(), (u64, Corruption)> {
        for record in records {
            let offset = record.offset;
            self.record(seq, record).map_err(|reason| (offset, reason))?;
        }
        self.batches += 1;
        Ok(())
    }

    fn record(&mut self, seq: u64, Record { head, offset, payload }: Record) -> Result<(), Corruption> {
        let offset = u32::try_from(offset).map_err(|_| Corruption::Shape)?;

        match head.kind {
            RecordKind::Entry => {
                let location = Location { segment: seq, offset, length: head.length };
                self.groups.entry(head.group).or_default().append(head.group, head.index, location)?;
            }
            RecordKind::EntryWithBlob => {
                let (blob, start) = BlobLocation::decode(&payload).ok_or(Corruption::Shape)?;
                let length = u32::try_from(start.len() + blob.outside_bytes()).map_err(|_| Corruption::Shape)?;
                let group = self.groups.entry(head.group).or_default();
                group.append(head.group, head.index, Location { segment: seq, offset, length })?;
                group.blobs.insert(head.index, blob);
            }
            RecordKind::Moved => {
                let group = self.groups.get_mut(&head.group).ok_or(Corruption::Shape)?;
                let is_in_bounds = group.bounds.purged < head.index && head.index <= group.bounds.last;
                if !is_in_bounds {
                    return Err(Corruption::Shape);
                }
                group.locations.insert(head.index, Location { segment: seq, offset, length: head.length });
                group.blobs.remove(&head.index);
            }
            RecordKind::State => {
                let slot = StateSlot::from_number(head.index).ok_or(Corruption::Shape)?;
                self.groups.entry(head.group).or_default().bounds.put(slot, payload);
            }
            RecordKind::Truncate => {
                let group = self.groups.get_mut(&head.group).ok_or(Corruption::Shape)?;
                if !(group.bounds.purged..group.bounds.last).contains(&head.index) {
                    return Err(Corruption::Shape);
                }
                group.truncate(head.index);
            }
            RecordKind::Purge => {
                let group = self.groups.entry(head.group).or_default();
                if head.index <= group.bounds.purged {
                    return Err(Corruption::Shape);
                }
                group.purge(head.index);
                group.bounds.put(StateSlot::Purged, payload);
            }
            RecordKind::Remove => _ = self.groups.remove(&head.group),
            RecordKind::SegmentDropped => {
                if head.index >= seq || !self.segments.remove(&head.index) {
                    return Err(Corruption::Shape);
                }
            }
            RecordKind::Closed => {}
            RecordKind::CheckpointSegments | RecordKind::CheckpointGroup => return Err(Corruption::Shape),
        }
        Ok(())
    }

    /// Returns the state of all groups, or an error if an entry is missing.
    pub(super) fn groups(&self) -> Result<BTreeMap<GroupId, GroupState>, Corruption> {
        self.groups.iter().map(|(id, group)| Ok((*id, group.state(*id)?))).collect()
    }
}

impl ReplayedGroup {
    fn append(&mut self, group: GroupId, index: u64, location: Location) -> Result<(), Corruption> {
        let expected = self.bounds.last.checked_add(1).ok_or(Corruption::Shape)?;
        if index != expected {
            return Err(Corruption::Index { group, expected, found: index });
        }
        self.bounds.last = index;
        match self.locations.entry(index) {
            btree_map::Entry::Vacant(vacant) => _ = vacant.insert(location),
            btree_map::Entry::Occupied(_) => return Err(Corruption::Shape),
        }
        Ok(())
    }

    fn truncate(&mut self, after: u64) {
        self.bounds.last = after;
        if let Some(first_gone) = after.checked_add(1) {
            self.locations.split_off(&first_gone);
            self.blobs.split_off(&first_gone);
        }
    }

    fn purge(&mut self, upto: u64) {
        self.bounds.purged = upto;
        self.bounds.last = self.bounds.last.max(upto);
        self.locations =
            upto.checked_add(1).map(|first_kept| self.locations.split_off(&first_kept)).unwrap_or_default();
        self.blobs.retain(|index, _| *index > upto);
    }

    /// Adopts the bounds and values of a checkpoint.
    fn apply_checkpoint(&mut self, bounds: GroupCheckpoint) {
        self.truncate(bounds.last);
        self.purge(bounds.purged);
        self.bounds = bounds;
    }

    fn state(&self, group: GroupId) -> Result<GroupState, Corruption> {
        let GroupCheckpoint { purged, last, ref slots } = self.bounds;
        let slots: Slots = slots.clone();
        let missing = (purged + 1..=last).zip(self.locations.keys()).find(|(due, found)| due != *found);
        if let Some((index, _)) = missing {
            return Err(Corruption::Entry { group, index });
        }
        if self.locations.len() as u64 != last - purged {
            return Err(Corruption::Entry { group, index: purged + 1 + self.locations.len() as u64 });
        }

        let mut state = GroupState::recovered(purged, last, slots, self.locations.values().copied().collect());
        state.blobs.clone_from(&self.blobs);
        Ok(state)
    }
}
