//! Remembers which nodes offer code and which have just ceased to, so that a restart can be told from a lasting lack.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_actor::Pid;
use tiebeam_cluster::groups::GroupEvent;
use tiebeam_cluster::{Cluster, Readiness, WatchError};
use tiebeam_wire::{Instant, NodeId};
use tiebeam_world::{lock, now};

use crate::dispatcher::HOSTS_SCOPE;

/// How long code may be missing without a report, after a host has left or this node has started.
const RESTART_TIME_MAX: Duration = Duration::from_secs(20);

/// How long a host that has left is expected back.
const ABSENCE_MAX: Duration = Duration::from_secs(5 * 60);

/// The hosts of each workflow, or of each kind of durable actors, as this node has seen them. Cheap to clone.
#[derive(Clone, Debug)]
pub struct CodeHosts {
    cluster: Cluster,
    scope: &'static str,
    started: Instant,
    offers: Arc<Mutex<BTreeMap<String, Offer>>>,
}

/// The hosts of one piece of code.
#[derive(Debug, Default)]
struct Offer {
    hosts: BTreeSet<Pid>,
    /// The node that has left last, unless a host has joined since.
    departure: Option<(NodeId, Instant)>,
}

impl CodeHosts {
    /// Makes the view of the process groups in `scope`. It is current while [`CodeHosts::follow`] runs.
    #[must_use]
    pub fn new(cluster: Cluster, scope: &'static str) -> Self {
        Self { cluster, scope, started: now(), offers: Arc::default() }
    }

    /// Makes the view of the hosts of workflows.
    #[must_use]
    pub fn of_workflows(cluster: Cluster) -> Self {
        Self::new(cluster, HOSTS_SCOPE)
    }

    /// Follows the hosts until it is dropped.
    ///
    /// # Errors
    /// [`WatchError`] if the groups can't be watched.
    pub async fn follow(self) -> Result<(), WatchError> {
        let mut events = self.cluster.groups().scope(self.scope).events()?;
        // The events begin with a join of each present host.
        lock(&self.offers).clear();
        while let Some(event) = events.next().await {
            let mut offers = lock(&self.offers);
            offers.retain(|_, offer| !offer.hosts.is_empty() || offer.left_within(ABSENCE_MAX, now()).is_some());
            match event {
                GroupEvent::Joined { group, member, .. } => offers.entry(group).or_default().join(member),
                GroupEvent::Left { group, member, .. } => offers.entry(group).or_default().leave(member, now()),
            }
        }
        // This node has left the cluster, so a restart would end at once.
        std::future::pending().await
    }

    /// Returns whether a restart may explain that the code `name` is missing.
    #[must_use]
    pub fn may_be_restarting(&self, name: &str) -> bool {
        let has_just_left = |offer: &Offer| offer.left_within(RESTART_TIME_MAX, now()).is_some();
        now().since(self.started) < RESTART_TIME_MAX || lock(&self.offers).get(name).is_some_and(has_just_left)
    }

    /// Returns the code that only `node` has while another host is expected back, each with the name of that host.
    #[must_use]
    pub fn left_to(&self, node: NodeId) -> Vec<(String, String)> {
        let mut absent = self.cluster.members();
        // A node that is ready without the code has given it up.
        absent.retain(|member| !member.live || member.info.readiness != Readiness::Ready);
        let mut found = Vec::new();
        for (name, offer) in lock(&self.offers).iter() {
            let Some(peer) = offer.awaited_by(node, now()) else { continue };
            if let Some(member) = absent.iter().find(|member| member.node == peer) {
                found.push((name.clone(), member.name.clone()));
            } else if self.cluster.has_departed(peer) {
                // A slow restart takes longer than an edge remains a member.
                found.push((name.clone(), format!("edge {}", peer.0)));
            }
        }
        found
    }
}

impl Offer {
    fn join(&mut self, host: Pid) {
        self.hosts.insert(host);
        self.departure = None;
    }

    fn leave(&mut self, host: Pid, now: Instant) {
        self.hosts.remove(&host);
        self.departure = Some((host.node, now));
    }

    fn left_within(&self, period: Duration, now: Instant) -> Option<NodeId> {
        let (node, left_at) = self.departure?;
        (now.since(left_at) < period).then_some(node)
    }

    /// Returns the peer that should be back before `node` stops.
    fn awaited_by(&self, node: NodeId, now: Instant) -> Option<NodeId> {
        let is_last = !self.hosts.is_empty() && self.hosts.iter().all(|host| host.node == node);
        self.left_within(ABSENCE_MAX, now).filter(|peer| is_last && *peer != node)
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::Incarnation;

    use super::*;

    fn host(node: u64) -> Pid {
        Pid { node: NodeId(node), incarnation: Incarnation(1), serial: 1 }
    }

    #[tokio::test(start_paused = true)]
    async fn last_host_waits_for_its_peer_but_not_for_ever() {
        let mut offer = Offer::default();
        offer.join(host(1));
        assert_eq!(offer.awaited_by(NodeId(1), now()), None, "it has never had a peer");
        offer.join(host(2));
        offer.leave(host(2), now());
        assert_eq!(offer.awaited_by(NodeId(1), now()), Some(NodeId(2)));
        assert_eq!(offer.awaited_by(NodeId(3), now()), None);
        assert_eq!(offer.awaited_by(NodeId(1), now() + ABSENCE_MAX), None);
        offer.join(host(3));
        assert_eq!(offer.awaited_by(NodeId(1), now()), None);
    }
}
