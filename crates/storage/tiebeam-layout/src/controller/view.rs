//! Tells operators what the controller does, what it waits for, and why a node can't be emptied.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tiebeam_views::{CoreLoadView, MoveView, RebalanceView};
use tiebeam_wire::NodeId;

use super::decision::Decision;
use super::leaders::has_settled;
use super::stalls::{self, RETRY_PAUSE, STALL_TIMEOUT};
use super::survey::{GroupFacts, Survey};

/// The most moves that a view lists. The rest are only counted.
const MOVES_LISTED_MAX: usize = 1_000;
/// The most sentences about waiting groups in a view, and the most topics that one sentence names.
const GROUPS_NAMED_MAX: usize = 10;

/// How long a node that is to be emptied may be down until waiting for it counts as futile.
const RETURN_TIMEOUT: Duration = Duration::from_secs(30);

/// Describes the round, for all groups or for those of `topic`.
pub(super) fn describe(survey: &Survey, decision: &Decision, topic: Option<&str>) -> RebalanceView {
    let is_shown = |group: &&GroupFacts| topic.is_none() || group.spec.topic.as_deref() == topic;
    let mut view = RebalanceView::default();
    let mut is_done = true;
    let mut list = |group: &GroupFacts, from: &[NodeId], to: &[NodeId], reason: String| {
        view.bytes_left += group.bytes() * to.iter().filter(|node| !from.contains(node)).count() as u64;
        if view.moves.len() < MOVES_LISTED_MAX {
            view.moves.push(MoveView::new(group.spec.name(), ids(from), ids(to), group.bytes(), reason));
        }
    };

    let blocked: BTreeSet<_> = decision.blocked.iter().collect();
    let mut running = 0;
    let mut planned = 0;
    let mut waits = Vec::new();
    for group in survey.groups.values().filter(is_shown) {
        let moving = decision.next.placement.assignments.get(group.spec.id).filter(|assignment| assignment.is_moving());
        let has_stalled = decision.stalls.has_stalled(group.spec.id, STALL_TIMEOUT, survey.now);
        let avoided = decision.stalls.avoided(group.spec.id);
        if let Some(moving) = moving {
            list(group, &moving.origin, &moving.nodes, if has_stalled { "stalled" } else { "under way" }.to_owned());
            running += 1;
        }

        let down = || numbers(group.nodes.iter().filter(|node| !survey.is_up(**node)));
        // The first value says whether this ends without an operator or the return of a node.
        let (is_passing, wait) = match moving {
            _ if survey.is_offline(group) => (false, format!("has no majority without node {}", down())),
            _ if group.leader.is_none() => (true, "is electing a leader".to_owned()),
            Some(_) if has_stalled => (true, describe_stall(group)),
            Some(moving) => (true, format!("is moving to nodes {}", numbers(&moving.nodes))),
            None if !avoided.is_empty() && blocked.contains(&group.spec.id) => (true, describe_avoided(&avoided)),
            None if blocked.contains(&group.spec.id) => {
                (false, "needs another core that is up and has room".to_owned())
            }
            None if !group.is_in_place() && down().is_empty() => (true, "has a replica that is catching up".to_owned()),
            None if !avoided.is_empty() && topic.is_none() => (false, describe_avoided(&avoided)),
            None => continue,
        };

        is_done &= !is_passing && topic.is_none();
        let is_stuck = has_stalled || (is_passing && !avoided.is_empty());
        waits.push(((!is_stuck, !is_passing), group, wait));
    }

    for next in &decision.planned {
        let Some(group) = survey.groups.get(&next.group).filter(is_shown) else { continue };
        list(group, &group.nodes, &next.replicas, next.reason.to_string());
        is_done &= !decision.is_due(next);
        planned += 1;
    }

    view.moves_running = running;
    view.moves_planned = planned;
    if topic.is_none() {
        is_done &= describe_cluster(survey, decision, &mut view);
    }

    waits.sort_by_key(|(rank, ..)| *rank);
    let sentences = waits.iter().map(|(_, group, wait)| format!("{} {wait}", group.spec.name()));
    view.waits_for.extend(sentences.take(GROUPS_NAMED_MAX));

    view.is_done = is_done;
    view.cores = describe_cores(survey, decision);
    view
}

fn describe_stall(group: &GroupFacts) -> String {
    match stalls::awaited(group) {
        Some(NodeId(id)) => format!(
            "has stalled: its new replica on node {id} doesn't catch up (see that node's log, its disk and \
             topics.copy_bytes_per_second)"
        ),
        None => "has stalled: its leader doesn't complete the change of members (see the leader's log)".to_owned(),
    }
}

fn describe_avoided(avoided: &[NodeId]) -> String {
    let nodes = numbers(avoided);
    let minutes = RETRY_PAUSE.as_secs() / 60;
    format!("has given up a move to node {nodes}, which didn't catch up and isn't tried again for {minutes} minutes")
}

/// Adds what concerns cores, voters and leaders to `view`. Returns whether none of it is under way.
fn describe_cluster(survey: &Survey, decision: &Decision, view: &mut RebalanceView) -> bool {
    let layout = &decision.next;
    let mut is_done = decision.due_transfers().is_empty();
    view.leader_transfers = decision.transfers.len() as u64;

    let voters = layout.intended_voters();
    if layout.voters != voters || survey.meta_voters != voters {
        view.waits_for.push(format!("the voters of meta are changing to nodes {}", numbers(&voters)));
        is_done = false;
    }

    for (NodeId(id), core) in survey.cores.iter().filter(|(node, _)| layout.cores.contains(node)) {
        if !core.is_up {
            view.waits_for.push(format!("node {id} is down"));
        } else if core.has_hung_disk() {
            view.waits_for.push(format!("node {id} gets no replicas and no leaders while its disk hangs"));
        } else if !has_settled(core) && layout.placement.is_rebalancing {
            view.waits_for.push(format!("node {id} is starting"));
            is_done = false;
        } else if core.has_stepped_down() {
            view.waits_for.push(format!("node {id} has stepped down, and gets no leaders for five minutes"));
        }
    }
    is_done
}

fn describe_cores(survey: &Survey, decision: &Decision) -> Vec<CoreLoadView> {
    let layout = &decision.next;
    let core = |node: &NodeId| {
        let facts = &survey.cores[node];
        let is_draining = layout.placement.draining.contains(node);
        let mut view = CoreLoadView::default();
        view.id = node.0;
        view.votes = layout.voters.contains(node);
        view.zone = layout.placement.zones.get(node).cloned().unwrap_or_default();
        view.state = String::from(match facts.is_up {
            _ if layout.leaving.contains(node) => "leaving",
            _ if is_draining => "draining",
            _ if layout.placement.lost.contains(node) => "lost",
            true => "up",
            false => "down",
        });
        if is_draining {
            let is_overdue = facts.duration >= RETURN_TIMEOUT;
            view.obstacle = lacks_cores(survey, *node).or_else(|| needs_return(survey, *node).filter(|_| is_overdue));
        }
        (*node, view)
    };

    let mut cores: BTreeMap<NodeId, CoreLoadView> = survey.cores.keys().map(core).collect();
    for group in survey.groups.values() {
        for node in group.nodes.iter().chain(&group.before) {
            let Some(core) = cores.get_mut(node) else { continue };
            core.replicas += 1;
            core.leaders += u64::from(group.leader.as_ref().is_some_and(|(leader, _)| leader == node));
            core.bytes += group.bytes();
        }
    }
    cores.into_values().collect()
}

/// Returns why the replicas of `node` can't move unless it returns, if it is down.
pub(super) fn needs_return(survey: &Survey, node: NodeId) -> Option<String> {
    let stuck = || survey.groups.values().filter(|group| group.is_on(node) && survey.is_offline(group));
    let first = stuck().next().filter(|_| !survey.is_up(node))?;
    let NodeId(id) = node;
    let topics: BTreeSet<&str> = stuck().filter_map(|group| group.spec.topic.as_deref()).collect();

    let Some(topic) = first.spec.topic.as_deref() else {
        return Some(format!(
            "workflows have no majority of replicas without node {id}, which is down; hint: start the cores that are \
             down, or continue without them by `tiebeam cluster recover`"
        ));
    };

    let has = if stuck().all(|group| group.nodes.len() == 1) { "the only replica" } else { "a needed replica" };
    let more = topics.len().saturating_sub(GROUPS_NAMED_MAX);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    let names = topics.into_iter().take(GROUPS_NAMED_MAX).collect::<Vec<_>>().join(", ");
    Some(format!(
        "node {id} is down and has {has} of partitions of topic {names}{more}; hint: start node {id} so that they can \
         move, or give up their records by `tiebeam topic delete {topic}` or `tiebeam cluster recover`"
    ))
}

/// Returns why the other cores can't take the replicas of `node`, even if all are up.
pub(super) fn lacks_cores(survey: &Survey, node: NodeId) -> Option<String> {
    let layout = &survey.layout;
    let others: Vec<NodeId> =
        layout.cores.difference(&layout.placement.draining).copied().filter(|n| *n != node).collect();

    survey.groups.values().filter(|group| group.nodes.contains(&node)).find_map(|GroupFacts { spec, .. }| {
        let is_allowed = |core: &&NodeId| spec.allowed.as_ref().is_none_or(|allowed| allowed.contains(*core));
        let count = others.iter().filter(is_allowed).count();
        let wanted = spec.replicas.min(layout.cores.len());
        if count >= wanted {
            return None;
        }

        let hint = match (&spec.topic, &spec.allowed) {
            (Some(_), Some(_)) => "give another core the topic's directory".to_owned(),
            (Some(topic), None) => format!("add a core, or lower them by `tiebeam topic alter {topic} --replicas`"),
            (None, _) => "add a core first, or only move its leaders by `tiebeam cluster step-down`".to_owned(),
        };
        let id = node.0;
        let name = spec.name();
        Some(format!(
            "node {id} can't be emptied: {name} has {wanted} replicas, and {count} cores are left; hint: {hint}"
        ))
    })
}

fn ids(nodes: &[NodeId]) -> Vec<u64> {
    let sorted: BTreeSet<u64> = nodes.iter().map(|node| node.0).collect();
    sorted.into_iter().collect()
}

fn numbers<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> String {
    let sorted: BTreeSet<u64> = nodes.into_iter().map(|node| node.0).collect();
    sorted.iter().map(u64::to_string).collect::<Vec<_>>().join(", ")
}
