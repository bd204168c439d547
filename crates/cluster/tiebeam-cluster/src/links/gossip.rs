//! Spreads the reports about paths: each node sends its own to its peers, and cores pass on those of others.

use std::collections::BTreeMap;
use std::sync::Arc;

use tiebeam_registry::request::PeerIdentity;
use tiebeam_wire::{Role, codec};
use tiebeam_world::lock;

use super::reports::{REPORT_VERSION, Report};
use crate::lanes;
use crate::mesh::session::Session;
use crate::node::Node;

/// Sends each peer the reports that it hasn't got from this node. Runs for ever, and sleeps while nothing changes.
pub(crate) async fn run(node: Arc<Node>) {
    let mut own = Report {
        node: node.me.node,
        incarnation: node.me.incarnation,
        number: 0,
        is_relay_off: false,
        faults: BTreeMap::new(),
    };
    let is_relay_off = node.me.role == Role::Core && !node.config.relay;
    // For each session's serial, the serial of the latest report that it has got.
    let mut sent_by_session: BTreeMap<u64, u64> = BTreeMap::new();

    loop {
        node.links.gossip_due.notified().await;

        let current = Report { is_relay_off, faults: lock(&node.links.faults).clone(), ..own };
        if current != own {
            own = Report { number: own.number + 1, ..current };
            store(&node, own.clone());
        }

        let sessions: Vec<_> = node.sessions().values().filter(|session| session.supports_paths).cloned().collect();
        let sent_before = std::mem::take(&mut sent_by_session);
        for session in sessions {
            let sent = sent_before.get(&session.serial).copied().unwrap_or(0);
            sent_by_session.insert(session.serial, send_since(&node, &session, sent));
        }

        // Many paths fail at once, and one report then covers them.
        tiebeam_world::sleep(node.config.gossip_interval).await;
    }
}

/// Sends the reports that have arrived after `serial`. Returns the serial that the peer has reached with them.
fn send_since(node: &Node, session: &Session, serial: u64) -> u64 {
    let reports = lock(&node.links.reports);
    for report in reports.since(serial).filter(|report| may_send(&node.identity, report)) {
        // If this fails the connection is ending, and the next one gets all reports.
        let _ = session.peer.lane(lanes::LINKS).send(codec::encode(REPORT_VERSION, report).into());
    }
    reports.serial()
}

/// Handles a report that a peer has sent.
pub(crate) fn receive(node: &Node, peer: &PeerIdentity, frame: &[u8]) {
    match codec::decode::<Report>(REPORT_VERSION, frame) {
        Ok(report) if may_send(peer, &report) && report.faults.len() <= node.config.members_max => store(node, report),
        Ok(report) => {
            tracing::debug!(
                peer = %peer.node,
                reporter = %report.node,
                faults = report.faults.len(),
                "report about links dropped: it has too many faults, or the peer may not pass it on"
            )
        }
        Err(error) => tracing::debug!(peer = %peer.node, %error, "report about links is invalid, dropped"),
    }
}

fn store(node: &Node, report: Report) {
    // Twice the members, because nodes that are gone have left reports too.
    if lock(&node.links.reports).insert(report, node.config.members_max.saturating_mul(2)) {
        node.links.gossip_due.notify_one();
    }
}

/// Returns whether `sender` may send a report: a core passes on all of them, an edge sends only its own.
fn may_send(sender: &PeerIdentity, report: &Report) -> bool {
    sender.role == Role::Core || (report.node, report.incarnation) == (sender.node, sender.incarnation)
}
