//! Chooses the nodes of a model's replicas.

use std::cmp::Reverse;

use tiebeam_api::deployment::Memory;
use tiebeam_api::model::ModelReplicaState::Draining;
use tiebeam_models::declaration::Declaration;
use tiebeam_wire::NodeId;

use crate::control::{FailureReport, ReplicaReport, Report};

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

pub(crate) fn plan(declaration: &Declaration, purpose: Purpose, reports: &[(NodeId, Report)]) -> Plan {
    let (Declaration { spec, build, .. }, mut plan) = (declaration, Plan::default());
    let all = reports.iter().flat_map(|(node, report)| report.replicas.iter().map(|replica| (*node, replica)));
    for (node, replica) in all.filter(|(_, of)| of.model == spec.name && of.state != Draining) {
        if replica.build == *build {
            plan.replicas.push((node, replica.clone()));
        } else if purpose == Purpose::Serve && !replica.is_trial {
            plan.unload.push((node, replica.build.clone()));
        }
    }
    if purpose == Purpose::Serve {
        plan.replicas.sort_by_key(|(node, replica)| (Reverse(replica.state), *node));
        let extra = plan.replicas.split_off(plan.replicas.len().min(spec.replicas as usize));
        plan.unload.extend(extra.into_iter().map(|(node, replica)| (node, replica.build)));
    }
    let needs_update = |of: &ReplicaReport| purpose == Purpose::Try || of.is_trial || of.is_pinned != spec.pinned;
    plan.load = plan.replicas.iter().filter(|(_, replica)| needs_update(replica)).map(|(node, _)| *node).collect();

    let others = reports.iter().filter(|(node, _)| plan.replicas.iter().all(|(holder, _)| holder != node));
    let mut rooms: Vec<_> =
        others.filter_map(|(node, of)| Some((room(declaration, purpose, of).ok()?, *node))).collect();
    rooms.sort_by_key(|(room, node)| (Reverse(*room), *node));
    for (room, node) in rooms {
        let may_evict = plan.replicas.is_empty() || (spec.pinned && purpose == Purpose::Serve);
        if plan.replicas.len() < spec.replicas as usize && (may_evict || room.idle_ms >= SPARE_IDLE_MS) {
            plan.replicas.push((node, ReplicaReport { version: spec.version.clone(), ..ReplicaReport::default() }));
            plan.load.push(node);
        }
    }
    plan
}

/// Says why a model gets no replica.
pub(crate) fn explain(declaration: &Declaration, purpose: Purpose, reports: &[(NodeId, Report)]) -> String {
    let reason = |(_, of): &(NodeId, Report)| Some(format!("{}: {}", of.node, room(declaration, purpose, of).err()?));
    match reports.iter().filter_map(reason).take(3).collect::<Vec<_>>() {
        reasons if reasons.is_empty() => NO_NODE.to_owned(),
        reasons => format!("no node can load it; {}", reasons.join("; ")),
    }
}

/// How easily a node makes room. More is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Room {
    /// For how long the replicas that must go have been idle; the maximum if none must.
    idle_ms: u64,
    /// What is free at once. Negative if replicas wait for room already.
    free_bytes: i128,
}

fn room(declaration: &Declaration, purpose: Purpose, report: &Report) -> Result<Room, String> {
    let Declaration { spec, build, .. } = declaration;
    // A trial gives each node one attempt, so that it ends.
    let excludes = |of: &&FailureReport| of.build == *build && (of.is_paused || purpose == Purpose::Try);
    if let Some(failure) = report.failures.iter().find(excludes) {
        return Err(failure.error.clone());
    }
    let is_replaced = |of: &ReplicaReport| purpose == Purpose::Serve && of.model == spec.name && !of.is_trial;
    let mut staying: Vec<_> = report.replicas.iter().filter(|of| of.state != Draining && !is_replaced(of)).collect();
    let free_bytes =
        i128::from(report.budget_bytes) - staying.iter().map(|of| i128::from(of.memory_bytes)).sum::<i128>();
    let is_former = |of: &ReplicaReport| of.model == spec.name && !of.is_trial && (of.is_called || of.is_pinned);
    let has_former = staying.iter().any(|replica| is_former(replica));
    staying.retain(|replica| !replica.is_pinned && !is_former(replica));
    staying.sort_by_key(|replica| replica.idle_ms);
    let draining: i128 =
        report.replicas.iter().filter(|of| of.state == Draining).map(|of| i128::from(of.memory_bytes)).sum();
    let (mut room, mut bytes) = (Room { idle_ms: u64::MAX, free_bytes: free_bytes - draining }, free_bytes);
    while bytes < i128::from(spec.memory.bytes) {
        let Some(evicted) = staying.pop() else {
            if has_former && spec.memory.bytes <= report.budget_bytes {
                let hint = "add room, or remove the model first";
                return Err(format!("it has no room beside the former version, which is in use; hint: {hint}"));
            }
            let (budget, left) = (Memory { bytes: report.budget_bytes }, u64::try_from(bytes).unwrap_or(0));
            let pinned = if left < budget.bytes {
                format!(", of which pinned models leave {}", Memory { bytes: left })
            } else {
                String::new()
            };
            return Err(format!("it needs {}, and models.memory_bytes is {budget}{pinned}", spec.memory));
        };
        (room.idle_ms, bytes) = (evicted.idle_ms, bytes + i128::from(evicted.memory_bytes));
    }
    Ok(room)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tiebeam_api::model::ModelReplicaState::Ready;

    use super::*;

    fn model(replicas: u32) -> Declaration {
        let spec = json!({ "name": "m", "task": "chat", "memory": "1KiB", "replicas": replicas });
        serde_json::from_value(json!({ "build": "new", "load_ms": 0, "by": "", "at_ms": 0, "spec": spec })).unwrap()
    }

    /// Makes nodes with room for one replica. Each has a model with a build and an idle time, or none.
    fn nodes(held: &[Option<(&str, &str, u64)>]) -> Vec<(NodeId, Report)> {
        let replica = |(model, build, idle_ms): (&str, &str, u64)| {
            let (model, build) = (model.to_owned(), build.to_owned());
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
        let (busy, idle) = (Some(("a", "a", 0)), Some(("b", "b", 5_000)));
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
}
