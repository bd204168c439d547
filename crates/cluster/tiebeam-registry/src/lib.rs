//! Replicates what nodes register about their actors, and calls functions of other nodes by name.
//!
//! A [`ReplicatedRegistry`](replicated::ReplicatedRegistry) keeps the entries of all connected nodes: a replicator of
//! `tiebeam-crdt`, the entries that are visible at present, and the watchers that wait for their changes. Process
//! [`groups`], actor [`names`] and [`presence`] are such registries. [`pubsub`] and [`tasks`] find their receivers in
//! groups. [`rpc`] needs no registry.
//!
//! This crate knows no connections. The node on which a registry runs implements [`NodeContext`](context::NodeContext)
//! and hands each received frame to its registry. `tiebeam-cluster` does both, and documents what users may expect.

pub mod context;
mod counterpart;
mod deprecated;
pub mod groups;
pub mod multicast;
pub mod names;
pub mod presence;
pub mod pubsub;
pub mod replicated;
pub mod request;
pub mod rpc;
pub mod tasks;
pub mod visible_entries;
pub mod watch;
