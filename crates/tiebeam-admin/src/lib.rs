//! Serves the admin API over HTTP, and beside it the [`Routes`] of other crates, such as the dashboard.
//!
//! [`tiebeam_api::operations`](mod@tiebeam_api::operations) declares each operation with its method, path, role and types.
//! [`Operations`] pairs declarations with handlers, and [`operations`] has those of each area. The router, the role check
//! and `/api/openapi.json` follow from the operations that a server is given.
//!
//! Programs on the node's machine may use all operations. So may administrators with a certificate, who connect through
//! the cluster's own port ([`Remote`]). Users who sign in with a token ([`AccessRules`]) may use those of their role, and
//! those on the keys, topics and definitions that ACLs allow them.
//!
//! This crate knows the cluster only through [`Source`], which the node implements.

mod access;
mod acl_check;
mod actors;
pub mod analytics;
mod call;
mod chain;
pub mod chaos;
mod cluster;
mod connections;
mod drain;
pub mod event_stream;
mod explain;
mod health;
#[doc(hidden)]
pub mod in_process;
mod keys;
#[doc(hidden)]
pub mod losses;
mod metrics;
mod node;
mod operation_set;
pub mod operations;
pub mod problem;
mod rate_limit;
mod remote;
mod respond;
mod response_counts;
mod rights;
mod routes;
mod server;
mod server_state;
mod services;
mod settings;
mod source;
mod spans;
mod throttle;
mod tls;
mod topics;
mod workflows;

#[doc(hidden)]
pub use access::schema_registry::SCHEMA_REGISTRY_PATH;
pub use access::{
    AccessControl, AccessRole, AccessRuleError, AccessRules, Account, COOKIE, Caller, signing_token_entry, token_entry,
};
pub use call::Call;
pub use connections::CONNECTIONS_MAX;
pub use drain::Drain;
pub use keys::guarded::GuardedKeys;
pub use operation_set::Operations;
pub use problem::Problem;
pub use rate_limit::address as client_address;
pub use remote::{AdminClient, AnswerBody, Proxy, ProxyError, Remote};
pub use respond::{ProbeResult, Respond, StreamItem};
pub use routes::{Access, Routes};
pub use server::{Bound, ServeError, Server};
pub use server_state::ServerState;
pub use source::{KeyAccess, Source};
pub use tls::{Tls, is_https};
#[doc(hidden)]
#[doc(hidden)]
pub use topics::selection::{RecordFilter, decode_records};
pub use workflows::StoredVersions;
