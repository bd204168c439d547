//! Serves the admin API over HTTP, and beside it the [`Routes`] of other crates, such as the dashboard.
//!
//! [`tiebeam_api::operations`](mod@tiebeam_api::operations) declares each operation with its method, path, role and
//! types. [`Operations`] pairs declarations with handlers, and [`operations`] has those of every node. The router, the
//! role check and `/api/openapi.json` follow from the operations that a server is given.
//!
//! Programs on the node's machine may use all operations. So may administrators with a certificate, who connect through
//! the cluster's own port ([`Remote`]). Users who sign in with a token ([`AccessRules`]) may use those of their role,
//! and those on the keys, topics and definitions that ACLs allow them.
//!
//! This crate knows the cluster only through [`Source`], which the node implements. A subsystem brings its own
//! [`Operations`], with their state and the ACLs that they [need](Need).

mod access;
mod acl_check;
mod actors;
mod availability;
mod call;
mod chain;
pub mod chaos;
mod chaos_outcomes;
mod client_gate;
mod cluster;
mod connections;
mod dispatch;
mod drain;
pub mod event_stream;
mod explain;
mod health;
#[doc(hidden)]
pub mod in_process;
mod keys;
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
pub mod samples;
mod server;
mod server_state;
mod services;
mod settings;
mod source;
mod spans;
mod throttle;
mod tls;
mod tls_hosts;

#[doc(hidden)]
pub use access::TARGET_PREFIX;
#[doc(hidden)]
pub use access::adapter::{Adapter, ReadOnly};
#[doc(hidden)]
pub use access::limited::LimitedCaller;
pub use access::{
    AccessControl, AccessRole, AccessRuleError, AccessRules, Account, COOKIE, CallRefused, CallRights, Caller, Network,
    RightsChange, ServiceAccess, is_from_other_site, signing_token_entry, token_entry,
};
pub use acl_check::{Need, Verdict};
pub use availability::{Availability, Outage};
pub use call::Call;
pub use client_gate::ClientGate;
pub use connections::CONNECTIONS_MAX;
pub use drain::Drain;
pub use keys::guarded::GuardedKeys;
pub use operation_set::Operations;
pub use problem::Problem;
pub use rate_limit::address as client_address;
pub use remote::{AdminClient, AnswerBody, Proxy, ProxyError, Remote};
pub use respond::{ProbeResult, Respond, StreamItem};
#[doc(hidden)]
pub use rights::{check_can_match as check_acl_can_match, check_names as check_acl_names, hash_password};
pub use routes::{Access, Routes};
pub use server::{Bound, ServeError, Server};
pub use server_state::ServerState;
pub use source::{KeyAccess, Source};
pub use tls::{Accepted, Tls, is_https};
pub use tls_hosts::HostCertificateError;
