//! Lets the engines beside the leader append entries without the checks for the commands of clients.
//!
//! [`Group::append`](tiebeam_log::Group::append) asks the partition to admit its command. The partition would refuse
//! the rows of durable actors, and on an overloaded node also the starts that it has admitted before they were
//! batched.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use tiebeam_world::lock;

/// The entries that the engines of this node are appending, at most one of each engine.
#[derive(Clone, Debug, Default)]
pub(super) struct OwnEntries(Arc<Mutex<Vec<Bytes>>>);

/// Keeps an entry among the [`OwnEntries`] until it is dropped.
pub(super) struct Announcement {
    entries: OwnEntries,
    command: Bytes,
}

impl OwnEntries {
    pub(super) fn contains(&self, command: &Bytes) -> bool {
        lock(&self.0).contains(command)
    }

    pub(super) fn announce(&self, command: Bytes) -> Announcement {
        lock(&self.0).push(command.clone());
        Announcement { entries: self.clone(), command }
    }
}

impl Drop for Announcement {
    fn drop(&mut self) {
        lock(&self.entries.0).retain(|command| *command != self.command);
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_log::StateMachine;
    use tiebeam_wire::ClusterVersion;

    use crate::partition::{ActorBatch, Partition};

    #[test]
    fn batch_of_actors_is_admitted_only_while_its_engine_appends_it() {
        let batch = |id| ActorBatch { term: 1, after: 0, id, garbage_bytes: 0, rows: Vec::new() }.encode();
        let partition = Partition::new();
        let admitted = || [1, 2].map(|id| partition.admit(&batch(id), ClusterVersion::NEWEST).is_ok());

        let announcement = partition.own_entries.announce(batch(1));
        assert_eq!(admitted(), [true, false]);

        drop(announcement);
        assert_eq!(admitted(), [false, false]);
    }
}
