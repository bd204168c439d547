//! Tells a broken link from a dead node: a node that the reporter misses runs if it answers any other one.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use serde_json::json;
use tiebeam_api::problems::ClusterProblem;
use tiebeam_api::{MemberView, ProblemKind};
use tiebeam_cluster::{Cluster, Member, Reach, RequestError, Service};
use tiebeam_subsystem::Context;
use tiebeam_wire::{NodeId, Role};

use super::findings::Findings;
use super::message::Request;
use crate::subsystems::broken_link;

/// How long a missed node may take to answer. It is less than the reporter waits for the node that asks.
const PING_TIMEOUT: Duration = Duration::from_millis(1_500);

/// Returns the nodes that this one doesn't reach. The `members` lack a core that it hasn't seen since its start.
pub(super) fn missed(context: &Context, members: &[Member]) -> Vec<NodeId> {
    let layout = context.layout.layout();
    let mut nodes = &(&layout.cores | &layout.voters) | &layout.leaving;
    nodes.extend(members.iter().map(|member| member.node));
    nodes.retain(|node| !members.iter().any(|member| member.node == *node && member.live));
    nodes.into_iter().collect()
}

/// Returns those of the `missed` nodes that answer this one now. A connection alone proves nothing, because that to a
/// dead node lasts until its timeout.
pub(super) async fn reach(cluster: &Cluster, missed: &[NodeId]) -> Vec<NodeId> {
    if missed.is_empty() {
        return Vec::new();
    }

    let mut connected = cluster.members();
    connected.retain(|member| member.reach == Reach::Connected && missed.contains(&member.node));
    let ping = |member: Member| async move {
        let request = json!(Request::Ping).to_string();
        let answer = cluster.request(member.node, Service::PROBLEMS, request.into(), PING_TIMEOUT).await;
        // A node that starts, or has an older program, refuses the request.
        let has_answered = matches!(answer, Ok(_) | Err(RequestError::Failed(_) | RequestError::NoService { .. }));
        has_answered.then_some(member.node)
    };
    join_all(connected.into_iter().map(ping)).await.into_iter().flatten().collect()
}

/// The nodes that the reporter misses although they run, each with its name and role.
#[derive(Default)]
pub(super) struct RunningNodes(BTreeMap<NodeId, (String, Role)>);

impl RunningNodes {
    /// Adds the nodes that another one has `reached`. `members` are those of the reporter.
    pub(super) fn add(&mut self, reached: &[NodeId], members: &[Member]) {
        for node in reached {
            let member = members.iter().find(|member| member.node == *node);
            let unseen = || (format!("core {}", node.0), Role::Core);
            self.0.insert(*node, member.map_or_else(unseen, |member| (member.name.clone(), member.role)));
        }
    }

    /// Returns the `members` with these nodes up.
    pub(super) fn mark_up(&self, members: &[MemberView]) -> Vec<MemberView> {
        let mut members = members.to_vec();
        for member in &mut members {
            member.up |= self.0.contains_key(&NodeId(member.id));
        }
        members
    }

    /// Replaces the findings of `reporter` that call these nodes down by its broken links to them.
    pub(super) fn correct(&self, findings: &mut Findings, reporter: &str) {
        let is_running = |problem: &ClusterProblem| self.0.values().any(|(name, _)| *name == problem.object.name);
        findings.problems.retain(|(_, problem)| !(is_of(problem, ProblemKind::NodeDown) && is_running(problem)));

        let cores = self.0.values().filter(|(_, role)| *role == Role::Core);
        let cores = cores.map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ");
        if !cores.is_empty() {
            findings.problems.iter_mut().for_each(|(_, problem)| correct_remedy(problem, reporter, &cores));
        }

        for (name, _) in self.0.values() {
            tracing::debug!(node = name, "node isn't down: it answers another one");
            findings.add(broken_link(reporter, name));
        }
    }
}

/// The reporter has taken the replicas on `cores` for lost. Its advice to start them can't be followed, and a recovery
/// would give up data that is still there.
fn correct_remedy(problem: &mut ClusterProblem, reporter: &str, cores: &str) {
    if is_of(problem, ProblemKind::Offline) || is_of(problem, ProblemKind::UnderReplicated) {
        problem.remedy = format!("fix the network between {reporter} and {cores}, and start any core that is down");
    } else if is_of(problem, ProblemKind::NodeDown) && problem.remedy.contains("cluster recover") {
        "start it".clone_into(&mut problem.remedy);
    }
}

fn is_of(problem: &ClusterProblem, kind: ProblemKind) -> bool {
    problem.kind == kind.problem_type().kind
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn core_that_answers_another_node_is_behind_a_broken_link_and_needs_no_recovery() {
        let mut findings = Findings::default();
        for name in ["core-2", "core-3"] {
            findings.add(ProblemKind::NodeDown.problem_type().of(name, "", "start it, or tiebeam cluster recover"));
        }
        findings.add(ProblemKind::Offline.problem_type().of("meta", "", "start core-2, core-3"));

        let running = RunningNodes(BTreeMap::from([(NodeId(2), ("core-2".to_owned(), Role::Core))]));
        running.correct(&mut findings, "core-1");

        let problems: Vec<_> = findings.problems.into_iter().map(|(_, problem)| problem).collect();
        let listed: Vec<_> =
            problems.iter().map(|problem| format!("{} {}", problem.kind, problem.object.name)).collect();
        assert_eq!(listed, ["node_down core-3", "offline meta", "link_broken core-1/core-2"]);
        assert_eq!(problems[0].remedy, "start it");
        assert_eq!(problems[1].remedy, "fix the network between core-1 and core-2, and start any core that is down");
    }
}
