//! The reasons for which a node stops serving although it runs.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Why a node knows that it is out of its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Exclusion {
    /// The cluster has removed it, or has given it up in a recovery.
    Removed,
    /// It has founded the cluster alone, and another core has turned out to have an earlier one.
    SecondFounding,
    /// Most of its voters have the data of another cluster.
    ForeignData,
    /// Files that it writes to were deleted or replaced, so its next start wouldn't find what it stores.
    FilesLost,
}

impl Exclusion {
    /// The reasons that refuse the most come first.
    const ALL: [Self; 4] = [Self::Removed, Self::SecondFounding, Self::ForeignData, Self::FilesLost];

    /// Returns whether the node's data is still the cluster's, so that it may be read.
    #[must_use]
    pub const fn allows_reads(self) -> bool {
        matches!(self, Self::FilesLost)
    }

    /// Returns what has happened, as the end of a sentence that begins with the node's name.
    #[must_use]
    pub const fn what(self) -> &'static str {
        match self {
            Self::Removed => "was removed from the cluster for good",
            Self::SecondFounding => {
                "has founded the cluster a second time, or has run alone on a disk from before the other cores joined"
            }
            Self::ForeignData => "has the data of another cluster than most of its voters",
            Self::FilesLost => "takes no writes, because its files were deleted or replaced",
        }
    }

    /// Returns what an operator can do.
    #[must_use]
    pub const fn remedy(self) -> &'static str {
        match self {
            Self::Removed => "stop it; its host can return as a new node, with a new id and an empty directory",
            Self::SecondFounding => {
                "stop it, set its data aside with `tiebeam storage repair`, and create the file NAME.no-founding \
                 beside its certificate; writes that it took alone are only in that data"
            }
            Self::ForeignData => "stop the cores of the unwanted cluster, and erase them with `tiebeam storage repair`",
            Self::FilesLost => {
                "put the files back, or restart it; if most cores have lost theirs, first save the data with \
                 `tiebeam kv backup` and `tiebeam topic consume`"
            }
        }
    }
}

impl fmt::Display for Exclusion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "this node {}; hint: {}", self.what(), self.remedy())
    }
}

impl std::error::Error for Exclusion {}

/// The exclusions that apply to a node now. Its replicas, its clients and its health all follow them. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Exclusions(Arc<[AtomicBool; Exclusion::ALL.len()]>);

impl Exclusions {
    /// Makes `exclusion` apply, and logs it unless it did before.
    pub fn begin(&self, exclusion: Exclusion) {
        if !self.flag(exclusion).swap(true, Ordering::AcqRel) {
            tracing::error!("{exclusion}");
        }
    }

    /// Ends `exclusion`, if it applies.
    pub fn end(&self, exclusion: Exclusion) {
        if self.flag(exclusion).swap(false, Ordering::AcqRel) {
            tracing::info!(?exclusion, "reason to stop serving has ended");
        }
    }

    /// Returns whether `exclusion` applies.
    #[must_use]
    pub fn contains(&self, exclusion: Exclusion) -> bool {
        self.flag(exclusion).load(Ordering::Acquire)
    }

    /// Returns the exclusion that refuses the most; `None` if the node serves.
    #[must_use]
    pub fn current(&self) -> Option<Exclusion> {
        Exclusion::ALL.into_iter().find(|exclusion| self.contains(*exclusion))
    }

    /// Checks that the node may answer reads and take part in Raft groups.
    ///
    /// # Errors
    /// The exclusion that forbids it.
    pub fn check_reads(&self) -> Result<(), Exclusion> {
        self.current().filter(|exclusion| !exclusion.allows_reads()).map_or(Ok(()), Err)
    }

    /// Checks that the node may take writes.
    ///
    /// # Errors
    /// The exclusion that forbids it.
    pub fn check_writes(&self) -> Result<(), Exclusion> {
        self.current().map_or(Ok(()), Err)
    }

    fn flag(&self, exclusion: Exclusion) -> &AtomicBool {
        &self.0[exclusion as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_files_allow_reads_only_if_nothing_else_is_wrong() {
        let exclusions = Exclusions::default();
        exclusions.begin(Exclusion::FilesLost);
        assert_eq!(exclusions.check_reads(), Ok(()));
        assert_eq!(exclusions.check_writes(), Err(Exclusion::FilesLost));

        for other in [Exclusion::Removed, Exclusion::SecondFounding, Exclusion::ForeignData] {
            exclusions.begin(other);
            assert_eq!(exclusions.check_reads(), Err(other));
            exclusions.end(other);
        }

        exclusions.end(Exclusion::FilesLost);
        assert_eq!(exclusions.current(), None);
    }
}
