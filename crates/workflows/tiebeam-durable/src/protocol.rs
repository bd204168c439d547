//! The requests to an engine. They travel as commands, but never enter the log. The order of variants and fields is
//! part of the wire format.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_wire::{ClusterVersion, codec};

use crate::effects::{ActorId, Message};
use crate::error::DurableError;
use crate::job::Input;
use crate::position::Position;

/// The first byte of a request and of a response. No command or reply of a workflow partition begins with it.
pub(crate) const VERSION: u8 = 6;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Waits for its turn among the actor's other work.
    Actor { actor: ActorId, id: RequestId, action: Action },
    /// The messages of another partition, with the number of the first one.
    Deliver { source: u32, first: u64, messages: Vec<Message> },
    /// Removes a dead letter. It is sent again if it is to be retried.
    Resolve { kind: String, number: u64, retries: bool },
    /// The response is a type of the admin API.
    Query(Query),
    /// As `Deliver`, with the id of each message that has one. Needs cluster version 5.
    DeliverIdentified { source: u32, first: u64, messages: Vec<(Message, Option<[u8; 16]>)> },
    /// Needs cluster version 5.
    Follow(Follow),
}

/// The requests of followers. A node has one session with each engine, through which it gets the changes of all actors
/// that it follows there. A session is only in the engine's memory; followers close any gap with `Read`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Follow {
    /// Reads the events after `after`, or else the `last` ones. The response is an [`EventPage`].
    Read { actor: ActorId, after: Option<Position>, last: u64 },
    /// Begins a session. The response is its id.
    Open,
    /// Changes the actors of a session, unless it has had a later `sequence`. The response is whether it exists.
    Watch { session: u64, sequence: u64, added: Vec<ActorId>, removed: Vec<ActorId> },
    /// Waits up to `hold_ms` for changes. The response is a list of [`ActorChange`], or null if the session is gone. A
    /// repeated `sequence` gets the same response.
    Poll { session: u64, sequence: u64, hold_ms: u64 },
}

/// Consecutive events of an actor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EventPage {
    /// Whether the history lacks the position that was asked for.
    pub(crate) is_reset: bool,
    /// The position before the first of `events`.
    pub(crate) start: Position,
    pub(crate) events: Vec<StoredEvent>,
    pub(crate) has_more: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredEvent {
    pub(crate) position: Position,
    pub(crate) at_ms: i64,
    pub(crate) json: String,
}

pub(crate) type ActorChange = (ActorId, Change);

/// What has happened to a followed actor. It is committed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Change {
    /// The history ends here. A session gets this first, and after a deletion.
    Head(Position),
    Event {
        previous: Position,
        event: StoredEvent,
    },
    Notice(String),
}

impl Request {
    /// Returns the cluster version that the request needs, and what an error calls it.
    pub(crate) const fn needs(&self) -> (ClusterVersion, &'static str) {
        match self {
            Self::Follow(_) => (ClusterVersion::V5, "following a durable actor"),
            _ => (ClusterVersion::V3, "a durable actor"),
        }
    }
}

impl Change {
    /// Returns about how much memory it takes.
    pub(crate) const fn bytes(&self) -> usize {
        128 + match self {
            Self::Head(_) => 0,
            Self::Event { event: StoredEvent { json, .. }, .. } | Self::Notice(json) => json.len(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Action {
    Call(Input),
    Delete,
}

/// The id by which a repeated request is recognised.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RequestId {
    /// A client uses a session for one request at a time, so each reply replaces the one before.
    Session {
        session: [u64; 2],
        sequence: u64,
    },
    Key(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Query {
    Overview,
    List { kind: String, after: String, limit: u32 },
    Show { actor: ActorId, events_before: Option<u64>, rows_after: Option<String> },
    DeadLetters { kind: String, first: u64, limit: u32 },
}

/// JSON, in both cases.
pub(crate) type Response = Result<String, DurableError<String>>;

pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    codec::encode(VERSION, value).into()
}
