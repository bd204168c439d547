//! Detects connections that have been silent for too long, and tracks what was reported to a monitor.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tiebeam_wire::{Incarnation, Instant, NodeId};

use super::NodeEvent;
use crate::cluster::events::LiveMember;

/// When each connection was last heard from, by the serial of its [`LiveMember`].
#[derive(Debug)]
pub(super) struct SilenceDetector {
    silence_max: Duration,
    period: Duration,
    last_observed: Option<Instant>,
    last_heard: BTreeMap<u64, LastHeard>,
}

/// When the number of a connection's received datagrams last changed.
#[derive(Debug)]
struct LastHeard {
    datagrams: u64,
    at: Instant,
}

impl SilenceDetector {
    /// Creates a detector that suspects a connection after `silence_max`. It expects a call of `observe` every
    /// `period`.
    pub(super) const fn new(silence_max: Duration, period: Duration) -> Self {
        Self { silence_max, period, last_observed: None, last_heard: BTreeMap::new() }
    }

    /// Records how many datagrams each connection has received in total, and returns the suspect ones.
    pub(super) fn observe(&mut self, now: Instant, received: &BTreeMap<u64, u64>) -> BTreeSet<u64> {
        // After a pause of this node, datagrams may still wait in the socket, so that silence proves nothing.
        let was_paused = self.last_observed.is_some_and(|last_observed| now.since(last_observed) > self.period * 3);
        self.last_observed = Some(now);

        self.last_heard.retain(|serial, _| received.contains_key(serial));
        for (&serial, &datagrams) in received {
            let last_heard = self.last_heard.entry(serial).or_insert(LastHeard { datagrams, at: now });
            if was_paused || last_heard.datagrams != datagrams {
                *last_heard = LastHeard { datagrams, at: now };
            }
        }

        let silent = self.last_heard.iter().filter(|(_, last_heard)| now.since(last_heard.at) >= self.silence_max);
        silent.map(|(serial, _)| *serial).collect()
    }
}

/// The state that a monitor knows.
#[derive(Debug, Default)]
pub(super) struct ReportedNodes {
    up: BTreeMap<NodeId, (u64, Incarnation)>,
    /// Nodes that were reported as suspect.
    suspect: BTreeSet<NodeId>,
}

impl ReportedNodes {
    /// Returns the next event: first nodes that went down, then nodes that came up, then suspect and recovered ones,
    /// in order of their ids.
    pub(super) fn next_event(
        &mut self,
        live: &BTreeMap<NodeId, LiveMember>,
        suspects: &BTreeSet<u64>,
    ) -> Option<NodeEvent> {
        // A different serial means another connection, even if nobody observed the time without one.
        let is_gone = |node: &NodeId, serial: u64| live.get(node).is_none_or(|live| live.serial != serial);
        let gone = self.up.iter().find(|(node, (serial, _))| is_gone(node, *serial));
        if let Some((&node, &(_, incarnation))) = gone {
            self.up.remove(&node);
            self.suspect.remove(&node);
            return Some(NodeEvent::Down(node, incarnation));
        }

        if let Some((node, live)) = live.iter().find(|(node, _)| !self.up.contains_key(node)) {
            self.up.insert(*node, (live.serial, live.member.incarnation));
            return Some(NodeEvent::Up(live.member.clone()));
        }

        let changed =
            self.up.iter().find(|(node, (serial, _))| suspects.contains(serial) != self.suspect.contains(node));
        let (&node, &(_, incarnation)) = changed?;
        if self.suspect.remove(&node) {
            return Some(NodeEvent::Back(node, incarnation));
        }
        self.suspect.insert(node);
        Some(NodeEvent::Suspect(node, incarnation))
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::Role;

    use super::*;
    use crate::{Member, Reach};

    fn live(serial: u64, node: u64) -> (NodeId, LiveMember) {
        let member = {
            let address = "127.0.0.1:4400".parse().unwrap();
            let member = Member::new(NodeId(node), format!("node-{node}"), Role::Core, address, Incarnation(1));
            Member { live: true, reach: Reach::Connected, ..member }
        };
        (NodeId(node), LiveMember { serial, member })
    }

    fn report(reported: &mut ReportedNodes, now: &[(NodeId, LiveMember)], suspects: &[u64]) -> Vec<String> {
        let now = now.iter().cloned().collect();
        let suspects = suspects.iter().copied().collect();
        let events = std::iter::from_fn(|| reported.next_event(&now, &suspects));
        let show = |event| match event {
            NodeEvent::Up(member) => format!("up {}", member.node),
            NodeEvent::Suspect(node, _) => format!("suspect {node}"),
            NodeEvent::Back(node, _) => format!("back {node}"),
            NodeEvent::Down(node, _) => format!("down {node}"),
        };
        events.map(show).collect()
    }

    #[test]
    fn each_change_is_reported_once_and_suspicion_only_between_up_and_down() {
        let mut reported = ReportedNodes::default();
        let both = [live(1, 1), live(2, 2)];
        assert_eq!(report(&mut reported, &both, &[2]), ["up n1", "up n2", "suspect n2"]);
        assert_eq!(report(&mut reported, &both, &[2]), [""; 0]);
        assert_eq!(report(&mut reported, &both, &[1]), ["suspect n1", "back n2"]);
        assert_eq!(report(&mut reported, &both[1..], &[1]), ["down n1"]);
        // A new connection isn't suspect because the former one was.
        assert_eq!(report(&mut reported, &[live(3, 1), live(2, 2)], &[1]), ["up n1"]);
        assert_eq!(report(&mut reported, &[live(4, 1), live(2, 2)], &[]), ["down n1", "up n1"]);
    }

    /// Observes one connection at the given times in milliseconds, each with the total number of received datagrams.
    fn suspected(observations: &[(u64, u64)]) -> String {
        let mut detector = SilenceDetector::new(Duration::from_millis(1_000), Duration::from_millis(250));
        let observe = |(ms, count): &(u64, u64)| {
            let suspects = detector.observe(Instant { nanos: ms * 1_000_000 }, &BTreeMap::from([(7, *count)]));
            if suspects.is_empty() { '.' } else { '!' }
        };
        observations.iter().map(observe).collect()
    }

    #[test]
    fn silent_connection_is_suspect_until_a_datagram_arrives() {
        let observations =
            [(0, 5), (250, 5), (500, 5), (750, 5), (1_000, 5), (1_250, 5), (1_500, 6), (1_750, 6), (2_500, 6)];
        assert_eq!(suspected(&observations), "....!!..!");
    }

    /// A node that was paused would otherwise suspect all others when it resumes.
    #[test]
    fn own_pause_does_not_make_peers_suspect() {
        assert_eq!(suspected(&[(0, 5), (250, 5), (9_000, 5), (9_250, 5), (9_900, 5), (10_000, 5)]), ".....!");
    }
}
