//! Puts what is wrong into words, with one problem for each node or topic instead of one for each partition.

use std::collections::{BTreeMap, BTreeSet};

use super::{GroupHealth, HealthProblem, ProblemKind, ReplicaState, TopicHealth};
use crate::problems::ProblemObject;
use crate::{ClusterView, MemberView, ResourceAlarm};

/// The number of problems of one kind that are listed. One more counts the rest.
const PROBLEMS_MAX: usize = 20;

/// The number of nodes that a hint names.
const NODES_MAX: usize = 10;

/// How long after its start a node that isn't ready is described as starting.
const START_TIME_MS: u64 = 30_000;

/// What to do about a group whose majority can't be started again.
const RECOVER: &str = "tiebeam cluster recover shows how to continue without the lost replicas";

/// The hint for a disk that is almost full.
const FREE_SPACE: &str = "free space, or keep the records of topics for a shorter time";

/// Lists the problems. The nodes `removed` have left for good, although groups still name them.
pub(super) fn list(
    view: &ClusterView,
    removed: &BTreeSet<u64>,
    groups: &[GroupHealth],
    topics: &[TopicHealth],
) -> Vec<HealthProblem> {
    let mut all: Vec<_> = view.members.iter().flat_map(of_node).collect();
    // The members lack a core that this node hasn't seen since its start.
    let down: BTreeSet<u64> = groups.iter().flat_map(|group| group.nodes(ReplicaState::Down)).collect();
    let unseen = down.into_iter().filter(|node| view.members.iter().all(|member| member.id != *node));
    all.extend(unseen.map(|node| node_down(node, &node_name(view, node))));
    all.retain(|problem| problem.node.is_none_or(|node| !removed.contains(&node)));
    // Without the keys, no node can be removed or replaced.
    if groups.iter().any(|group| group.name == "meta" && group.lacks_majority()) {
        for problem in all.iter_mut().filter(|problem| problem.kind == ProblemKind::NodeDown) {
            problem.hint = format!("start it; if a majority never comes back, {RECOVER}");
        }
    }
    all.extend(of_groups(view, removed, groups));
    all.extend(topics.iter().flat_map(of_consumers));
    all.extend(of_voters(view, groups));
    all.extend(of_backups(view));
    all.extend(view.statuses().flat_map(|status| &status.degraded_deployments).map(|what| {
        // The status has only the sentence "deployment NAME is degraded".
        let name = what.split(' ').nth(1).unwrap_or_default();
        problem(ProblemKind::DeploymentDegraded, name, what.clone(), "tiebeam deploy status NAME shows its instances")
    }));
    all.sort_by_key(|problem| problem.kind);

    let mut listed = Vec::new();
    for of_kind in all.chunk_by(|a, b| a.kind == b.kind) {
        listed.extend(of_kind.iter().take(PROBLEMS_MAX).cloned());
        if let Some(next) = of_kind.get(PROBLEMS_MAX) {
            let what = format!("{} more problems of this kind: {}", of_kind.len() - PROBLEMS_MAX, next.kind);
            let hint = "tiebeam cluster status, cluster members and group list show everything";
            listed.push(problem(next.kind, ProblemObject::OMITTED, what, hint));
        }
    }
    listed
}

pub(super) fn problem(kind: ProblemKind, object: &str, what: String, hint: impl Into<String>) -> HealthProblem {
    HealthProblem { kind, node: None, topic: None, object: object.to_owned(), what, hint: hint.into() }
}

fn node_name(view: &ClusterView, node: u64) -> String {
    let member = view.members.iter().find(|member| member.id == node);
    member.map_or_else(|| format!("core {node}"), |member| member.name.clone())
}

fn node_down(node: u64, name: &str) -> HealthProblem {
    let hint = format!("start it; if it never comes back: tiebeam cluster remove {node}, or replace");
    let what = format!("{name} is down, or can't be reached");
    HealthProblem { node: Some(node), ..problem(ProblemKind::NodeDown, name, what, hint) }
}

fn of_node(member: &MemberView) -> Vec<HealthProblem> {
    let name = &member.name;
    if !member.up {
        return vec![node_down(member.id, name)];
    }

    let mut problems = Vec::new();
    let mut add = |kind, object: &str, what, hint: &str| {
        problems.push(HealthProblem { node: Some(member.id), ..problem(kind, object, what, hint) });
    };

    if member.ready == Some(false) {
        let hint = if member.is_starting() {
            "it has just started, so ask again in a moment; if this lasts, look at its log"
        } else {
            "look at its log"
        };
        add(ProblemKind::NodeNotReady, name, format!("{name} isn't ready: {}", member.unready_why), hint);
    }

    if let Some(status) = &member.status {
        if status.refuses_records {
            let what = format!("{name} has no room for records, so its topics refuse them");
            add(ProblemKind::StorageFull, name, what, "free space, delete a topic, or lower its limits");
        }
        if status.damaged_replicas > 0 {
            let what = format!("{name} has damaged or missing segments in {} replicas", status.damaged_replicas);
            add(ProblemKind::Damaged, name, what, "start the other replicas; its log names the directories");
        }
        if status.alarms.is_none() && status.is_disk_almost_full() {
            let what = format!("less than a tenth of the disk of {name} is free");
            add(ProblemKind::DiskAlmostFull, &format!("{name}/disk"), what, FREE_SPACE);
        }

        for ResourceAlarm { resource, what, refuses_work } in status.alarms.iter().flatten() {
            let (kind, hint) = match &**resource {
                "disk" => (ProblemKind::DiskAlmostFull, FREE_SPACE),
                "files" => (ProblemKind::ResourceLow, "raise its limit of open files (LimitNOFILE), and restart it"),
                _ => (ProblemKind::ResourceLow, "give it more, or move work to other nodes"),
            };
            let object = format!("{name}/{resource}");
            if *refuses_work {
                add(ProblemKind::Overloaded, &object, format!("{name} refuses new work: {what}"), hint);
            } else {
                add(kind, &object, format!("{name} is low on resources: {what}"), hint);
            }
        }
    } else if member.role == "core" {
        let what = format!("{name} didn't report its status in time, so the state of its replicas is unknown");
        add(ProblemKind::NodeSilent, name, what, "ask again; if this lasts, look at its load and its log");
    }
    problems
}

impl MemberView {
    /// Returns whether it isn't ready, and has started less than 30 s ago.
    #[must_use]
    pub fn is_starting(&self) -> bool {
        self.ready == Some(false) && self.status.as_ref().is_some_and(|status| status.uptime_ms < START_TIME_MS)
    }
}

fn of_voters(view: &ClusterView, groups: &[GroupHealth]) -> Option<HealthProblem> {
    let voters = match groups.iter().find(|group| group.name == "meta") {
        Some(meta) => meta.replicas.iter().filter(|replica| replica.votes).count(),
        None => view.members.iter().filter(|member| member.duty == "votes").count(),
    };
    // Other even numbers are common, since each core takes a share of the data, and zones are equally large.
    let what = "only two core nodes vote, so the cluster stops if either of them fails";
    (voters == 2)
        .then(|| problem(ProblemKind::TwoVoters, "meta", what.to_owned(), "add a third one: tiebeam cluster add"))
}

fn of_backups(view: &ClusterView) -> impl Iterator<Item = HealthProblem> {
    // Each core with a repository reports the same jobs.
    let failures: BTreeSet<&String> = view.statuses().flat_map(|status| &status.backup_failures).collect();
    let overdue = view.statuses().any(|status| status.is_backup_overdue).then(|| {
        let what = "no backup has succeeded for two intervals".to_owned();
        problem(ProblemKind::BackupOverdue, "backup", what, "look at tiebeam backup jobs")
    });
    failures.into_iter().cloned().map(HealthProblem::of_backup).chain(overdue)
}

fn of_groups(view: &ClusterView, removed: &BTreeSet<u64>, groups: &[GroupHealth]) -> Vec<HealthProblem> {
    // `meta` and the workflows come before the topics.
    let mut subjects: BTreeMap<(Option<&str>, &str), Vec<&GroupHealth>> = BTreeMap::new();
    for group in groups {
        let prefix = group.name.rsplit_once('/').map_or(&*group.name, |(prefix, _)| prefix);
        subjects.entry((group.topic.as_deref(), prefix)).or_default().push(group);
    }

    let mut problems = Vec::new();
    for ((topic, prefix), all) in subjects {
        let mut affected: BTreeMap<ProblemKind, Vec<&GroupHealth>> = BTreeMap::new();
        for group in &all {
            for kind in &group.conditions {
                // No replica catches up without a leader.
                let is_implied = matches!(kind, ProblemKind::UnderReplicated | ProblemKind::CatchingUp);
                if !is_implied || !group.is(ProblemKind::Offline) {
                    affected.entry(*kind).or_default().push(*group);
                }
            }
        }

        for (kind, groups) in affected {
            let subject = match (&groups[..], topic) {
                ([only], _) if only.name == "meta" => "meta, which holds the keys,".to_owned(),
                ([only], _) => only.name.clone(),
                (_, Some(topic)) => format!("{} of {} partitions of {topic}", groups.len(), all.len()),
                (_, None) => format!("{} of {} {prefix} partitions", groups.len(), all.len()),
            };
            let (is, has) = if groups.len() == 1 { ("is", "has") } else { ("are", "have") };
            let what = match kind {
                ProblemKind::Offline => format!("{subject} {is} offline and {has} no leader"),
                ProblemKind::Stopped => format!("{subject} {has} a replica that has stopped"),
                ProblemKind::CatchingUp => format!("{subject} {has} a replica that is catching up"),
                ProblemKind::SingleZone => format!("{subject} {has} all replicas in one zone"),
                _ => format!("{subject} {is} {kind}"),
            };

            let hint = hint(view, removed, kind, &groups);
            problems.push(HealthProblem { topic: topic.map(str::to_owned), ..problem(kind, prefix, what, hint) });
        }
    }
    problems
}

fn hint(view: &ClusterView, removed: &BTreeSet<u64>, kind: ProblemKind, groups: &[&GroupHealth]) -> String {
    let nodes = |states: &[ReplicaState]| {
        let replicas = groups.iter().flat_map(|group| &group.replicas);
        let nodes: BTreeSet<_> =
            replicas.filter(|replica| states.contains(&replica.state)).map(|replica| replica.node).collect();
        nodes.difference(removed).take(NODES_MAX).map(|node| node_name(view, *node)).collect::<Vec<_>>().join(", ")
    };
    let down = nodes(&[ReplicaState::Down]);
    let stopped = nodes(&[ReplicaState::Stopped]);
    let behind = nodes(&[ReplicaState::CatchingUp, ReplicaState::Empty]);

    // A replica is down on a node that is up only if the log hangs.
    let hung = view.members.iter().find(|member| {
        member.up && groups.iter().any(|group| group.nodes(ReplicaState::Down).any(|node| node == member.id))
    });
    if let (Some(hung), ProblemKind::Offline | ProblemKind::UnderReplicated) = (hung, kind) {
        return format!("check the volume of {}, whose disk hangs", hung.name);
    }

    match kind {
        ProblemKind::SingleZone => "tiebeam cluster rebalance spreads them over the cores that are up".to_owned(),
        ProblemKind::Offline | ProblemKind::UnderReplicated if !down.is_empty() => format!("start {down}"),
        _ if !stopped.is_empty() && kind != ProblemKind::CatchingUp => {
            format!(
                "restart {stopped}, unless another problem names it; tiebeam cluster status says why it has stopped"
            )
        }
        ProblemKind::Offline if groups.iter().any(|group| group.lacks_majority()) => {
            format!("too few replicas have data; if this lasts, {RECOVER}")
        }
        ProblemKind::Offline => "an election takes seconds; if this lasts, look at the logs of the cores".to_owned(),
        _ if behind.is_empty() => {
            "replicas are added when enough cores are up; tiebeam cluster rebalance --dry-run says what they wait for"
                .to_owned()
        }
        _ => format!("wait for {behind}, and ask tiebeam cluster can-stop before you stop a node"),
    }
}

fn of_consumers(health: &TopicHealth) -> impl Iterator<Item = HealthProblem> {
    let TopicHealth { topic, partitions, .. } = health;
    health.unread.iter().map(move |unread| {
        let group = &unread.group;
        let count = unread.partitions;
        let records = unread.records;
        let what = format!(
            "group {group} has never committed in {count} of {partitions} partitions of {topic}, \
             where {records} records wait"
        );
        let hint = format!("check its consumers; tiebeam group describe {topic} {group} shows the partitions");
        let object = format!("{topic}/{group}");
        HealthProblem { topic: Some(topic.clone()), ..problem(ProblemKind::Unread, &object, what, hint) }
    })
}
