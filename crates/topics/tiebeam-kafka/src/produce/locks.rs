use std::collections::HashMap;
use std::sync::Arc;

use tiebeam_wire::GroupId;
use tiebeam_world::ReadMostly;
use tokio::sync::RwLock;

/// The number of locks beyond which unused ones are dropped.
const KEPT_MAX: usize = 4_096;

/// Keeps the appends of other connections out of records that take several commands. A producer learns only the first
/// offset and counts on from there.
#[derive(Debug, Default)]
pub(crate) struct AppendLocks(ReadMostly<HashMap<GroupId, Arc<RwLock<()>>>>);

impl AppendLocks {
    /// Returns the lock of a partition. Single commands share it; several commands take it exclusively.
    pub(super) fn of(&self, partition: GroupId) -> Arc<RwLock<()>> {
        if let Some(known) = self.0.read().get(&partition) {
            return Arc::clone(known);
        }

        let mut locks = self.0.write();
        if locks.len() >= KEPT_MAX {
            locks.retain(|_, used| Arc::strong_count(used) > 1);
        }
        Arc::clone(locks.entry(partition).or_default())
    }
}
