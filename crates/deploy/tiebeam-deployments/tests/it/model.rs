//! A cluster on virtual time: the real planner with modelled agents, keys and leases.
//!
//! Each tick checks the invariants that must hold at all times, and panics if one doesn't.

mod agent;
mod commands;
mod processes;
mod store;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use serde_json::{Value, json};
use tiebeam_api::deployment::{DeploymentState, DeploymentView, ServiceSpec};
use tiebeam_deployments::{Assignment, Change, Deployment, Lag, Load, Planner, Report, STEP_INTERVAL};
use tiebeam_wire::{Instant, NodeId};

pub(crate) use self::agent::{Agent, Link};
use self::processes::Processes;
use self::store::Store;

/// The changes that the keys store in a tick: two full transactions.
const CHANGES_PER_TICK: usize = 254;

pub(crate) struct ClusterModel {
    pub(crate) now: Instant,
    pub(crate) random: fastrand::Rng,
    pub(crate) agents: Vec<Agent>,
    pub(crate) store: Store,
    pub(crate) processes: Processes,
    pub(crate) drained: BTreeSet<NodeId>,
    /// The longest delay of a report.
    pub(crate) delay_max: Duration,
    /// The load of each instance, and the lag of each consumer group.
    pub(crate) load: Load,
    pub(crate) lag: Option<Lag>,
    /// Falsifies each report, so that the planner makes mistakes.
    pub(crate) falsify: fn(&mut Report),
    orchestrator: Option<Orchestrator>,
    /// An orchestrator that gets no reports any more, but doesn't know that it was deposed.
    deposed: Option<Orchestrator>,
    reports: BTreeMap<Instant, Vec<Report>>,
}

struct Orchestrator {
    planner: Planner,
    fence: u64,
    /// The revision up to which it has seen the deployments.
    seen: u64,
    unwritten: VecDeque<Change>,
}

/// Returns the spec of a program that all agents allow, with the tables of `extra`.
pub(crate) fn spec(name: &str, extra: Value) -> ServiceSpec {
    let mut json = json!({ "name": name, "program": { "command": ["python3", "/opt/work.py"] } });
    json.as_object_mut().expect("an object").extend(extra.as_object().expect("an object").clone());
    ServiceSpec::from_json(&json).expect("a valid spec")
}

impl ClusterModel {
    /// Makes a cluster whose orchestrator has heard from all nodes.
    pub(crate) fn new(nodes: usize) -> Self {
        Self::of((0..nodes).map(Agent::new).collect(), 0)
    }

    pub(crate) fn of(agents: Vec<Agent>, seed: u64) -> Self {
        let (now, store, processes, drained, delay_max, load, lag, orchestrator, deposed, reports) = Default::default();
        let random = fastrand::Rng::with_seed(seed);
        let mut cluster = Self {
            now,
            random,
            agents,
            store,
            processes,
            drained,
            delay_max,
            load,
            lag,
            falsify: |_| {},
            orchestrator,
            deposed,
            reports,
        };
        cluster.elect();
        cluster.run(3);
        cluster
    }

    /// Starts a new orchestrator, which has only the keys.
    pub(crate) fn elect(&mut self) {
        self.depose();
        let fence = self.store.raise_fence();
        let planner = Planner::new(fence, self.store.assignments().cloned().collect(), self.now);
        self.orchestrator = Some(Orchestrator { planner, fence, seen: 0, unwritten: VecDeque::new() });
    }

    /// Cuts the orchestrator off from the reports. Its writes succeed until the next one is elected.
    pub(crate) fn depose(&mut self) {
        self.deposed = self.orchestrator.take().or_else(|| self.deposed.take());
    }

    /// Lets the orchestrator's next transaction fail.
    pub(crate) fn fail_write(&mut self) {
        if let Some(orchestrator) = &mut self.orchestrator {
            orchestrator.unwritten.clear();
            orchestrator.fence = self.store.raise_fence();
            orchestrator.planner.reload(orchestrator.fence, self.store.assignments().cloned().collect(), self.now);
        }
    }

    pub(crate) fn planner(&mut self) -> &mut Planner {
        &mut self.orchestrator.as_mut().expect("an orchestrator").planner
    }

    pub(crate) fn apply(&mut self, spec: ServiceSpec) {
        self.store.apply(spec, self.now);
    }

    pub(crate) fn restart(&mut self, name: &str) {
        self.store.restart(name, self.now);
    }

    pub(crate) fn edit(&mut self, name: &str, edit: impl FnOnce(&mut Deployment)) {
        let mut deployment = self.record(name).clone();
        edit(&mut deployment);
        self.store.put(deployment, self.now);
    }

    pub(crate) fn set_link(&mut self, node: usize, link: Link) {
        self.agents[node].set_link(link, &mut self.processes, self.now);
    }

    pub(crate) fn record(&self, name: &str) -> &Deployment {
        &self.store.deployments[name].record
    }

    pub(crate) fn view(&mut self, name: &str) -> DeploymentView {
        self.planner().details(name).expect("a known deployment").deployment
    }

    /// Returns the number of assignments on each node.
    pub(crate) fn spread(&self, name: &str) -> Vec<usize> {
        let count = |agent: &Agent| self.store.of(agent.id).filter(|it| it.deployment == name).count();
        self.agents.iter().map(count).collect()
    }

    /// Returns the assignments that were allowed to start from `since` on, with their times.
    pub(crate) fn starts(&self, since: Instant) -> Vec<(Instant, &Assignment)> {
        self.store.starts.iter().filter(|(at, _)| *at >= since).map(|(at, assignment)| (*at, assignment)).collect()
    }

    pub(crate) fn run(&mut self, seconds: u64) {
        let end = self.now + Duration::from_secs(seconds);
        while self.now < end {
            self.tick();
        }
    }

    /// Runs until the condition holds, and returns how long that took.
    #[track_caller]
    pub(crate) fn run_until(&mut self, seconds_max: u64, mut holds: impl FnMut(&mut Self) -> bool) -> Duration {
        let start = self.now;
        loop {
            self.tick();
            if holds(self) {
                return self.now.since(start);
            }
            if self.now.since(start) > Duration::from_secs(seconds_max) {
                let views = self.planner().views();
                let unfinished: Vec<_> = views.iter().filter(|view| view.state != DeploymentState::Running).collect();
                panic!("not done after {seconds_max} s: {unfinished:#?}, last start: {:?}", self.store.starts.last());
            }
        }
    }

    /// Runs until a deployment has exactly the instances that it should have.
    #[track_caller]
    pub(crate) fn finish(&mut self, name: &str) {
        self.run_until(120, |cluster| cluster.view(name).state == DeploymentState::Running);
    }

    pub(crate) fn tick(&mut self) {
        self.now = self.now + STEP_INTERVAL;
        let now = self.now;
        for agent in &mut self.agents {
            if let Some(mut report) = agent.tick(&self.store, &mut self.processes, self.load, &mut self.random, now) {
                (self.falsify)(&mut report);
                let ticks = self.random.u32(..=(self.delay_max.as_millis() / STEP_INTERVAL.as_millis()) as u32);
                self.reports.entry(now + STEP_INTERVAL * ticks).or_default().push(report);
            }
        }
        let reports = self.reports.remove(&now).unwrap_or_default();
        if let Some(Orchestrator { planner, .. }) = &mut self.orchestrator {
            reports.into_iter().for_each(|report| planner.report(report, now));
            planner.set_drained(self.drained.clone());
            if let Some(lag) = self.lag {
                planner.lag_sources().iter().for_each(|source| planner.set_lag(&source.deployment, lag, now));
            }
        }
        for orchestrator in self.orchestrator.iter_mut().chain(&mut self.deposed) {
            orchestrator.step(&self.store, now);
            let count = orchestrator.unwritten.len().min(CHANGES_PER_TICK);
            for change in orchestrator.unwritten.drain(..count) {
                self.store.write(orchestrator.fence, change, &self.agents, &self.processes, now);
            }
        }
        // It learns of its successor at some time after that has begun.
        self.deposed.take_if(|_| self.orchestrator.is_some() && self.random.u8(..25) == 0);
    }
}

impl Orchestrator {
    fn step(&mut self, store: &Store, now: Instant) {
        if !self.unwritten.is_empty() {
            return;
        }
        if std::mem::replace(&mut self.seen, store.revision) != store.revision {
            self.planner.set_deployments(store.deployments.values().map(|it| (it.record.clone(), it.revision)));
        }
        self.unwritten = self.planner.step(now).into();
    }
}
