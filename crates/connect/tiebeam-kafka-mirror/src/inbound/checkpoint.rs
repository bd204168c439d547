//! What a bridge stores about one partition that it copies.
//!
//! The records themselves hold the position. A checkpoint limits how many of them the next run must search, and has the
//! position if they were deleted.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tiebeam_bridge::{BridgeContext, BridgeError};
use tiebeam_kv_client::{Kv, Revision, Txn, TxnReply};
use tiebeam_topics::Offset;
use tiebeam_topics::batch::Record;
use tiebeam_wire::checksum;

use super::reader::SourcePartition;

/// The state of a copy at one moment. It is stored as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    /// A random number in the header of each copy. It changes when the offsets of the source begin again.
    pub(super) generation: u64,
    /// The next offset to read at the source; `None` for the oldest one.
    pub(super) next: Option<Offset>,
    /// The end that the source has reported last.
    pub(super) source_end: Offset,
    /// A record before `next`. If the source has another one at its offset, it is another topic.
    pub(super) anchor: Option<Anchor>,
    /// How many records the bridge's producer had appended to the local partition.
    pub(super) appended: u64,
    /// The local offset at which this generation began.
    pub(super) start: Offset,
    /// The local records from `start` up to here are all copies.
    pub(super) copies_end: Offset,
    /// The local offset after the last copy.
    pub(super) end: Offset,
    /// Some local records that an opposite bridge has copied to the source, oldest first.
    pub(super) echoes: Vec<Echo>,
    /// The offsets that the bridge has given to groups.
    pub(super) groups: BTreeMap<String, Translated>,
}

/// Identifies a record at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Anchor {
    pub(super) offset: Offset,
    checksum: u32,
}

/// A local record that is at the source too. So are all that precede it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Echo {
    pub(super) source: Offset,
    pub(super) local: Offset,
    /// Tells the record from another one at its offset, if the local topic was created again.
    pub(super) timestamp_ms: i64,
}

/// A move of a group, stored before it is made. A group at any other offset has committed by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Translated {
    /// The group's offset at the source.
    pub(super) source: Offset,
    /// Its local offset before the move.
    pub(super) from: Option<Offset>,
    pub(super) to: Offset,
}

/// The key of a checkpoint.
pub(super) struct CheckpointKey {
    kv: Kv,
    key: String,
    revision: Revision,
    /// The value that this run has stored last.
    stored: Option<Checkpoint>,
}

impl Checkpoint {
    /// Begins a generation at the oldest record of the source, and at the offset `end` here.
    pub(super) fn begin(appended: u64, end: Offset) -> Self {
        let generation = tiebeam_world::random() >> 32;
        Self { generation, appended, start: end, copies_end: end, end, ..Self::default() }
    }

    /// Notes that `count` copies were appended at `base`.
    pub(super) fn note_append(&mut self, base: Offset, count: u64) {
        self.appended += count;
        self.end = base.advance(count);
        if base == self.copies_end {
            self.copies_end = self.end;
        }
    }
}

impl Anchor {
    pub(super) fn of(record: &Record) -> Self {
        let fields = [record.key.as_deref(), record.value.as_deref()].into_iter().flatten();
        let checksum = fields.fold(checksum::crc32c(&record.timestamp_ms.to_be_bytes()), checksum::extend);
        Self { offset: record.offset, checksum }
    }
}

impl CheckpointKey {
    pub(super) async fn read(
        context: &BridgeContext,
        source: &SourcePartition,
    ) -> Result<(Self, Option<Checkpoint>), BridgeError> {
        let key = format!("{}partitions/{source}", context.key_prefix());
        let what = format!("checkpoint {key} can't be read");
        let pair = context.kv.get(&key).await.map_err(|error| BridgeError::new(&what, &error))?;
        let checkpoint = pair.as_ref().map(|pair| serde_json::from_slice(&pair.value)).transpose();
        let checkpoint = checkpoint.map_err(|error| BridgeError::new(&what, &error))?;
        let revision = pair.map_or(Revision(0), |pair| pair.revision);
        Ok((Self { kv: context.kv.clone(), key, revision, stored: None }, checkpoint))
    }

    /// Stores `checkpoint`, unless another run has stored one since this run read the key.
    pub(super) async fn write(&mut self, checkpoint: &Checkpoint) -> Result<(), BridgeError> {
        if self.stored.as_ref() == Some(checkpoint) {
            return Ok(());
        }

        let what = format!("checkpoint {} can't be stored", self.key);
        let value = serde_json::to_vec(checkpoint).map_err(|error| BridgeError::new(&what, &error))?;
        match self.kv.txn(&Txn::put_if(&self.key, self.revision, value)).await {
            Ok(TxnReply::Done(revision)) => {
                self.revision = revision;
                self.stored = Some(checkpoint.clone());
            }
            Ok(_) => return Err(BridgeError(format!("{what}: another run of the bridge has changed it"))),
            Err(error) => return Err(BridgeError::new(what, &error)),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored in keys: a later release must read this.
    #[test]
    fn checkpoint_is_golden() {
        let at = |offset| Offset::ZERO.advance(offset);
        let record = Record { offset: at(8), timestamp_ms: 1, ..Record::new("tea").with_key("k") };
        let mut checkpoint = Checkpoint {
            generation: 7,
            next: Some(at(9)),
            source_end: at(10),
            anchor: Some(Anchor::of(&record)),
            echoes: vec![Echo { source: at(4), local: at(3), timestamp_ms: 5 }],
            groups: [("billing".to_owned(), Translated { source: at(6), from: None, to: at(2) })].into(),
            ..Checkpoint::begin(0, at(1))
        };
        checkpoint.note_append(at(1), 2);
        checkpoint.note_append(at(4), 1);
        let golden = concat!(
            r#"{"generation":7,"next":9,"source_end":10,"anchor":{"offset":8,"checksum":2110789075},"appended":3,"#,
            r#""start":1,"copies_end":3,"end":5,"echoes":[{"source":4,"local":3,"timestamp_ms":5}],"#,
            r#""groups":{"billing":{"source":6,"from":null,"to":2}}}"#
        );
        assert_eq!(serde_json::to_string(&checkpoint).unwrap(), golden);
        assert_eq!(serde_json::from_str::<Checkpoint>(golden).unwrap(), checkpoint);
    }
}
