//! Enforces the limits on concurrency and rate of definitions and endpoints.
//!
//! An instance needs a [`Permit`] to run, and a request needs one to be sent. Without a limit a node grants it at once.
//! With a limit, the node's `agent` asks the cluster's one `limiter`, whose `ledger` counts the permits of all nodes.
//! A node also counts the permits that it grants itself, so a new limit takes them into account.

mod agent;
mod cycles;
mod endpoint;
mod instance;
mod ledger;
mod limit;
mod limiter;
mod table;

pub(crate) use self::agent::LimitAgent;
pub(crate) use self::cycles::{ChildWait, ChildWaits};
pub(crate) use self::endpoint::LimitedEndpoints;
pub use self::endpoint::RequestContext;
pub(crate) use self::instance::InstancePermit;
pub use self::limit::{Limit, LimitRules, Limits};
pub(crate) use self::limit::{Subject, Turn};
pub use self::table::EndpointLoad;
pub(crate) use self::table::{Permit, Permits};
