//! The pool against a server that fails as it is told, and queries, tasks and sinks against ArcadeDB.

#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod declarations;
mod faults;
mod mock;
mod queries;
mod settings;
mod sink;
mod tasks;
mod tls;
