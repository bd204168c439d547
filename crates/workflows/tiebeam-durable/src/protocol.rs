//! The requests to an engine. They travel as commands, but never enter the log. The order of variants and fields is
//! part of the wire format.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_wire::codec;

use crate::effects::{ActorId, Message};
use crate::error::DurableError;
use crate::job::Input;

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
