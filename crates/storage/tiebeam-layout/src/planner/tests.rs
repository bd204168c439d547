//! Scenarios, and properties of random clusters.

use std::collections::{BTreeMap, BTreeSet};

use tiebeam_wire::{GroupId, NodeId};

use super::CoreState::{Down, Draining, Lost, Up};
use super::placement::scramble;
use super::{Core, Group, Plan, Reason, Transfer, place, plan};

/// Returns the cores 1, 2 and so on; each letter is the zone of one.
fn cores(zones: &str) -> Vec<Core> {
    let core = |(zone, id): (char, u64)| Core { id: NodeId(id), zone: zone.into(), state: Up, free_bytes: u64::MAX };
    zones.chars().zip(1..).map(core).collect()
}

fn nodes(ids: &[u64]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

fn group(id: u64, replicas: &[u64], wanted: usize) -> Group {
    let leader = replicas.first().copied().map(NodeId);
    let replicas = nodes(replicas);
    Group { id: GroupId(id), replicas, wanted, leader, bytes: 0, family: 0, allowed: None, moving: false }
}

/// Creates a topic of three replicas for each partition.
fn create(cores: &[Core], groups: &mut Vec<Group>, partitions: u64) {
    let family = groups.len() as u64;
    let new: Vec<Group> = (family..family + partitions).map(|id| Group { family, ..group(id, &[], 3) }).collect();
    for (replicas, group) in place(cores, groups, &new).into_iter().zip(new) {
        groups.push(Group { leader: replicas.first().copied(), replicas, ..group });
    }
}

/// Counts the replicas and the leaders of each core.
fn loads(cores: &[Core], groups: &[Group]) -> (Vec<usize>, Vec<usize>) {
    let held = |core: &Core| groups.iter().filter(|group| group.replicas.contains(&core.id)).count();
    let led = |core: &Core| groups.iter().filter(|group| group.leader == Some(core.id)).count();
    (cores.iter().map(held).collect(), cores.iter().map(led).collect())
}

fn changes(plan: &Plan) -> Vec<(u64, Vec<NodeId>, Reason)> {
    plan.moves.iter().map(|change| (change.group.0, change.replicas.clone(), change.reason)).collect()
}

fn copies(plan: &Plan) -> usize {
    plan.moves.iter().map(|change| change.add.len()).sum()
}

/// Carries out what `choose` leaves of each plan, until the plan is empty. Returns the number of copies.
fn settle(cores: &mut [Core], groups: &mut [Group], mut choose: impl FnMut(&mut Plan)) -> usize {
    let mut copied = 0;
    for _ in 0..1000 {
        let mut plan = plan(cores, groups);
        if plan.moves.is_empty() && plan.transfers.is_empty() {
            return copied;
        }

        choose(&mut plan);
        copied += copies(&plan);
        for change in plan.moves {
            let group = groups.iter_mut().find(|group| group.id == change.group).unwrap();
            for core in cores.iter_mut() {
                if change.add.contains(&core.id) {
                    core.free_bytes -= group.bytes;
                } else if change.remove.contains(&core.id) {
                    core.free_bytes = core.free_bytes.saturating_add(group.bytes);
                }
            }
            group.leader = group.leader.filter(|node| !change.remove.contains(node)).or(Some(change.replicas[0]));
            group.replicas = change.replicas;
        }

        for transfer in plan.transfers {
            groups.iter_mut().find(|group| group.id == transfer.group).unwrap().leader = Some(transfer.to);
        }
    }
    panic!("the plans don't come to rest: {cores:?} {groups:?}");
}

#[test]
fn a_single_node_grows_to_three_and_six_cores() {
    let mut groups: Vec<Group> = (0..12).map(|id| group(id, &[1], 3)).collect();
    assert_eq!(settle(&mut cores("abc"), &mut groups, |_| ()), 24);
    assert_eq!(loads(&cores("abc"), &groups), (vec![12; 3], vec![4; 3]));
    assert_eq!(settle(&mut cores("abcabc"), &mut groups, |_| ()), 18);
    assert_eq!(loads(&cores("abcabc"), &groups), (vec![6; 6], vec![2; 6]));
}

#[test]
fn moves_come_in_the_order_of_urgency() {
    let mut cores = cores("abcabc");
    cores[3].state = Lost;
    cores[4].state = Draining;
    cores[5].free_bytes = 0;
    let groups = [
        group(1, &[1, 2, 3], 1),
        group(2, &[3, 6], 2),
        group(3, &[1, 5, 3], 3),
        group(4, &[1], 3),
        group(5, &[4, 2, 3], 3),
        group(6, &[4, 5, 3], 3),
    ];
    let order: Vec<(u64, Reason)> = changes(&plan(&cores, &groups)).into_iter().map(|(id, _, why)| (id, why)).collect();
    use Reason::{Drain, TooFew, TooMany, Zones};
    assert_eq!(order, [(6, Reason::Lost), (5, Reason::Lost), (4, TooFew), (3, Drain), (2, Zones), (1, TooMany)]);
}

#[test]
fn zones_count_more_than_even_numbers() {
    let mut cores = cores("aaaabc");
    let mut groups = Vec::new();
    create(&cores, &mut groups, 12);
    assert_eq!(loads(&cores, &groups), (vec![3, 3, 3, 3, 12, 12], vec![2; 6]));
    assert_eq!(settle(&mut cores, &mut groups, |plan| panic!("{plan:?}")), 0);
}

#[test]
fn a_replica_without_a_replacement_stays_but_stops_leading() {
    let mut cores = cores("aaaa");
    cores[0].state = Draining;
    cores[2].state = Down;
    cores[3].free_bytes = 99;
    let plan = plan(&cores, &[Group { bytes: 100, ..group(7, &[1, 2, 3], 3) }]);
    let transfers = vec![Transfer { group: GroupId(7), from: NodeId(1), to: NodeId(2) }];
    assert_eq!(plan, Plan { moves: vec![], transfers, blocked: vec![GroupId(7)] });
}

#[test]
fn groups_wait_for_a_core_that_is_expected_back_and_leave_an_unknown_one() {
    let mut cores = cores("aaab");
    cores[2].state = Down;
    let groups = [group(1, &[1, 2, 3], 3), group(2, &[2, 1, 3], 3), group(3, &[1, 9, 3], 3)];
    assert_eq!(changes(&plan(&cores, &groups)), [(3, nodes(&[1, 3, 4]), Reason::Lost)]);
}

#[test]
fn a_chain_of_moves_evens_out_cores_that_no_single_move_can() {
    let only =
        |id, replicas: &[u64], allowed: &[u64]| Group { allowed: Some(nodes(allowed)), ..group(id, replicas, 1) };
    let groups = [only(1, &[1], &[1]), only(2, &[1], &[1, 2]), only(3, &[2], &[2, 3])];
    let mut changes = changes(&plan(&cores("aaa"), &groups));
    changes.sort();
    assert_eq!(changes, [(2, nodes(&[2]), Reason::Balance), (3, nodes(&[3]), Reason::Balance)]);
}

#[test]
fn each_topic_is_spread_when_it_is_created_and_when_the_cluster_grows() {
    let mut groups = Vec::new();
    (0..8).for_each(|_| create(&cores("abcabc"), &mut groups, 6));
    for topic in groups.chunks(6) {
        assert_eq!(loads(&cores("abcabc"), topic), (vec![3; 6], vec![1; 6]));
    }
    settle(&mut cores("abcabcabc"), &mut groups, |_| ());
    for topic in groups.chunks(6) {
        let (replicas, _) = loads(&cores("abcabcabc"), topic);
        assert!(replicas.iter().all(|count| (1..=3).contains(count)), "{replicas:?}");
    }
}

#[test]
fn bytes_and_then_free_disk_decide_between_equal_counts() {
    let sized = |id, node, bytes| Group { bytes, ..group(id, &[node], 1) };
    for id in 10..20 {
        let mut cores = cores("aaa");
        let new = [group(id, &[], 1)];
        assert_eq!(place(&cores, &[sized(1, 1, 900), sized(2, 2, 10), sized(3, 3, 900)], &new), [nodes(&[2])]);
        cores[0].free_bytes = 1000;
        cores[1].free_bytes = 1000;
        assert_eq!(place(&cores, &[], &new), [nodes(&[3])]);
    }
    let mut groups: Vec<Group> = (0..8).map(|id| sized(id, 1, if id < 4 { 1000 } else { 0 })).collect();
    settle(&mut cores("aa"), &mut groups, |_| ());
    assert_eq!(loads(&cores("aa"), &groups[..4]).0, [2, 2]);
}

#[test]
fn a_new_group_gets_only_the_cores_that_are_up_and_have_room() {
    let mut cores = cores("abcde");
    cores[0].state = Down;
    cores[1].state = Draining;
    cores[2].state = Lost;
    cores[3].free_bytes = 0;
    assert_eq!(place(&cores, &[], &[group(1, &[], 3)]), [nodes(&[5])]);
    assert_eq!(place(&cores[..4], &[], &[group(1, &[], 3)]), [nodes(&[])]);
}

struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = scramble(self.0.wrapping_add(0x9e37_79b9_7f4a_7c15));
        (self.0 % limit as u64) as usize
    }

    fn some_of(&mut self, cores: &[Core], most: usize) -> Vec<NodeId> {
        let chosen = (0..=self.below(most)).map(|_| cores[self.below(cores.len())].id);
        chosen.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Returns cores that are up or draining and have room, and groups that are placed anyhow.
    fn cluster(&mut self, cores_max: usize, groups_max: usize) -> (Vec<Core>, Vec<Group>) {
        let zones = 1 + self.below(4);
        let mut cores =
            cores(&(0..=self.below(cores_max)).map(|_| ["a", "b", "c", "d"][self.below(zones)]).collect::<String>());
        cores.iter_mut().filter(|_| self.below(6) == 0).for_each(|core| core.state = Draining);
        let groups = (0..=self.below(groups_max) as u64).map(|id| {
            let replicas = self.some_of(&cores, 5);
            let allowed = (self.below(4) == 0).then(|| self.some_of(&cores, 8));
            let family = self.below(3) as u64;
            let wanted = [1, 2, 3, 3, 3, 5][self.below(6)];
            Group { leader: Some(replicas[0]), replicas, allowed, family, ..group(id, &[], wanted) }
        });
        let groups = groups.collect();
        (cores, groups)
    }

    /// Returns a cluster that also has dead cores, small disks, and groups that are moving.
    fn troubled_cluster(&mut self) -> (Vec<Core>, Vec<Group>) {
        let (mut cores, mut groups) = self.cluster(10, 30);
        for core in &mut cores {
            core.state = [Down, Lost].get(self.below(12)).copied().unwrap_or(core.state);
            core.free_bytes = [0, 100, 300, u64::MAX][self.below(4)];
        }
        for group in &mut groups {
            group.bytes = self.below(100) as u64;
            group.moving = self.below(10) == 0;
        }
        (cores, groups)
    }

    fn keep_one_step(&mut self, plan: &mut Plan) {
        let chosen = self.below(plan.moves.len() + plan.transfers.len());
        let moves = plan.moves.len();
        plan.transfers = Vec::from_iter(chosen.checked_sub(moves).map(|index| plan.transfers[index]));
        plan.moves = Vec::from_iter(plan.moves.get(chosen).cloned());
    }
}

const SEEDS: u64 = 300;

#[test]
fn no_plan_uses_a_dead_or_full_core_or_gives_up_a_needed_replica() {
    for seed in 0..SEEDS {
        let (mut cores, mut groups) = Random(seed).troubled_cluster();
        let plan = plan(&cores, &groups);

        let mut free: BTreeMap<NodeId, u64> =
            cores.iter().filter(|core| core.state == Up && core.free_bytes > 0).map(|c| (c.id, c.free_bytes)).collect();
        let mut touched = BTreeSet::new();
        for change in &plan.moves {
            let group = &groups[change.group.0 as usize];
            assert!(!group.moving && touched.insert(group.id), "seed {seed}");
            let count = BTreeSet::from_iter(&change.replicas).len();
            assert!((group.wanted.min(group.replicas.len())..=group.wanted).contains(&count), "seed {seed}");
            for node in &change.add {
                assert!(group.allowed.as_ref().is_none_or(|allowed| allowed.contains(node)), "seed {seed}");
                assert!(free.get(node).is_some_and(|free| *free >= group.bytes), "seed {seed}");
                free.insert(*node, free[node] - group.bytes);
            }
        }

        for Transfer { group, from, to } in &plan.transfers {
            let group = &groups[group.0 as usize];
            assert!(!group.moving && touched.insert(group.id) && group.leader == Some(*from), "seed {seed}");
            assert!(group.replicas.contains(to) && cores[to.0 as usize - 1].state == Up, "seed {seed}");
        }

        cores.reverse();
        groups.reverse();
        assert_eq!(super::plan(&cores, &groups), plan, "seed {seed}: the order of the input matters");
    }
}

#[test]
fn plans_come_to_rest_when_any_one_step_of_each_is_carried_out() {
    for seed in 0..SEEDS {
        let mut random = Random(seed);
        let (mut cores, mut groups) = random.troubled_cluster();
        settle(&mut cores, &mut groups, |plan| random.keep_one_step(plan));

        let (mut cores, mut groups) = random.cluster(10, 20);
        let planned = copies(&plan(&cores, &groups));
        assert_eq!(settle(&mut cores, &mut groups, |plan| random.keep_one_step(plan)), planned, "seed {seed}");
    }
}

/// Scores a placement by its spread over the zones, its spread over the cores, and its copies; the least is the best.
fn score(cores: &[Core], groups: &[Group], placement: &[Vec<NodeId>]) -> (usize, usize, usize) {
    let mut zones = BTreeMap::new();
    let mut loads = BTreeMap::new();
    let mut copies = 0;
    for (group, replicas) in groups.iter().zip(placement) {
        for node in replicas {
            *zones.entry((group.id, &cores[node.0 as usize - 1].zone)).or_insert(0) += 1;
            *loads.entry(node).or_insert(0) += 1;
            copies += usize::from(!group.replicas.contains(node));
        }
    }
    (zones.values().map(|count| count * count).sum(), loads.values().map(|count| count * count).sum(), copies)
}

#[test]
fn a_plan_is_as_good_as_the_best_of_all_placements() {
    let mut compared = 0;
    for seed in 0..SEEDS {
        let (cores, groups) = Random(seed).cluster(6, 4);
        let plan = plan(&cores, &groups);
        if !plan.blocked.is_empty() {
            continue;
        }

        let mut all: Vec<Vec<Vec<NodeId>>> = vec![vec![]];
        for group in &groups {
            let usable =
                |core: &&Core| core.state == Up && group.allowed.as_ref().is_none_or(|all| all.contains(&core.id));
            let usable: Vec<NodeId> = cores.iter().filter(usable).map(|core| core.id).collect();
            let sets = (0..1_u32 << usable.len()).filter(|set| set.count_ones() as usize == group.wanted);
            let sets =
                sets.map(|set| (0..usable.len()).filter(|at| (set >> at) & 1 == 1).map(|at| usable[at]).collect());
            all = sets
                .flat_map(|set: Vec<_>| all.iter().map(move |rest| [&rest[..], std::slice::from_ref(&set)].concat()))
                .collect();
        }

        let mut planned: Vec<Vec<NodeId>> = groups.iter().map(|group| group.replicas.clone()).collect();
        plan.moves.into_iter().for_each(|change| planned[change.group.0 as usize] = change.replicas);
        let best = all.iter().map(|placement| score(&cores, &groups, placement)).min();
        assert_eq!(Some(score(&cores, &groups, &planned)), best, "seed {seed}");
        compared += 1;
    }
    assert!(compared > SEEDS / 5, "{compared}");
}

#[test]
fn replicas_that_are_only_counted_steer_new_ones_as_listed_ones_do() {
    let listed: Vec<Group> = (0..5).map(|id| Group { family: 1, ..group(id, &[1, 2 + id % 2], 2) }).collect();
    let counted = [(NodeId(1), 5), (NodeId(2), 3), (NodeId(3), 2)].into();
    let new: Vec<Group> = (10..16).map(|id| group(id, &[], 1)).collect();
    let held = |placed: Vec<Vec<NodeId>>| {
        [1, 2, 3, 4].map(|id| placed.iter().filter(|nodes| nodes.contains(&NodeId(id))).count())
    };
    let placed = held(super::place_beside(&cores("aaaa"), &counted, &[], &new));
    assert_eq!((placed[0], placed.iter().sum::<usize>()), (0, 6));
    assert_eq!(placed, held(place(&cores("aaaa"), &listed, &new)));
}
