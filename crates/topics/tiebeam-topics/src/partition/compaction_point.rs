//! The offset before which every replica had compacted its segments at some moment.
//!
//! Tombstones and aborted transactions are forgotten only before this point. Segments that aren't compacted up to it,
//! such as those on an older copy of a disk, may have records that no other replica knows to be deleted.

use bytes::Bytes;
use tiebeam_wire::codec;

use super::Partition;
use crate::Offset;

/// First byte of the command, which needs cluster version 4.
const ADVANCE_COMPACTION_POINT: u8 = 22;

/// Returns the command with which a leader raises [`Partition::compaction_point`]. Needs cluster version 4.
#[must_use]
#[doc(hidden)]
pub fn advance_compaction_point(to: Offset) -> Bytes {
    codec::encode(ADVANCE_COMPACTION_POINT, &to).into()
}

impl Partition {
    /// Returns the offset before which every replica had compacted its segments at some moment.
    #[must_use]
    #[doc(hidden)]
    pub const fn compaction_point(&self) -> Offset {
        self.compaction_point
    }

    /// Returns `None` if `command` is another one.
    pub(super) fn apply_compaction_point(&mut self, command: &[u8]) -> Option<Bytes> {
        let to = codec::decode::<Offset>(ADVANCE_COMPACTION_POINT, command).ok()?.min(self.stable_end());
        if to > self.compaction_point {
            self.compaction_point = to;
            // A replica that still has aborted records must go on hiding them. It forgets them at a later command.
            let own = self.segments().map(|(segments, moved)| segments.compacted_to(moved.start).min(moved.end));
            self.aborted.remove_before(to.min(own.unwrap_or_default()));
        }
        Some(Bytes::new())
    }
}
