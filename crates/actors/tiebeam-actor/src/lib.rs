//! Runs, links, monitors and supervises actors in one process, with the semantics of Erlang/OTP.
//!
//! - [`System`] holds the processes of a node. Users implement [`Actor`], and [`Handler`] or [`Deferred`] for each
//!   message type. [`Addr`] sends messages to an actor. [`Ctx`] is the handle through which an actor acts on its own
//!   process. [`Supervisor`] and [`DynamicSupervisor`] restart actors.
//! - Signals from one sender to one receiver arrive in the order in which they were sent. Messages, exits, links,
//!   monitors and downs share one queue, so a worker's result arrives before its [`Info::Down`].
//! - Messages are handled one at a time. Signals take effect at once, even behind a long queue and while a handler
//!   awaits.
//! - Credits bound the number of waiting messages. Signals and replies need no credit and are never refused.
//! - The names of an actor are free before any other actor learns that it has ended. A [`Pid`] is never reused.
//! - A handler runs within the `tracing` span and the trace of its message's sender. Only the trace reaches other nodes.
//! - A panic ends one actor with [`ExitReason::Panic`]. The actor's supervisor decides what follows.
//!
//! This crate knows no network. It hands signals for other nodes to the installed [`Router`] and receives signals from
//! other nodes through [`System::deliver`].
//!
//! Further reading: "Processes" in the Erlang reference manual (signals, links, monitors), `supervisor.erl`, EEP 53.

#[cfg(panic = "abort")]
compile_error!("tiebeam needs panic = \"unwind\": a panic ends one actor, not the node");

// The modules in layers, the lowest first. A module uses only modules of its own layer and of lower ones. Only
// `raw` belongs to no layer: it holds the unsafe code of all of them.
mod raw;

// Values, and the interface to the network.
mod caller_span;
mod deadline;
mod error;
mod overflow;
mod panic;
mod pid;
mod reason;
mod remote;
mod trace;

// Processes of any actor type, and the scheduler that runs them.
mod child_info;
mod credits;
mod loss_log;
mod process;
mod relations;
mod scheduler;
mod signal;
mod timers;

// All processes of a node.
mod reply;
mod system;
mod watchdog;

// The process of one actor: its behaviour, context, messages and turns.
mod actor;
mod cell;
mod ctx;
mod message;
#[doc(hidden)]
pub mod message_types;
mod mismatches;
mod turn;

// Sending messages to actors, inspecting and starting them.
mod addr;
mod alias;
mod code_change;
mod inspect;
mod multi_call;
mod portable;
mod starter;
mod test_ctx;

// Actors for common tasks.
pub mod agent;
pub mod event_manager;
mod offer;
pub mod pool;
pub mod registry;
pub mod state_machine;
mod supervisor;
pub mod task;

mod deprecated;

pub use actor::{Actor, Deferred, DeferredReply, Dispatch, Handler, ImmediateReply, Info};
pub use addr::{Addr, CALL_TIMEOUT, Call, CallFuture, Cast, NamedAddr};
pub use agent::Agent;
pub use alias::Alias;
pub use caller_span::{EnteredSpans, SPAN_MESSAGES_MAX};
pub use child_info::{ChildFailure, ChildInfo, ChildState, ChildStatus, Restart};
pub use code_change::{CodeChange, ExportedState};
pub use ctx::{Ctx, TASKS_MAX, TIMERS_MAX, TimerId};
pub use deadline::{DEADLINE_EXCEEDED, Deadline};
#[allow(deprecated, reason = "programs may still use these names")]
pub use deprecated::{Calling, Config, DEADLINE_OVER, Exported, Immediate, Later, Named, Room, Status, Table};
pub use error::{CallError, NoConnection, RegisterError};
pub use event_manager::EventManager;
pub use inspect::current_actor;
pub use message::MessageTable;
pub use multi_call::{MultiCall, multi_call};
#[doc(hidden)]
pub use offer::Handover;
pub use offer::{Offer, SpawnError};
pub use overflow::Overflow;
pub use pid::{ParsePidError, Pid, Ref};
pub use pool::Pool;
#[doc(hidden)]
pub use process::Encoded;
pub use process::ProcessStatus;
pub use reason::ExitReason;
pub use registry::Registry;
pub use remote::{Dest, ExitKind, Polled, RemoteSignal, RoomFuture, Router, TracedMessage};
pub use reply::ReplyTo;
pub use starter::Starter;
pub use state_machine::{Machine, StateMachine};
pub use supervisor::{
    AutoShutdown, ChildCounts, ChildError, ChildSpec, DynamicSpec, DynamicSupervisor, Intensity, PartitionSupervisor,
    Shutdown, Strategy, Supervisor, SupervisorSpec,
};
#[doc(hidden)]
pub use system::Incident;
pub use system::{
    Crash, Load, ProcessInfo, ProcessTree, Rank, Supervised, System, SystemConfig, kill_all, owner_of, set_owner,
};
pub use task::{Task, TaskSupervisor};
pub use test_ctx::TestCtx;
pub use trace::{Trace, TraceEvent, TraceKind, TraceLimits};
