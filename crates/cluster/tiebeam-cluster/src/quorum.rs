//! Determines whether this node belongs to the part of a split cluster that continues: the one that reaches a majority
//! of the voters.
//!
//! - A core counts the voters to which it is connected, including itself.
//! - An edge relies on the cores to which it is connected. Each core reports to its edges whether it reaches a
//!   majority: at the start of a connection, and after each change. A report is valid while its connection lasts. So
//!   an edge whose only core is cut off learns it from that core, and an edge that loses all its cores detects it
//!   itself.
//!
//! **Timing.** A loss is detected when the connection ends, by default 3 s after the last packet. A node is cut off
//! when it has reached no majority for [`QuorumConfig::cut_off_after`] since then. It has recovered when it has
//! reached one for [`QuorumConfig::back_after`]. Shorter changes have no effect, so that a flapping connection doesn't
//! change the status. A node that has just started is [`QuorumStatus::Unknown`] until it reaches a majority for the
//! first time, which then counts at once.
//!
//! **Not a lock.** If a network split is incomplete, two nodes may both reach a majority of the voters without
//! reaching each other. What must exist only once needs consensus or a lease.
//!
//! Further reading: split brain resolver of Akka, "keep majority".

mod detector;
mod state;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tiebeam_actor::Pid;
use tiebeam_crdt::ReplicaId;
use tiebeam_registry::multicast::Multicast;
use tiebeam_wire::{NodeId, Role};
use tiebeam_world::lock;

use self::detector::QuorumDetector;
pub(crate) use self::state::QuorumState;
pub use self::state::{QuorumConfig, QuorumEvents, QuorumStatus, SplitStrategy, VotersReached};
use crate::node::Node;

/// Returns the voters that are reached at this moment.
pub(crate) fn voters_reached(node: &Node) -> VotersReached {
    if node.me.role == Role::Edge {
        let reports = lock(&node.quorum.reports);
        return VotersReached {
            reached: reports.values().flat_map(|report| report.reached.iter().copied()).collect(),
            is_majority: reports.values().any(|report| report.is_majority),
        };
    }

    let voters = node.voters.now();
    let view = node.view();
    let is_reached = |voter: &&NodeId| **voter == node.me.node || view.live.contains_key(*voter);
    let reached: BTreeSet<NodeId> = voters.nodes.iter().filter(is_reached).copied().collect();
    VotersReached { is_majority: reached.len() >= voters.majority(), reached }
}

/// Determines the quorum status, and reports to connected edges. Runs for ever.
pub(crate) async fn run(node: Arc<Node>) {
    let mut version = node.version.subscribe();
    let mut voters = node.voters.watch();
    let mut detector = QuorumDetector::new(&node.config.quorum);
    let mut sent = BTreeMap::new();
    let mut last_reach = None;

    loop {
        // Mark the versions as seen before reading the state, so that a concurrent change triggers another read.
        version.borrow_and_update();
        voters.borrow_and_update();

        let now = tiebeam_world::now();
        let reach = voters_reached(&node);
        if node.me.role == Role::Core {
            report_to_edges(&node, &reach, &mut sent);
        }

        detector.observe(now, reach.is_majority);
        publish_status(&node, detector.status(), &reach);
        if last_reach.as_ref() != Some(&reach) {
            tracing::debug!(
                reached = ?reach.reached,
                is_majority = reach.is_majority,
                status = ?detector.status(),
                "reached voters have changed"
            );
            last_reach = Some(reach);
        }

        tokio::select! {
            () = tiebeam_world::sleep_until_deadline(detector.deadline()) => {}
            () = node.quorum.report_changed.notified() => {}
            // The senders live as long as the node.
            _ = version.changed() => {}
            _ = voters.changed() => {}
        }
    }
}

/// The connection to an edge.
struct EdgeSession {
    serial: u64,
    replica: ReplicaId,
}

/// The latest report to an edge. It counts only for the session on which it was sent.
struct SentReport {
    session_serial: u64,
    voters: VotersReached,
}

/// Reports to each connected edge which voters this core reaches, once and after each change.
fn report_to_edges(node: &Node, reach: &VotersReached, sent: &mut BTreeMap<NodeId, SentReport>) {
    let edges = edge_sessions(node);
    sent.retain(|edge, report| edges.get(edge).is_some_and(|session| session.serial == report.session_serial));

    let from = Pid { node: node.me.node, incarnation: node.me.incarnation, serial: 0 };
    let reached = reach.reached.iter().copied().collect();
    let frame = Multicast::VotersReached { from, is_majority: reach.is_majority, reached };

    for (edge, session) in edges {
        if sent.get(&edge).is_some_and(|report| report.voters == *reach) {
            continue;
        }

        // If this fails the connection is ending, and its end triggers another round.
        if node.send_voters_reached(session.replica, &frame) {
            sent.insert(edge, SentReport { session_serial: session.serial, voters: reach.clone() });
        }
    }
}

fn edge_sessions(node: &Node) -> BTreeMap<NodeId, EdgeSession> {
    let sessions = node.sessions();
    let mut edges = BTreeMap::new();
    for session in sessions.values().filter(|session| session.peer.identity().role == Role::Edge) {
        let replica = ReplicaId::new(session.peer.node(), session.peer.incarnation());
        edges.insert(replica.node, EdgeSession { serial: session.serial, replica });
    }
    edges
}

/// Publishes and logs a changed status.
fn publish_status(node: &Node, status: QuorumStatus, reach: &VotersReached) {
    let changed = node.quorum.status.send_if_modified(|before| std::mem::replace(before, status) != status);
    if !changed {
        return;
    }

    node.quorum.has_majority.send_replace(status == QuorumStatus::Majority);
    let reached = reach.reached.len();
    let voters = node.voters.now().nodes.len();
    match status {
        QuorumStatus::CutOff { .. } => {
            tracing::warn!(node = %node.me.node, reached, voters, "cut off: no majority of the voters is reached");
        }
        QuorumStatus::Majority | QuorumStatus::Unknown => {
            tracing::info!(node = %node.me.node, reached, voters, "a majority of the voters is reached");
        }
    }
}
