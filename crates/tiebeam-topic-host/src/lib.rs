//! Hosts the topics of a cluster on a node.
//!
//! `tiebeam-topics` has the state machine of a partition and the clients. This crate connects them with the key store
//! and with a node's replicas:
//!
//! - The [`Catalog`] keeps the topics in the key store, and the coordinator keeps the members of consumer groups there.
//! - The [`TopicHost`] is the node's subsystem. On a core it opens and removes partitions as the catalog changes, runs
//!   consumers beside them, looks after their segments, and enforces retention and compaction.
//! - [`TopicBackup`] exports topics to backups, and restores them. [`EventBackup`] does so for those of events.
//! - [`pipelines`] has topics as sources and destinations of pipelines, and flows from topic to topic.

mod announced;
mod backup;
mod catalog;
mod compactor;
mod consumers;
mod coordinator;
mod dead_letters;
mod delays;
mod directories;
mod expected;
mod fetch_service;
mod flow_metrics;
mod hosted_partition;
mod kafka_replicas;
mod local_settings;
mod losses;
mod memory;
mod node_topics;
mod offline_partitions;
mod pace;
mod partitions;
pub mod pipelines;
mod queues;
mod retention;
mod rooms;
mod segments;
mod staged;
mod topic_groups;
mod topic_host;
mod transactions;
mod volume;

pub use backup::{EventBackup, TopicBackup};
pub use catalog::{Catalog, CreateTopicError, PARTITIONS_MAX};
pub use directories::{Directories, DirectoryError, DirectoryGuard, TopicsSection};
pub use node_topics::{NodeTopics, TopicAccess, topics_of_client};
pub use topic_host::TopicHost;
