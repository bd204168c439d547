//! Hosts the topics of a cluster on a node.
//!
//! `tiebeam-topics` has the state machine of a partition and the clients. This crate connects them with the key store
//! and with a node's replicas:
//!
//! - The [`Catalog`] keeps the topics in the key store, and the coordinator keeps the members of consumer groups there.
//! - The [`TopicHost`] is the node's subsystem. On a core it opens and removes partitions as the catalog changes, runs
//!   consumers beside them, looks after their segments, and enforces retention and compaction.
//! - [`operations()`] serves topics in the admin API. The feature `dashboard` adds their pages.
//! - `TopicBackup` exports topics to backups, and restores them. `EventBackup` does so for those of events.
//! - [`pipelines`] has topics as sources and destinations of pipelines, and flows from topic to topic.

#![cfg_attr(
    not(feature = "backup"),
    allow(dead_code, unused_imports, reason = "several modules have parts for backups")
)]

mod announced;
#[cfg(feature = "backup")]
mod backup;
mod backup_holds;
mod catalog;
mod checks;
mod client_transport;
mod compactor;
mod consumers;
mod coordinator;
mod dead_letters;
mod declared_settings;
mod delays;
mod directories;
mod dropped_backlog;
#[cfg(feature = "dashboard")]
pub mod elements;
mod expected;
mod fetch_service;
mod flow_metrics;
mod hosted_partition;
mod kafka_replicas;
mod local_settings;
pub mod loss_views;
mod losses;
mod memory;
mod node_topics;
mod offline_partitions;
mod operations;
mod pace;
#[cfg(feature = "dashboard")]
mod pages;
mod partition_status;
mod partitions;
pub mod pipelines;
mod queue_provider;
mod queues;
mod retention;
mod rooms;
mod seek;
mod segments;
mod staged;
mod topic_groups;
mod topic_host;
mod transactions;
mod volume;

#[cfg(feature = "backup")]
pub use backup::{EventBackup, TopicBackup};
pub use catalog::{Catalog, CreateTopicError, PARTITIONS_MAX};
pub use checks::{LAG_MAX, OfflinePartition, ReportedOffsets, redrive_or_discard};
pub use directories::{Directories, DirectoryError, DirectoryGuard, TopicsSection};
pub use dropped_backlog::DroppedBacklog;
pub use node_topics::{NodeTopics, TopicAccess, topics_of_client};
pub use operations::groups::record_position;
pub use operations::operations;
pub use operations::problems::{group_problem, read_problem, topic_problem};
pub use operations::selection::{RecordFilter, decode_records};
#[cfg(feature = "dashboard")]
pub use pages::pages;
pub use topic_host::TopicHost;
