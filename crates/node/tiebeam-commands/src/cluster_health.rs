//! Prints the health of groups and partitions: `cluster status`, `cluster can-stop` and `topic describe`.

use std::collections::BTreeMap;
use std::io::{IsTerminal as _, Write};
use std::time::Duration;

use anyhow::{Result, bail};
use serde::Serialize;
use tiebeam_admin_client::ErrorKind;
use tiebeam_api::operations::{CanStopNode, GetCluster, GetClusterHealth, GetTopic, ListProblems};
use tiebeam_api::{
    ClusterHealth, GroupHealth, GroupStatus, ProblemKind, ReplicaHealth, ReplicaState, StopCheck, TopicPartitionView,
};

use crate::http::{self, Node};
use crate::output::{Output, printable, show, stdout, warn};

/// How often `can-stop --wait` asks.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long `can-stop --wait` goes on when all obstacles need an operator. A node that is just starting may end them.
const NEEDS_ACTION_TIMEOUT: Duration = Duration::from_secs(15);

/// How long `status` waits for the list of problems.
const PROBLEMS_TIMEOUT: Duration = Duration::from_secs(5);

/// What to do if Raft groups need a node.
const STOP_HINT: &str = "tiebeam cluster status shows their replicas; start those that are down, and wait with --wait \
                         for those that catch up; a group needs three replicas to survive a stop";

/// A row of a table, with the health of its group.
#[derive(Serialize)]
struct Row<'a, T> {
    #[serde(flatten)]
    view: T,
    conditions: &'a [ProblemKind],
    replica_states: &'a [ReplicaHealth],
    #[serde(skip)]
    summary: String,
}

impl<'a, T> Row<'a, T> {
    fn new(view: T, health: Option<&'a GroupHealth>) -> Self {
        Self {
            view,
            conditions: health.map(|health| &*health.conditions).unwrap_or_default(),
            replica_states: health.map(|health| &*health.replicas).unwrap_or_default(),
            summary: health.map_or_else(|| "unknown".to_owned(), GroupHealth::summary),
        }
    }

    /// Returns the replicas that aren't in sync, as `2 catching up, 3 down`.
    fn out_of_sync(&self) -> String {
        let replicas = self.replica_states.iter().filter(|replica| replica.state != ReplicaState::InSync);
        replicas.map(|replica| format!("{} {}", replica.node, replica.state)).collect::<Vec<_>>().join(", ")
    }
}

impl Node {
    pub(crate) fn cluster_health(&self) -> Result<ClusterHealth> {
        match self.send(GetClusterHealth::new()) {
            // Nodes of the previous release don't have this route.
            Err(error) if !http::is_not_reachable(&error) => {
                Ok(ClusterHealth::assess(&self.send(GetCluster::new())?, &[]))
            }
            result => result,
        }
    }

    pub(crate) fn show_groups(&self, output: Output) -> Result<()> {
        let view = self.send(GetCluster::new())?;
        let health = self.cluster_health()?;
        let reported: BTreeMap<_, _> = view.groups().into_iter().map(|group| (group.group, group)).collect();
        let replicas = view.members.iter().flat_map(|member| &member.status).flat_map(|status| &status.groups);
        let stopped: BTreeMap<_, _> =
            replicas.filter_map(|replica| Some((replica.group, replica.stopped.clone()?))).collect();

        let mut rows = Vec::with_capacity(health.groups.len());
        for group in &health.groups {
            let nodes = |has: fn(&ReplicaHealth) -> bool| -> Vec<u64> {
                group.replicas.iter().filter(|replica| has(replica)).map(|replica| replica.node).collect()
            };
            let (term, applied, rests) = reported
                .get(&group.group)
                .map(|status| (status.term, status.applied, status.rests))
                .unwrap_or_default();
            let status = GroupStatus {
                group: group.group,
                name: group.name.clone(),
                members: nodes(|replica| replica.votes),
                holders: nodes(|replica| replica.stays),
                term,
                leader: group.leader,
                applied,
                stopped: stopped.get(&group.group).cloned(),
                rests,
            };
            rows.push(Row::new(status, Some(group)));
        }

        for problem in &health.problems {
            // The table has no row for a node, and standard output may be JSON.
            if matches!(problem.kind, ProblemKind::Overloaded | ProblemKind::ResourceLow | ProblemKind::DiskAlmostFull)
            {
                writeln!(std::io::stderr(), "warning: {}", printable(&problem.what))?;
            }
        }
        // Scripts poll this command, and must not wait for all checks each time.
        if std::io::stderr().is_terminal() && health.groups.iter().all(|group| group.conditions.is_empty()) {
            self.warn_of_other_problems();
        }

        let head = ["group", "holds", "voters", "leader", "term", "entries", "stopped", "health", "out of sync"];
        show(output, &head, &rows, |row| {
            let group = &row.view;
            let to = group.moves_to().map_or_else(String::new, |holders| format!(" -> {}", ids(holders)));
            [
                group.group.to_string(),
                group.name.clone(),
                ids(&group.members) + &to,
                group.leader.map_or_else(|| "none".to_owned(), |leader| leader.to_string()),
                group.term.to_string(),
                group.applied.to_string(),
                group.stopped.clone().unwrap_or_default(),
                row.summary.clone(),
                row.out_of_sync(),
            ]
        })
    }

    /// Keeps a table of healthy groups from being read as a healthy cluster.
    fn warn_of_other_problems(&self) {
        match self.clone().timeout(PROBLEMS_TIMEOUT).try_send(ListProblems::new()) {
            Ok(list) if list.problems.is_empty() => {}
            Ok(_) => warn("the cluster has problems that this table doesn't show; hint: tiebeam qa"),
            // Nodes of an earlier release have no list.
            Err((ErrorKind::NotFound, _)) => {}
            Err(_) => warn("the cluster may have problems that this table doesn't show; hint: tiebeam qa"),
        }
    }

    pub(crate) fn describe_topic(&self, topic: &str, output: Output) -> Result<()> {
        let details = self.send(GetTopic::new(topic))?;
        let health = self.cluster_health()?;
        let groups: BTreeMap<_, _> = health.partitions_of(topic).map(|group| (group.partition, group)).collect();
        let row = |view: TopicPartitionView| {
            let group = groups.get(&Some(view.partition)).copied();
            Row::new(view, group)
        };
        let rows: Vec<_> = details.partitions.into_iter().map(row).collect();

        let head = [
            "partition",
            "leader",
            "replicas",
            "start offset",
            "end offset",
            "bytes",
            "error",
            "health",
            "out of sync",
        ];

        show(output, &head, &rows, |row| {
            let number = |number: Option<u64>| number.map_or_else(|| "unknown".to_owned(), |n| n.to_string());
            let view = &row.view;
            let is_offline = view.leader.is_none() && row.conditions.contains(&ProblemKind::Offline);
            [
                view.partition.to_string(),
                if is_offline { "none".to_owned() } else { number(view.leader) },
                ids(&view.replicas),
                number(view.start_offset),
                number(view.end_offset),
                number(view.bytes),
                view.error.clone(),
                row.summary.clone(),
                row.out_of_sync(),
            ]
        })
    }

    /// Fails unless `node` can be stopped.
    pub(crate) fn can_stop(&self, node: &str, output: Output) -> Result<()> {
        print_verdict(node, &self.send(CanStopNode::new(node))?, output)
    }

    /// Waits until `node` can be stopped, and says what it waits for.
    pub(crate) fn wait_until_can_stop(&self, node: &str, output: Output) -> Result<()> {
        let mut before = String::new();
        let mut needs_action_since = tiebeam_world::now();
        loop {
            let check = self.send(CanStopNode::new(node))?;
            let now = tiebeam_world::now();
            if !check.needs_action() {
                needs_action_since = now;
            }

            if check.can_stop || now.since(needs_action_since) >= NEEDS_ACTION_TIMEOUT {
                return print_verdict(node, &check, output);
            }

            let reasons = reasons(&check, &format!("node {}", check.node));
            if reasons != before {
                writeln!(std::io::stderr(), "waiting: {}", printable(&reasons))?;
                before = reasons;
            }
            #[expect(clippy::disallowed_methods, reason = "a command is a plain thread, outside every runtime")]
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

fn print_verdict(node: &str, check: &StopCheck, output: Output) -> Result<()> {
    match output {
        Output::Json => writeln!(stdout(), "{}", serde_json::to_string(check)?)?,
        Output::Table if check.can_stop => writeln!(stdout(), "node {} can be stopped", printable(node))?,
        Output::Table => {}
    }
    if !check.can_stop {
        bail!("node {node} can't be stopped: {}", reasons(check, "it"));
    }
    Ok(())
}

/// Says all that forbids the stop. The text refers to the node as `subject`.
fn reasons(check: &StopCheck, subject: &str) -> String {
    let mut reasons = check.obstacles.clone();
    if check.offline_count > 0 {
        reasons.push(format!("without {subject} {}; hint: {STOP_HINT}", offline(check)));
    }
    reasons.join("; ")
}

fn offline(check: &StopCheck) -> String {
    let more = match check.offline_count.saturating_sub(check.offline.len()) {
        0 => String::new(),
        more => format!(" and {more} more groups"),
    };
    format!("{}{more} would be offline", check.offline.join(", "))
}

fn ids(nodes: &[u64]) -> String {
    nodes.iter().map(u64::to_string).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_names_each_obstacle_and_groups_only_if_there_are_some() {
        let mut check = ClusterHealth::default().can_stop(3);
        check.obstacles = vec!["it relays".to_owned(), "it serves".to_owned()];
        assert_eq!(reasons(&check, "it"), "it relays; it serves");
        check.offline = vec!["meta".to_owned()];
        check.offline_count = 1;
        assert_eq!(
            reasons(&check, "it"),
            format!("it relays; it serves; without it meta would be offline; hint: {STOP_HINT}")
        );
    }
}
