//! Actors in detail: calls and their errors, timers, monitors, inspection, and what hand-written actors implement.
//!
//! The attribute [`actor`](macro@crate::actor) declares an actor, and [`System`](crate::System) starts it. Calling a
//! method of its address returns a [`Call`], which can get a timeout before it is awaited:
//!
//! ```
//! use std::time::Duration;
//!
//! struct Echo;
//!
//! #[tiebeam::actor]
//! impl Echo {
//!     fn init() -> Self {
//!         Self
//!     }
//!
//!     #[call]
//!     fn echo(&self, text: String) -> String {
//!         text
//!     }
//! }
//!
//! #[tokio::main]
//! async fn main() -> tiebeam::Result<()> {
//!     let echo = tiebeam::System::local().spawn::<Echo>(()).await?;
//!     let reply = echo.echo("hello".to_owned()).timeout(Duration::from_secs(1)).await?;
//!     assert_eq!(reply, "hello");
//!     Ok(())
//! }
//! ```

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
