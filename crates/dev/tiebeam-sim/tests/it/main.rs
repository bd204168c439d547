//! Tests of whole nodes on virtual time.
#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod bottlenecks;
mod clocks;
mod cut_links;
mod interpose;
mod machines;
mod nodes;
mod quorum;
mod schedules;
mod seeds;
