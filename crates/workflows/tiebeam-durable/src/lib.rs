//! Durable actors: state, messages and timers that change in one commit.
//!
//! An actor belongs to one of the partitions of workflows, by a hash of its kind and key. The leader of that partition
//! runs an engine, which makes all decisions. Replicas only apply the rows that it writes.
//!
//! ```text
//! client ── call ──> engine ── job ──> code (on this node, or on a host such as an edge)
//!                      │    <─ outcome ─┘
//!                      └─ one batch of rows: state, reply, timers, mailboxes, outboxes ──> Raft log ──> store
//! outboxes ── after the commit ──> other partitions, topics, workflows
//! ```
//!
//! # Contract
//!
//! | Event | Result |
//! |---|---|
//! | a method returns a value or `Ok` | its state, effects and reply are committed together; then the caller gets the reply |
//! | a method returns `Err` or panics | only the reply is committed |
//! | a request is repeated | it gets the first reply; under an idempotency key, a method that has panicked runs again |
//! | a message or a timer fails | it is tried again after growing pauses, and then becomes a dead letter |
//! | the leader changes | the new one continues from the committed rows; a batch of the old one is refused |
//! | stored data has a higher version or an unknown field | this code doesn't touch it, and other hosts are asked |
//! | a follower misses a change | it reads the events from the store; a notice is lost |
//!
//! # Invariants
//!
//! - Code keeps nothing between jobs, so a job may run anywhere, and again.
//! - An actor has at most one job at a time.
//! - Nothing leaves the engine before the rows that it was decided on are committed.

mod client;
mod commit_limit;
mod database;
mod distance;
mod engine;
#[cfg(test)]
mod golden;
mod host;
mod outbox;
mod overlay;
mod position;
mod protocol;
mod replica;
mod services;
mod stream_actor;
mod subscriptions;
mod tables;
mod task;
mod testkit;
mod trigger;
mod workflow_streams;

#[doc(hidden)]
pub use actor::HttpMethod;
pub use actor::{Durable, NoEvent};
pub use client::DurableActors;
#[doc(hidden)]
pub use client::call::call_with_token;
pub use client::call::{Actors, Call, JsonCall};
pub use client::follow::{Follow, Follower, Update};
#[doc(hidden)]
pub use client::follow::{TextFollower, follow_text, follow_workflow};
#[doc(hidden)]
pub use client::follower_count;
pub use effects::{ActorId, Effects, Message, Publication, Timer, WorkflowSignal, WorkflowStart};
pub use engine::Engines;
pub use error::DurableError;
#[doc(hidden)]
pub use host::SCOPE as HOSTS_SCOPE;
#[doc(hidden)]
pub use host::is_exposed;
pub use host::{Codes, HostedCode, RunJobsFn, code_host, http_methods, start_host};
pub use position::{ParsePositionError, Position};
pub use runner::DurableCode;
pub use services::OpenProducer;
#[doc(hidden)]
pub use task::run_task;
pub use testkit::DurableTestKit;
#[doc(hidden)]
pub use testkit::restart_with_hosted;
pub use tiebeam_durable_code::limits;
use tiebeam_durable_code::{actor, effects, error, job, json, runner, tx};
pub use tiebeam_views::durable::{
    ActorSummary, ActorView, DeadLetter, EventView, KindView, MessageView, OutboxView, Overview, RowView, TimerView,
};
pub use tx::{SignalName, Tx, WorkflowName};
#[doc(hidden)]
pub use workflow_streams::{delete_unused_streams, stream_sink};

const _: () = assert!(
    limits::PARTITIONS == tiebeam_workflow::limits::PARTITIONS
        && limits::WORKFLOW_ID_BYTES_MAX == tiebeam_workflow::limits::ID_BYTES_MAX
        && limits::TOPIC_NAME_BYTES_MAX == tiebeam_topics::catalog::TOPIC_NAME_BYTES_MAX
);

/// The items that generated code uses.
#[doc(hidden)]
pub mod __private {
    pub use crate::actor::{Fallible, IsResult, Method, NotResult, Signature, reply, try_reply};
    pub use crate::client::call::ActorRef;
    pub use crate::error::RetryableCause;
    pub use crate::json::{ArgumentReader, ArgumentWriter, Rejection};
    pub use crate::tx::Envelope;
    pub use serde_json::Value;
}
