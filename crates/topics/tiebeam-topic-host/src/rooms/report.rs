//! A core's report of its room for records. Cores exchange it from cluster version 3 on.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};
use tiebeam_log::Groups;
use tiebeam_resources::ResourceMonitor;
use tiebeam_topics::fetch::FetchServer;
use tiebeam_topics::partition::Partition;
use tiebeam_wire::codec;

use crate::directories::Directories;
use crate::volume::Volume;

/// Asks a core for its [`Report`], on the service of topics. No fetch request begins with this byte.
pub(crate) const REPORT_REQUEST: &[u8] = &[VERSION];

const VERSION: u8 = 0xf2;

/// The most bytes that count as batches which are still to be moved to segments. More wait only in a migration, which
/// must not stop producers.
const UNMOVED_BYTES_MAX: u64 = 256 * 1024 * 1024;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Report {
    /// Whether the node's log takes no entries.
    pub(super) is_blocked: bool,
    /// The bytes that records may still take. A volume that can't be measured is missing, and has no limit.
    pub(super) room_bytes: BTreeMap<Volume, RoomBytes>,
    /// Why the node refuses new work.
    pub(super) overload: Option<String>,
}

/// What is left of a volume's room. All partitions take from it at the same time.
#[derive(Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct RoomBytes(AtomicU64);

impl RoomBytes {
    pub(super) const fn new(bytes: u64) -> Self {
        Self(AtomicU64::new(bytes))
    }

    pub(super) fn left(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Takes `bytes`, or the rest. Returns whether anything was left.
    pub(super) fn take(&self, bytes: u64) -> bool {
        self.0.update(Ordering::Relaxed, Ordering::Relaxed, |left| left.saturating_sub(bytes)) > 0
    }
}

/// The storage of a core.
#[derive(Clone)]
pub(crate) struct CoreStorage {
    pub(crate) groups: Groups,
    pub(crate) directories: Directories,
    pub(crate) partitions: FetchServer,
    pub(crate) resources: ResourceMonitor,
}

impl CoreStorage {
    /// Returns for each volume the size of the batches that are still to move from the log to its segments.
    pub(super) fn unmoved(&self) -> BTreeMap<Volume, u64> {
        let mut unmoved: BTreeMap<Volume, u64> = BTreeMap::new();
        let waiting = |at: &Partition| at.unmoved().map(|batches| (Volume::of(&at.settings().get()), batches.bytes));
        for (volume, bytes) in self.partitions.groups().iter().filter_map(|group| group.read(waiting)) {
            *unmoved.entry(volume).or_default() += bytes;
        }
        unmoved
    }
}

impl Report {
    /// Measures the volumes of this node. The log shrinks only after its `unmoved` batches were copied, so the copies
    /// need room, too. Blocks.
    pub(super) fn measure(
        CoreStorage { groups, directories, resources, .. }: &CoreStorage,
        unmoved: &BTreeMap<Volume, u64>,
    ) -> Self {
        let mut room_bytes = BTreeMap::new();
        for (volume, space) in directories.spaces() {
            let copies = unmoved.get(&volume).map_or(0, |bytes| UNMOVED_BYTES_MAX.min(*bytes));
            room_bytes.insert(volume, RoomBytes::new(space.spare_bytes().saturating_sub(copies)));
        }
        let overload = resources.admit().err().map(|error| error.alarm.to_string());
        Self { is_blocked: groups.blocked().is_some(), room_bytes, overload }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        codec::encode(VERSION, self)
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        codec::decode(VERSION, bytes).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sent between nodes of consecutive versions: a change of the format needs a new version.
    #[test]
    fn report_bytes_are_golden() {
        let room_bytes = [(Volume::Data, 7), (Volume::Memory, 8), (Volume::Directory("c".to_owned()), 9)];
        let room_bytes = room_bytes.map(|(volume, bytes)| (volume, RoomBytes::new(bytes))).into();
        let report = Report { is_blocked: true, room_bytes, overload: Some("m".to_owned()) };
        assert_eq!(report.encode(), [0xf2, 1, 3, 0, 7, 1, 8, 2, 1, b'c', 9, 1, 1, b'm']);
        assert_eq!(format!("{:?}", Report::decode(&report.encode())), format!("{:?}", Some(report)));
    }
}
