//! Tests workflows on real logs: three nodes in one process, with write-ahead logs on disk and a network in memory.

#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod awaited;
mod callbacks;
mod changes;
mod children;
mod cluster;
mod compaction;
mod compensations;
mod determinism;
mod failure_notices;
mod failures;
mod families;
mod full_journals;
mod ids;
mod late_parents;
mod open_proposals;
mod races;
mod replacements;
mod same_work;
mod shop;
mod start_and_wait;
mod takeover;
mod testkit;
