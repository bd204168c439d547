//! The tests that are ignored need a broker, and one of them blocks all its publishers:
//!
//! ```sh
//! scripts/rabbitmq_server.py cargo test -p tiebeam-rabbitmq -- --ignored --test-threads 1
//! ```
#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod connections;
mod declarations;
mod inbound;
mod node;
mod outbound;
mod rabbit;
mod round_trip;
mod stages;
