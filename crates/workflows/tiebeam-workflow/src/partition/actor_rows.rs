//! Stores the rows of durable actors, which share the partitions of workflows.
//!
//! Their engine decides everything beside the leader, and the partition only applies the rows. So replicas need no code
//! of actors, and placement, snapshots and the consistent cut of a backup are those of workflows.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_state_store::Store;
use tiebeam_wire::codec::{self, DecodeError};

use super::Partition;

/// The first byte of an [`ActorBatch`]. Clients can't propose one, since it is no command that the leader admits.
pub(super) const VERSION: u8 = 5;

/// The key of the row that has the id of the last batch. The tables from here to 127, and from 160 on, belong to
/// actors.
const LAST_BATCH: [u8; 1] = [32];

/// Changes to the rows of durable actors. Needs cluster version 3. The order of the fields is part of the format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[doc(hidden)]
pub struct ActorBatch {
    /// The term of the leader that has decided it.
    pub term: u64,
    /// The id of the batch that it follows, or 0. After any other one it has no effect.
    pub after: u64,
    /// A random number other than 0.
    pub id: u64,
    /// About how much stored data it deletes.
    pub garbage_bytes: u64,
    /// The new values by key; `None` deletes a row.
    pub rows: Vec<(Bytes, Option<Bytes>)>,
}

impl ActorBatch {
    /// Returns the command.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::encode(VERSION, self).into()
    }
}

impl Partition {
    /// Returns the store with the rows of durable actors; `None` until a restore has ended.
    #[must_use]
    #[doc(hidden)]
    pub const fn actor_rows(&self) -> Option<&Store> {
        if self.is_loading() || self.is_paused() { None } else { Some(&self.instances.store) }
    }

    /// Returns the id of the last [`ActorBatch`], or 0; `None` until a restore has ended.
    #[must_use]
    #[doc(hidden)]
    pub fn last_actor_batch(&self) -> Option<u64> {
        let row = self.actor_rows()?.get(&LAST_BATCH);
        Some(row.and_then(|row| row.first_chunk().copied()).map_or(0, u64::from_be_bytes))
    }

    pub(super) fn has_actor_rows(&self) -> bool {
        !self.is_loading() && self.instances.store.get(&LAST_BATCH).is_some()
    }

    pub(super) fn apply_actor_batch(&mut self, command: &[u8]) -> Result<(), DecodeError> {
        let ActorBatch { term, after, id, garbage_bytes, rows } = codec::decode(VERSION, command)?;
        if self.last_actor_batch() != Some(after) || rows.is_empty() {
            return Ok(());
        }
        // This moves the instances to the store, if they aren't there yet.
        self.operate_all(Vec::new());
        self.term = self.term.max(term);
        let store = &mut self.instances.store;
        for (key, value) in rows {
            match value {
                Some(value) => store.put(key, value),
                None => store.delete(key),
            }
        }
        store.put(LAST_BATCH, id.to_be_bytes());
        store.count_garbage(garbage_bytes);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_log::StateMachine;
    use tiebeam_wire::ClusterVersion;

    use super::*;
    use crate::command::Command;
    use crate::operation::Operation;

    fn batch(after: u64, id: u64, value: &'static str) -> Bytes {
        ActorBatch { term: 2, after, id, garbage_bytes: 3, rows: vec![("!".into(), Some(value.into()))] }.encode()
    }

    /// Fails if a batch that a replaced engine has decided on old rows could change newer ones.
    #[test]
    fn batch_is_applied_only_after_the_one_that_it_names() {
        let mut partition = Partition::new();
        for (after, id, value) in [(0, 7, "first"), (0, 8, "stale"), (7, 9, "second"), (0, 7, "first"), (8, 1, "stale")]
        {
            partition.apply(1, &batch(after, id, value));
        }
        let mut restored = Partition::new();
        restored.restore(&partition.snapshot()).unwrap();
        assert_eq!(
            (restored.last_actor_batch(), restored.actor_rows().unwrap().get(b"!")),
            (Some(9), Some("second".into()))
        );
        assert!(restored.contents().has_actors && !Partition::new().contents().has_actors);
    }

    #[test]
    fn batch_matches_golden_bytes_and_no_client_may_propose_one() {
        assert_eq!(batch(0, 7, "a"), [5, 2, 0, 7, 3, 1, 1, b'!', 1, 1, b'a'][..]);
        assert!(Partition::new().admit(&batch(0, 7, "a"), ClusterVersion::NEWEST).is_err());
    }

    /// Fails if a caller that waits at a follower would get the result of a workflow late.
    #[test]
    fn followers_may_apply_only_batches_late() {
        assert!(!Partition::is_peeked(&batch(0, 7, "a")));
        assert!(Partition::is_peeked(&Command::Wake { until_ms: 0 }.encode()));
        assert!(Partition::is_peeked(&Operation::encode_all(&[])));
    }
}
