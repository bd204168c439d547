//! Holds back an append until its blobs are durable, and with it all later writes of its group.
//!
//! The writes of other groups pass them. A group has at most one [`BlobJob`] at a time, so its blobs reach their files
//! in order.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use tiebeam_wire::GroupId;

use super::blob::BlobLocation;
use super::write::{Change, Write};

/// The writes that wait for blobs.
#[derive(Debug, Default)]
pub(super) struct HeldWrites {
    /// The writes of each group, in order. The first one has blobs. They stay here during their job, so that a failure
    /// of the log answers them in order, even if that job hangs.
    groups: BTreeMap<GroupId, VecDeque<Write>>,
    /// Those of the groups that have no job, in the order of their turns.
    waiting: VecDeque<GroupId>,
}

/// The blobs of a group's first held writes. They share a sync.
pub(crate) struct BlobJob {
    pub(crate) group: GroupId,
    pub(crate) blobs: Vec<UnwrittenBlob>,
}

/// The end of an entry, on its way to a blob file.
pub(crate) struct UnwrittenBlob {
    pub(crate) bytes: Bytes,
    pub(crate) begins_file: bool,
}

impl HeldWrites {
    pub(super) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    pub(super) fn has_group(&self, group: GroupId) -> bool {
        self.groups.contains_key(&group)
    }

    /// Returns whether a group waits for a job.
    pub(super) fn has_job(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(super) fn must_hold(&self, write: &Write) -> bool {
        let has_blobs = matches!(&write.change, Change::Append { blobs, .. } if !blobs.is_empty());
        has_blobs || self.has_group(write.group.id)
    }

    /// Adds a write that [must be held](Self::must_hold).
    pub(super) fn push(&mut self, write: Write) {
        let group = write.group.id;
        if !self.has_group(group) {
            self.waiting.push_back(group);
        }
        self.groups.entry(group).or_default().push_back(write);
    }

    /// Returns the job of the group whose turn it is. It covers writes of up to `bytes_max`, and at least one.
    pub(super) fn take_job(&mut self, bytes_max: u64) -> Option<BlobJob> {
        let group = self.waiting.pop_front()?;

        let mut blobs = Vec::new();
        let mut bytes = 0;
        for write in &self.groups[&group] {
            bytes += write.bytes;
            if !blobs.is_empty() && bytes > bytes_max {
                break;
            }
            push_blobs(&write.change, &mut blobs);
        }
        Some(BlobJob { group, blobs })
    }

    /// Ends the job of `group`, whose blobs are durable at `locations`. Returns the writes up to the next unwritten
    /// blob.
    pub(super) fn finish_job(&mut self, group: GroupId, locations: Vec<BlobLocation>) -> Vec<Write> {
        // The log may have failed during the job.
        let Some(mut writes) = self.groups.remove(&group) else { return Vec::new() };

        let mut locations = locations.into_iter();
        let mut released = Vec::new();
        while let Some(write) = writes.front_mut() {
            if let Change::Append { blobs, blob_locations, .. } = &mut write.change {
                if blobs.len() > locations.len() {
                    break;
                }
                blob_locations.extend(locations.by_ref().take(blobs.len()));
            }
            released.extend(writes.pop_front());
        }

        if !writes.is_empty() {
            self.groups.insert(group, writes);
            self.waiting.push_back(group);
        }
        released
    }

    /// Removes all writes. Those of one group keep their order.
    pub(super) fn take_all(&mut self) -> impl Iterator<Item = Write> {
        std::mem::take(self).groups.into_values().flatten()
    }
}

fn push_blobs(change: &Change, unwritten: &mut Vec<UnwrittenBlob>) {
    let Change::Append { entries, blobs, .. } = change else { return };
    for (index, blob) in blobs {
        let body = &entries[(index - entries[0].index) as usize].body;
        let bytes = body.slice(body.len() - blob.bytes..);
        unwritten.push(UnwrittenBlob { bytes, begins_file: blob.begins_file });
    }
}
