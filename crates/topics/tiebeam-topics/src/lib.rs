//! Stores records in partitioned, replicated topics without duplicates, and runs consumers beside them.
//!
//! A topic is a number of partitions, a partition is a replicated log whose entries are Kafka record batches.
//!
//! - [`Topics`] publishes and reads by the name of a topic, from any node and from programs outside the cluster.
//! - [`producer::Producer`] sends records. Each is stored once and in order, also if connections and nodes fail.
//! - [`partition::Partition`] is the state beside a partition's log: an index of its batches, its producers, and the
//!   offsets of its consumers.
//! - [`segments`] are the files to which a replica moves its batches from the log. [`hosting`] opens, fills and repairs
//!   them.
//! - [`fetch`] reads records, from the local disk if the node has a replica, else from another node.
//! - [`consumer::ConsumerHost`] runs a supervised consumer beside the leader of each partition, and commits its state
//!   and its offset together.
//! - [`group`] shares the partitions of a topic among programs, and moves records that can't be handled to a
//!   dead-letter topic.
//! - [`queue`] leases single records to competing workers.
//! - [`transaction`] publishes to several partitions and commits offsets, all or nothing.
//! - [`delay`] keeps delayed records until they are due.
//! - [`item`] identifies the items that records stand for, through copies and restores.
//! - [`loss`] describes the records that were deleted before a reader had finished them.
//! - [`TypedTopic`] publishes and consumes values of one type.
//! - [`compaction`] deletes records that a later one with the same key replaces.
//! - [`internal`] names the cluster's own topics and groups, which programs can read but not change.
//! - [`catalog::Catalog`] is the interface to the list of topics, which the embedding node stores.
//!
//! # Invariants
//!
//! - An acknowledged record is on a majority of disks, once, at an offset that never changes.
//! - Each partition has the records of a producer in the order in which they were sent.
//! - A consumer's state results from the records before its offset, each processed once.
//!
//! # What it does not do
//!
//! No leader epochs in batches: readers get -1, unknown.
//!
//! [`partition`] describes the log and the stored formats.

pub mod batch;
pub mod catalog;
mod client;
pub mod compaction;
pub mod consumer;
pub mod delay;
mod deprecated;
pub mod fetch;
pub mod group;
pub mod hosting;
pub mod internal;
#[doc(hidden)]
pub mod item;
#[doc(hidden)]
pub mod kafka;
pub mod loss;
#[doc(hidden)]
pub mod names;
mod offset;
mod offset_ranges;
pub mod partition;
mod partitioner;
pub mod producer;
pub mod queue;
pub mod schema;
pub mod segments;
pub mod settings;
mod timestamps;
pub mod transaction;
mod typed;

#[doc(hidden)]
pub use client::PartitionRestore;
pub use client::{
    CommitError, Cursor, GroupError, GroupOffset, GroupStatus, InvalidStart, Page, PartitionStatus, PublishError,
    ReadError, ReadOptions, Start, TopicCreation, TopicStatus, TopicUpdate, Topics,
};
#[doc(hidden)]
pub use client::{HealthSource, ReplicaSet, ReplicaSets};
pub use offset::{Offset, Position};
pub use partitioner::partition_of;
#[doc(hidden)]
pub use timestamps::TimestampLimits;
#[cfg(feature = "protobuf")]
pub use typed::ProtobufFormat;
pub use typed::{JsonFormat, Publication, TypedTopic, ValueDecoder, ValueEncoder};
