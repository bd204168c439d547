//! The interface between a node and a module. Modules outlive releases, so numbers and names here never change.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tiebeam_actor::{ExitReason, Info, Pid, Ref};
use tiebeam_durable_code::actor::HttpMethod;

/// The function that a module exports. Its name has the version of the interface.
pub(crate) const ENTRY: &str = "tiebeam_1";

/// The namespace of the functions that a module may import.
pub(crate) const IMPORTS: &str = "tiebeam";

/// The version byte of the values that are in the codec of `tiebeam_wire`.
pub(crate) const CODEC_VERSION: u8 = 1;

/// The event for which a node calls a module.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Event {
    Describe,
    /// With the index of the actor in the description.
    Start(u32),
    Message {
        tag: u32,
        call: u64,
    },
    Json {
        call: u64,
    },
    Info,
    Terminate,
    /// With the version of the state that the next code has.
    Export(u32),
    /// With the index of the actor in the description.
    Import(u32),
    DurableJob,
    /// With the index of the actor in the description.
    CheckArguments(u32),
}

impl Event {
    /// Returns the first three parameters of the entry.
    pub(crate) const fn parameters(self) -> (u32, u32, u64) {
        match self {
            Self::Describe => (0, 0, 0),
            Self::Start(actor) => (1, actor, 0),
            Self::Message { tag, call } => (2, tag, call),
            Self::Json { call } => (3, 0, call),
            Self::Info => (4, 0, 0),
            Self::Terminate => (5, 0, 0),
            Self::Export(version) => (6, version, 0),
            Self::Import(actor) => (7, actor, 0),
            Self::DurableJob => (8, 0, 0),
            Self::CheckArguments(actor) => (9, actor, 0),
        }
    }
}

/// How a module has returned.
#[derive(Debug)]
pub(crate) enum Returned {
    /// With its output.
    Done(Vec<u8>),
    /// With the reason.
    Refused(String),
    /// It replies later.
    Deferred,
}

/// What a module contains.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Description {
    pub(crate) actors: Vec<ActorDescription>,
    /// The kinds of its durable actors.
    pub(crate) durable: Vec<String>,
    pub(crate) http_methods: Vec<HttpMethod>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct ActorDescription {
    pub(crate) name: String,
    pub(crate) version: u32,
}

/// What a module asks of its node. Some requests have a body beside this head.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Request {
    Log,
    Panic,
    Now,
    Random,
    Pid,
    Stop(ExitReason),
    TrapExit(bool),
    Link(Pid),
    Unlink(Pid),
    Monitor(Pid),
    Demonitor(Ref),
    Exit { pid: Pid, reason: ExitReason },
    SendAfter { ms: u64, tag: u64 },
    CancelTimer(u64),
    SetTimeout(u64),
    Sleep(u64),
    Spawn { actor: String, link: bool },
    Call { to: Pid, tag: u32, timeout_ms: u32 },
    Cast { to: Pid, tag: u32, wait: bool },
    Reply(u64),
    DropReply(u64),
    Instances(String),
    Cluster(ClusterRequest),
}

/// What a module asks of its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClusterRequest {
    /// Reads a key. The answer is a list of up to one key, value and revision, in the codec.
    GetKey(String),
    /// Reads a page of keys. The answer is such a list too.
    ListKeys {
        /// What they begin with.
        prefix: String,
        /// The key that they follow.
        after: String,
    },
    /// Stores the body. The answer is the new revision, or `null` if the key isn't at `revision`.
    PutKey {
        /// The key to write, which must begin with a prefix in `module.allow.keys`.
        key: String,
        /// The revision that it must have; 0 if it must not exist.
        revision: Option<u64>,
    },
    /// Deletes a key.
    DeleteKey(String),
    /// Writes the body as a record. The answer is its partition and offset.
    Publish {
        /// The topic to write to, which must be in `module.allow.topics`.
        topic: String,
        /// The key of the record.
        key: Option<String>,
    },
    /// Calls a deployment with the body.
    CallService {
        /// The name of the deployment, which must be in `module.allow.services`.
        name: String,
        /// How long the call may take.
        timeout_ms: u32,
    },
    /// Calls a durable actor, with the body as arguments.
    CallDurable {
        /// The kind of the actor, which must be in `module.allow.durable`.
        kind: String,
        /// The key that tells the actor from others of its kind.
        key: String,
        /// The name of the method that gets the body as its arguments.
        method: String,
        /// The key under which the call takes effect once.
        idempotency_key: Option<String>,
        /// How long the call may take.
        timeout_ms: u32,
    },
}

/// The bytes that a request results in, or an error.
pub type Answer = Result<Vec<u8>, Value>;

/// Returns an answer in JSON.
pub(crate) fn answer(value: impl Serialize) -> Answer {
    Ok(json!(value).to_string().into_bytes())
}

/// Returns the input of [`Event::Info`].
pub(crate) fn info(info: &Info) -> Option<Value> {
    Some(match info {
        Info::Down { monitor, pid, reason } => json!({ "down": { "monitor": monitor, "pid": pid, "reason": reason } }),
        Info::Exit { from, reason } => json!({ "exit": { "from": from, "reason": reason } }),
        Info::Timer(tag) => json!({ "timer": tag }),
        Info::Timeout => json!("timeout"),
        _ => return None,
    })
}
