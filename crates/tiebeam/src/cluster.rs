//! Clusters: the members, and the ways to find and call actors on them.
//!
//! [`Cluster`] is the API ([`Handle::cluster`](crate::Handle::cluster)). It has a method for each module below:
//!
//! ```no_run
//! # async fn example(cluster: tiebeam::cluster::Cluster) -> tiebeam::Result<()> {
//! use std::time::Duration;
//! use tiebeam::cluster::rpc::Function;
//!
//! const DOUBLE: Function<u64, u64> = Function::checked("double");
//!
//! for member in cluster.members() {
//!     let timeout = Duration::from_secs(1);
//!     let doubled = cluster.rpc().call(member.node, &DOUBLE, &21, timeout).await?;
//!     println!("{} says {doubled}", member.node);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! Only [`shared_data`] comes from the node: [`Handle::shared_data`](crate::Handle::shared_data).
//! The [guide] says which of them fits which task, and [another] shows shared data.
//!
#![doc = concat!("[guide]: ", env!("TIEBEAM_MANUAL"), "guides/clusters.md")]
#![doc = concat!("[another]: ", env!("TIEBEAM_MANUAL"), "guides/crdts-and-gossip.md")]

#[doc(inline)]
pub use tiebeam_node::TestCluster;
#[doc(inline)]
pub use tiebeam_node::cluster::{
    Cluster, ClusterRegistryError, Link, LinkState, Member, MemberEvent, MemberEvents, MonitorHandle, NodeEvent,
    NodeInfo, PeerIdentity, Reach, Readiness, RefusedClone, RequestError, Service, WatchError,
};
#[doc(inline)]
pub use tiebeam_node::cluster::{
    groups, inspect, leases, names, presence, pubsub, quorum, rpc, services, singletons, tasks, virtual_actors,
};
#[doc(inline)]
pub use tiebeam_node::wire::{ClusterVersion, GroupId, Role, UpgradeNeeded};

// Causes of errors of keys, topics and workflows.
#[doc(inline)]
pub use tiebeam_node::{log::ClientError, wire::codec::DecodeError};

pub use crate::error::cluster::Error;

/// Counters, sets and maps that all nodes change at once, without a leader.
///
/// A node changes its own copy in memory, also while it reaches no other node. Copies that differ are merged: an
/// addition wins over a removal that didn't know of it, and of two values under one key the later one wins. Changes
/// reach connected nodes within about 50 ms, and nodes that were disconnected within a few seconds.
///
/// Every core has a copy, stores it on its disk and includes it in backups. An edge has one once it has called
/// [`Handle::shared_data`](crate::Handle::shared_data). Use [keys](crate::kv) for values that must be unique, or that all nodes
/// must see at once.
///
/// ```
/// # fn run(shared: &tiebeam::cluster::shared_data::SharedData) -> tiebeam::Result<()> {
/// shared.counter("visits").add(1)?;
/// shared.set("online").insert("ann")?;
/// shared.map("seats").put("ann", "12A")?;
/// # Ok(())
/// # }
/// ```
pub mod shared_data {
    #[doc(inline)]
    pub use tiebeam_node::shared_data::{
        SHARED_BYTES_MAX, SHARED_ENTRIES_MAX, SHARED_ENTRY_BYTES_MAX, SharedCounter, SharedData, SharedDataChanges,
        SharedDataError, SharedMap, SharedSet,
    };
}
