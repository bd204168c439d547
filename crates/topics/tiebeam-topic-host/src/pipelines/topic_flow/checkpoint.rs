//! Tells which results an earlier attempt has written to a partition.
//!
//! A flow recognises its earlier work by counting records. Three events break that count, so it stores a checkpoint
//! before it writes any later result:
//!
//! - The partition refuses a result. The next attempt can't check it again, since the topic's settings may have
//!   changed.
//! - A function panics. The next attempt may have corrected code, which makes results of that record.
//! - The cluster is recovered. The partition may have the results of records that the source has lost.

use serde::{Deserialize, Serialize};
use tiebeam_kv::{EpochCause, Kv, KvError, Revision, Txn, TxnReply};
use tiebeam_topics::Offset;
use tiebeam_topics::consumer::ProcessError;
use tiebeam_wire::{GroupId, codec};

/// The first byte of a stored [`Checkpoint`].
const VERSION: u8 = 1;

/// The prefix of the keys with checkpoints.
pub(super) const KEY_PREFIX: &str = "tiebeam/flows/";

/// Identifies a result of a partition of the source. Results are made in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct ResultId {
    pub(super) offset: Offset,
    pub(super) cause: Cause,
    /// Counts the results with this offset and cause.
    pub(super) number: u64,
}

/// What has made a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Cause {
    /// The pause before the offset.
    Idle,
    /// The record at the offset.
    Record,
}

/// All results for a partition before `next` are written or are dead letters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    /// This and `group` differ after the source or the target was created again.
    pub(crate) producer: String,
    pub(crate) group: GroupId,
    /// The epoch of the last recovery, or 0.
    pub(super) recovery: u64,
    pub(super) next: ResultId,
    /// How many of those results are written.
    pub(crate) written: u64,
}

/// The key with the [`Checkpoint`] for one partition of the source and one of a target.
pub(super) struct CheckpointKey {
    key: String,
    revision: Revision,
}

/// What earlier attempts had done in a partition when the producer was opened. They can't add any records.
pub(super) struct EarlierWork {
    pub(super) appended: u64,
    pub(super) checkpoint: Option<Checkpoint>,
}

/// Returns the epoch of the last recovery, or 0.
pub(super) async fn last_recovery(kv: &Kv) -> Result<u64, KvError> {
    let recovery = kv.epoch().await?.filter(|epoch| epoch.cause == EpochCause::Recovery);
    Ok(recovery.map_or(0, |epoch| epoch.number))
}

impl Checkpoint {
    /// Returns the checkpoints of all flows with their keys, except those that a recovery has made void.
    pub(crate) async fn list(kv: &Kv) -> Result<Vec<(String, Self)>, KvError> {
        let pairs = kv.list(KEY_PREFIX).await?;
        if pairs.is_empty() {
            return Ok(Vec::new());
        }
        let recovery = last_recovery(kv).await?;
        let mut found = Vec::new();
        for pair in pairs {
            if let Ok(checkpoint) = codec::decode::<Self>(VERSION, &pair.value)
                && checkpoint.recovery >= recovery
            {
                found.push((pair.key, checkpoint));
            }
        }
        Ok(found)
    }

    /// Returns the value of its key in a restored cluster, which has other groups and has had no recovery.
    pub(crate) fn encode_restored(&self, producer: String, group: GroupId) -> Vec<u8> {
        codec::encode(VERSION, &Self { producer, group, recovery: 0, next: self.next, written: self.written })
    }
}

impl ResultId {
    pub(super) const fn successor(self) -> Self {
        Self { number: self.number + 1, ..self }
    }
}

impl EarlierWork {
    /// Returns whether this work may stem from records that `recovery` has lost, so that it proves nothing.
    pub(super) fn predates(&self, recovery: u64) -> bool {
        self.checkpoint.as_ref().map_or(0, |checkpoint| checkpoint.recovery) < recovery
    }

    /// Returns whether one of the ascending offsets `given_up` lies between the checkpoint and the result `id`.
    pub(super) fn needs_checkpoint(&self, id: ResultId, given_up: &[Offset]) -> bool {
        let before = &given_up[..given_up.partition_point(|offset| *offset < id.offset)];
        let Some(last) = before.last() else { return false };
        self.checkpoint.as_ref().is_none_or(|checkpoint| checkpoint.next.offset <= *last)
    }

    /// Returns whether the result `id` is done. Keeps `written`, the number of records before the next result, current.
    pub(super) fn skip(&self, id: ResultId, written: &mut u64) -> bool {
        if let Some(checkpoint) = &self.checkpoint {
            if id.successor() >= checkpoint.next {
                *written = checkpoint.written.max(*written);
            }
            if id < checkpoint.next {
                return true;
            }
        }
        let is_written = *written < self.appended;
        *written += u64::from(is_written);
        is_written
    }
}

impl CheckpointKey {
    pub(super) async fn read(kv: &Kv, key: String) -> Result<(Self, Option<Checkpoint>), ProcessError> {
        match kv.get(&key).await? {
            Some(pair) => Ok((Self { key, revision: pair.revision }, Some(codec::decode(VERSION, &pair.value)?))),
            None => Ok((Self { key, revision: Revision(0) }, None)),
        }
    }

    /// Stores `checkpoint`, unless another attempt has stored one since this one has read the key.
    pub(super) async fn write(&mut self, kv: &Kv, checkpoint: &Checkpoint) -> Result<(), ProcessError> {
        let put = Txn::put_if(&self.key, self.revision, codec::encode(VERSION, checkpoint));
        let TxnReply::Done(revision) = kv.txn(&put).await? else {
            return Err(format!("key {} was changed by the flow on another node", self.key).into());
        };
        self.revision = revision;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(offset: u64) -> ResultId {
        ResultId { offset: Offset::ZERO.advance(offset), cause: Cause::Record, number: 2 }
    }

    fn checkpoint() -> Checkpoint {
        Checkpoint { producer: "f".to_owned(), group: GroupId(40), recovery: 9, next: result(7), written: 5 }
    }

    #[test]
    fn checkpoint_keeps_its_format() {
        assert_eq!(codec::encode(VERSION, &checkpoint()), [1, 1, b'f', 40, 9, 7, 1, 2, 5]);
    }

    /// The recovered source knows of two results. The target had five, and has got one more since.
    #[test]
    fn only_records_since_the_last_recovery_count_as_written() {
        let unmarked = EarlierWork { appended: 5, checkpoint: None };
        assert_eq!([0, 9].map(|recovery| unmarked.predates(recovery)), [false, true]);
        let earlier = EarlierWork { appended: 6, checkpoint: Some(checkpoint()) };
        assert_eq!([9, 10].map(|recovery| earlier.predates(recovery)), [false, true]);
        let mut written = 2;
        assert_eq!([7, 8].map(|offset| earlier.skip(result(offset), &mut written)), [true, false]);
        assert_eq!(written, 6);
    }
}
