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
pub use tiebeam_node::shared_data;
#[doc(inline)]
pub use tiebeam_node::wire::{ClusterVersion, GroupId, Role, UpgradeNeeded};

// Causes of errors of keys, topics and workflows.
#[doc(inline)]
pub use tiebeam_node::{log::ClientError, wire::codec::DecodeError};

pub use crate::error::cluster::Error;
