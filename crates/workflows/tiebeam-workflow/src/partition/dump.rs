//! Encodes a partition of cluster version 3 piece by piece, for backups.
//!
//! The values are framed as in `snapshot`, and have version 4: the head, which is the state outside the store; each row
//! as `Some((key, value))`; and `None`.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_state_store::Store;
use tiebeam_wire::codec::{self, DecodeError};

use super::Partition;
use super::snapshot::{first_value_bytes, put_as, take};
use crate::signal::UnreadCounts;

pub(super) const VERSION: u8 = 4;

/// The version of the head from cluster version 4 on, which ends with the counts of unread signals.
const V4_HEAD_VERSION: u8 = 7;

type Row = Option<(Bytes, Bytes)>;

/// How far a partition is written.
#[derive(Debug, Default)]
pub(super) enum Dump {
    #[default]
    Head,
    /// With the key from which on rows are missing.
    Rows(Vec<u8>),
    Done,
}

impl Dump {
    /// Returns the next values of `partition`, about `bytes` of them; none after the last.
    pub(super) fn next(&mut self, partition: &Partition, bytes: usize) -> Vec<u8> {
        let mut out = Vec::new();
        let first = match std::mem::replace(self, Self::Done) {
            Self::Head => {
                put_as(VERSION, &mut out, &Bytes::from(partition.encode_head()));
                Vec::new()
            }
            Self::Rows(first) => first,
            Self::Done => return out,
        };

        for (key, value) in partition.instances.store.scan_from(&[], &first) {
            if out.len() >= bytes {
                *self = Self::Rows(key.into());
                return out;
            }
            put_as::<Row>(VERSION, &mut out, &Some((key, value)));
        }
        put_as::<Row>(VERSION, &mut out, &None);
        out
    }
}

/// Reads a dump that arrives in parts. The order of the fields is part of the format of snapshots.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DumpReader {
    head: Option<Bytes>,
    /// The beginning of the next value.
    rest: Vec<u8>,
    has_ended: bool,
}

impl DumpReader {
    /// Writes the rows that `part` completes to `store`.
    pub(super) fn push(&mut self, part: &[u8], store: &mut Store) -> Result<(), DecodeError> {
        self.rest.extend_from_slice(part);
        let mut bytes = &self.rest[..];
        while !self.has_ended && first_value_bytes(bytes).is_some_and(|size| size <= bytes.len()) {
            if self.head.is_none() {
                self.head = Some(take(VERSION, &mut bytes)?);
            } else if let Some((key, value)) = take::<Row>(VERSION, &mut bytes)? {
                store.put(key, value);
            } else {
                self.has_ended = true;
            }
        }
        self.rest.drain(..self.rest.len() - bytes.len());
        Ok(())
    }

    /// Returns the partition, whose rows are in `store`.
    pub(super) fn finish(&self, store: Store) -> Result<Partition, DecodeError> {
        match (self.head.as_ref().filter(|_| self.has_ended), self.rest.len()) {
            (None, _) => Err(DecodeError::Empty),
            (Some(head), 0) => Partition::decode_head(head, store),
            (Some(_), left) => Err(DecodeError::Trailing { left }),
        }
    }
}

impl Partition {
    /// Encodes the state outside the store. The order of the fields is part of the format.
    pub(super) fn encode_head(&self) -> Vec<u8> {
        let Self { next_queue_number, term, messages, counts, instances, run_queue, definitions, open_tasks, .. } =
            self;
        let numbers = (next_queue_number, term, messages, counts);
        let fields = (numbers, instances, run_queue, definitions, open_tasks, &self.restoration);
        if self.has_version_4 {
            codec::encode(V4_HEAD_VERSION, &(fields, self.unread))
        } else {
            codec::encode(VERSION, &fields)
        }
    }

    pub(super) fn decode_head(head: &[u8], store: Store) -> Result<Self, DecodeError> {
        let has_version_4 = head.first() == Some(&V4_HEAD_VERSION);
        let (fields, unread) = if has_version_4 {
            codec::decode_any_size(V4_HEAD_VERSION, head)?
        } else {
            (codec::decode_any_size(VERSION, head)?, UnreadCounts::default())
        };
        let mut partition = Self { has_version_4, unread, ..Self::default() };
        (
            (partition.next_queue_number, partition.term, partition.messages, partition.counts),
            partition.instances,
            partition.run_queue,
            partition.definitions,
            partition.open_tasks,
            partition.restoration,
        ) = fields;
        partition.instances.store = store;
        Ok(partition)
    }
}
