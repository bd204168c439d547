//! A core's report of its room for records. Cores exchange it from cluster version 3 on.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tiebeam_log::Groups;
use tiebeam_wire::{NodeId, codec};

/// Asks a core for its [`Report`], on the service of topics. No fetch request begins with this byte.
pub(crate) const REPORT_REQUEST: &[u8] = &[VERSION];

const VERSION: u8 = 0xf2;

/// The most bytes of the shared log that count as batches which are still to be copied to segments. A longer log has
/// entries of keys and workflows.
const UNCOPIED_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// Where a node keeps records. The order of the variants is part of the format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Volume {
    /// The data directory.
    Data,
    /// The memory for topics.
    Memory,
    /// The configured directory with this name.
    Directory(String),
}

impl Volume {
    /// Returns the volumes that an append to a partition on this one writes to.
    pub(super) fn written(&self) -> impl Iterator<Item = &Self> {
        [self].into_iter().chain(matches!(self, Self::Directory(_)).then_some(&Self::Data))
    }

    /// Returns the message for producers if this volume of `node` is full.
    pub(super) fn refusal(&self, node: NodeId) -> String {
        let what = match self {
            Self::Data => "disk".to_owned(),
            Self::Memory => "memory for topics".to_owned(),
            Self::Directory(name) => format!("directory {name:?}"),
        };
        format!("the {what} of node {node} has only its reserve left; hint: delete a topic, or lower its limits")
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Report {
    /// Whether the node's log takes no entries.
    pub(super) is_blocked: bool,
    /// The bytes that records may still take. A volume that can't be measured is missing, and has no limit.
    pub(super) room_bytes: BTreeMap<Volume, u64>,
}

impl Report {
    /// Measures the volumes of this node. Blocks.
    pub(super) fn measure(groups: &Groups) -> Self {
        let wal = groups.wal();
        // The log shrinks only after its batches were copied, so the copies need room, too.
        let uncopied = wal.needed_bytes().min(UNCOPIED_BYTES_MAX);
        let data = wal.space().map(|space| (Volume::Data, space.spare_bytes().saturating_sub(uncopied)));
        Self { is_blocked: wal.is_blocked(), room_bytes: data.into_iter().collect() }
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
        let room_bytes = [(Volume::Data, 7), (Volume::Memory, 8), (Volume::Directory("c".to_owned()), 9)].into();
        let report = Report { is_blocked: true, room_bytes };
        assert_eq!(report.encode(), [0xf2, 1, 3, 0, 7, 1, 8, 2, 1, b'c', 9]);
        assert_eq!(Report::decode(&report.encode()), Some(report));
    }
}
