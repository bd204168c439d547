//! Actors for Tiebeam that are compiled to WebAssembly, so that stock nodes run them and upgrade them while they run.
//!
//! A module depends on this crate under the name `tiebeam`, and is built as a `cdylib` for `wasm32-unknown-unknown`.
//! The manual's guide to modules shows all of it.
//!
//! ```
//! # extern crate tiebeam_guest as tiebeam;
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Counter {
//!     count: u64,
//! }
//!
//! #[tiebeam::actor]
//! impl Counter {
//!     fn init() -> Self {
//!         Self { count: 0 }
//!     }
//!
//!     #[call(tag = 1)]
//!     fn add(&mut self, amount: u64) -> u64 {
//!         self.count += amount;
//!         self.count
//!     }
//! }
//!
//! tiebeam::export!(Counter);
//! # fn main() {}
//! ```
//!
//! # Contract
//!
//! - Each actor has a memory of its own. Only its state moves to new code; statics begin anew.
//! - A future of this crate has done its work when it is first polled, while the node suspends the actor. So two
//!   futures never run at once, and those that need a runtime such as tokio don't work.

#[cfg(test)]
extern crate self as tiebeam;

mod actor;
mod addr;
mod cluster;
mod ctx;
pub mod durable;
mod event;
mod export;
pub mod keys;
mod node;
mod reply;
mod signal;
mod state;
mod sys;
mod table;
#[cfg(test)]
mod tests;

pub use actor::{Actor, Deferred, DeferredReply, Dispatch, Handler, ImmediateReply};
pub use addr::{Addr, CALL_TIMEOUT, Call, Cast};
pub use cluster::{Position, call_service, instances, publish};
pub use ctx::{Ctx, TimerId};
pub use node::{Error, now_ms, random, sleep};
pub use reply::ReplyTo;
pub use signal::{CallError, ExitReason, Info, Pid, Ref};
pub use state::State;
pub use table::MessageTable;
/// Makes a type a durable actor, as in a native program.
pub use tiebeam_macros::durable;
/// Makes a type an actor whose methods are its messages, as in a native program.
///
/// Each `#[call]` and `#[cast]` needs a `tag`. The option `version` numbers the state, from 1. Two optional functions
/// convert it during an upgrade:
///
/// - `fn migrate(version: u32, state: State) -> Result<Self, E>` reads the state of a lower version.
/// - `fn downgrade(&self, version: u32) -> Result<State, E>` writes the state for a lower version.
pub use tiebeam_macros::module_actor as actor;

/// Writes a line that `tiebeam deploy logs` shows. It takes the arguments of `format!`.
#[macro_export]
macro_rules! log {
    ($($argument:tt)*) => { $crate::__private::log(&::std::format!($($argument)*)) };
}

/// Names the plain and durable actors of the module. Each instance of a deployment starts the first plain one.
#[macro_export]
macro_rules! export {
    ($($actor:ty),+ $(,)?) => {
        const _: () = {
            #[cfg_attr(target_family = "wasm", unsafe(no_mangle))]
            #[allow(dead_code, reason = "only a node calls it")]
            extern "C" fn tiebeam_1(event: u32, number: u32, call: u64, length: u32) -> u32 {
                let actors = &[$(<$actor as $crate::__private::Exported<_>>::CODE),+];
                // SAFETY: no code of the module can name this function, and a node makes one call at a time.
                unsafe { $crate::__private::enter(actors, (event, number, call), length) }
            }
        };
    };
}

/// Drops generated items that need a node's own program.
#[doc(hidden)]
#[macro_export]
macro_rules! __with_node {
    ($($item:tt)*) => {};
}

/// The items that generated code uses.
#[doc(hidden)]
pub mod __private {
    pub use serde;

    pub use crate::__with_node as with_node;
    pub use crate::actor::InitError;
    pub use crate::export::{Code, Exported, Plain, Stored, enter};
    pub use crate::node::log;
}

#[cfg(doctest)]
#[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/modules.md"))]
mod guide {}
