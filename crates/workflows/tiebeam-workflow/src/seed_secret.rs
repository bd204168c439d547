//! The secret from which a partition derives the seeds of its executions.
//!
//! A restore loses the instances that began after the backup, and routes and schedules start them again under the same
//! ids. Their services remember the first requests, and report with the first tokens. So the first backup gives each
//! partition a secret, and every backup has it. Before that, seeds are random.

use std::fmt;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// Keeps the tokens of tasks unguessable. No query but the export of a backup returns it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SeedSecret(pub(crate) [u64; 4]);

impl SeedSecret {
    pub(crate) fn random() -> Self {
        Self(std::array::from_fn(|_| tiebeam_world::random()))
    }

    /// Returns the first half of a keyed hash of `parts`, from which no other hash can be extended.
    pub(crate) fn derive(&self, parts: &[&[u8]]) -> [u64; 2] {
        let mut hasher = Sha256::new();
        for word in self.0 {
            hasher.update(word.to_be_bytes());
        }
        for part in parts {
            hasher.update((part.len() as u64).to_be_bytes());
            hasher.update(part);
        }

        let digest: [u8; 32] = hasher.finalize().into();
        let (words, _) = digest.as_chunks::<8>();
        [u64::from_be_bytes(words[0]), u64::from_be_bytes(words[1])]
    }
}

impl fmt::Debug for SeedSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SeedSecret")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A backup may be restored by a later release, which must derive the same seeds.
    #[test]
    fn derived_seed_is_golden() {
        assert_eq!(SeedSecret([1, 2, 3, 4]).derive(&[b"id", b"{}"]), [0x3dd8_816c_bbf2_54aa, 0xd11d_095f_222f_e5d2]);
    }
}
