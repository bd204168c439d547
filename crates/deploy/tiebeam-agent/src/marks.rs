//! The numbers by which a node recognises the processes of its programs, also after it was killed.

use std::ops::RangeInclusive;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use tiebeam_wire::checksum::crc32c;

/// Puts all marks above any limit that somebody would really set.
const BASE: u64 = 1 << 62;

/// How many marks each node has.
const COUNT: u64 = 1 << 30;

/// The marks of one node.
#[derive(Debug)]
pub(crate) struct Marks {
    first: u64,
    used: AtomicU64,
}

impl Marks {
    /// Derives them from the data directory, which only one node uses at a time. Its path alone won't do, because a
    /// node also sees the processes in containers, where other nodes may have the same path.
    pub(crate) fn of_node(dir: &Path) -> Self {
        let (device, inode) = dir.metadata().map(|metadata| (metadata.dev(), metadata.ino())).unwrap_or_default();
        let node = crc32c(format!("{device} {inode} {}", dir.display()).as_bytes());
        Self { first: BASE + u64::from(node) * COUNT, used: AtomicU64::new(0) }
    }

    pub(crate) const fn all(&self) -> RangeInclusive<u64> {
        self.first..=self.first + (COUNT - 1)
    }

    /// Returns the mark for one run of a program.
    pub(crate) fn take(&self) -> u64 {
        self.first + self.used.fetch_add(1, Ordering::Relaxed) % COUNT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restarted_node_knows_its_marks_and_no_other_node_does() {
        let [own, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let marks = Marks::of_node(own.path());
        let mark = marks.take();
        assert_ne!(marks.take(), mark);
        assert!(Marks::of_node(own.path()).all().contains(&mark));
        assert!(!Marks::of_node(other.path()).all().contains(&mark));
    }
}
