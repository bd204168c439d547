//! Each node compares its quorum status with the other nodes that it sees.
//!
//! Invariants: a node that has seen a majority of the voters for long enough reports that it is with the majority, and
//! one that has seen none for long enough doesn't. An edge without a core reaches no voter. At the end, when all nodes
//! are connected, all are with the majority; and since the network was healed, no node was cut off that saw a majority.
//!
//! This fails, for example, if a change of membership triggers no update, if a deadline is forgotten, or if the report
//! of a core outlives the connection to it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_cluster::QuorumStatus;
use tiebeam_wire::{NodeId, Role};
use tiebeam_world::lock;

use super::{FinalState, Workload};
use crate::node_context::NodeContext;

/// How long a node's status may contradict what it sees: the grace period of a second, the error of a slow clock, and
/// the time between two checks.
const GRACE_MS: u64 = 1_300;
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Checks the quorum status.
#[derive(Debug, Default)]
pub struct Quorum {
    records: Arc<Mutex<Records>>,
}

#[derive(Debug, Default)]
struct Records {
    /// The latest incarnation of each node.
    nodes: BTreeMap<NodeId, NodeContext>,
    /// How many times a node was cut off.
    cut_offs: u64,
}

impl Workload for Quorum {
    fn begin(&self, node_ctx: NodeContext) -> BoxFuture<'static, ()> {
        let records = Arc::clone(&self.records);
        lock(&records).nodes.insert(node_ctx.node(), node_ctx.clone());
        async move {
            drop(tiebeam_world::spawn("sim.quorum", watch(node_ctx, records)));
        }
        .boxed()
    }

    fn check(&self, final_state: &FinalState) {
        let records = lock(&self.records);
        final_state.env.log(NodeId(0), format!("quorum: nodes were cut off {} times", records.cut_offs));
        for (node, node_ctx) in &records.nodes {
            let status = node_ctx.cluster.quorum_status();
            if status != QuorumStatus::Majority {
                final_state.env.fail(format!(
                    "in the end the status of {node} is {status:?}, and it reaches {:?}",
                    node_ctx.cluster.voters_reached()
                ));
            }
        }
    }
}

/// Compares the node's status with what the node has seen for a while, by the node's own clock.
async fn watch(node_ctx: NodeContext, records: Arc<Mutex<Records>>) {
    let mut reached_before = node_ctx.cluster.voters_reached().is_majority;
    let mut unchanged_since = tiebeam_world::now();
    let mut status_before = node_ctx.cluster.quorum_status();

    // A core may lose its majority and regain it between two checks. The edge sees no change then, but its grace period
    // starts again.
    let grace_ms = if node_ctx.cluster.role() == Role::Edge { 4 * GRACE_MS } else { GRACE_MS };
    // Checks are counted instead of time, because a paused node neither sees nor does anything.
    let mut checks = 0;
    let checks_max = grace_ms / u64::try_from(CHECK_INTERVAL.as_millis()).unwrap_or(u64::MAX);

    let mut members = node_ctx.cluster.subscribe();
    loop {
        // A core may be lost and return between two checks, so the events of membership count too.
        let change = tiebeam_world::timeout(CHECK_INTERVAL, members.next()).await;
        match change {
            Ok(Some(_)) => {
                unchanged_since = tiebeam_world::now();
                checks = 0;
            }
            Ok(None) => return,
            Err(_) => {}
        }

        let reaches = node_ctx.cluster.voters_reached().is_majority;
        let status = node_ctx.cluster.quorum_status();
        if reaches && is_without_cores(&node_ctx) {
            node_ctx
                .env
                .fail(format!("{} reports a majority because of a core that is no longer connected", node_ctx.node()));
        }

        if reaches != reached_before {
            reached_before = reaches;
            unchanged_since = tiebeam_world::now();
            checks = 0;
        }
        checks += 1;

        if matches!(status, QuorumStatus::CutOff { .. }) && !matches!(status_before, QuorumStatus::CutOff { .. }) {
            lock(&records).cut_offs += 1;
        }
        status_before = status;

        let node = node_ctx.node();
        let for_ms = u64::try_from(tiebeam_world::now().since(unchanged_since).as_millis()).unwrap_or(0);
        if checks > checks_max && for_ms > grace_ms && reaches != (status == QuorumStatus::Majority) {
            let sees = if reaches { "a majority" } else { "no majority" };
            node_ctx.env.fail(format!("{node} has seen {sees} for {for_ms} ms, and its status is {status:?}"));
        }
    }
}

/// Returns whether the node is an edge that is connected to no core.
fn is_without_cores(node_ctx: &NodeContext) -> bool {
    let mut others =
        node_ctx.cluster.members().into_iter().filter(|member| member.node != node_ctx.node() && member.live);
    node_ctx.cluster.role() == Role::Edge && !others.any(|member| member.role == Role::Core)
}
