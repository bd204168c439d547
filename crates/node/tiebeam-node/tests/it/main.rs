//! Tests nodes that run inside the test's process.
#![allow(clippy::unwrap_used, reason = "a test should panic at its first failure")]
#![allow(clippy::print_stderr, reason = "tests print a note when they are skipped")]

mod agent;
mod bridges;
mod caches;
mod cluster_events;
mod cluster_version;
mod compaction;
mod cores;
mod declared;
mod discovery;
mod embedded;
mod epoch;
mod event_store;
mod former_starts;
mod founding;
mod grafana;
mod join_tokens;
mod kafka;
mod kafka_clients;
mod local;
mod losses;
mod metrics;
mod models;
mod order;
mod pipelines;
mod problems;
mod program;
mod queue_workers;
mod resources;
mod retention;
#[cfg(feature = "schemas")]
mod schema_encoding;
#[cfg(feature = "schemas")]
mod schemas;
mod settings;
mod shared_data;
mod site;
mod small_cores;
mod stopped;
mod storage_choices;
mod supervision;
mod telemetry;
mod topic_transactions;
mod workflows;
