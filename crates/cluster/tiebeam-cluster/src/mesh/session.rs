//! One connection between two incarnations, from the moment it was chosen until its end was reported.

use std::array;

use tiebeam_net::{Features, LANES, Lane, LaneSender, Peer, Service};
use tokio::sync::watch;

use crate::lanes::{self, REGISTRY_LANES};

/// The connection to a member, with the senders of its lanes.
pub(crate) struct Session {
    pub(crate) peer: Peer,
    /// Tells this session from earlier and later ones with the same node.
    pub(crate) serial: u64,
    /// The lanes for signals between actors; [`crate::router`] chooses among them.
    pub(crate) signal_lanes: [LaneSender; LANES as usize],
    pub(crate) gossip_lane: LaneSender,
    /// Carries datagrams to a core that is to relay them, and from such a core to an edge.
    pub(crate) relay_lane: LaneSender,
    /// Carries relayed datagrams from a core to another core.
    pub(crate) relayed_to_core_lane: LaneSender,
    pub(crate) registry_lanes: [LaneSender; REGISTRY_LANES as usize],
    /// Whether the peer supports reports about reachable nodes, forwarded messages and relayed datagrams.
    pub(crate) supports_reach: bool,
    /// Whether the peer supports probes, a change of path and reports about links.
    pub(crate) supports_paths: bool,
    pub(super) drained: watch::Sender<bool>,
}

impl Session {
    /// Creates the senders of all lanes. Nothing is sent yet.
    pub(super) fn new(peer: &Peer, serial: u64) -> Self {
        let lane = |service, index: usize| peer.lane(Lane { service, index: u8::try_from(index).unwrap_or(0) });
        Self {
            signal_lanes: array::from_fn(|index| lane(Service::ACTOR, index)),
            gossip_lane: peer.lane(lanes::GOSSIP),
            relay_lane: peer.lane(lanes::RELAY),
            relayed_to_core_lane: peer.lane(lanes::RELAYED_TO_CORE),
            registry_lanes: array::from_fn(|index| lane(Service::SHARE, index)),
            supports_reach: peer.agreed().features.contains(Features::REACH),
            supports_paths: peer.agreed().features.contains(Features::PATHS),
            peer: peer.clone(),
            serial,
            drained: watch::Sender::new(false),
        }
    }

    /// Waits until the connection has ended and all its frames were delivered.
    pub(super) async fn drained(&self) {
        // The sender lives as long as `self`.
        let _ = self.drained.subscribe().wait_for(|drained| *drained).await;
    }
}
