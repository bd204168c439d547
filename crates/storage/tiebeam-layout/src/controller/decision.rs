//! Decides one round of the controller: which moves end, which begin, and which leaders change. Does no IO.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tiebeam_log::GROUPS_MAX;
use tiebeam_wire::{GroupId, NodeId};

use super::leaders::{self, LeaderBalancer};
use super::stalls::{self, GIVE_UP_TIMEOUT, STALL_TIMEOUT, Stalls};
use super::survey::{CoreFacts, GroupFacts, Survey};
use crate::assignments::Assignment;
use crate::layout::Layout;
use crate::planner::{self, Core, CoreState, Move, Plan, Reason, Transfer};

/// The most moves for which one core sends or receives replicas at a time. Further moves wait.
pub(super) const MOVES_PER_CORE_MAX: usize = 16;

/// The most of these whose replica has [`LARGE_BYTES`] or more. Further moves wait.
pub(super) const LARGE_MOVES_PER_CORE_MAX: usize = 4;
const LARGE_BYTES: u64 = 16 * 1024 * 1024;

/// How long a move waits for a target that is down, before it is given up.
const TARGET_TIMEOUT: Duration = Duration::from_secs(10);

/// The outcome of a round.
pub(super) struct Decision {
    /// The layout to store.
    pub(super) next: Layout,
    /// The moves that haven't begun, the most urgent first.
    pub(super) planned: Vec<Move>,
    /// The groups that lack a replica or keep one on the wrong core, because no other core can take it.
    pub(super) blocked: Vec<GroupId>,
    /// The transfers that would even out the leaders.
    pub(super) transfers: Vec<Transfer>,
    /// The progress of moves, for the next round.
    pub(super) stalls: Stalls,
    /// The moves that this round gives up, each with the core that didn't catch up.
    given_up: Vec<(GroupId, NodeId)>,
    /// Whether the transfers are carried out.
    are_transfers_due: bool,
    /// The moves that this round begins.
    begun: Vec<Move>,
    /// Whether anything is under way that needs no further event to continue.
    is_busy: bool,
}

impl Decision {
    /// Decides what follows from `survey`. The assignments of the `deleted` groups are dropped.
    pub(super) fn new(
        survey: &Survey,
        deleted: &[GroupId],
        lost_after: Option<Duration>,
        balancer: &mut LeaderBalancer,
        mut stalls: Stalls,
    ) -> Self {
        let mut next = Layout::clone(&survey.layout);
        next.take_control();
        let unchanged = next.clone();

        record_cores(&mut next, survey, lost_after);
        for group in deleted {
            assign(&mut next, survey, *group, None);
        }
        stalls.observe(survey);
        let running = end_moves(&mut next, survey);
        let given_up = give_up_moves(&mut next, survey, &running, &mut stalls);

        let (cores, groups) = planner_input(&next, survey, &stalls);
        let Plan { moves, blocked, .. } = planner::plan(&cores, &groups);
        let mut decision = Self {
            next,
            planned: Vec::new(),
            blocked,
            transfers: Vec::new(),
            stalls,
            given_up,
            are_transfers_due: false,
            begun: Vec::new(),
            is_busy: false,
        };

        decision.begin_moves(survey, moves, &running, &groups);
        let is_moving = !running.is_empty() || !decision.begun.is_empty();
        let is_last_step = decision.next.placement.is_rebalancing && !is_moving;

        decision.transfers = leaders::plan(survey, cores, groups);
        decision.are_transfers_due = balancer.admits(survey, decision.transfers.len(), is_last_step);
        decision.is_busy = is_moving || decision.are_transfers_due;
        if !decision.is_busy && decision.planned.is_empty() && is_complete(&decision.next, survey) {
            decision.next.placement.is_rebalancing = false;
        }

        // A cluster that needs no controller isn't written to.
        if decision.next == unchanged {
            decision.next = Layout::clone(&survey.layout);
        }
        decision
    }

    pub(super) const fn is_busy(&self) -> bool {
        self.is_busy
    }

    pub(super) fn due_transfers(&self) -> &[Transfer] {
        if self.are_transfers_due { &self.transfers } else { &[] }
    }

    /// Returns whether the controller carries out `planned` without a further command.
    pub(super) fn is_due(&self, planned: &Move) -> bool {
        planned.reason != Reason::Balance || self.next.placement.is_rebalancing
    }

    /// Logs the decision, once it is stored.
    pub(super) fn log(&self, survey: &Survey) {
        for node in self.next.placement.lost.difference(&survey.layout.placement.lost) {
            tracing::warn!(%node, "core has been down for too long, and counts as lost");
        }
        for (group, NodeId(node)) in &self.given_up {
            let group = survey.groups[group].spec.name();
            tracing::warn!(group, node, "move is given up, since the new replica doesn't catch up; hint: see its log");
        }
        for Move { group, add, remove, reason, .. } in &self.begun {
            tracing::info!(group = survey.groups[group].spec.name(), ?add, ?remove, %reason, "replicas begin to move");
        }
    }

    /// Begins those of `moves` that are due and for which the cores have room, and lists the others as planned. Of the
    /// `running` moves, those that have stalled don't count as load.
    fn begin_moves(&mut self, survey: &Survey, moves: Vec<Move>, running: &[&GroupFacts], all: &[planner::Group]) {
        let mut load = Load::default();
        let advancing =
            running.iter().filter(|group| !self.stalls.has_stalled(group.spec.id, STALL_TIMEOUT, survey.now));
        advancing.for_each(|group| load.add(group, &group.nodes));

        let mut held: BTreeMap<NodeId, usize> = BTreeMap::new();
        all.iter().flat_map(|group| &group.replicas).for_each(|node| *held.entry(*node).or_default() += 1);

        for planned in moves {
            let group = &survey.groups[&planned.group];
            let fits = planned.add.iter().all(|node| held.get(node).is_none_or(|held| *held < GROUPS_MAX));
            if self.is_due(&planned)
                && fits
                && load.admits(group, &planned.replicas)
                && redirect(&mut self.next, survey, group, planned.replicas.clone())
            {
                load.add(group, &planned.replicas);
                planned.add.iter().for_each(|node| *held.entry(*node).or_default() += 1);
                // An operator who moves one partition expects the others to stay.
                self.next.placement.is_rebalancing |= group.spec.pinned_in(&self.next).is_none();
                self.begun.push(planned);
            } else {
                self.planned.push(planned);
            }
        }
    }
}

/// For each core the moves in which it sends or receives a replica, and how many of them are large.
#[derive(Default)]
struct Load(BTreeMap<Option<NodeId>, (usize, usize)>);

impl Load {
    fn admits(&self, group: &GroupFacts, nodes: &[NodeId]) -> bool {
        Self::cores(group, nodes).filter_map(|core| self.0.get(&core)).all(|(all, large)| {
            *all < MOVES_PER_CORE_MAX && (group.bytes() < LARGE_BYTES || *large < LARGE_MOVES_PER_CORE_MAX)
        })
    }

    fn add(&mut self, group: &GroupFacts, nodes: &[NodeId]) {
        for core in Self::cores(group, nodes) {
            let (all, large) = self.0.entry(core).or_default();
            *all += 1;
            *large += usize::from(group.bytes() >= LARGE_BYTES);
        }
    }

    /// Returns the leader of `group`, and those of `nodes` that don't vote yet.
    fn cores<'a>(group: &'a GroupFacts, nodes: &'a [NodeId]) -> impl Iterator<Item = Option<NodeId>> + 'a {
        let is_new = |node: &NodeId| group.leader.as_ref().is_some_and(|(_, led)| !led.voters.contains(node));
        nodes.iter().copied().filter(is_new).map(Some).chain([group.leader.as_ref().map(|(leader, _)| *leader)])
    }
}

/// Records which cores are lost, hung, full and empty, and chooses the voters.
fn record_cores(next: &mut Layout, survey: &Survey, lost_after: Option<Duration>) {
    let placement = &mut next.placement;
    placement.hung = hung_cores(survey);
    for (node, core) in &survey.cores {
        if core.is_up {
            placement.is_rebalancing |= placement.lost.remove(node);
        } else if lost_after.is_some_and(|after| core.duration >= after) && survey.layout.cores.contains(node) {
            placement.lost.insert(*node);
        }

        let Some(report) = &core.report else { continue };
        match report.zone.as_str() {
            "" => placement.zones.remove(node),
            zone => placement.zones.insert(*node, zone.to_owned()),
        };
        if core.free_bytes() == 0 {
            placement.full.insert(*node);
        } else {
            placement.full.remove(node);
        }
    }

    let is_needed = |node: NodeId, group: &GroupFacts| {
        // Before version 3, replicas moved without an assignment.
        let has_moved = survey.layout.placement.assignments.get(group.spec.id).is_none() && group.is_in_place();
        group.nodes.contains(&node) || (group.before.contains(&node) && !has_moved)
    };
    placement.draining.retain(|node| {
        !survey.layout.leaving.contains(node) || survey.groups.values().any(|group| is_needed(*node, group))
    });
    placement.retain(&survey.cores.keys().copied().collect());

    let mut chosen = next.clone();
    chosen.choose_voters();
    let up: BTreeSet<NodeId> = survey.cores.keys().copied().filter(|node| survey.is_up(*node)).collect();
    if let Ok(chosen) = chosen.check_quorums(&up) {
        *next = chosen;
    }
}

/// Returns the cores to avoid because their disks hang. If most do and `meta` still works, they share a volume that
/// only some topics need, and avoiding them would refuse every new topic.
fn hung_cores(survey: &Survey) -> BTreeSet<NodeId> {
    let is_hung = |(node, core): &(&NodeId, &CoreFacts)| match &core.report {
        Some(report) => report.has_hung_disk,
        None => core.is_up && survey.layout.placement.hung.contains(node),
    };
    let hung: BTreeSet<NodeId> = survey.cores.iter().filter(is_hung).map(|(node, _)| *node).collect();
    if 2 * hung.len() < survey.cores.len() { hung } else { BTreeSet::new() }
}

/// Ends the moves that have arrived, and turns back those whose target can't or shouldn't take its replica. Returns the
/// groups that still move and have a leader.
fn end_moves<'a>(next: &mut Layout, survey: &'a Survey) -> Vec<&'a GroupFacts> {
    let mut running = Vec::new();
    for (id, _) in survey.layout.placement.assignments.iter().filter(|(_, assignment)| assignment.is_moving()) {
        let Some(group) = survey.groups.get(&id) else { continue };
        let at_rest = Assignment { nodes: group.nodes.clone(), ..Assignment::default() };
        if group.has_arrived && assign(next, survey, id, Some(at_rest)) {
            continue;
        }

        let Some((_, led)) = &group.leader else { continue };
        let can_take = |node: &NodeId| {
            let is_usable = |core: &CoreFacts| (core.is_up || core.duration < TARGET_TIMEOUT) && core.free_bytes() > 0;
            let stays = next.cores.contains(node) && !next.placement.draining.contains(node);
            let is_wanted = group.spec.pinned_in(next).is_none_or(|pinned| pinned.contains(node));
            stays && is_wanted && survey.cores.get(node).is_some_and(is_usable)
        };
        if !group.nodes.iter().all(|node| led.voters.contains(node) || can_take(node)) {
            redirect(next, survey, group, led.voters.clone());
        }
        running.push(group);
    }
    running
}

/// Turns back those of the `running` moves that have stalled for too long. Returns them with the cores at fault.
fn give_up_moves(
    next: &mut Layout,
    survey: &Survey,
    running: &[&GroupFacts],
    stalls: &mut Stalls,
) -> Vec<(GroupId, NodeId)> {
    let mut given_up = Vec::new();
    for group in running {
        let id = group.spec.id;
        if stalls.has_stalled(id, GIVE_UP_TIMEOUT, survey.now)
            && let (Some((_, led)), Some(core)) = (&group.leader, stalls::awaited(group))
            && redirect(next, survey, group, led.voters.clone())
        {
            stalls.give_up(id, core, survey.now);
            given_up.push((id, core));
        }
    }
    given_up
}

/// Lets `group` move to `nodes`. Every node that may be a member keeps its replica until the group has arrived.
fn redirect(next: &mut Layout, survey: &Survey, group: &GroupFacts, nodes: Vec<NodeId>) -> bool {
    let moving = next.placement.assignments.get(group.spec.id).filter(|assignment| assignment.is_moving());
    let origin = moving.map_or_else(|| group.nodes.clone(), |assignment| assignment.origin.clone());
    let voters = group.leader.iter().flat_map(|(_, led)| &led.voters);
    let known: BTreeSet<NodeId> = group.nodes.iter().chain(&group.before).chain(voters).copied().collect();
    let others = known.into_iter().filter(|node| !nodes.contains(node) && !origin.contains(node)).collect();
    assign(next, survey, group.spec.id, Some(Assignment { nodes, origin, others }))
}

fn assign(next: &mut Layout, survey: &Survey, group: GroupId, assignment: Option<Assignment>) -> bool {
    next.placement.assignments.set(&survey.layout.placement.assignments, group, assignment)
}

/// Describes the cores and the groups for the planner. `meta` is listed with a replica on each core and as moving, so
/// that it counts but isn't moved.
fn planner_input(next: &Layout, survey: &Survey, stalls: &Stalls) -> (Vec<Core>, Vec<planner::Group>) {
    let placement = &next.placement;

    let core = |(id, core): (&NodeId, &CoreFacts)| {
        let is_emptied = placement.draining.contains(id) || placement.lost.contains(id) || !next.cores.contains(id);
        let state = match (is_emptied, core.is_up) {
            (true, true) => CoreState::Draining,
            (true, false) => CoreState::Lost,
            (false, _) if core.is_ready() => CoreState::Up,
            (false, _) => CoreState::Down,
        };
        Core { id: *id, zone: placement.zone_of(*id, &next.cores).to_owned(), state, free_bytes: core.free_bytes() }
    };

    let group = |group: &GroupFacts| {
        let is_moving = placement.assignments.get(group.spec.id).is_some_and(Assignment::is_moving);
        // After a lost majority it needs new nodes before it can get a leader.
        let has_no_nodes = group.nodes.iter().all(|node| next.removed.contains(node));
        let mut planned = group.spec.planned(next);
        let avoided = stalls.avoided(group.spec.id);
        if !avoided.is_empty() {
            let allowed = planned.allowed.get_or_insert_with(|| survey.cores.keys().copied().collect());
            allowed.retain(|core| !avoided.contains(core) || planned.replicas.contains(core));
        }
        planner::Group {
            leader: group.leader.as_ref().map(|(leader, _)| *leader),
            bytes: group.bytes(),
            moving: if group.leader.is_some() { is_moving } else { !has_no_nodes },
            ..planned
        }
    };

    let meta = planner::Group {
        id: GroupId::META,
        replicas: next.cores.iter().copied().collect(),
        wanted: next.cores.len(),
        leader: survey.meta_leader,
        bytes: 0,
        family: u64::MAX,
        allowed: None,
        moving: true,
    };
    (survey.cores.iter().map(core).collect(), survey.groups.values().map(group).chain([meta]).collect())
}

/// Returns whether the plan knew all that it needs: no core is expected back, and no group is electing a leader.
fn is_complete(next: &Layout, survey: &Survey) -> bool {
    let is_known = |(node, core): (&NodeId, &CoreFacts)| {
        leaders::has_settled(core) || next.placement.lost.contains(node) || next.placement.draining.contains(node)
    };
    survey.cores.iter().filter(|(node, _)| next.cores.contains(node)).all(is_known)
        && survey.groups.values().all(|group| group.leader.is_some() || survey.is_offline(group))
}
