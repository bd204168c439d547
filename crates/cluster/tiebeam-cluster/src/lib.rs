//! Connects nodes: membership, requests between nodes, and actors across nodes.
//!
//! - [`Cluster::start`] listens, dials, and keeps one connection to every other node. An edge connects to cores only,
//!   and to another edge when one of them sends the other something ([`EdgeTopology`]).
//! - [`Cluster::members`] and [`Cluster::subscribe`] report the members. Gossip finds nodes. A node is live while it
//!   is connected, or, between two edges, while a core reports a connection to it.
//! - A connection whose path fails continues through a core. [`Cluster::links`] reports which nodes reach which.
//! - [`Cluster::request`] and [`Cluster::serve`] carry requests and responses. Each [`Service`] admits certain roles
//!   only.
//! - Signals between two actors on different nodes use one of sixteen lanes of the connection, selected by sender and
//!   receiver.
//! - Eventually consistent registries replicate process [`groups`], actor [`names`], [`presence`] and [`services`]
//!   among connected nodes, by replicators of `tiebeam-crdt`. They and [`pubsub`] use nine lanes of
//!   [`Service::SHARE`]. Cores forward them between edges.
//! - Nodes call each other's functions by [`rpc`] and run supervised [`tasks`] for each other. [`inspect`] shows and
//!   controls their actors.
//! - [`leases`] are granted by a majority of the [`Voters`]. [`virtual_actors`] and [`singletons`] use them to run
//!   each actor only once.
//!
//! Guarantees: There is at most one connection to an incarnation of a node. Its end is reported once, first to links
//! and monitors, then to subscribers, unless cores report that the node is still reachable. Nothing from a connection
//! is delivered after its end, and nothing is sent again on the next one. A killed peer is detected within half a
//! second of the next packet to it if its machine reports the closed port, and an edge behind a NAT a second later;
//! otherwise after the idle timeout, 3 s by default, or after three QUIC probe timeouts if the network is so slow that
//! these take longer (RFC 9000, 10.1). A peer that restarts at its old address is detected at once.
//!
//! Invariants: A session is in the map from before its first stream is served until after its last frame was
//! delivered. Sessions with the same node never overlap. Of two incarnations of a node, the earlier is reported down
//! before the later is reported up.
//!
//! Except for leases, nothing here needs agreement. Two nodes may see different members for a while, and a name may
//! have two holders until their nodes connect. No state survives the end of all nodes.
//!
//! Further reading: the protocol in [`tiebeam_net`]; "Scuttlebutt reconciliation" (van Renesse et al., 2008) for
//! gossip.
#![doc = include_str!("registries.md")]

mod advertise;
mod background;
mod cluster;
mod config;
mod confinement;
mod context;
mod departures;
mod deprecated;
mod exclusion;
mod first_epochs;
mod gossip;
mod lanes;
mod links;
mod member;
mod mesh;
mod metrics;
mod monitor;
mod node;
mod node_info;
mod peer_types;
pub mod probe;
mod reach;
mod registries;
mod removal;
mod request;
mod request_placement;
mod router;
mod seed;
#[cfg(feature = "testkit")]
pub mod testkit;
mod traced;

pub mod groups;
pub mod inspect;
pub mod leases;
pub mod names;
pub mod presence;
pub mod pubsub;
pub mod quorum;
pub mod rpc;
pub mod services;
pub mod singletons;
pub mod tasks;
pub mod virtual_actors;

#[doc(hidden)]
pub use cluster::confined::{CheckedRequestError, ConfinedEdges};
#[doc(hidden)]
pub use cluster::frames::place_requests;
#[doc(hidden)]
pub use cluster::tiers::{nodes_with_other_partitions, workflow_partitions};
pub use cluster::{Cluster, MemberEvents, StartError};
pub use config::{Config, EdgeTopology};
#[doc(hidden)]
pub use confinement::AssignedWork;
#[doc(hidden)]
pub use exclusion::{Exclusion, Exclusions};
pub use groups::{Group, Groups};
pub use inspect::Inspect;
pub use leases::{Fence, Lease, Leases};
pub use links::{Link, LinkState};
pub use member::{Member, MemberEvent, Reach, RefusedClone};
pub use monitor::{NODE_MONITORS_MAX, NodeEvent};
pub use names::Names;
pub use node_info::{
    LOAD_PERCENT_MAX, NOT_READY_REASON_BYTES_MAX, NodeInfo, Readiness, VERSION_BYTES_MAX, ZONE_BYTES_MAX,
};
pub use presence::Presence;
pub use pubsub::PubSub;
pub use quorum::{QuorumConfig, QuorumEvents, QuorumStatus, VotersReached};
#[doc(hidden)]
pub use request_placement::RequestPlacer;
pub use rpc::Rpc;
pub use seed::{NODE_PORT, ParseSeedError, SEED_ADDRESSES_MAX, SEED_FILE_BYTES_MAX, Seed};
pub use services::Services;
pub use singletons::Singletons;
pub use tasks::RemoteTasks;
pub use tiebeam_net::Service;
#[doc(hidden)]
pub use tiebeam_net::Tier;
pub use tiebeam_placement::voters::Voters;
pub use tiebeam_registry::replicated::ClusterRegistryError;
pub use tiebeam_registry::request::{PeerIdentity, RequestError, RequestHandler};
pub use tiebeam_registry::watch::{MonitorHandle, WatchError};
pub use virtual_actors::VirtualActors;

#[doc(hidden)]
pub use deprecated::root::*;
#[doc(hidden)]
pub use deprecated::standing;
