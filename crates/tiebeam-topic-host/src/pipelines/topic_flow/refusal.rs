//! Remembers the last result that a partition has refused.
//!
//! A flow recognises its earlier work by counting records, and a refused result leaves a gap in that count. The next
//! attempt can't find the gap by checking the result again, since the topic's settings may have changed. So the flow
//! stores a refusal before it writes any later result.

use serde::{Deserialize, Serialize};
use tiebeam_kv::{Kv, Revision, Txn, TxnReply};
use tiebeam_topics::Offset;
use tiebeam_topics::consumer::ProcessError;
use tiebeam_wire::{GroupId, codec};

/// The first byte of a stored [`Refusal`].
const VERSION: u8 = 1;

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

/// All results for a partition up to `result` are written or are dead letters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Refusal {
    /// This and `group` differ after the source or the target was created again.
    pub(super) producer: String,
    pub(super) group: GroupId,
    pub(super) result: ResultId,
    /// How many of those results are written.
    pub(super) written: u64,
}

/// The key with the [`Refusal`] for one partition of the source and one of a target.
pub(super) struct RefusalKey {
    key: String,
    revision: Revision,
}

impl RefusalKey {
    pub(super) async fn read(kv: &Kv, key: String) -> Result<(Self, Option<Refusal>), ProcessError> {
        match kv.get(&key).await? {
            Some(pair) => Ok((Self { key, revision: pair.revision }, Some(codec::decode(VERSION, &pair.value)?))),
            None => Ok((Self { key, revision: Revision(0) }, None)),
        }
    }

    /// Stores `refusal`, unless another attempt has stored one since this one has read the key.
    pub(super) async fn write(&mut self, kv: &Kv, refusal: &Refusal) -> Result<(), ProcessError> {
        let put = Txn::put_if(&self.key, self.revision, codec::encode(VERSION, refusal));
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

    #[test]
    fn refusal_keeps_its_format() {
        let result = ResultId { offset: Offset::ZERO.advance(7), cause: Cause::Record, number: 2 };
        let refusal = Refusal { producer: "f".to_owned(), group: GroupId(40), result, written: 5 };
        assert_eq!(codec::encode(VERSION, &refusal), [1, 1, b'f', 40, 7, 1, 2, 5]);
    }
}
