use serde::{Deserialize, Serialize};

/// How a core writes to its disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct StorageSection {
    /// The number of write-ahead logs, from 1 to 16. Each has a thread that writes and syncs, so several help if that
    /// thread is busy and the disk isn't. A change applies to new replicas. Earlier releases can't open a data
    /// directory that has had several.
    pub logs: u32,
}

impl Default for StorageSection {
    fn default() -> Self {
        Self { logs: 1 }
    }
}
