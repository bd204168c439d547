//! Chooses the nodes of a model's replicas.

use std::cmp::Reverse;

use tiebeam_api::StopCheck;
use tiebeam_api::deployment::{Memory, PlacementSpec};
use tiebeam_api::model::ModelReplicaState::{Draining, Ready};
use tiebeam_api::model::ModelSpec;
use tiebeam_models::declaration::Declaration;
use tiebeam_wire::NodeId;

use crate::control::{FailureReport, ReplicaReport, Report};
use crate::stored::has_placement_or_env;

/// How long a model must have been idle to lose its room to the second replica of another one.
const SPARE_IDLE_MS: u64 = 60_000;

pub(crate) const NO_NODE: &str = "no node that loads models is up; hint: start an edge, or set services.on_core";

/// Whether a declaration is the stored one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// It is, so other replicas of its model go.
    Serve,
    /// It may not be, so they stay.
    Try,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    /// The replicas that the model has afterwards.
    pub(crate) replicas: Vec<(NodeId, ReplicaReport)>,
    /// The nodes that start or update a replica.
    pub(crate) load: Vec<NodeId>,
    /// The replicas to unload, by their build.
    pub(crate) unload: Vec<(NodeId, String)>,
}

/// Decides which replicas of a model stay, and which nodes load or unload one.
pub(crate) fn plan(declaration: &Declaration, purpose: Purpose, reports: &[(NodeId, Report)]) -> Plan {
    let Declaration { spec, build, .. } = declaration;
    let mut plan = Plan::default();
    let all = reports.iter().flat_map(|(node, report)| report.replicas.iter().map(|replica| (*node, replica)));
    for (node, replica) in all.filter(|(_, replica)| replica.model == spec.name && replica.state != Draining) {
        if replica.build == *build {
            plan.replicas.push((node, replica.clone()));
        } else if purpose == Purpose::Serve && !replica.is_trial {
            plan.unload.push((node, replica.build.clone()));
        }
    }

    let is_drained = |node: NodeId| reports.iter().any(|(id, report)| *id == node && report.is_drained);
    let leaving: Vec<_> =
        plan.replicas.extract_if(.., |(node, _)| purpose == Purpose::Serve && is_drained(*node)).collect();
    if purpose == Purpose::Serve {
        plan.replicas.sort_by_key(|(node, replica)| (Reverse(replica.state), *node));
        let extra = plan.replicas.split_off(plan.replicas.len().min(spec.replicas as usize));
        plan.unload.extend(extra.into_iter().map(|(node, replica)| (node, replica.build)));
    }

    let needs_update =
        |replica: &ReplicaReport| purpose == Purpose::Try || replica.is_trial || replica.is_pinned != spec.pinned;
    plan.load = plan.replicas.iter().filter(|(_, replica)| needs_update(replica)).map(|(node, _)| *node).collect();

    let others = reports.iter().filter(|(node, _)| plan.replicas.iter().all(|(holder, _)| holder != node));
    let mut rooms: Vec<_> =
        others.filter_map(|(node, report)| Some((room(declaration, purpose, report).ok()?, *node))).collect();
    rooms.sort_by_key(|(room, node)| (Reverse(*room), *node));
    for (room, node) in rooms {
        let may_evict = plan.replicas.is_empty() || (spec.pinned && purpose == Purpose::Serve);
        if plan.replicas.len() < spec.replicas as usize && (may_evict || room.idle_ms >= SPARE_IDLE_MS) {
            plan.replicas.push((node, ReplicaReport { version: spec.version.clone(), ..ReplicaReport::default() }));
            plan.load.push(node);
        }
    }

    // The replica of a drained node serves until another one does.
    if plan.replicas.iter().any(|(_, replica)| replica.state == Ready) {
        plan.unload.extend(leaving.into_iter().map(|(node, replica)| (node, replica.build)));
    } else {
        plan.replicas.extend(leaving);
    }
    plan
}

/// Says why a model gets no replica.
pub(crate) fn explain(declaration: &Declaration, purpose: Purpose, reports: &[(NodeId, Report)]) -> String {
    let reason = |(_, report): &(NodeId, Report)| {
        Some(format!("{}: {}", report.node, room(declaration, purpose, report).err()?))
    };
    // The nodes that the model selects have the reasons that matter.
    let mut reports: Vec<_> = reports.iter().collect();
    reports.sort_by_key(|(_, report)| mismatch(&declaration.spec, report).is_some());
    match reports.into_iter().filter_map(reason).take(3).collect::<Vec<_>>() {
        reasons if reasons.is_empty() => NO_NODE.to_owned(),
        reasons => format!("no node can load it; {}", reasons.join("; ")),
    }
}

/// Says why `node` must not stop, if it has the only ready replica of a model that can't be loaded on demand.
pub(crate) fn stop_obstacle(declaration: &Declaration, node: NodeId, reports: &[(NodeId, Report)]) -> Option<String> {
    let model = &declaration.spec.name;
    let serves =
        |report: &Report| report.replicas.iter().any(|replica| replica.model == *model && replica.state == Ready);
    let (_, own) = reports.iter().find(|(id, report)| *id == node && serves(report))?;

    let others: Vec<_> = reports.iter().filter(|(id, _)| *id != node).cloned().collect();
    if others.iter().any(|(_, report)| serves(report)) {
        return None;
    }

    let outlook = if plan(declaration, Purpose::Serve, &others).replicas.is_empty() {
        format!("{}add a node that can load it, or accept the pause", StopCheck::NEEDS_ACTION)
    } else if !declaration.spec.pinned {
        return None;
    } else if plan(declaration, Purpose::Serve, reports).replicas.iter().any(|(id, _)| *id != node) {
        ", until another node has loaded it".to_owned()
    } else {
        format!("{}run tiebeam node drain {}", StopCheck::NEEDS_ACTION, own.node)
    };
    Some(format!("model {model} is ready only on {}{outlook}", own.node))
}

/// Says why the spec of a model excludes a node.
pub(crate) fn mismatch(spec: &ModelSpec, report: &Report) -> Option<String> {
    let Some(node) = &report.attributes else {
        return has_placement_or_env(spec).then(|| "its release knows neither placement nor env".to_owned());
    };
    let PlacementSpec { labels, zones } = &spec.placement;
    if !zones.is_empty() && !zones.contains(&node.zone) {
        return Some(format!("it isn't in the zone {}", zones.join(" or ")));
    }
    let (key, value) = labels.iter().find(|&(key, value)| node.labels.get(key) != Some(value))?;
    Some(format!("it lacks the label {key} = {value:?}"))
}

/// How a model leaves the drained nodes, even if nobody calls it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Evacuation {
    /// It needn't, or it can't.
    Stay,
    /// Another node loads it first.
    Move,
    /// These nodes unload it, and its next request loads it. Idle models would otherwise evict each other for ever.
    Unload(Vec<NodeId>),
}

pub(crate) fn evacuation(declaration: &Declaration, reports: &[(NodeId, Report)]) -> Evacuation {
    let holders = || reports.iter().filter(|(_, report)| holds(declaration, report));
    let drained: Vec<_> = holders().filter(|(_, report)| report.is_drained).map(|(node, _)| *node).collect();
    if drained.is_empty() {
        return Evacuation::Stay;
    }
    if holders().count() > drained.len() {
        return Evacuation::Move;
    }
    match reports.iter().filter_map(|(_, report)| room(declaration, Purpose::Serve, report).ok()).max() {
        None => Evacuation::Stay,
        Some(best) if declaration.spec.pinned || best.idle_ms >= SPARE_IDLE_MS => Evacuation::Move,
        Some(_) => Evacuation::Unload(drained),
    }
}

/// Says why no node can load a model, if only drained nodes or none have it.
pub(crate) fn unplaced(declaration: &Declaration, reports: &[(NodeId, Report)]) -> Option<String> {
    let is_placed = reports.iter().any(|(_, report)| {
        !report.is_drained && (holds(declaration, report) || room(declaration, Purpose::Serve, report).is_ok())
    });
    (!is_placed).then(|| explain(declaration, Purpose::Serve, reports))
}

fn holds(declaration: &Declaration, report: &Report) -> bool {
    report.replicas.iter().any(|replica| replica.build == declaration.build && replica.state != Draining)
}

/// How easily a node makes room. More is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Room {
    /// For how long the replicas that must go have been idle; the maximum if none must.
    idle_ms: u64,
    /// What is free at once. Negative if replicas wait for room already.
    free_bytes: i128,
}

/// Why a node can't load a model.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error("it is drained")]
    Drained,
    #[error("{reason}")]
    NotSelected { reason: String },
    #[error("its release ignores a model's pooling and last layers")]
    OutdatedRelease,
    #[error("{last_error}")]
    HasFailed { last_error: String },
    #[error("it has no room beside the former version, which is in use; hint: add room, or remove the model first")]
    FormerVersion,
    #[error("it needs {needed}, and models.memory_bytes is {budget}")]
    SmallBudget { needed: Memory, budget: Memory },
    #[error("it needs {needed}, and models.memory_bytes is {budget}, of which pinned models leave {left}")]
    PinnedModels { needed: Memory, budget: Memory, left: Memory },
}

/// Returns the room that the node of `report` has for a new replica, if need be by evicting those that have been idle
/// longest; or why it can't take one.
fn room(declaration: &Declaration, purpose: Purpose, report: &Report) -> Result<Room, Obstacle> {
    let Declaration { spec, build, .. } = declaration;
    if report.is_drained {
        return Err(Obstacle::Drained);
    }
    if let Some(reason) = mismatch(spec, report) {
        return Err(Obstacle::NotSelected { reason });
    }
    if declaration.uses_own_layers && report.attributes.is_none() {
        return Err(Obstacle::OutdatedRelease);
    }

    // A trial gives each node one attempt, so that it ends.
    let excludes = |failure: &&FailureReport| failure.build == *build && (failure.is_paused || purpose == Purpose::Try);
    if let Some(failure) = report.failures.iter().find(excludes) {
        return Err(Obstacle::HasFailed { last_error: failure.error.clone() });
    }

    let is_replaced =
        |replica: &ReplicaReport| purpose == Purpose::Serve && replica.model == spec.name && !replica.is_trial;
    let mut staying: Vec<_> =
        report.replicas.iter().filter(|replica| replica.state != Draining && !is_replaced(replica)).collect();
    let free_bytes =
        i128::from(report.budget_bytes) - staying.iter().map(|replica| i128::from(replica.memory_bytes)).sum::<i128>();

    let is_former = |replica: &ReplicaReport| {
        replica.model == spec.name && !replica.is_trial && (replica.is_called || replica.is_pinned)
    };
    let has_former = staying.iter().any(|replica| is_former(replica));
    staying.retain(|replica| !replica.is_pinned && !is_former(replica));
    staying.sort_by_key(|replica| replica.idle_ms);

    let draining: i128 = report
        .replicas
        .iter()
        .filter(|replica| replica.state == Draining)
        .map(|replica| i128::from(replica.memory_bytes))
        .sum();
    let mut room = Room { idle_ms: u64::MAX, free_bytes: free_bytes - draining };
    let mut bytes = free_bytes;
    while bytes < i128::from(spec.memory.bytes) {
        let Some(evicted) = staying.pop() else {
            if has_former && spec.memory.bytes <= report.budget_bytes {
                return Err(Obstacle::FormerVersion);
            }
            let budget = Memory { bytes: report.budget_bytes };
            let left = Memory { bytes: u64::try_from(bytes).unwrap_or(0) };
            return Err(if left < budget {
                Obstacle::PinnedModels { needed: spec.memory, budget, left }
            } else {
                Obstacle::SmallBudget { needed: spec.memory, budget }
            });
        };

        room.idle_ms = evicted.idle_ms;
        bytes += i128::from(evicted.memory_bytes);
    }
    Ok(room)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::control::NodeAttributes;

    fn model(replicas: u32) -> Declaration {
        let spec = json!({ "name": "m", "task": "chat", "memory": "1KiB", "replicas": replicas });
        serde_json::from_value(json!({ "build": "new", "load_ms": 0, "by": "", "at_ms": 0, "spec": spec })).unwrap()
    }

    /// Makes nodes with room for one replica. Each has a model with a build and an idle time, or none.
    fn nodes(held: &[Option<(&str, &str, u64)>]) -> Vec<(NodeId, Report)> {
        let replica = |(model, build, idle_ms): (&str, &str, u64)| {
            let model = model.to_owned();
            let build = build.to_owned();
            ReplicaReport { model, build, idle_ms, state: Ready, memory_bytes: 1024, ..ReplicaReport::default() }
        };
        let report = |held: Option<_>| Report {
            node: "edge".into(),
            budget_bytes: 1024,
            replicas: held.map(replica).into_iter().collect(),
            ..Report::default()
        };
        held.iter().zip(1..).map(|(held, id)| (NodeId(id), report(*held))).collect()
    }

    #[test]
    fn free_room_comes_first_and_then_that_of_the_longest_idle_model() {
        let busy = Some(("a", "a", 0));
        let idle = Some(("b", "b", 5_000));
        assert_eq!(plan(&model(1), Purpose::Serve, &nodes(&[busy, idle, None])).load, [NodeId(3)]);
        assert_eq!(plan(&model(1), Purpose::Serve, &nodes(&[busy, idle])).load, [NodeId(2)]);
        let mut reports = nodes(&[busy, None]);
        reports[0].1.replicas[0].state = Draining;
        assert_eq!(plan(&model(1), Purpose::Serve, &reports).load, [NodeId(2)]);
    }

    #[test]
    fn second_replica_evicts_no_model_that_is_in_use_and_one_too_many_goes() {
        let own = Some(("m", "new", 0));
        assert_eq!(plan(&model(2), Purpose::Serve, &nodes(&[own, Some(("b", "b", 5_000))])).load, []);
        assert_eq!(plan(&model(2), Purpose::Serve, &nodes(&[own, Some(("b", "b", 60_000))])).load, [NodeId(2)]);
        assert_eq!(plan(&model(1), Purpose::Serve, &nodes(&[own, own])).unload, [(NodeId(2), "new".to_owned())]);
    }

    #[test]
    fn former_version_stays_during_a_trial_and_goes_afterwards() {
        let reports = nodes(&[Some(("m", "old", 0)), Some(("m", "new", 0))]);
        assert_eq!(plan(&model(1), Purpose::Try, &reports).unload, []);
        assert_eq!(plan(&model(1), Purpose::Serve, &reports).unload, [(NodeId(1), "old".to_owned())]);
    }

    #[test]
    fn trial_evicts_no_former_version_in_use_and_tries_no_node_twice() {
        let mut reports = nodes(&[Some(("m", "old", 0)), None]);
        reports[1].1.failures.push(FailureReport { build: "new".into(), ..FailureReport::default() });
        assert_eq!(plan(&model(1), Purpose::Try, &reports).load, [NodeId(1)]);
        reports[0].1.replicas[0].is_called = true;
        assert_eq!(plan(&model(1), Purpose::Try, &reports), Plan::default());
    }

    #[test]
    fn pinned_models_and_recent_failures_exclude_a_node_and_are_named() {
        let mut reports = nodes(&[Some(("a", "a", 9_000)), None]);
        reports[0].1.replicas[0].is_pinned = true;
        let failure = FailureReport {
            model: "m".into(),
            build: "new".into(),
            error: "no file".into(),
            is_paused: true,
            is_unresolved: true,
        };
        reports[1].1.failures.push(failure);
        assert_eq!(plan(&model(1), Purpose::Serve, &reports), Plan::default());
        let reason = explain(&model(1), Purpose::Serve, &reports);
        assert!(reason.contains("of which pinned models leave") && reason.ends_with("; edge: no file"), "{reason}");
    }

    #[test]
    fn pinned_model_forbids_the_stop_of_its_node_until_a_drain_has_moved_it() {
        let own = Some(("m", "new", 0));
        let mut pinned = model(1);
        pinned.spec.pinned = true;
        let obstacle = |reports: &[(NodeId, Report)]| {
            stop_obstacle(&pinned, NodeId(1), reports).unwrap().replace("model m is ready only on edge", "")
        };
        assert_eq!(obstacle(&nodes(&[own])), "; waiting won't help: add a node that can load it, or accept the pause");
        let mut reports = nodes(&[own, None]);
        assert_eq!(stop_obstacle(&model(1), NodeId(1), &reports), None);
        assert_eq!(obstacle(&reports), "; waiting won't help: run tiebeam node drain edge");

        reports[0].1.is_drained = true;
        let Plan { load, unload, .. } = plan(&pinned, Purpose::Serve, &reports);
        assert_eq!((load, unload), (vec![NodeId(2)], vec![]));
        assert_eq!(obstacle(&reports), ", until another node has loaded it");

        reports[1].1.replicas = reports[0].1.replicas.clone();
        assert_eq!(plan(&pinned, Purpose::Serve, &reports).unload, [(NodeId(1), "new".to_owned())]);
        assert_eq!(stop_obstacle(&pinned, NodeId(1), &reports), None);
    }

    #[test]
    fn only_a_node_with_the_zone_and_the_labels_loads_a_placed_model() {
        let mut placed = model(4);
        placed.spec.placement = serde_json::from_value(json!({ "zones": ["a"], "labels": { "gpu": "yes" } })).unwrap();
        let mut reports = nodes(&[None; 4]);
        for (index, zone, gpu) in [(1, "b", "yes"), (2, "a", "no"), (3, "a", "yes")] {
            let labels = [("gpu".to_owned(), gpu.to_owned())].into();
            reports[index].1.attributes = Some(NodeAttributes { zone: zone.to_owned(), labels });
        }
        assert_eq!(plan(&placed, Purpose::Try, &reports).load, [NodeId(4)]);
        assert_eq!(unplaced(&placed, &reports), None);
        assert_eq!(
            unplaced(&placed, &reports[..3]).unwrap(),
            "no node can load it; edge: its release knows neither placement nor env; edge: it isn't in the zone a; \
             edge: it lacks the label gpu = \"yes\""
        );
    }

    #[test]
    fn node_that_would_compute_other_embeddings_gets_no_replica() {
        let layered = Declaration { uses_own_layers: true, ..model(2) };
        let mut reports = nodes(&[None; 2]);
        reports[1].1.attributes = Some(NodeAttributes::default());
        assert_eq!(plan(&layered, Purpose::Serve, &reports).load, [NodeId(2)]);
    }

    #[test]
    fn model_leaves_a_drained_node_without_evicting_one_in_use() {
        let own = Some(("m", "new", 0));
        assert_eq!(evacuation(&model(1), &nodes(&[own, None])), Evacuation::Stay);
        for (mut reports, expected) in [
            (nodes(&[own]), Evacuation::Stay),
            (nodes(&[own, None]), Evacuation::Move),
            (nodes(&[own, own]), Evacuation::Move),
            (nodes(&[own, Some(("b", "b", 5_000))]), Evacuation::Unload(vec![NodeId(1)])),
        ] {
            reports[0].1.is_drained = true;
            assert_eq!(evacuation(&model(1), &reports), expected);
        }
    }
}
