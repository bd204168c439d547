//! Refuses commands that wouldn't be on a majority of disks, because nodes have lost their files.
//!
//! The replicas of such a node go on voting and taking entries, as they do until a lost disk is noticed. So reads stay
//! linearizable, and the data can be saved even if all nodes have lost their files. But they don't count as a copy.

use tiebeam_cluster::Exclusion;

use super::replica::Replica;

/// Why a replica takes no command.
#[derive(Debug, thiserror::Error)]
pub(super) enum WriteRefusal {
    #[error(transparent)]
    Excluded(#[from] Exclusion),
    #[error("most of its replicas are down, or their files were deleted or replaced; hint: see `tiebeam qa`")]
    TooFewDisks,
}

impl Replica {
    pub(super) fn check_writes(&self) -> Result<(), WriteRefusal> {
        self.parts.recovery.exclusions.check_writes()?;

        let Some(intact) = self.parts.rules.nodes_with_files.read().clone() else { return Ok(()) };
        let has_majority =
            self.voter_sets().iter().all(|voters| 2 * voters.intersection(&intact).count() > voters.len());
        if has_majority { Ok(()) } else { Err(WriteRefusal::TooFewDisks) }
    }

    /// Returns whether this node has lost its files, and another voter hasn't. If all have, one must lead for the
    /// reads.
    pub(crate) fn leaves_leading_to_others(&self) -> bool {
        if !self.parts.recovery.exclusions.contains(Exclusion::FilesLost) {
            return false;
        }
        let Some(intact) = self.parts.rules.nodes_with_files.read().clone() else { return false };
        self.voters().iter().any(|voter| intact.contains(voter))
    }
}
