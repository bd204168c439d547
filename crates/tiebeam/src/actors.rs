//! Actors: objects that own their state, and handle one message at a time.
//!
//! The attribute [`actor`](macro@crate::actor) turns the methods of a type into messages. [`System`](crate::System)
//! starts the actor and returns its [`Addr`](crate::Addr), which has a method for each message:
//!
//! ```
//! use std::time::Duration;
//! use tiebeam::System;
//!
//! struct Counter {
//!     count: u64,
//! }
//!
//! #[tiebeam::actor]
//! impl Counter {
//!     // Gets the argument of `spawn`.
//!     fn init(count: u64) -> Self {
//!         Self { count }
//!     }
//!
//!     // The caller waits for the reply.
//!     #[call]
//!     fn add(&mut self, by: u64) -> u64 {
//!         self.count += by;
//!         self.count
//!     }
//!
//!     // The caller waits only for room in the mailbox.
//!     #[cast]
//!     fn reset(&mut self) {
//!         self.count = 0;
//!     }
//! }
//!
//! #[tokio::main]
//! async fn main() -> tiebeam::Result<()> {
//!     let counter = System::local().spawn::<Counter>(40).await?;
//!     assert_eq!(counter.add(2).await?, 42);
//!     counter.reset().await;
//!     assert_eq!(counter.add(1).timeout(Duration::from_secs(1)).await?, 1);
//!     Ok(())
//! }
//! ```
//!
//! - Methods may be async. They take owned arguments, such as `String` instead of `&str`.
//! - The methods of the address belong to the generated trait `CounterClient`. Import it to call the actor from another
//!   module.
//! - A call fails with a [`CallError`](crate::CallError) if the actor doesn't reply. If the method returns a `Result`
//!   of its own, write `.await??`.
//! - A panic ends the actor, and its state is lost. A [`ChildSpec`](crate::ChildSpec) lets a supervisor start it again.
//! - On a node, use `node.handle().system()` instead of `System::local()`. Other nodes can then call the methods that
//!   have a tag, as in `#[call(tag = 1)]`.
//!
//! The items below are for calls, timers, monitors and inspection, and for actors that implement
//! [`Actor`](crate::Actor) by hand. The [guide] shows them, and there are introductions for those who know [Erlang] or
//! [Tokio].
//!
#![doc = concat!("[guide]: ", env!("TIEBEAM_MANUAL"), "guides/actors.md")]
#![doc = concat!("[Erlang]: ", env!("TIEBEAM_MANUAL"), "guides/from-erlang.md")]
#![doc = concat!("[Tokio]: ", env!("TIEBEAM_MANUAL"), "guides/from-tokio.md")]

#[doc(inline)]
pub use tiebeam_actor::{
    Alias, Call, CallFuture, Cast, CodeChange, Crash, Deadline, Deferred, DeferredReply, Dispatch, ExportedState,
    ImmediateReply, Load, MessageTable, MultiCall, NamedAddr, Offer, Overflow, ParsePidError, ProcessInfo,
    ProcessStatus, ProcessTree, Rank, Ref, RegisterError, SpawnError, SystemConfig, TestCtx, TimerId, Trace,
    TraceEvent, TraceKind, TraceLimits, current_actor, multi_call,
};
#[cfg(feature = "protobuf")]
#[doc(inline)]
pub use tiebeam_protobuf::Protobuf;
#[doc(inline)]
pub use tiebeam_wire::{Incarnation, Instant};
#[doc(inline)]
pub use tiebeam_world::now;

pub use crate::error::actors::ActorError;
pub use crate::protocol::{AddrOf, BoxCall, BoxCast};
