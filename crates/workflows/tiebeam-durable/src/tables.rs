//! The keys and the values of the rows. Their bytes, and the order of variants and fields, are the format on disk.
//!
//! | Table | The rest of the key | Value |
//! |---|---|---|
//! | 33, counter | | the last number that was given out |
//! | 34, kinds | kind | [`Counts`] |
//! | 35, actors | text of the kind, key | [`ActorRow`] |
//! | 36, mailboxes | text of the kind, key | [`Mailbox`] |
//! | 37, messages | number of the mailbox, of the message | [`Invocation`] |
//! | 38, timers | number of the actor, name | [`TimerRow`] |
//! | 39, replies | 0 and a session, or 1 and the texts of kind, key and idempotency key | [`ReplyRow`] |
//! | 40, outboxes | destination | [`Outbox`] |
//! | 41, outgoing | destination, number | [`Outgoing`] |
//! | 42, received | number of the source partition | the number of its next message |
//! | 43, dead letters | text of the kind, number | [`DeadLetterRow`] |
//! | 160, due | text of the kind, time, number of the actor or mailbox, name of the timer | the key of the actor |
//! | 161, rows | number of the actor, key | JSON |
//! | 162, events | number of the actor, of the event | [`EventRow`] |
//! | 163, garbage | number of a deleted actor or mailbox | its kind |
//!
//! A text follows its length. Numbers are big-endian. An actor gets a new number after a deletion, so that its old rows
//! can be removed a few at a time. The value of a message or a timer may follow its id; see [`ID_PREFIX`].

use serde::{Deserialize, Serialize};
use tiebeam_topics::item::ItemId;
use tiebeam_wire::codec;

use crate::effects::{ActorId, Destination, Message, Publication, Timer, WorkflowSignal, WorkflowStart};
use crate::job::{Reply, Snapshot};
use crate::protocol::RequestId;

/// The first byte of each value.
pub(crate) const ROW_VERSION: u8 = 1;

/// The first byte of a value that has the 16 bytes of an id before its [`ROW_VERSION`]. Needs cluster version 5.
pub(crate) const ID_PREFIX: u8 = 2;

pub(crate) const COUNTER: u8 = 33;
pub(crate) const KINDS: u8 = 34;
pub(crate) const ACTORS: u8 = 35;
pub(crate) const MAILBOXES: u8 = 36;
pub(crate) const MESSAGES: u8 = 37;
pub(crate) const TIMERS: u8 = 38;
pub(crate) const REPLIES: u8 = 39;
pub(crate) const OUTBOXES: u8 = 40;
pub(crate) const OUTGOING: u8 = 41;
pub(crate) const RECEIVED: u8 = 42;
pub(crate) const DEAD_LETTERS: u8 = 43;
pub(crate) const DUE: u8 = 160;
pub(crate) const ROWS: u8 = 161;
pub(crate) const EVENTS: u8 = 162;
pub(crate) const GARBAGE: u8 = 163;

/// A key, or the prefix of some.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key(pub(crate) Vec<u8>);

/// The numbers of one kind in a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Counts {
    pub(crate) actors: u64,
    pub(crate) messages: u64,
    pub(crate) timers: u64,
    pub(crate) dead_letters: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ActorRow {
    pub(crate) number: u64,
    pub(crate) changed_ms: i64,
    pub(crate) event_count: u64,
    pub(crate) snapshot: Snapshot,
}

/// The messages that wait for an actor. The row exists while there are any.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mailbox {
    pub(crate) number: u64,
    pub(crate) first: u64,
    pub(crate) end: u64,
    /// The attempts of the first message.
    pub(crate) attempts: Attempts,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attempts {
    /// When the next one is due.
    pub(crate) due_ms: i64,
    pub(crate) failed: u32,
    /// Those of them in which the method has failed.
    pub(crate) errors: u32,
    /// Those of them in which no code took the message.
    pub(crate) mismatches: u32,
    /// Why the last one has failed or was put off.
    pub(crate) error: Option<String>,
}

/// A method with its arguments.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Invocation {
    pub(crate) method: String,
    pub(crate) arguments: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TimerRow {
    pub(crate) timer: Timer,
    pub(crate) attempts: Attempts,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReplyRow {
    /// The sequence of a session, or the checksum of the call with an idempotency key.
    pub(crate) tag: u64,
    pub(crate) expires_ms: i64,
    pub(crate) reply: Reply,
}

/// The numbers of the rows that wait for a destination.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outbox {
    pub(crate) first: u64,
    pub(crate) end: u64,
    /// For a topic: how many records of the producer each of its partitions had before the record `first`.
    pub(crate) written: Vec<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outgoing {
    Message(Message),
    Record { kind: String, at_ms: i64, record: Publication },
    Workflow { from: ActorId, start: WorkflowStart },
    // Needs cluster version 4. The key lets the instance recognise a repetition.
    Signal { from: ActorId, key: [u64; 2], signal: WorkflowSignal },
    // Needs cluster version 5. A record with the id of its item.
    Item { kind: String, at_ms: i64, record: Publication, id: [u8; 16] },
    // Needs cluster version 5. A message with its id.
    IdentifiedMessage { message: Message, id: [u8; 16] },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DeadLetterRow {
    pub(crate) at_ms: i64,
    pub(crate) error: String,
    /// The timer that it was, if any.
    pub(crate) timer: Option<String>,
    pub(crate) content: Outgoing,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EventRow {
    pub(crate) at_ms: i64,
    pub(crate) json: String,
}

impl Key {
    pub(crate) fn of(table: u8) -> Self {
        let mut key = Vec::with_capacity(48);
        key.push(table);
        Self(key)
    }

    pub(crate) fn actor(table: u8, actor: &ActorId) -> Self {
        Self::of(table).text(&actor.kind).rest(&actor.key)
    }

    pub(crate) fn destination(table: u8, to: &Destination) -> Self {
        let mut key = Self::of(table);
        codec::encode_into(ROW_VERSION, to, &mut key.0);
        key
    }

    /// Returns the key in [`DUE`] of a timer, or of a mailbox if `name` is empty.
    pub(crate) fn due(kind: &str, due_ms: i64, number: u64, name: &str) -> Self {
        Self::of(DUE).text(kind).number(due_ms.try_into().unwrap_or(0)).number(number).rest(name)
    }

    pub(crate) fn reply(actor: &ActorId, id: &RequestId) -> Self {
        match id {
            RequestId::Session { session: [a, b], .. } => Self::of(REPLIES).rest("\0").number(*a).number(*b),
            RequestId::Key(key) => Self::of(REPLIES).rest("\x01").text(&actor.kind).text(&actor.key).rest(key),
        }
    }

    pub(crate) fn number(mut self, number: u64) -> Self {
        self.0.extend(number.to_be_bytes());
        self
    }

    pub(crate) fn text(mut self, text: &str) -> Self {
        self.0.extend(u16::try_from(text.len()).expect("the limits keep names short").to_be_bytes());
        self.rest(text)
    }

    pub(crate) fn rest(mut self, text: &str) -> Self {
        self.0.extend(text.as_bytes());
        self
    }

    /// Returns the first key after this one.
    pub(crate) fn successor(self) -> Self {
        self.rest("\0")
    }

    /// Returns the text that follows `prefix` and `numbers` further numbers.
    pub(crate) fn text_after(&self, prefix: &Self, numbers: usize) -> String {
        String::from_utf8_lossy(self.0.get(prefix.0.len() + 8 * numbers..).unwrap_or_default()).into_owned()
    }

    /// Returns the number that follows `prefix`.
    pub(crate) fn number_after(&self, prefix: &Self) -> u64 {
        self.0[prefix.0.len()..].first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
    }
}

impl Attempts {
    pub(crate) const fn first_at(due_ms: i64) -> Self {
        Self { due_ms, failed: 0, errors: 0, mismatches: 0, error: None }
    }
}

impl Outgoing {
    pub(crate) const fn message(message: Message, id: Option<ItemId>) -> Self {
        match id {
            Some(id) => Self::IdentifiedMessage { message, id: id.to_bytes() },
            None => Self::Message(message),
        }
    }

    /// `partitions` is their number in the cluster.
    pub(crate) fn destination(&self, partitions: u32) -> Destination {
        match self {
            Self::Message(message) | Self::IdentifiedMessage { message, .. } => {
                Destination::Partition(crate::effects::partition_among(&message.to, partitions))
            }
            Self::Record { record, .. } | Self::Item { record, .. } => Destination::Topic(record.topic.clone()),
            Self::Workflow { start, .. } => Destination::Workflow(start.name.clone()),
            Self::Signal { signal, .. } => Destination::Workflow(signal.workflow.clone()),
        }
    }

    /// Returns the kind under which it would be a dead letter.
    pub(crate) fn kind(&self) -> &str {
        match self {
            Self::Message(Message { to: actor, .. })
            | Self::IdentifiedMessage { message: Message { to: actor, .. }, .. }
            | Self::Workflow { from: actor, .. }
            | Self::Signal { from: actor, .. } => &actor.kind,
            Self::Record { kind, .. } | Self::Item { kind, .. } => kind,
        }
    }
}
