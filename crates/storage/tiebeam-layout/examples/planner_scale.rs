//! Plans for 100 cores and 50,000 replicas, and prints time and moves against their targets: `make planner-scale`.

#![allow(clippy::print_stdout, clippy::disallowed_methods, reason = "this program measures real time and prints it")]

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use tiebeam_layout::planner::{Core, CoreState, Group, place, plan};
use tiebeam_wire::{GroupId, NodeId};

const GROUPS: usize = 16_667;
const PARTITIONS_PER_TOPIC: usize = 50;
const PLANS_MAX: usize = 200;

type Scenario = (&'static str, fn(usize) -> Cluster);

const SCENARIOS: [Scenario; 5] = [
    ("growth from 75 cores", |groups| Cluster::new(groups, &cores(75), cores(100))),
    ("growth from 99 cores", |groups| Cluster::new(groups, &cores(99), cores(100))),
    ("loss of 5 cores", |groups| Cluster::new(groups, &cores(100), emptied(5, CoreState::Lost))),
    ("drain of 20 cores", |groups| Cluster::new(groups, &cores(100), emptied(20, CoreState::Draining))),
    ("new zones of 50, 30, 20", |groups| {
        let zoned = |zone: fn(u64) -> u64| {
            cores(100).into_iter().map(move |core| Core { zone: zone(core.id.0).to_string(), ..core })
        };
        Cluster::new(
            groups,
            &Vec::from_iter(zoned(|_| 0)),
            zoned(|id| u64::from(id >= 50) + u64::from(id >= 80)).collect(),
        )
    }),
];

fn main() -> ExitCode {
    println!(
        "100 cores in 3 zones, {} replicas. Targets: under 1 s, at most 1.2 times the least moves, rest.",
        3 * GROUPS
    );
    println!(
        "{:<25}{:<16}{:>12}{:>7}{:>7}{:>7}{:>7}",
        "change", "moves per plan", "slowest plan", "moves", "least", "ratio", "plans"
    );

    let mut code = ExitCode::SUCCESS;
    for (name, cluster) in SCENARIOS {
        for moves_max in [GROUPS, 500] {
            let Outcome { slowest, copies, least, plans, is_even } = cluster(GROUPS).settle(moves_max);
            let met = slowest < Duration::from_secs(1) && copies * 10 <= least * 12 && plans < PLANS_MAX && is_even;

            let ms = slowest.as_millis();
            let ratio = copies as f64 / least as f64;
            let limit = if moves_max == GROUPS { "all".to_owned() } else { moves_max.to_string() };
            let verdict = if met { "ok" } else { "MISSED" };
            println!("{name:<25}{limit:<16}{ms:>9} ms{copies:>7}{least:>7}{ratio:>7.2}{plans:>7}  {verdict}");
            code = if met { code } else { ExitCode::FAILURE };
        }
    }
    code
}

/// Returns cores in three zones. The id of a core is its index.
fn cores(count: u64) -> Vec<Core> {
    let core = |id| Core { id: NodeId(id), zone: (id % 3).to_string(), state: CoreState::Up, free_bytes: 1 << 42 };
    (0..count).map(core).collect()
}

fn emptied(count: usize, state: CoreState) -> Vec<Core> {
    let mut cores = cores(100);
    cores[..count].iter_mut().for_each(|core| core.state = state);
    cores
}

struct Cluster {
    cores: Vec<Core>,
    /// The id of a group is its index.
    groups: Vec<Group>,
}

struct Outcome {
    slowest: Duration,
    copies: usize,
    /// No planner can reach an even placement with fewer copies.
    least: usize,
    plans: usize,
    is_even: bool,
}

impl Cluster {
    /// Places the groups on the cores `before`, and then changes the cores.
    fn new(groups: usize, before: &[Core], cores: Vec<Core>) -> Self {
        let group = |index: usize| Group {
            id: GroupId(index as u64),
            replicas: Vec::new(),
            wanted: 3,
            leader: None,
            bytes: 1 << (20 + index / PARTITIONS_PER_TOPIC % 11),
            family: (index / PARTITIONS_PER_TOPIC) as u64,
            allowed: None,
            moving: false,
        };
        let mut groups: Vec<Group> = (0..groups).map(group).collect();
        for (replicas, group) in place(before, &[], &groups).into_iter().zip(&mut groups) {
            group.leader = Some(replicas[0]);
            group.replicas = replicas;
        }
        Self { cores, groups }
    }

    /// Carries out the first moves of each plan, and all its transfers, until a plan is empty.
    fn settle(mut self, moves_max: usize) -> Outcome {
        let mut slowest = Duration::ZERO;
        let mut copies = 0;
        let mut plans = 0;
        let least = self.least_copies();

        while plans < PLANS_MAX {
            let start = Instant::now();
            let plan = plan(&self.cores, &self.groups);
            slowest = slowest.max(start.elapsed());
            plans += 1;
            if plan.moves.is_empty() && plan.transfers.is_empty() {
                break;
            }

            for change in plan.moves.into_iter().take(moves_max) {
                let group = &mut self.groups[change.group.0 as usize];
                group.leader = group.leader.filter(|node| !change.remove.contains(node)).or(Some(change.replicas[0]));
                group.replicas = change.replicas;
                copies += change.add.len();
            }
            for transfer in plan.transfers {
                self.groups[transfer.group.0 as usize].leader = Some(transfer.to);
            }
        }

        Outcome { slowest, copies, least, plans, is_even: self.is_even() }
    }

    /// Each group needs a copy for each zone that it lacks, and each core one for each replica below its share.
    fn least_copies(&self) -> usize {
        let zones = |group: &Group| {
            let cores = group.replicas.iter().map(|node| &self.cores[node.0 as usize]);
            cores.filter(|core| core.state == CoreState::Up).map(|core| &core.zone).collect::<BTreeSet<_>>().len()
        };
        let for_zones: usize = self.groups.iter().map(|group| 3 - zones(group)).sum();
        let for_cores: usize = self.up().map(|core| self.share(core).saturating_sub(self.held(core))).sum();
        for_zones.max(for_cores)
    }

    fn is_even(&self) -> bool {
        let led = |core: &Core| self.groups.iter().filter(|group| group.leader == Some(core.id)).count();
        let leaders = self.groups.len() / self.up().count();
        self.least_copies() == 0
            && self.up().all(|core| self.held(core) <= self.share(core) + 1)
            && self.up().all(|core| (leaders..=leaders + 1).contains(&led(core)))
    }

    fn up(&self) -> impl Iterator<Item = &Core> {
        self.cores.iter().filter(|core| core.state == CoreState::Up)
    }

    /// Each zone holds one replica of each group, and its cores share them.
    fn share(&self, core: &Core) -> usize {
        self.groups.len() / self.up().filter(|other| other.zone == core.zone).count()
    }

    fn held(&self, core: &Core) -> usize {
        self.groups.iter().filter(|group| group.replicas.contains(&core.id)).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_settles((name, cluster): Scenario, groups: usize) {
        let Outcome { copies, least, plans, is_even, .. } = cluster(groups).settle(groups);
        assert!(copies * 10 <= least * 12, "{name}: {copies} moves, where {least} may do");
        // One plan moves the replicas, the next one the leaders, and the third is empty.
        assert!(is_even && plans <= 3, "{name}: {plans} plans");
    }

    #[test]
    fn fifty_thousand_replicas_come_to_rest_with_nearly_the_least_moves_after_a_loss() {
        assert_settles(SCENARIOS[2], GROUPS);
    }

    /// Without optimisation, the full size takes too long for all of them.
    #[test]
    fn five_thousand_replicas_come_to_rest_with_nearly_the_least_moves_after_each_change() {
        SCENARIOS.into_iter().for_each(|scenario| assert_settles(scenario, GROUPS / 10));
    }
}
