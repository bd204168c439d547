//! Decides which node restarts next, and whether a change has succeeded or failed. It does no input or output.

use std::collections::BTreeMap;

use super::observed::PodState;
use super::pod::Pods;
use super::state::{Node, Phase, State};
use crate::resource::Upgrade;

/// A node with its pod, compared with the pod that it should have.
#[derive(Clone, Debug)]
pub(super) struct Progress {
    pub(super) node: Node,
    pub(super) pod: PodState,
    /// Whether its pod is made from an earlier template.
    pub(super) is_outdated: bool,
    /// Whether a change of the cluster's template, which isn't proven yet, affects it.
    has_cluster_change: bool,
    /// The same for its pool's template.
    has_pool_change: bool,
    /// Whether it has been ready for long enough.
    is_proven: bool,
}

/// The next step of a rolling restart.
#[derive(Debug)]
pub(super) enum Next<'a> {
    Nothing,
    /// The first node waits until the second is ready, or has restarted.
    Wait(&'a Progress, &'a Progress),
    /// This node doesn't run, so replacing its pod takes nothing away.
    Replace(&'a Progress),
    /// This node restarts if the cluster can do without it.
    Restart(&'a Progress),
}

/// Returns the progress of the nodes that the operator still changes.
pub(super) fn progress(
    state: &State,
    pods: &Pods,
    states: &BTreeMap<u64, PodState>,
    rules: &Upgrade,
    now_ms: i64,
) -> Vec<Progress> {
    let stable_cluster = state.rollout.stable.clone().map(|cluster| Pods { cluster, ..pods.clone() });
    let stable = state.pool_rollouts.iter().filter_map(|(pool, rollout)| Some((pool.clone(), rollout.stable.clone()?)));
    let stable_pools = Pods { pools: stable.collect(), ..pods.clone() };

    let of_node = |node: &Node| {
        let revision = pods.revision(state, node)?;
        let pod = states.get(&node.id).cloned().unwrap_or_default();
        let differs = |stable: &Pods| stable.revision(state, node).is_some_and(|stable| stable != revision);
        Some(Progress {
            node: node.clone(),
            is_outdated: pod.revision.as_ref().is_some_and(|running| *running != revision),
            has_cluster_change: stable_cluster.as_ref().is_some_and(differs),
            has_pool_change: differs(&stable_pools),
            is_proven: pod
                .ready_since_ms
                .is_some_and(|since| now_ms - since >= i64::from(rules.min_ready_seconds) * 1000),
            pod,
        })
    };
    state.nodes.iter().filter_map(of_node).collect()
}

/// Marks a template as failed if a node fails with it, and as stable once all its members are proven with it. Returns
/// whether one has failed.
pub(super) fn judge(state: &mut State, pods: &Pods, nodes: &[Progress], rules: &Upgrade, now_ms: i64) -> bool {
    for Progress { node, pod, has_cluster_change, has_pool_change, .. } in nodes.iter().filter(|node| !node.is_outdated)
    {
        // A new node may wait long for its data, or for room on a machine.
        let is_late = |since| node.phase == Phase::Member && now_ms - since > i64::from(rules.timeout_seconds) * 1000;
        let late = node.waits_since_ms.is_some_and(is_late).then(|| format!("after {} s, ", rules.timeout_seconds));
        let Some(when) = pod.is_failing.then(String::new).or(late) else { continue };
        let message = format!("{when}pod {} {}", node.pod_name(&pods.name), pod.trouble);
        let pool =
            node.pool.as_ref().and_then(|pool| Some((state.pool_rollouts.get_mut(pool)?, pods.pools.get(pool)?)));
        match pool {
            Some((rollout, template)) if *has_pool_change => rollout.fail(template, message),
            // The pool has never worked, so it says nothing about the cluster's template.
            Some((rollout, _)) if rollout.stable.is_none() => continue,
            _ if *has_cluster_change => state.rollout.fail(&pods.cluster, message),
            _ => continue,
        }
        return true;
    }

    let is_done = |is_affected: &dyn Fn(&Progress) -> bool| {
        let mut members = nodes.iter().filter(|node| node.node.phase == Phase::Member && is_affected(node)).peekable();
        members.peek().is_some() && members.all(|node| node.is_proven && !node.is_outdated)
    };
    for (pool, template) in &pods.pools {
        if is_done(&|node| node.node.pool.as_ref() == Some(pool)) {
            state.pool_rollouts.entry(pool.clone()).or_default().stable = Some(template.clone());
        }
    }
    if is_done(&|node| node.node.is_core() || node.has_cluster_change) {
        state.rollout.stable = Some(pods.cluster.clone());
    }
    false
}

/// Chooses the next node to restart: those that don't work, then edges, then cores, and the leader of `meta` last.
pub(super) fn next(nodes: &[Progress], leader: Option<u64>) -> Next<'_> {
    let mut due: Vec<&Progress> = nodes.iter().filter(|node| node.is_outdated || node.pod.has_lost_volume).collect();
    due.sort_by_key(|due| (due.pod.is_ready(), due.node.is_core(), Some(due.node.id) == leader, due.node.id));

    let is_idle = |pod: &PodState| !pod.is_running && !pod.is_terminating && !pod.has_lost_volume;
    if let Some(idle) = due.iter().find(|due| is_idle(&due.pod)) {
        return Next::Replace(idle);
    }

    let obstacle = |due: &Progress| {
        nodes.iter().find(|other| {
            let is_related = other.node.is_core() || other.node.pool == due.node.pool || other.has_cluster_change;
            let goes_first =
                due.node.is_core() && !other.node.is_core() && other.has_cluster_change && other.is_outdated;
            // An unready node doesn't wait for the others to be ready, since its restart may be what they wait for.
            let is_needed = other.node.phase == Phase::Member && (!other.is_proven || goes_first);
            is_related
                && (other.pod.is_terminating || (due.pod.is_ready() && is_needed && other.node.id != due.node.id))
        })
    };

    match (due.iter().find(|due| obstacle(due).is_none()), due.first()) {
        (Some(free), _) => Next::Restart(free),
        (None, Some(first)) => obstacle(first).map_or(Next::Nothing, |other| Next::Wait(first, other)),
        (None, None) => Next::Nothing,
    }
}

#[cfg(test)]
mod tests;
