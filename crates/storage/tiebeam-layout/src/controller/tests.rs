//! Runs rounds of the controller against groups that move as soon as they are told to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tiebeam_wire::{GroupId, Instant, NodeId};

use super::decision::{Decision, LARGE_MOVES_PER_CORE_MAX, MOVES_PER_CORE_MAX};
use super::leaders::LeaderBalancer;
use super::stalls::{GIVE_UP_TIMEOUT, RETRY_PAUSE, STALL_TIMEOUT, Stalls};
use super::survey::{Presence, Survey};
use super::view;
use crate::group_source::{GroupSpec, place_groups};
use crate::layout::Layout;
use crate::protocol::{Extent, Led, Report};

const LOST_AFTER: Duration = Duration::from_secs(100);

struct Model {
    layout: Layout,
    up: BTreeSet<NodeId>,
    stepped_down: BTreeSet<NodeId>,
    hung: BTreeSet<NodeId>,
    specs: Vec<GroupSpec>,
    /// The voters of each group; the first that is up leads.
    voters: BTreeMap<GroupId, Vec<NodeId>>,
    /// The groups that haven't committed their voters yet.
    changing: BTreeSet<GroupId>,
    bytes: u64,
    /// The cores whose new replicas never vote, each with the bytes that these have copied.
    behind: BTreeMap<NodeId, u64>,
    stalls: Stalls,
    presence: Presence,
    balancer: LeaderBalancer,
    now: Instant,
}

fn nodes(ids: &[u64]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

impl Model {
    /// Makes `cores` cores with a topic of `partitions` partitions on the nodes `founders`.
    fn new(cores: u64, partitions: u32, founders: &[u64]) -> Self {
        let up: BTreeSet<NodeId> = (1..=cores).map(NodeId).collect();
        let spec = |n: u32| GroupSpec::of_topic("t".into(), n, GroupId(1_000 + u64::from(n)), nodes(founders));
        let specs: Vec<GroupSpec> = (0..partitions).map(spec).collect();
        let voters = specs.iter().map(|spec| (spec.id, spec.founders.clone())).collect();
        Self {
            layout: Layout::founded(up.clone()),
            up,
            stepped_down: BTreeSet::new(),
            hung: BTreeSet::new(),
            specs,
            voters,
            changing: BTreeSet::new(),
            bytes: 0,
            behind: BTreeMap::new(),
            stalls: Stalls::default(),
            presence: Presence::default(),
            balancer: LeaderBalancer::default(),
            now: Instant::default(),
        }
    }

    /// Decides a round one second after the last, and stores its layout.
    fn decide(&mut self) -> (Survey, Decision) {
        self.now = self.now + Duration::from_secs(1);
        self.presence.observe(&self.layout, &self.up, self.now);

        let report = |node: &NodeId| Report {
            has_stepped_down: self.stepped_down.contains(node),
            has_hung_disk: self.hung.contains(node),
            free_bytes: self.hung.contains(node).then_some(0),
            ..Report::default()
        };
        let mut reports: BTreeMap<NodeId, Report> = self.up.iter().map(|node| (*node, report(node))).collect();

        for (group, voters) in &self.voters {
            let Some(leader) = voters.iter().find(|node| self.up.contains(node)) else { continue };
            let report = reports.get_mut(leader).unwrap();
            let is_changing = self.changing.contains(group);
            report.led.push(Led { group: *group, term: 1, voters: voters.clone(), is_changing, bytes: self.bytes });
            let assignment = self.layout.placement.assignments.get(*group);
            report.confirmed.extend(assignment.filter(|assignment| assignment.nodes == *voters).map(|_| *group));
            report.extents.push((*group, Extent { entries: 9, bytes: self.bytes }));
            for (node, bytes) in self.behind.iter().filter(|(node, _)| !voters.contains(node)) {
                reports.get_mut(node).unwrap().extents.push((*group, Extent { entries: 0, bytes: *bytes }));
            }
        }

        let survey = Survey::new(Arc::new(self.layout.clone()), self.specs.clone(), reports, &self.presence, self.now);
        let decision = Decision::new(&survey, &[], Some(LOST_AFTER), &mut self.balancer, self.stalls.clone());
        self.layout = decision.next.clone();
        self.stalls = decision.stalls.clone();
        (survey, decision)
    }

    /// Runs `rounds` rounds and carries them out. Returns the number of transfers.
    fn run(&mut self, rounds: usize) -> usize {
        let mut transfers = 0;
        for _ in 0..rounds {
            let (_, decision) = self.decide();
            for transfer in decision.due_transfers() {
                self.voters.get_mut(&transfer.group).unwrap().sort_by_key(|node| *node != transfer.to);
                transfers += 1;
            }
            for (group, assignment) in self.layout.placement.assignments.iter().filter(|(_, at)| at.is_moving()) {
                if !assignment.nodes.iter().any(|node| self.behind.contains_key(node)) {
                    self.voters.insert(group, assignment.nodes.clone());
                }
            }
        }
        transfers
    }

    fn run_for(&mut self, time: Duration) {
        self.run(time.as_secs() as usize + 5);
    }

    fn describe(&mut self) -> tiebeam_views::RebalanceView {
        let (survey, decision) = self.decide();
        view::describe(&survey, &decision, None)
    }

    fn replicas(&self, node: u64) -> usize {
        self.voters.values().filter(|voters| voters.contains(&NodeId(node))).count()
    }

    fn leaders(&self, node: u64) -> usize {
        self.voters.values().filter(|voters| voters[0] == NodeId(node)).count()
    }

    fn moving(&self) -> usize {
        self.layout.placement.assignments.iter().filter(|(_, assignment)| assignment.is_moving()).count()
    }
}

#[test]
fn replicas_are_evened_out_only_when_asked_and_then_come_to_rest() {
    let mut model = Model::new(6, 60, &[1, 2, 3]);
    model.run(5);
    assert!(model.layout.placement.is_empty(), "nothing is written");
    model.layout.placement.is_rebalancing = true;
    model.run(30);
    assert_eq!([1, 2, 3, 4, 5, 6].map(|node| (model.replicas(node), model.leaders(node))), [(30, 10); 6]);
    let at_rest = model.layout.clone();
    assert_eq!((model.run(100), model.layout.placement.is_rebalancing), (0, false));
    assert_eq!(model.layout, at_rest);
}

/// Fails if `tiebeam cluster add --wait` can return while the loss of an earlier voter would still stop the cluster.
#[test]
fn change_is_not_done_until_each_group_has_committed_its_voters() {
    let mut model = Model::new(3, 3, &[1, 2, 3]);
    model.voters.insert(GroupId::META, nodes(&[1, 2, 3]));
    assert!(model.describe().is_done);

    let of_meta = "the voters of meta are changing to nodes 1, 2, 3";
    for (group, wait) in [(GroupId::META, of_meta), (GroupId(1_000), "t/0 has a replica that is catching up")] {
        model.changing = BTreeSet::from([group]);
        let view = model.describe();
        assert_eq!((view.is_done, view.waits_for), (false, vec![wait.to_owned()]));
    }
}

#[test]
fn core_takes_part_in_a_few_moves_at_a_time() {
    for (bytes, limit) in [(0, MOVES_PER_CORE_MAX), (1 << 30, LARGE_MOVES_PER_CORE_MAX)] {
        let mut model = Model::new(3, 100, &[1]);
        model.specs.iter_mut().for_each(|spec| spec.replicas = 3);
        model.bytes = bytes;
        model.decide();
        // A new controller knows the moves from the layout.
        (model.presence, model.balancer) = Default::default();
        model.decide();
        assert_eq!(model.moving(), limit);
    }
}

/// Fails if the old node could delete the only replica, or the target its part while it may be a member.
#[test]
fn move_to_a_core_that_goes_down_turns_back_and_no_replica_is_given_up_meanwhile() {
    let mut model = Model::new(2, 1, &[1]);
    let group = GroupId(1_000);
    model.layout = model.layout.drain(NodeId(1), &model.up).unwrap();
    model.decide();
    assert_eq!(model.layout.locate(group, &[]), (nodes(&[2]), nodes(&[1])));
    model.up.remove(&NodeId(2));
    while model.layout.replica_nodes(group, &[]) == nodes(&[2]) {
        assert!(!model.layout.has_moved_off(group, NodeId(1)) && model.now.since(Instant::default()).as_secs() < 60);
        model.decide();
    }
    assert_eq!(model.layout.locate(group, &[]), (nodes(&[1]), nodes(&[2])));
    model.decide();
    assert_eq!([1, 2].map(|node| model.layout.has_moved_off(group, NodeId(node))), [false, true]);
}

#[test]
fn replicas_of_a_core_are_replaced_only_once_it_is_lost_and_it_gets_some_when_it_returns() {
    let mut model = Model::new(4, 8, &[1, 2, 3]);
    model.up.remove(&NodeId(3));
    model.run(90);
    assert_eq!(model.replicas(3), 8);
    model.run(20);
    assert_eq!((model.replicas(3), model.replicas(4)), (0, 8));
    model.up.insert(NodeId(3));
    model.run(20);
    assert_eq!([1, 2, 3, 4].map(|node| model.replicas(node)), [6; 4]);
}

#[test]
fn node_with_an_only_replica_does_not_leave_while_it_is_down() {
    let mut model = Model::new(3, 1, &[3]);
    model.up.remove(&NodeId(3));
    model.layout.take_control();
    model.layout = model.layout.remove(NodeId(3), &model.up).unwrap();
    model.layout.voters.remove(&NodeId(3));
    let (survey, _) = model.decide();
    assert!(view::needs_return(&survey, NodeId(3)).unwrap().contains("the only replica of partitions of topic t;"));
    assert_eq!(model.layout.with_departed(|_| true), None);
    model.up.insert(NodeId(3));
    model.run(5);
    assert_eq!(model.replicas(3), 0);
    assert!(model.layout.with_departed(|_| true).is_some());
}

#[test]
fn leaders_are_evened_out_after_a_calm_time_but_not_onto_a_core_that_has_stepped_down() {
    let mut model = Model::new(3, 30, &[1, 2, 3]);
    model.stepped_down.insert(NodeId(3));
    assert_eq!(model.run(25), 0);
    model.run(15);
    assert_eq!([1, 2, 3].map(|node| model.leaders(node)), [15, 15, 0]);
    model.stepped_down.clear();
    model.run(5);
    assert_eq!([1, 2, 3].map(|node| model.leaders(node)), [10; 3]);
}

/// Fails if groups were woken for ever by transfers that don't succeed.
#[test]
fn transfers_that_bring_no_progress_are_paused() {
    let mut model = Model::new(3, 30, &[1, 2, 3]);
    let tried = (0..200).filter(|_| !model.decide().1.due_transfers().is_empty()).count();
    assert_eq!(tried, 10);
}

/// Returns large partitions on core 1, which is drained. New replicas on core 2 never vote.
fn draining_onto_a_slow_core(cores: u64, partitions: u32) -> Model {
    let mut model = Model::new(cores, partitions, &[1]);
    model.bytes = 1 << 30;
    model.behind = [(NodeId(2), 0)].into();
    model.layout = model.layout.drain(NodeId(1), &model.up).unwrap();
    model
}

#[test]
fn stalled_moves_are_named_let_others_pass_and_end_on_another_core() {
    let mut model = draining_onto_a_slow_core(3, 12);
    model.run(30);
    assert_eq!(model.moving(), LARGE_MOVES_PER_CORE_MAX);
    model.run(35);
    let view = model.describe();
    assert!(view.waits_for.concat().contains("has stalled: its new replica on node 2"), "{view:?}");
    assert_eq!(view.moves.iter().filter(|of| of.reason == "stalled").count(), LARGE_MOVES_PER_CORE_MAX);
    assert_eq!((model.replicas(3), view.moves_planned), (6, 0));
    model.run_for(4 * GIVE_UP_TIMEOUT);
    assert_eq!([1, 2].map(|node| model.replicas(node)), [0, 0]);
}

#[test]
fn move_that_has_no_other_target_is_tried_again_after_a_pause() {
    let mut model = draining_onto_a_slow_core(2, 1);
    model.run_for(GIVE_UP_TIMEOUT);
    let view = model.describe();
    assert_eq!((model.moving(), model.replicas(1), view.is_done), (0, 1, false));
    assert!(view.waits_for.concat().contains("t/0 has given up a move to node 2"), "{view:?}");
    model.behind.clear();
    model.run_for(RETRY_PAUSE);
    assert_eq!(model.replicas(2), 1);
}

#[test]
fn slow_copy_stalls_only_if_its_topic_grows_faster() {
    for (growth, reason) in [(9, "under way"), (11, "stalled")] {
        let mut model = draining_onto_a_slow_core(2, 1);
        for _ in 0..2 * STALL_TIMEOUT.as_secs() {
            model.bytes += growth;
            *model.behind.get_mut(&NodeId(2)).unwrap() += 10;
            model.run(1);
        }
        assert_eq!(model.describe().moves[0].reason, reason);
    }
}

#[test]
fn pinned_group_moves_alone_and_stays_until_its_core_is_lost() {
    let mut model = Model::new(5, 10, &[1, 2, 3]);
    let group = GroupId(1_000);
    model.specs[0].replicas = 3;
    model.specs[0].pinned = Some(nodes(&[1, 2, 4]));
    model.run(10);
    assert_eq!((&model.voters[&group], model.replicas(4), model.replicas(5)), (&nodes(&[1, 2, 4]), 1, 0));
    model.layout.placement.is_rebalancing = true;
    model.run(30);
    assert_eq!((&model.voters[&group], model.replicas(5)), (&nodes(&[1, 2, 4]), 6), "with the same leader");
    model.up.remove(&NodeId(4));
    model.run_for(LOST_AFTER);
    assert_eq!((model.voters[&group].len(), model.replicas(4)), (3, 0));
}

#[test]
fn move_turns_back_when_its_pin_does() {
    let mut model = Model::new(4, 1, &[1, 2, 3]);
    let group = GroupId(1_000);
    model.behind.insert(NodeId(4), 0);
    model.specs[0].pinned = Some(nodes(&[1, 2, 4]));
    model.run(5);
    assert_eq!(model.layout.origin(group), Some(&*nodes(&[1, 2, 3])));
    model.specs[0].pinned = Some(nodes(&[1, 2, 3]));
    model.run(3);
    assert_eq!((model.layout.origin(group), model.layout.replica_nodes(group, &[])), (None, nodes(&[1, 2, 3])));
}

#[test]
fn core_with_a_hung_disk_gets_neither_replicas_nor_leaders_until_it_answers() {
    let mut model = Model::new(4, 12, &[1, 2, 3]);
    model.hung.insert(NodeId(4));
    model.layout = model.layout.drain(NodeId(3), &model.up).unwrap();
    model.run(60);
    assert_eq!(model.replicas(4), 0);
    assert!(model.describe().waits_for.iter().any(|wait| wait.ends_with("while its disk hangs")));
    let new = GroupSpec { replicas: 3, ..GroupSpec::of_topic("new".into(), 0, GroupId(2_000), Vec::new()) };
    let mut placed = place_groups(&model.layout, &model.up, &BTreeMap::new(), &[], &[new]).remove(0);
    placed.sort();
    assert_eq!(placed, nodes(&[1, 2]));
    model.hung.clear();
    model.run(60);
    assert_eq!((model.replicas(4), model.leaders(4)), (12, 4));
}

#[test]
fn core_with_a_hung_disk_leads_nothing_and_counts_for_no_majority() {
    let mut model = Model::new(3, 12, &[1, 2, 3]);
    model.hung.insert(NodeId(3));
    model.run(60);
    assert_eq!([1, 2, 3].map(|node| model.leaders(node)), [6, 6, 0]);
    assert!(model.layout.remove(NodeId(1), &model.up).is_err());
    assert!(model.layout.remove(NodeId(3), &model.up).is_ok());
    model.hung.clone_from(&model.up);
    model.run(1);
    assert!(model.layout.placement.hung.is_empty(), "a volume that all share can't be avoided");
}
