//! The subsystem that sends records and events to topics, workflows, services and webhooks by stored rules.
//!
//! ```text
//! key tiebeam/routes/NAME ─▶ each core joins the group tiebeam.route.NAME
//!                              └─ record ─▶ kinds, filter, transform ─▶ target ─▶ offset is committed
//!                                                   └─ fails for good ◀───┘
//!                                                        └─▶ topic route.NAME.dead-letter
//! ```
//!
//! # Contract
//!
//! - Each selected record reaches the target at least once, or becomes a dead letter. All attempts carry the same
//!   idempotency key, and so do all copies of one [item](tiebeam_topics::item). A workflow takes it as its id unless
//!   the route computes another one, and so starts once.
//! - Order, retries, the circuit breaker and dead letters are those of [consumer groups](tiebeam_topics::group).
//! - A route misses no record that is published after it was applied. A changed route keeps its offsets.
//! - A change is confirmed only when no core runs a former version, so that none handles a later record.
//! - Routes between topics form no loop, and the router records no events, so a route never reacts to itself.
//! - No error, log line or view has a secret, the path of a webhook, or the body of its response.

mod activity;
mod check;
mod dead_letters;
mod decoding;
mod dry_run;
mod kinds;
mod loops;
mod offsets;
mod operations;
mod page;
mod provider;
mod router;
mod routes;
mod rule;
mod runner;
mod status;
mod stored;
mod targets;
mod throttle;

pub use self::router::Router;
