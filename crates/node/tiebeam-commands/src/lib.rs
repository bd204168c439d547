//! The commands of `tiebeam` that ask a running node or only work with files.
//!
//! They know nodes only through the admin API, so a change of the node's code doesn't compile them again. `tiebeam-cli`
//! has the commands that need a node's code.

pub mod actor;
pub mod address;
pub mod alerts;
pub mod application;
pub mod arguments;
pub mod audit;
pub mod backup;
pub mod bench;
pub mod bridge;
pub mod ca;
pub mod cache;
pub mod certificate;
pub mod chaos;
pub mod cluster;
mod cluster_health;
pub mod config;
pub mod context;
mod dependents;
pub mod deploy;
pub mod durable;
pub mod events;
pub mod exit;
pub mod global;
pub mod health;
pub mod http;
pub mod kv;
pub mod logs;
pub mod metrics;
pub mod model;
pub mod new;
pub mod output;
pub mod pipeline;
pub mod qa;
pub mod rebalance;
pub mod resource;
pub mod rights;
pub mod route;
pub mod schedule;
pub mod schema;
pub mod secret;
pub mod service;
pub mod shared_data;
mod spec_file;
pub mod status;
pub mod task;
pub mod topic;
pub mod upgrade;
pub mod version;
pub mod workflow;
