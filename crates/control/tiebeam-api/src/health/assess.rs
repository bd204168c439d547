//! Derives the state of each replica, group and topic.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    ClusterHealth, ExpectedGroup, GroupHealth, LOG_HANGS, ProblemKind, ReplicaHealth, ReplicaState, TopicHealth,
    UnreadPartitions, problems,
};
use crate::{ClusterView, GroupStatus, MemberView, PartitionStatus};

/// A voter that has applied this many entries fewer than its leader is still in sync. Nodes report at different
/// moments, so a busy group always shows some difference.
const LAG_ENTRIES_MAX: u64 = 1_000;

/// What the nodes with a replica of one group report about it, by node.
type Reports<'a> = BTreeMap<u64, &'a GroupStatus>;

impl ClusterHealth {
    /// Computes the health from what the nodes report in `view`, and from the groups that ought to exist. A group that
    /// is only reported counts too.
    #[must_use]
    pub fn assess(view: &ClusterView, expected: &[ExpectedGroup]) -> Self {
        let mut groups: BTreeMap<u64, (Option<&ExpectedGroup>, Reports<'_>)> =
            expected.iter().map(|group| (group.group, (Some(group), Reports::new()))).collect();
        for status in view.statuses() {
            for group in &status.groups {
                let (_, reports) = groups.entry(group.group).or_default();
                reports.insert(status.id, group);
            }
        }
        let nodes = Nodes::new(view);
        let groups: Vec<_> =
            groups.iter().map(|(id, (expected, reports))| nodes.group(*id, *expected, reports)).collect();
        let topics = topics(view, &groups);
        let removed = expected.iter().flat_map(|group| &group.removed).copied().collect();
        Self { problems: problems::list(view, &removed, &groups, &topics), groups, topics }
    }
}

struct Nodes<'a> {
    members: BTreeMap<u64, &'a MemberView>,
    /// The nodes and groups of the replicas that say that they haven't caught up.
    catching_up: BTreeSet<(u64, u64)>,
    has_several_zones: bool,
}

impl<'a> Nodes<'a> {
    fn new(view: &'a ClusterView) -> Self {
        let may_hold = |member: &&MemberView| member.role == "core" && !matches!(&*member.duty, "spare" | "drains");
        let cores = view.members.iter().filter(may_hold).filter(|member| !member.zone.is_empty());
        let catching_up = view.statuses().flat_map(|node| node.catching_up.iter().map(|group| (node.id, *group)));
        Self {
            members: view.members.iter().map(|member| (member.id, member)).collect(),
            catching_up: catching_up.collect(),
            has_several_zones: cores.map(|member| &member.zone).collect::<BTreeSet<_>>().len() > 1,
        }
    }

    fn group(&self, id: u64, expected: Option<&ExpectedGroup>, reports: &Reports<'_>) -> GroupHealth {
        // A replica that knows no voters has no log yet.
        let informed = reports.iter().filter(|(_, report)| !report.members.is_empty());
        let best = informed.max_by_key(|(node, report)| (report.leader == Some(**node), report.term, report.applied));
        let best = best.map(|(_, report)| *report);
        let any = reports.values().next();
        let assigned = expected.map(|group| &*group.replicas).or_else(|| Some(&*any?.holders)).unwrap_or_default();
        let voters = best.map_or(assigned, |best| &*best.members);
        let holders = best.map(|best| &*best.holders).filter(|holders| !holders.is_empty()).unwrap_or(voters);

        let replica = |node: &u64| {
            let votes = voters.contains(node);
            let state = match self.state(*node, reports.get(node).copied(), best) {
                ReplicaState::InSync if !votes => ReplicaState::CatchingUp,
                state => state,
            };
            ReplicaHealth { node: *node, state, votes, stays: holders.contains(node) }
        };
        let (topic, partition) = expected.and_then(|group| group.partition.clone()).unzip();
        let mut group = GroupHealth {
            group: id,
            name: expected.map(|group| &group.name).or_else(|| Some(&any?.name)).cloned().unwrap_or_default(),
            topic,
            partition,
            leader: None,
            replicas: voters.iter().chain(holders).collect::<BTreeSet<_>>().into_iter().map(replica).collect(),
            conditions: Vec::new(),
        };
        // A leader keeps its title without a majority, and followers remember one that is gone.
        let works = |leader: &u64| self.state(*leader, reports.get(leader).copied(), best).may_vote();
        group.leader = best.and_then(|best| best.leader).filter(|leader| works(leader) && !group.lacks_majority());
        group.conditions = self.conditions(&group, expected.map_or(0, |group| group.wanted), best.is_some());
        group
    }

    /// Returns the state of the replica on `node`, which reports `own`. `best` is the report of its leader, if any.
    fn state(&self, node: u64, own: Option<&GroupStatus>, best: Option<&GroupStatus>) -> ReplicaState {
        let Some(member) = self.members.get(&node).filter(|member| member.up) else { return ReplicaState::Down };
        if member.unready_why.starts_with(LOG_HANGS) {
            return ReplicaState::Down;
        }
        let Some(own) = own else {
            return if member.status.is_some() { ReplicaState::Empty } else { ReplicaState::Unknown };
        };
        let is_behind = best.is_some_and(|best| best.applied.saturating_sub(own.applied) > LAG_ENTRIES_MAX);
        if own.stopped.is_some() {
            ReplicaState::Stopped
        } else if own.members.is_empty() {
            ReplicaState::Empty
        } else if is_behind || !own.members.contains(&node) || self.catching_up.contains(&(node, own.group)) {
            ReplicaState::CatchingUp
        } else {
            ReplicaState::InSync
        }
    }

    fn conditions(&self, group: &GroupHealth, wanted: usize, is_reported: bool) -> Vec<ProblemKind> {
        let count = |state| group.nodes(state).count();
        let wanted = group.replicas.iter().filter(|replica| replica.stays).count().max(wanted);
        let voters = || group.replicas.iter().filter(|replica| replica.votes);
        let zones: BTreeSet<_> = voters().map(|voter| self.members.get(&voter.node).map_or("", |m| &m.zone)).collect();
        let is_in_one_zone = voters().count() > 1 && zones.len() == 1 && !zones.contains("");
        // A slow answer is no evidence of a fault.
        let may_have_leader = !is_reported && !group.lacks_majority();
        let conditions = [
            (ProblemKind::Offline, group.leader.is_none() && !may_have_leader),
            (ProblemKind::Stopped, count(ReplicaState::Stopped) > 0),
            (ProblemKind::UnderReplicated, count(ReplicaState::InSync) + count(ReplicaState::Unknown) < wanted),
            (ProblemKind::CatchingUp, count(ReplicaState::CatchingUp) + count(ReplicaState::Empty) > 0),
            (ProblemKind::SingleZone, self.has_several_zones && is_in_one_zone),
        ];
        conditions.into_iter().filter_map(|(kind, applies)| applies.then_some(kind)).collect()
    }
}

/// What the groups and the nodes' reports say about one topic.
#[derive(Default)]
struct TopicFacts<'a> {
    partitions: u32,
    conditions: BTreeSet<ProblemKind>,
    reported: Vec<&'a PartitionStatus>,
}

fn topics(view: &ClusterView, groups: &[GroupHealth]) -> Vec<TopicHealth> {
    let mut topics: BTreeMap<&str, TopicFacts<'_>> = BTreeMap::new();
    for group in groups {
        let Some(topic) = &group.topic else { continue };
        let facts = topics.entry(topic).or_default();
        facts.partitions += 1;
        facts.conditions.extend(&group.conditions);
    }
    for partition in view.partitions() {
        topics.entry(&partition.topic).or_default().reported.push(partition);
    }

    let mut all = Vec::with_capacity(topics.len());
    for (topic, TopicFacts { partitions, conditions, reported }) in topics {
        let sum = |value: fn(&PartitionStatus) -> u64| reported.iter().map(|partition| value(partition)).sum();
        all.push(TopicHealth {
            topic: topic.to_owned(),
            partitions: partitions.max(reported.len() as u32),
            reported_partitions: reported.len() as u32,
            bytes: sum(|partition| partition.bytes),
            records: sum(kept_records),
            written_records: sum(|partition| partition.end_offset),
            conditions: conditions.into_iter().collect(),
            unread: unread(&reported),
        });
    }
    all
}

fn unread(partitions: &[&PartitionStatus]) -> Vec<UnreadPartitions> {
    let filled = partitions.iter().filter(|partition| kept_records(partition) > 0);
    let all = filled.fold((0_u32, 0), |(count, records), partition| (count + 1, records + kept_records(partition)));
    // Each group starts with all partitions, and loses those in which it has committed.
    let mut groups: BTreeMap<&str, (u32, u64)> = BTreeMap::new();
    for partition in partitions {
        let kept = kept_records(partition);
        for consumer in &partition.consumers {
            let (count, records) = groups.entry(&consumer.name).or_insert(all);
            *count = count.saturating_sub(u32::from(kept > 0));
            *records = records.saturating_sub(kept);
        }
    }
    let groups = groups.into_iter().filter(|(_, (partitions, _))| *partitions > 0);
    groups
        .map(|(group, (partitions, records))| UnreadPartitions { group: group.to_owned(), partitions, records })
        .collect()
}

const fn kept_records(partition: &PartitionStatus) -> u64 {
    partition.end_offset.saturating_sub(partition.start_offset)
}
