//! Decides from the reports of the cores which groups to recover, from where, and whether that is allowed.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use tiebeam_api::{RecoveredGroup, RecoveryRequest, RecoveryView};
#[cfg(feature = "durable")]
use tiebeam_layout::workflow_group;
use tiebeam_log::{LogPosition, ReplicaLog, ReplicaLogState};
use tiebeam_wire::{GroupId, NodeId};

use super::message::{Inventory, Report};

/// The largest number of groups that the view of a plan lists. The rest are counted, and recovered too.
const GROUPS_LISTED_MAX: usize = 10_000;

/// The reports of the cores that are up.
pub(super) type Reports = BTreeMap<NodeId, Report>;

/// Why a recovery is refused. Nothing was changed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error(
        "no core that is up has a replica of meta, which holds the keys and the list of topics; hint: start a core \
         that has its data, or restore a backup into a new cluster"
    )]
    NoMeta,
    #[error("node {} is not a core of this cluster; hint: `tiebeam cluster members` lists them", .0.0)]
    Unknown(NodeId),
    #[error("core {} is up and has data, so it isn't lost; hint: leave it out of --lost, or stop it permanently", .0.0)]
    Up(NodeId),
    #[error("core {} is down; hint: start it, or add it to --lost if it is gone permanently", .0.0)]
    Down(NodeId),
    #[error("core {} has lost its data; hint: add it to --lost, and give its machine a new id afterwards", .0.0)]
    Empty(NodeId),
    #[error("the replica of {name} on core {} has stopped; hint: restart that core, or stop it permanently", .core.0)]
    Stopped { core: NodeId, name: String },
    #[error(
        "no recovery is needed, since every group has a majority; hint: `tiebeam cluster remove` removes a lost core"
    )]
    NotNeeded,
    #[error(
        "the groups without a majority have no surviving replica; hint: --accept-empty lets them begin again, empty"
    )]
    OnlyEmpty,
}

/// What is left to do in a recovery.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) lost: BTreeSet<NodeId>,
    /// The reports of the other cores.
    pub(super) survivors: Reports,
    /// The groups without a majority; `meta` is the first if it is among them.
    pub(super) groups: Vec<StalledGroup>,
    /// Whether the layout has removed all lost cores.
    pub(super) is_recorded: bool,
}

/// A group without a majority.
#[derive(Debug)]
pub(super) struct StalledGroup {
    pub(super) id: GroupId,
    pub(super) name: String,
    topic: Option<String>,
    /// The surviving replicas that have entries, the most advanced one first.
    pub(super) replicas: Vec<(NodeId, ReplicaLog)>,
}

impl StalledGroup {
    /// Returns the last entry that a surviving replica knows to be committed, and the core of that replica.
    pub(super) fn committed(&self) -> Option<(LogPosition, NodeId)> {
        self.replicas.iter().filter_map(|(core, log)| Some((log.committed?, *core))).max()
    }

    fn voters(&self) -> BTreeSet<NodeId> {
        self.replicas.first().iter().flat_map(|(_, log)| log.voters.iter().flatten()).copied().collect()
    }

    /// The most advanced replica knows the latest voters. Those without entries don't count, because they may have
    /// forgotten their votes.
    fn has_majority(&self) -> bool {
        let votes = |voter: &&NodeId| {
            self.replicas.iter().any(|(core, log)| core == *voter && log.state == ReplicaLogState::Open)
        };
        let is_majority = |voters: &BTreeSet<NodeId>| voters.iter().filter(votes).count() > voters.len() / 2;
        self.replicas.first().is_some_and(|(_, log)| !log.voters.is_empty() && log.voters.iter().all(is_majority))
    }
}

/// Returns the replicas of `group` that have entries, the most advanced one first.
pub(super) fn replicas(reports: &Reports, group: GroupId) -> Vec<(NodeId, ReplicaLog)> {
    let logs = reports.iter().filter_map(|(core, report)| Some((*core, report.log(group)?.clone())));
    let mut logs: Vec<_> = logs.filter(|(_, log)| log.last.is_some()).collect();
    // Among equal ones the choice differs from group to group, which spreads the leaders.
    let shift = (group.0 % logs.len().max(1) as u64) as usize;
    logs.rotate_left(shift);
    logs.sort_by_key(|(_, log)| (Reverse(log.last), log.state != ReplicaLogState::Open));
    logs
}

impl Plan {
    /// Makes the plan for `request`, if the cores that it names are exactly those that are lost.
    pub(super) fn new(
        request: &RecoveryRequest,
        inventory: &Inventory,
        partitions: u32,
        reports: Reports,
    ) -> Result<Self, Refusal> {
        let mut lost: BTreeSet<NodeId> = request.lost.iter().copied().map(NodeId).collect();
        if let Some(core) =
            lost.iter().find(|core| !inventory.cores.contains(core) && !inventory.removed.contains(core))
        {
            return Err(Refusal::Unknown(*core));
        }
        if let Some(core) = lost.iter().find(|core| reports.get(core).is_some_and(Report::has_data)) {
            return Err(Refusal::Up(*core));
        }

        // The lost cores that are up have no entries, so they have no influence on this.
        let groups = stalled_groups(inventory, partitions, &reports);
        let voters: BTreeSet<NodeId> = groups.iter().flat_map(StalledGroup::voters).collect();
        let is_lost =
            |core: &&NodeId| reports.get(core).is_none_or(|report| !report.has_data() && voters.contains(core));
        let is_inferred = lost.is_empty() && !request.confirm;
        let unnamed: Vec<NodeId> = inventory.cores.difference(&lost).filter(is_lost).copied().collect();

        let is_refused = |core: &NodeId| reports.values().any(|report| report.refused.contains(core));
        let has_begun = lost.iter().chain(unnamed.iter().filter(|core| is_refused(core))).any(is_refused);
        // A confirmed request that finds its work done succeeds, so that it can be repeated.
        let is_done = !request.confirm && unnamed.is_empty() && lost.is_subset(&inventory.removed);
        if groups.is_empty() && (!has_begun || is_done) {
            return Err(Refusal::NotNeeded);
        }

        match unnamed.first() {
            Some(_) if is_inferred => lost.extend(unnamed),
            Some(core) if reports.contains_key(core) => return Err(Refusal::Empty(*core)),
            Some(core) => return Err(Refusal::Down(*core)),
            None => {}
        }

        for group in &groups {
            if let Some((core, _)) = group.replicas.iter().find(|(_, log)| log.state == ReplicaLogState::Stopped) {
                return Err(Refusal::Stopped { core: *core, name: group.name.clone() });
            }
        }
        // The lost cores have the only copies then, and would be refused for nothing.
        if request.confirm
            && !request.accept_empty
            && !has_begun
            && groups.iter().all(|group| group.replicas.is_empty())
        {
            return Err(Refusal::OnlyEmpty);
        }

        let survivors = reports.into_iter().filter(|(core, _)| !lost.contains(core)).collect();
        Ok(Self { is_recorded: lost.is_subset(&inventory.removed), lost, survivors, groups })
    }

    /// Returns a group that may well have a majority, and the core of its most advanced replica: that replica is new, and
    /// has stored entries whose voters it hasn't read yet.
    pub(super) fn undecided(&self) -> Option<(&StalledGroup, NodeId)> {
        self.groups.iter().find_map(|group| {
            let (core, log) = group.replicas.first()?;
            let runs = matches!(log.state, ReplicaLogState::Open | ReplicaLogState::Outdated);
            (runs && log.voters.is_empty()).then_some((group, *core))
        })
    }

    pub(super) fn view(&self) -> RecoveryView {
        let describe = |stalled: &StalledGroup| {
            let mut group = RecoveredGroup::default();
            let source = stalled.replicas.first();
            group.group = stalled.id.0;
            group.name = stalled.name.clone();
            group.topic = stalled.topic.clone();
            group.voters = stalled.voters().iter().map(|voter| voter.0).collect();
            group.source = source.map(|(core, _)| core.0);
            group.entries = source.and_then(|(_, log)| log.last).map_or(0, |last| last.index + 1);
            let ends = stalled.replicas.iter().filter_map(|(core, _)| self.survivors.get(core)?.ends.get(&stalled.id));
            group.kept_until = ends.max().copied();
            group
        };

        let mut groups: Vec<&StalledGroup> = self.groups.iter().collect();
        groups.sort_by_key(|group| (group.id != GroupId::META, !group.replicas.is_empty()));

        let mut view = RecoveryView::default();
        view.lost = self.lost.iter().map(|core| core.0).collect();
        view.survivors = self.survivors.keys().map(|core| core.0).collect();
        view.group_count = groups.len() as u64;
        view.without_replica_count = groups.iter().filter(|group| group.replicas.is_empty()).count() as u64;
        view.groups = groups.into_iter().take(GROUPS_LISTED_MAX).map(describe).collect();
        view
    }
}

/// `partitions` is the number of those of workflows.
#[cfg_attr(not(feature = "durable"), expect(unused_variables, reason = "such a cluster has no workflows"))]
fn stalled_groups(inventory: &Inventory, partitions: u32, reports: &Reports) -> Vec<StalledGroup> {
    let mut all = vec![(GroupId::META, "meta".to_owned(), None)];
    #[cfg(feature = "durable")]
    all.extend((0..partitions).map(|number| (workflow_group(number), format!("workflow/{number}"), None)));
    for (topic, groups) in &inventory.topics {
        all.extend(
            groups.iter().enumerate().map(|(number, id)| (*id, format!("{topic}/{number}"), Some(topic.clone()))),
        );
    }
    let all =
        all.into_iter().map(|(id, name, topic)| StalledGroup { id, name, topic, replicas: replicas(reports, id) });
    all.filter(|group| !group.has_majority()).collect()
}

#[cfg(test)]
mod tests {
    use tiebeam_workflow::limits::PARTITIONS;

    use super::*;

    const ORDERS: GroupId = GroupId(1_000);

    fn nodes(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    fn log(group: GroupId, voters: &[&[u64]], term: u64, index: u64) -> ReplicaLog {
        let last = Some(LogPosition { term, leader: NodeId(1), index });
        let voters = voters.iter().map(|set| nodes(set)).collect();
        ReplicaLog { group, last, committed: None, voters, state: ReplicaLogState::Open }
    }

    /// Returns the report of a core that has the cluster's own groups, in which cores 3, 4 and 5 vote, and `partition`.
    fn report(partition: Option<ReplicaLog>) -> Report {
        let own = [GroupId::META].into_iter().chain((0..PARTITIONS).map(workflow_group));
        Report {
            logs: own.map(|group| log(group, &[&[3, 4, 5]], 1, 9)).chain(partition).collect(),
            ..Report::default()
        }
    }

    fn plan(lost: &[u64], reports: impl IntoIterator<Item = (u64, Report)>) -> Result<Plan, Refusal> {
        let topics = vec![("orders".to_owned(), vec![ORDERS])];
        let inventory = Inventory { cores: nodes(&[1, 2, 3, 4, 5]), topics, ..Inventory::default() };
        let mut request = RecoveryRequest::default();
        request.lost = lost.to_vec();
        request.confirm = !lost.is_empty();
        Plan::new(
            &request,
            &inventory,
            PARTITIONS,
            reports.into_iter().map(|(core, report)| (NodeId(core), report)).collect(),
        )
    }

    /// Returns the reports of cores 3, 4 and 5, of which the first ones have these replicas of the partition.
    fn three(partitions: Vec<ReplicaLog>) -> Vec<(u64, Report)> {
        let mut partitions = partitions.into_iter();
        (3..=5).map(|core| (core, report(partitions.next()))).collect()
    }

    #[test]
    fn later_term_beats_a_longer_log() {
        let voters: &[&[u64]] = &[&[1, 2, 3, 4]];
        let view = plan(&[], three(vec![log(ORDERS, voters, 2, 90), log(ORDERS, voters, 3, 40)])).unwrap().view();
        assert_eq!((view.lost, view.survivors, view.group_count), (vec![1, 2], vec![3, 4, 5], 1));
        assert_eq!((&*view.groups[0].name, view.groups[0].source, view.groups[0].entries), ("orders/0", Some(4), 41));
    }

    #[test]
    fn group_whose_voters_were_changing_needs_both_majorities() {
        let moving = || log(ORDERS, &[&[1, 2, 3], &[3, 4, 5]], 1, 5);
        assert_eq!(plan(&[1, 2], three(vec![moving(), moving(), moving()])).unwrap().groups.len(), 1);
    }

    /// A closed replica can't be waited for, since it may open only after `meta` has been recovered.
    #[test]
    fn group_is_undecided_while_its_newest_replica_runs_and_knows_no_voters() {
        let undecided = |state| {
            let new = ReplicaLog { state, ..log(ORDERS, &[], 1, 5) };
            let plan = plan(&[], three(vec![log(ORDERS, &[&[3]], 1, 4), new])).unwrap();
            plan.undecided().map(|(group, core)| (group.id, core))
        };
        assert_eq!(undecided(ReplicaLogState::Open), Some((ORDERS, NodeId(4))));
        assert_eq!(undecided(ReplicaLogState::Closed), None);
    }

    /// Fails if a second run forced the replica that hasn't heard of the first run yet, which would make two leaders.
    #[test]
    fn recovered_group_is_not_recovered_again_and_the_layout_still_is() {
        let mut reports = three(vec![log(ORDERS, &[&[1, 2, 3, 4]], 1, 5), log(ORDERS, &[&[4]], 1_001, 6)]);
        assert_eq!(plan(&[1, 2], reports.clone()).unwrap_err(), Refusal::NotNeeded);
        reports[0].1.refused = nodes(&[1, 2]);
        let plan = plan(&[1, 2], reports).unwrap();
        assert!(plan.groups.is_empty() && !plan.is_recorded);
    }

    #[test]
    fn exactly_the_lost_cores_must_be_named() {
        let with_first = |first: Report| [three(vec![log(ORDERS, &[&[1, 2, 3]], 1, 5)]), vec![(1, first)]].concat();
        assert_eq!(plan(&[1, 2], with_first(report(None))).unwrap_err(), Refusal::Up(NodeId(1)));
        assert_eq!(plan(&[2], with_first(Report::default())).unwrap_err(), Refusal::Empty(NodeId(1)));
        assert_eq!(plan(&[1], with_first(Report::default())).unwrap_err(), Refusal::Down(NodeId(2)));
        assert_eq!(plan(&[1, 2, 9], with_first(Report::default())).unwrap_err(), Refusal::Unknown(NodeId(9)));
        assert_eq!(plan(&[1, 2], with_first(Report::default())).unwrap().view().survivors, [3, 4, 5]);
    }

    #[test]
    fn cores_with_the_only_copies_are_not_given_up_for_nothing() {
        assert_eq!(plan(&[1, 2], three(Vec::new())).unwrap_err(), Refusal::OnlyEmpty);
        assert_eq!(plan(&[], three(Vec::new())).unwrap().view().without_replica_count, 1);
    }
}
