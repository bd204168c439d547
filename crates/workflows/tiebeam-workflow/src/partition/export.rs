//! Gives a backup the state of a partition, as part of one consistent cut through all partitions.
//!
//! The backup first **holds** all partitions: their engines propose nothing more. Then it **freezes** each one: the
//! leader copies its state, and its engine continues. So every event in a copy was decided before the first copy was
//! made, and what it reports as done, such as the start of a child, is in the other copies.
//!
//! Only the [`SeedSecret`], which a backup sets before that, is replicated. If the leader changes, the backup begins again.

use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_wire::{Instant, codec};
use tiebeam_world::{lock, now};

use super::dump::Dump;
use super::keys::Key;
use super::restoration::Restoration;
use super::{Partition, rows, snapshot};
use crate::command::Reply;
use crate::seed_secret::SeedSecret;

/// First byte of an [`ExportQuery`] and its answer. Other queries begin with 1.
const VERSION: u8 = 3;

/// How long an engine waits for a backup that doesn't continue.
const HOLD_MAX: Duration = Duration::from_secs(5);

/// How long a copy is kept that nobody reads.
const IDLE_MAX: Duration = Duration::from_secs(300);

/// The most bytes of one answer.
const READ_BYTES: usize = 1024 * 1024;

/// A step of the export that `token` identifies. Each may be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ExportQuery {
    /// Counts what the partition has now.
    Contents,
    Hold {
        token: u64,
    },
    Freeze {
        token: u64,
    },
    /// Reads the snapshot of the copy, from the end of the last read or again. The answer is empty at its end.
    Read {
        token: u64,
        at: u64,
    },
    Release {
        token: u64,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ExportAnswer {
    Done,
    Contents(Contents),
    Bytes(Bytes),
    /// This replica doesn't have the export, or its hold has ended too early.
    Lost,
}

/// What a workflow partition has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
#[doc(hidden)]
pub struct Contents {
    /// Instances, finished or not.
    pub instances: u64,
    /// Definitions that are deployed in it.
    pub definitions: u64,
    /// Whether durable actors have stored anything in it.
    pub has_actors: bool,
}

/// The export that this replica takes part in. Copies of the state ignore it.
#[derive(Debug, Default)]
pub(super) struct ExportSlot(Mutex<Option<Export>>);

#[derive(Debug)]
struct Export {
    token: u64,
    until: Instant,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    /// With the term of the last record. If that changes, another leader has written during the hold.
    Held { term: u64 },
    /// Encoding takes longer than copying, so it waits until the other partitions are frozen.
    Frozen(Box<Frozen>),
}

/// A copy of the partition, which shares the files of its store.
#[derive(Debug)]
struct Frozen {
    copy: Partition,
    dump: Dump,
    /// The values that were encoded last, and their position. A read that is repeated finds them here.
    encoded: Bytes,
    encoded_at: u64,
}

impl ExportQuery {
    pub(crate) fn encode(&self) -> Vec<u8> {
        codec::encode(VERSION, self)
    }
}

impl ExportAnswer {
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, codec::DecodeError> {
        codec::decode(VERSION, bytes)
    }
}

impl ExportSlot {
    /// Ends an export whose backup is gone.
    pub(super) fn expire(&self) {
        lock(&self.0).take_if(|export| export.until <= now());
    }
}

impl Clone for ExportSlot {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl Partition {
    /// Returns whether the engine must wait before it proposes anything.
    #[must_use]
    #[doc(hidden)]
    pub fn is_held(&self) -> bool {
        self.export.expire();
        matches!(*lock(&self.export.0), Some(Export { stage: Stage::Held { .. }, .. }))
    }

    pub(super) fn seed_secret(&self) -> Option<SeedSecret> {
        rows::get(&self.instances.store, &Key::seed_secret())
    }

    /// Sets the secret of the partition, unless it has one.
    pub(super) fn set_seed_secret(&mut self, secret: &SeedSecret) -> Reply {
        if self.seed_secret().is_none() {
            rows::put(&mut self.instances.store, Key::seed_secret(), secret);
        }
        Reply::Sent
    }

    pub(super) fn contents(&self) -> Contents {
        let instances = self.instances.unfinished_count() + self.instances.finished_count();
        Contents {
            instances,
            definitions: self.definitions.owned(None).count() as u64,
            has_actors: self.has_actor_rows(),
        }
    }

    /// Answers an [`ExportQuery`]; `None` if `request` is another query.
    pub(super) fn answer_export(&self, request: &[u8]) -> Option<Bytes> {
        let query = codec::decode(VERSION, request).ok()?;
        self.export.expire();
        let mut slot = lock(&self.export.0);

        let answer = match query {
            ExportQuery::Contents => Some(ExportAnswer::Contents(self.contents())),
            ExportQuery::Hold { token } => {
                slot.take_if(|export| export.token != token);
                let stage = Stage::Held { term: self.term };
                slot.get_or_insert_with(|| Export { token, until: now() + HOLD_MAX, stage });
                Some(ExportAnswer::Done)
            }
            ExportQuery::Freeze { token } => {
                slot.as_mut().filter(|export| export.token == token).and_then(|export| export.freeze(self))
            }
            ExportQuery::Read { token, at } => {
                slot.as_mut().filter(|export| export.token == token).and_then(|export| export.read(at))
            }
            ExportQuery::Release { token } => {
                slot.take_if(|export| export.token == token);
                Some(ExportAnswer::Done)
            }
        };
        Some(codec::encode(VERSION, &answer.unwrap_or(ExportAnswer::Lost)).into())
    }
}

impl Export {
    fn freeze(&mut self, partition: &Partition) -> Option<ExportAnswer> {
        if matches!(self.stage, Stage::Held { term } if term == partition.term) {
            let copy = Partition { restoration: Restoration::None, ..partition.clone() };
            let frozen = Frozen { copy, dump: Dump::default(), encoded: Bytes::new(), encoded_at: 0 };
            self.stage = Stage::Frozen(Box::new(frozen));
            self.until = now() + IDLE_MAX;
        }
        let Stage::Frozen(frozen) = &self.stage else { return None };
        Some(ExportAnswer::Contents(frozen.copy.contents()))
    }

    fn read(&mut self, at: u64) -> Option<ExportAnswer> {
        let Stage::Frozen(frozen) = &mut self.stage else { return None };
        let Frozen { copy, dump, encoded, encoded_at } = &mut **frozen;
        self.until = now() + IDLE_MAX;
        if at == *encoded_at + encoded.len() as u64 {
            let next = match (copy.instances.is_stored(), at) {
                (true, _) => dump.next(copy, READ_BYTES),
                (false, 0) => tiebeam_world::shards::may_block(|| snapshot::write(copy)),
                (false, _) => Vec::new(),
            };
            *encoded = next.into();
            *encoded_at = at;
        }
        let from = usize::try_from(at.checked_sub(*encoded_at)?).ok().filter(|from| *from <= encoded.len())?;
        let bytes = encoded.slice(from..encoded.len().min(from + READ_BYTES));
        copy.instances.store.failure().is_none().then_some(ExportAnswer::Bytes(bytes))
    }
}
