//! Runs the methods of durable actors: it turns a job into an outcome, without input or output.
//!
//! Nodes and WebAssembly modules share this crate, so a method does the same in both. `tiebeam-durable` makes the jobs
//! and commits the outcomes.
//!
//! # Contract
//!
//! - Code keeps nothing between jobs.
//! - An outcome of this crate is within the [`limits`]. One from elsewhere must pass `Outcome::check`.

pub mod actor;
mod check;
pub mod described;
pub mod effects;
pub mod error;
#[doc(hidden)]
pub mod job;
#[doc(hidden)]
pub mod json;
pub mod limits;
pub mod runner;
pub mod tx;
