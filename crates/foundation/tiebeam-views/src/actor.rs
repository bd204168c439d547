use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An actor at one moment, as its node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ActorView {
    /// Its pid, made of the node's id, the node's incarnation and a serial number, as in `n1.i3.42`.
    pub pid: String,
    /// The pid of the actor that started it with a link, if any.
    pub parent: Option<String>,
    /// Its registered names on its node.
    pub names: Vec<String>,
    /// The path of its type.
    pub kind: String,
    /// Its state: `waiting`, `ready`, `running` or `suspended`.
    pub status: String,
    /// The number of queued messages.
    pub queue_len: u64,
    /// The number of messages that it has started to handle. In a list of the busiest actors, only those during the
    /// measurement.
    pub handled: u64,
    /// The number of messages refused because its queue was full.
    pub refused: u64,
    /// The number of messages dropped.
    pub dropped: u64,
    /// The type of the message that it is handling, if any.
    pub handling: Option<String>,
    /// Its links and monitors. Only present when a single actor is requested.
    pub ties: Option<ActorTies>,
}

/// The actors with which an actor is linked or that it monitors.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ActorTies {
    /// Whether it traps exits.
    pub traps_exit: bool,
    /// The pids that it is linked to.
    pub links: Vec<String>,
    /// The pids that it monitors.
    pub monitors: Vec<String>,
    /// The pids that monitor it.
    pub monitored_by: Vec<String>,
    /// Its children in the order of their start, if it is a supervisor.
    pub children: Vec<ChildView>,
}

/// A child of a supervisor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChildView {
    /// Its id within the supervisor.
    pub id: String,
    /// Its pid, if it runs.
    pub pid: Option<String>,
    /// When it is restarted: `permanent`, `transient` or `temporary`.
    pub restart: String,
}

/// An event in the trace of an actor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ActorEvent {
    /// Microseconds since the trace began.
    pub after_us: u64,
    /// The kind of event: `handles`, `signal` or `ended`.
    pub event: String,
    /// The type of the message, the signal, or the exit reason.
    pub what: String,
}

/// An actor that ended with a panic or an error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CrashView {
    /// When it ended, in milliseconds since 1970.
    pub at_ms: i64,
    /// The pid that it had. A restarted actor has another one.
    pub pid: String,
    /// Its registered names on its node.
    pub names: Vec<String>,
    /// The path of its type.
    pub kind: String,
    /// Why it ended.
    pub reason: String,
    /// The type of the message that it was handling, if any.
    pub handling: Option<String>,
    /// The number of messages that waited.
    pub queue_len: u64,
    /// Its own description of its state, if it provides one.
    pub state: Option<String>,
}
