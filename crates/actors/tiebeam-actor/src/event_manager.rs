//! A process that passes events to handlers, which can be added and removed while it runs.
//!
//! - [`EventManager`] is the actor. Users implement [`EventHandler`]. One manager can have handlers of different types.
//! - Handlers run inside the manager, one after the other; the handler that was added last runs first. All handlers see
//!   an event before the next event is handled. Events of one sender keep their order.
//! - A handler that panics is removed and logged; the manager and the other handlers continue. A handler that awaits
//!   delays the others.
//! - A handler can belong to an actor. Then each of the two is notified when the other ends, see
//!   [`add_sup_handler`](crate::Addr::add_sup_handler).
//!
//! ```
//! # use tiebeam_actor as tiebeam;
//! use tiebeam::Addr;
//! use tiebeam::event_manager::{EventHandler, EventManager, HandlerError, Next};
//!
//! struct Alarm(String);
//!
//! /// Counts the alarms.
//! #[derive(Default)]
//! struct Counter(u64);
//!
//! impl EventHandler<Alarm> for Counter {
//!     async fn handle_event(&mut self, _: &Alarm) -> Next {
//!         self.0 += 1;
//!         Next::Keep
//!     }
//! }
//!
//! async fn count_one(alarms: Addr<EventManager<Alarm>>) -> Result<u64, HandlerError> {
//!     alarms.add_handler("counter", Counter::default()).await?;
//!     alarms.notify(Alarm("smoke".to_owned())).await;
//!     let Counter(count) = alarms.delete_handler("counter").await?;
//!     Ok(count)
//! }
//! ```
//!
//! Differences from `gen_event`: deleting or swapping a handler returns its state as a value, and a dropped handler
//! cleans up in `Drop`; ids are unique; handlers receive only events, no other messages.
//!
//! Further reading: "gen_event Behaviour" in OTP's design principles, `gen_event.erl`.

mod addr;
mod installed;
mod manager;

use std::future::Future;

pub use manager::EventManager;

use crate::{CallError, ExitReason, Pid};

/// The largest number of handlers of one manager.
#[doc(hidden)]
pub const HANDLERS_MAX: usize = 1024;

/// Handles events of type `E`.
pub trait EventHandler<E: Send + Sync + 'static>: Send + 'static {
    /// Handles one event. Returns whether the handler stays installed.
    fn handle_event(&mut self, event: &E) -> impl Future<Output = Next> + Send;
}

/// Handles requests of type `Q` that are sent to one handler, see [`call_handler`](crate::Addr::call_handler).
pub trait HandlerCall<E: Send + Sync + 'static, Q: Send + 'static>: EventHandler<E> {
    /// The value that the caller of [`call_handler`](crate::Addr::call_handler) gets.
    type Reply: Send + 'static;

    /// Handles one request.
    fn handle_call(&mut self, request: Q) -> impl Future<Output = Self::Reply> + Send;
}

/// Tells the manager whether to keep a handler.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Next {
    /// Keeps the handler.
    Keep,
    /// Removes the handler, as OTP's `remove_handler` does.
    Remove,
}

/// Notifies an actor that one of its handlers was removed, as OTP's `gen_event_EXIT` does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HandlerExit {
    /// The event manager in which the handler was installed.
    pub manager: Pid,
    /// The handler's id.
    pub id: String,
    /// Why the handler was removed.
    pub reason: Removal,
}

/// Explains why a handler was removed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Removal {
    /// The handler returned [`Next::Remove`], or it was deleted.
    Normal,
    /// Another handler of the same actor replaced it.
    Swapped {
        /// The id of the new handler.
        by: String,
    },
    /// The handler panicked. The manager and its other handlers keep running.
    Crashed(ExitReason),
    /// The manager is stopping.
    Shutdown,
}

/// Explains why an operation on a handler failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HandlerError {
    /// A handler with this id already exists.
    #[error("handler {id:?} already exists")]
    Exists {
        /// The handler's id.
        id: String,
    },
    /// No handler has this id.
    #[error("handler {id:?} does not exist")]
    Missing {
        /// The handler's id.
        id: String,
    },
    /// The handler has a different type than the caller expects.
    #[error("handler {id:?} has another type")]
    Incompatible {
        /// The handler's id.
        id: String,
    },
    /// The manager has reached its limit of handlers.
    #[error("event manager has reached its limit of {limit} handlers")]
    TooMany {
        /// The largest number of handlers that the manager takes.
        limit: u64,
    },
    /// The handler panicked during the operation and was removed.
    #[error("handler {id:?} crashed: {reason}")]
    Crashed {
        /// The handler's id.
        id: String,
        /// An [`ExitReason::Panic`] with the message of the panic.
        reason: ExitReason,
    },
    /// The manager did not reply.
    #[error("event manager did not reply")]
    Call(#[from] CallError),
}
