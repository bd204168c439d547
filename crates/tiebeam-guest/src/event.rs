//! The events for which a node calls a module. Modules outlive releases, so their numbers never change; the node's side
//! is `abi.rs` of `tiebeam-wasm`.

use tiebeam_wire::codec::DecodeError;

use crate::signal::ExitReason;

pub(crate) const DESCRIBE: u32 = 0;
pub(crate) const START: u32 = 1;
pub(crate) const MESSAGE: u32 = 2;
pub(crate) const JSON_MESSAGE: u32 = 3;
pub(crate) const INFO: u32 = 4;
pub(crate) const TERMINATE: u32 = 5;
pub(crate) const EXPORT: u32 = 6;
pub(crate) const IMPORT: u32 = 7;
pub(crate) const DURABLE_JOB: u32 = 8;
pub(crate) const CHECK_ARGUMENTS: u32 = 9;

/// The first three parameters of the function that a module exports.
#[derive(Clone, Copy)]
pub(crate) struct Event {
    /// One of the constants of this module, unless the node is newer.
    pub(crate) kind: u32,
    /// The tag of a message, the version for which a state is exported, or the index of a plain actor.
    pub(crate) number: u32,
    /// Identifies the call of a message, for a reply that comes later.
    pub(crate) call: u64,
}

/// The reason why a module didn't handle an event. The node gets its text.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EventError {
    #[error("the module has no such actor")]
    NoSuchActor,
    #[error("no actor runs that could handle the event {kind}")]
    NotRunning { kind: u32 },
    #[error("it doesn't know the event {kind}")]
    UnknownEvent { kind: u32 },
    #[error("it has no tag {tag}")]
    UnknownTag { tag: u32 },
    #[error("expected \"METHOD\" or {{\"METHOD\": ARGUMENTS}}; its methods are {methods}")]
    UnknownMethod { methods: String },
    /// `name` is that of the method, or of the actor for the arguments of its `init`.
    #[error("the arguments don't fit {name}: {cause}")]
    Arguments { name: &'static str, cause: Box<dyn std::error::Error> },
    /// The text is JSON, from which the node takes the exit reason.
    #[error("{}", serde_json::to_string(reason).unwrap_or_default())]
    Start { reason: ExitReason },
    /// `cause` is the error of [`State::of`](crate::State::of), or of the actor's `downgrade`.
    #[error("{cause}")]
    Export { cause: String },
    #[error("the state is empty")]
    EmptyState,
    #[error("the state of version {version} doesn't fit version {own_version} of the type: {cause}; hint: {hint}")]
    Import { version: u32, own_version: u32, cause: String, hint: &'static str },
    #[error(transparent)]
    Job(DecodeError),
}
