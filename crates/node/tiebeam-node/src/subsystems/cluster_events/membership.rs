//! Records changes of the members' reachability, of the majority, and of the set of cores.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tiebeam_cluster::{Member, MemberEvent, QuorumStatus};
use tiebeam_events::Event;
use tiebeam_subsystem::{Context, Occurrence};
use tiebeam_wire::NodeId;

/// The connection to a node was lost. Each voter records it.
///
/// Gathered data: `nodes`.
const NODE_UNREACHABLE_EVENT: &str = "node.unreachable";

/// An unreachable node is connected again. Each voter records it.
///
/// Gathered data: `nodes`.
const NODE_REACHABLE_EVENT: &str = "node.reachable";

/// A node has closed its connection in a clean stop. Each voter records it.
///
/// Gathered data: `nodes`.
const NODE_LEFT_EVENT: &str = "node.left";

/// A core has left the cluster permanently. One voter records it.
///
/// Data: `nodes`.
const NODE_REMOVED_EVENT: &str = "node.removed";

/// A core begins to hold replicas. One voter records it.
///
/// Data: `nodes`.
const CORE_ADDED_EVENT: &str = "core.added";

/// The set of voters has changed. One voter records it.
///
/// Data: `nodes`: the new voters.
const VOTERS_CHANGED_EVENT: &str = "voters.changed";

/// The core reaches no majority.
///
/// Data: `reached`: the voters that it reaches; `voters`: their total number.
const QUORUM_LOST_EVENT: &str = "quorum.lost";

/// The core reaches a majority again.
///
/// Data: `duration_ms`.
const QUORUM_REGAINED_EVENT: &str = "quorum.regained";

/// The number of unreachable members that a voter remembers, in order to record their return.
const UNREACHABLE_MAX: usize = 4_096;

/// Records on a voter which members it loses and regains. Returns when the cluster is shut down.
pub(super) async fn observe_members(context: &Context) {
    let cluster = &context.cluster;
    let mut changes = context.cluster.subscribe();
    let mut names = BTreeMap::new();
    let mut unreachable = BTreeSet::new();

    while let Some(change) = changes.next().await {
        let (kind, name) = match change {
            MemberEvent::Up(Member { node, name, .. }) => {
                names.insert(node, name.clone());
                if !unreachable.remove(&node) {
                    continue;
                }
                (NODE_REACHABLE_EVENT, name)
            }
            MemberEvent::Down(node, incarnation) => {
                let name = names.remove(&node).unwrap_or_default();
                if cluster.has_left(node, incarnation) {
                    (NODE_LEFT_EVENT, name)
                } else {
                    if unreachable.len() == UNREACHABLE_MAX {
                        unreachable.pop_last();
                    }
                    unreachable.insert(node);
                    (NODE_UNREACHABLE_EVENT, name)
                }
            }
        };

        if cluster.voters().nodes.contains(&cluster.node()) {
            context.aggregator.add(Occurrence::new(kind, "nodes", &name), Value::Null);
        }
    }
}

/// Records when this node loses and regains the majority. Returns when the cluster is shut down.
pub(super) async fn observe_quorum(context: &Context) {
    let cluster = &context.cluster;
    let mut changes = context.cluster.watch_quorum_status();
    let mut lost_at = None;

    while let Some(status) = changes.next().await {
        let elapsed_ms = |since| u64::try_from(tiebeam_world::now().since(since).as_millis()).unwrap_or(u64::MAX);
        let event = match (status, lost_at) {
            (QuorumStatus::CutOff { since }, _) => {
                lost_at = Some(since);
                let members = cluster.members();
                let reached = cluster.voters_reached().reached;
                let reached: Vec<_> = reached.into_iter().map(|voter| name_of(&members, voter)).collect();
                Event::new(QUORUM_LOST_EVENT)
                    .data(&json!({ "reached": reached, "voters": cluster.voters().nodes.len() }))
            }
            (QuorumStatus::Majority, Some(since)) => {
                lost_at = None;
                Event::new(QUORUM_REGAINED_EVENT).data(&json!({ "duration_ms": elapsed_ms(since) }))
            }
            _ => continue,
        };
        context.events.record_system(event);
    }
}

/// Records added and removed cores, and changes of the voters. Never returns.
pub(super) async fn observe_layout(context: &Context) {
    let cluster = &context.cluster;
    let mut before = context.layout.changed_from(None).await;

    loop {
        // The cluster forgets the name of a node when it is removed.
        let mut members = cluster.members();
        let now = context.layout.changed_from(Some(&before)).await;
        members.extend(cluster.members());

        // Only the first voter that is up records the change, so that there is one event.
        if now.voters.iter().find(|voter| cluster.is_up(**voter)) == Some(&cluster.node()) {
            let record = |kind, nodes: BTreeSet<NodeId>| {
                let nodes: Vec<_> = nodes.into_iter().map(|node| name_of(&members, node)).collect();
                if !nodes.is_empty() {
                    context.events.record_system(Event::new(kind).data(&json!({ "nodes": nodes })));
                }
            };
            record(CORE_ADDED_EVENT, &now.cores - &before.cores);
            if now.voters != before.voters {
                record(VOTERS_CHANGED_EVENT, now.voters.clone());
            }
            record(NODE_REMOVED_EVENT, &now.removed - &before.removed);
        }

        before = now;
    }
}

pub(crate) fn name_of(members: &[Member], node: NodeId) -> String {
    let member = members.iter().find(|member| member.node == node && !member.name.is_empty());
    member.map_or_else(|| format!("node {}", node.0), |member| member.name.clone())
}
