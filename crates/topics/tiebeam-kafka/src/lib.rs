//! Lets Kafka's clients use the topics of a cluster: a listener that speaks Kafka's protocol.
//!
//! ```text
//! Kafka's client ──TCP──▶ connection ──▶ request ──▶ Topics ──▶ leader of the partition, on whichever node
//! ```
//!
//! Every node with a listener is a broker. Each broker serves all partitions, and forwards requests for those of other
//! nodes. Records keep the format in which Kafka's producers send them, and one record has one offset.
//!
//! # Contract
//!
//! - A produce request is answered when a majority of the partition's replicas has written its records to their disks,
//!   whatever `acks` says, except 0: such requests get no answer.
//! - Requests of a connection take effect and are answered in their order. Up to five produce requests overlap.
//! - Each record of a producer with `enable.idempotence` is stored once.
//! - Records of a transaction get their offsets at once. Consumers of committed records see them when it is committed,
//!   together with the offsets of its group, or never.
//! - Partitions store the offsets of groups, as for Tiebeam's own groups.
//! - A member learns of a change of its group only when that is stored, so it can go on at the next coordinator.
//! - A handler gets only those parts of a request for which its client has the rights. Refusals are in the audit log.
//! - Every length and count in a request is checked before memory is taken for it.
//! - Every request that can't be served gets an error code of Kafka's, and the log says why.
//!
//! # What it does not do
//!
//! Formats of records from before Kafka 0.11 are refused.

mod access;
mod admin;
mod api;
mod broker;
mod broker_settings;
mod brokers;
mod config;
mod connection;
mod coordinator;
mod error_code;
mod fetch;
mod forwarding;
mod frames;
mod groups;
mod internal;
mod leader_epochs;
mod metadata;
mod metrics;
mod offsets;
mod produce;
mod producers;
mod records;
mod sasl;
mod server;
mod shape;
mod staging;
#[cfg(any(test, feature = "testkit"))]
pub mod testkit;
mod tls;
mod topic_ids;
mod topic_partition;
mod transactions;
mod turns;
mod withdrawal;

#[doc(inline)]
pub use tiebeam_topics::kafka::{AssignError, Assignment, LogDir, ReplicaAdmin};

pub use self::broker_settings::add_setting_checks;
pub use self::brokers::{Advertised, InvalidAdvertised};
pub use self::config::{Access, KafkaConfig};
pub use self::connection::REQUEST_BYTES_MAX;
pub use self::groups::GroupsConfig;
#[doc(hidden)]
pub use self::groups::SETTINGS_PREFIX as GROUP_SETTINGS_PREFIX;
pub use self::server::{Bound, CONNECTIONS_MAX, ListenError, Part, Server};
pub use self::staging::staged::TOPIC as TRANSACTIONS_TOPIC;
pub use self::tls::{Tls, TlsError};
pub use self::withdrawal::Withdrawal;
