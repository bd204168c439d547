//! Does the tasks that workflows address to services of AWS, as the cluster's bindings say.
//!
//! [`BindingStore`] keeps the bindings in the key store. [`BindingHost`] serves their operations, and runs each task
//! that needs a binding or a connection.
//!
//! # Contract
//!
//! - An attempt of a task uses the bindings and secrets that were acknowledged before it began. While the key store has
//!   no leader, it waits.
//! - Requests to URLs and storages follow the node's rules for tasks: its list of hosts and its proxy.
//! - Secrets are added to a request after the journal has its task, and are removed from its result and its error.
//! - As all tasks, these are done at least once.

mod check;
mod credentials;
mod host;
mod invalid;
mod keys;
mod operations;
mod page;
mod provider;
mod record;
mod requests;
#[cfg(feature = "object-store")]
mod storage;
mod store;
mod task;
mod topics;

pub use self::host::BindingHost;
pub use self::store::BindingStore;
