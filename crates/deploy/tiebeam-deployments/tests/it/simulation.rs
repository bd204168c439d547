//! A cluster with 20 instances for each edge, under random faults, commands and loads.
//!
//! The model checks at all times that no node is over its capacity, that constraints hold, that exclusive instances
//! don't overlap, that data is neither shared nor left behind, and that no decision lowers the healthy count.
//! This file checks how each run ends.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::json;
use tiebeam_api::deployment::{Count, DataSpec, DeploymentState, Memory, ResourcesSpec, ServiceSpec};
use tiebeam_deployments::{Lag, Report, Resources, Rollout, SCALE_DOWN_AFTER};
use tiebeam_wire::NodeId;

use crate::model::{Agent, ClusterModel, Link, spec};

/// The time in which all instances of a new cluster must be healthy.
pub(crate) const PLACED_WITHIN: Duration = Duration::from_secs(30);

const INSTANCES_PER_EDGE: usize = 20;
const FAULT_SECONDS: u64 = 90;
const REST: Duration = Duration::from_secs(20);

/// The lag for each instance of the deployment `scaled`.
const LAG_TARGET: u64 = 100;

/// The times of a run, in virtual time.
pub(crate) struct Outcome {
    /// From the first command until all instances were healthy.
    pub(crate) placed_after: Duration,
    /// From the end of the faults until the last change.
    pub(crate) rest_after: Duration,
    /// How many instances were started.
    pub(crate) starts: usize,
}

struct Simulation {
    cluster: ClusterModel,
    /// The last spec of each deployment that was applied, without its fault.
    specs: Vec<ServiceSpec>,
    /// The repairs of faults, by second.
    repairs: BTreeMap<u64, Vec<Repair>>,
    second: u64,
}

enum Repair {
    Connect(usize),
    Undrain(usize),
    Relieve(usize),
    Elect,
}

/// Runs one seed, and panics if an invariant doesn't hold.
pub(crate) fn run(seed: u64, edges: usize) -> Outcome {
    run_falsified(seed, edges, |_| {})
}

/// Runs one seed in which the planner gets false reports.
pub(crate) fn run_falsified(seed: u64, edges: usize, falsify: fn(&mut Report)) -> Outcome {
    run_specs(seed, edges, specs(edges), falsify)
}

/// Runs one seed in which the deployment on each node and the small ones have data directories.
pub(crate) fn run_with_data(seed: u64, edges: usize) -> Outcome {
    let mut specs = specs(edges);
    for spec in specs.iter_mut().filter(|spec| matches!(spec.count, Some(Count::EachNode | Count::Fixed(..=3)))) {
        spec.data = Some(DataSpec::default());
        // Their nodes may be full or overloaded for a while, which must not be what ends an update.
        spec.resources = ResourcesSpec::default();
        spec.update.timeout.ms = 60_000;
    }
    run_specs(seed, edges, specs, |_| {})
}

fn run_specs(seed: u64, edges: usize, specs: Vec<ServiceSpec>, falsify: fn(&mut Report)) -> Outcome {
    let mut cluster = ClusterModel::of((0..edges).map(edge).collect(), seed);
    cluster.falsify = falsify;
    cluster.lag = Some(Lag { records: LAG_TARGET, end: 0 });
    cluster.delay_max = Duration::from_millis(1_400);
    specs.iter().for_each(|spec| cluster.apply(spec.clone()));
    let healthy =
        |cluster: &ClusterModel| specs.iter().map(|spec| cluster.processes.healthy(&spec.name).len()).sum::<usize>();
    let placed_after = cluster.run_until(120, |cluster| healthy(cluster) == edges * INSTANCES_PER_EDGE);
    cluster.run_until(30, |cluster| cluster.store.deployments.values().all(|it| it.record.rollout == Rollout::Done));

    let mut simulation = Simulation { cluster, specs, repairs: BTreeMap::new(), second: 0 };
    while simulation.second < FAULT_SECONDS || !simulation.repairs.is_empty() {
        simulation.run_second();
    }
    let Simulation { mut cluster, specs, .. } = simulation;
    let repaired_at = cluster.now;
    let settled_at = repaired_at + SCALE_DOWN_AFTER;
    cluster.run_until(1_200, |cluster| cluster.now.since(cluster.store.changed_at.max(settled_at)) >= REST);
    specs.iter().for_each(|spec| check_end(&mut cluster, spec));
    check_scaled(&cluster);
    Outcome {
        placed_after,
        rest_after: cluster.store.changed_at.since(repaired_at),
        starts: cluster.store.starts.len(),
    }
}

/// Makes an edge in one of three zones. Some have a label, are small, or allow another program.
fn edge(index: usize) -> Agent {
    let mut agent = Agent::new(index);
    agent.profile.zone = ["a", "b", "c"][index % 3].to_owned();
    let gib = if index % 7 == 6 { 4 } else { 16 };
    agent.profile.capacity = Resources { cpu_millis: 8_000, memory_bytes: gib << 30 };
    agent.profile.labels.extend(index.is_multiple_of(4).then(|| ("gpu".to_owned(), "yes".to_owned())));
    agent.profile.allowed.programs.extend(index.is_multiple_of(2).then(|| "ffmpeg".to_owned()));
    agent.breaks = (index % 50 == 7).then(|| "picky".to_owned());
    agent
}

fn specs(edges: usize) -> Vec<ServiceSpec> {
    let mut specs = vec![spec("daemon", json!({ "count": "each-node" })), spec("picky", json!({ "count": edges }))];
    let mut left = edges * (INSTANCES_PER_EDGE - 2) - 1;
    while left > 0 {
        let count = [edges * 3, edges, edges / 5, 1, edges / 2, 3, edges / 10 + 1][specs.len() % 7].min(left);
        let mut extra = [
            json!({}),
            json!({ "placement": { "zones": ["a", "b"] } }),
            json!({ "exclusive": true }),
            json!({ "program": { "command": ["ffmpeg"] } }),
            json!({}),
            if count <= edges { json!({ "placement": { "labels": { "gpu": "yes" } } }) } else { json!({}) },
        ][specs.len() % 6]
            .clone();
        extra["count"] = count.into();
        extra["resources"] = json!({ "cpu": 0.2, "memory": "384MiB" });
        extra["update"] = json!({ "timeout": "15s" });
        specs.push(spec(&format!("service-{}", specs.len()), extra));
        left -= count;
    }
    let scale = json!({ "min": 0, "max": edges, "by": "lag", "target": LAG_TARGET, "topic": "jobs", "group": "all" });
    specs.push(spec("scaled", json!({ "scale": scale })));
    specs
}

impl Simulation {
    fn run_second(&mut self) {
        for repair in self.repairs.remove(&self.second).unwrap_or_default() {
            match repair {
                Repair::Connect(node) => self.cluster.set_link(node, Link::Connected),
                Repair::Undrain(node) => drop(self.cluster.drained.remove(&NodeId(node as u64))),
                Repair::Relieve(node) => self.cluster.agents[node].overload = None,
                Repair::Elect => self.cluster.elect(),
            }
        }
        if self.second < FAULT_SECONDS {
            self.disturb();
            self.command();
            self.change_lag();
        }
        self.cluster.run(1);
        self.second += 1;
    }

    fn disturb(&mut self) {
        let edges = self.cluster.agents.len();
        let node = self.cluster.random.usize(..edges);
        let (link, nodes): (Link, Vec<usize>) = match self.cluster.random.u8(..150) {
            0..15 => (Link::Crashed, (node..edges).take(1 + edges / 100).collect()),
            15..25 => (Link::SplitOff, (node..edges).take(1 + edges / 100).collect()),
            25 => (Link::SplitOff, (node % 3..edges).step_by(3).collect()),
            26 => (Link::SplitOff, (0..edges).collect()),
            27..33 => {
                self.cluster.drained.insert(NodeId(node as u64));
                self.cluster.agents[node].may_have_drained = true;
                return self.repair_within(40, [Repair::Undrain(node)]);
            }
            33..39 => {
                self.cluster.agents[node].overload = Some("memory".to_owned());
                return self.repair_within(10, [Repair::Relieve(node)]);
            }
            39..44 => {
                self.cluster.depose();
                return self.repair_within(8, [Repair::Elect]);
            }
            44..48 => return self.cluster.fail_write(),
            _ => return,
        };
        nodes.iter().for_each(|node| self.cluster.set_link(*node, link));
        self.repair_within(30, nodes.into_iter().map(Repair::Connect));
    }

    fn repair_within(&mut self, seconds: u64, repairs: impl IntoIterator<Item = Repair>) {
        self.repairs.entry(self.second + self.cluster.random.u64(1..=seconds)).or_default().extend(repairs);
    }

    /// Sometimes sets a lag that needs no instance, some, or more than the maximum.
    fn change_lag(&mut self) {
        let edges = self.cluster.agents.len() as u64;
        let random = &mut self.cluster.random;
        if random.u8(..20) == 0 {
            let needed = random.u64(..edges * 2).saturating_sub(edges / 2);
            self.cluster.lag = Some(Lag { records: needed * LAG_TARGET, end: 0 });
        }
    }

    /// Scales or updates a deployment, other than the one that fails on some nodes.
    fn command(&mut self) {
        let random = &mut self.cluster.random;
        // The last one scales by load. It gets more commands, so that updates meet changes of its count.
        let index = random.usize(..self.specs.len() * 9 / 8).min(self.specs.len() - 1);
        let spec = &mut self.specs[index];
        let mut fault = None;
        match (random.u8(..40), spec.count) {
            _ if spec.name == "picky" => return,
            (0..4, _) => drop(spec.env.insert("RELEASE".to_owned(), self.second.to_string())),
            (4, Some(Count::Fixed(_))) => spec.exclusive = !spec.exclusive,
            (5, _) if spec.has_state() => return,
            (5, Some(Count::Fixed(_))) => spec.resources.memory = Some(Memory { bytes: random.u64(256..512) << 20 }),
            (6..8, Some(Count::Fixed(count))) => spec.count = Some(Count::Fixed(random.u32(1..=count + 2))),
            (8..11, _) => fault = Some("crashes"),
            (11, _) => fault = Some("hangs"),
            _ => return,
        }
        let mut spec = spec.clone();
        if let Some(fault) = fault {
            spec.env.insert("FAULT".to_owned(), fault.to_owned());
            // The daemon's instances would otherwise hang for longer than the run waits for the next change.
            spec.update.timeout.ms = 15_000;
        }
        self.cluster.apply(spec);
    }
}

/// The count that the last lag needs is reached, within the tolerance of a tenth.
fn check_scaled(cluster: &ClusterModel) {
    let needed = (cluster.lag.map_or(0, |lag| lag.records) / LAG_TARGET).min(cluster.agents.len() as u64);
    let count = cluster.processes.healthy("scaled").len() as u64;
    assert!(count.abs_diff(needed) * 10 <= count, "the lag needs {needed} instances, not {count}");
}

/// Counts converge, a good update ends with its version, a broken one is rolled back, and instances are spread.
fn check_end(cluster: &mut ClusterModel, applied: &ServiceSpec) {
    let name = &applied.name;
    let view = cluster.view(&applied.name);
    let record = cluster.record(name);
    let count = record.count().map_or(cluster.agents.len(), |count| count as usize);
    assert!(view.state == DeploymentState::Running && record.rollout == Rollout::Done, "not converged: {view:?}");
    assert_eq!(cluster.processes.healthy(name), vec![record.target.number; count], "{view:?}");
    assert!(!record.target.spec.env.contains_key("FAULT"), "a broken version stays: {view:?}");
    let is_broken = |version| cluster.store.spec(name, version).env.contains_key("FAULT");
    let is_rolled_back = record.failed_update.as_ref().is_some_and(|failed| is_broken(failed.version));
    assert!(is_rolled_back || record.target.spec.is_same_version(applied), "a good update was undone: {view:?}");
    if applied.has_state() {
        return;
    }

    let need = Resources::of(&record.target.spec);
    let spread = cluster.spread(name);
    let zones: BTreeSet<_> = cluster.agents.iter().map(|agent| &agent.profile.zone).collect();
    for zone in zones {
        let nodes = cluster.agents.iter().zip(&spread).filter(|(agent, _)| agent.profile.zone == *zone);
        let could_take_one = |(agent, _): &(&Agent, &usize)| {
            let reserved: Resources = cluster.store.of(agent.id).map(|assignment| assignment.resources).sum();
            let is_avoided = record.failures.iter().any(|failure| failure.node == agent.id);
            agent.suits(&record.target.spec) && (reserved + need).fits(agent.profile.capacity) && !is_avoided
        };
        let most = nodes.clone().map(|(_, count)| *count).max().unwrap_or(0);
        let least = nodes.filter(could_take_one).map(|(_, count)| *count).min().unwrap_or(most);
        assert!(most <= least + 1, "{name} is spread unevenly in zone {zone}: {spread:?}");
    }
}
