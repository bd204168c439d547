//! Upgrades of modules in place, and the order of instances that hand over their state.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tiebeam_api::deployment::{DeploymentState, ServiceSpec};
use tiebeam_deployments::{
    Allowed, Assignment, AssignmentId, Change, Deployment, InstanceReport, InstanceState, NodeProfile, Planner, Report,
    STEP_INTERVAL,
};
use tiebeam_wire::{Instant, NodeId};

/// A planner with two nodes, whose instances have the state that the test gives their version.
struct PlannerFixture {
    planner: Planner,
    nodes: u8,
    now: Instant,
    record: Deployment,
    revision: u64,
    assignments: BTreeMap<AssignmentId, Assignment>,
    states: BTreeMap<u64, InstanceState>,
}

fn module(digit: &str, count: u32, more: Value) -> ServiceSpec {
    let mut spec = json!({ "name": "shop", "count": count, "module": more });
    spec["module"]["sha256"] = digit.repeat(64).into();
    ServiceSpec::from_json(&spec).unwrap()
}

impl PlannerFixture {
    fn running(spec: ServiceSpec) -> Self {
        let now = Instant::default();
        let record = Deployment::new(spec, "test", 0);
        let planner = Planner::new(1, Vec::new(), now);
        let states = [(1, InstanceState::Healthy)].into();
        let mut cluster = Self { planner, nodes: 2, now, record, revision: 1, assignments: BTreeMap::new(), states };
        cluster.run();
        assert_eq!(cluster.state(), DeploymentState::Running);
        cluster
    }

    fn apply(&mut self, spec: ServiceSpec) {
        self.record.apply(spec, "test", 0).unwrap();
        self.revision += 1;
        self.run();
    }

    fn set(&mut self, version: u64, state: InstanceState) {
        self.states.insert(version, state);
        self.run();
    }

    /// Lets 20 seconds pass.
    fn run(&mut self) {
        for _ in 0..100 {
            self.now = self.now + STEP_INTERVAL;
            (1..=self.nodes).for_each(|node| self.planner.report(self.report(NodeId(node.into())), self.now));
            self.planner.set_deployment(self.record.clone(), self.revision);
            for change in self.planner.step(self.now) {
                match change {
                    Change::Assign(new) | Change::Amend(new) => _ = self.assignments.insert(new.id, new),
                    Change::Unassign(old) => _ = self.assignments.remove(&old.id),
                    Change::Update { deployment, .. } => {
                        (self.record, self.revision) = (*deployment, self.revision + 1)
                    }
                    Change::Remove { .. } => panic!("nothing is deleted"),
                }
            }
        }
    }

    fn report(&self, node: NodeId) -> Report {
        let own = self.assignments.values().filter(|of| of.node == node && !of.is_waiting);
        let instances = own.map(|of| {
            let state = self.states.get(&of.version).cloned().unwrap_or(InstanceState::Starting);
            InstanceReport {
                assignment: of.clone(),
                state,
                restarts: 0,
                load: Default::default(),
                crash_loop: None,
                starts_slowly: false,
                details: Default::default(),
            }
        });
        let offers = || ["cart".to_owned()].into();
        let allowed = Allowed { modules: true, offers: offers(), handovers: offers(), ..Allowed::default() };
        let profile = NodeProfile { allowed, ..NodeProfile::default() };
        Report { node, sent_at: self.now, profile, instances: instances.collect(), ..Report::default() }
    }

    fn state(&self) -> DeploymentState {
        self.planner.views()[0].state
    }

    fn ids(&self) -> Vec<AssignmentId> {
        self.assignments.keys().copied().collect()
    }

    /// Returns the canary share of each assignment with this version.
    fn shares(&self, version: u64) -> Vec<Option<u32>> {
        let of_version = self.assignments.values().filter(|of| of.version == version);
        of_version.map(|of| of.module.and_then(|module| module.canary_percent)).collect()
    }
}

#[test]
fn canary_is_a_share_of_the_instances_or_of_the_actors_of_one() {
    for (count, canary, expected) in
        [(1, 10, vec![10]), (3, 10, vec![30]), (10, 30, vec![100; 3]), (4, 100, vec![100; 4])]
    {
        let mut cluster = PlannerFixture::running(module("a", count, json!({})));
        let ids = cluster.ids();
        cluster.apply(module("b", count, json!({ "canary": canary, "memory": "8MiB" })));
        assert_eq!(cluster.shares(2), expected.into_iter().map(Some).collect::<Vec<_>>());
        cluster.set(2, InstanceState::Healthy);
        assert_eq!(
            (cluster.shares(2).len(), cluster.ids(), cluster.state()),
            (count as usize, ids, DeploymentState::Running)
        );
    }
}

#[test]
fn failed_upgrade_returns_in_place_and_an_instance_that_cannot_return_stays_where_it_is() {
    let mut cluster = PlannerFixture::running(module("a", 2, json!({})));
    let ids = cluster.ids();
    cluster.apply(module("b", 2, json!({})));
    cluster.set(2, InstanceState::NotUpgraded("too high".to_owned()));
    assert!(cluster.record.failed_update.as_ref().unwrap().reason.ends_with("too high"));
    assert_eq!(
        (cluster.shares(1), cluster.ids(), cluster.state()),
        (vec![None; 2], ids.clone(), DeploymentState::Running)
    );

    cluster.set(1, InstanceState::NotUpgraded("too new".to_owned()));
    assert_eq!((cluster.ids(), cluster.state()), (ids.clone(), DeploymentState::Degraded));
    cluster.states.insert(3, InstanceState::Healthy);
    cluster.apply(module("c", 2, json!({})));
    assert_eq!((cluster.shares(3).len(), cluster.ids(), cluster.state()), (2, ids, DeploymentState::Running));
}

#[test]
fn instance_stays_where_it_is_while_its_return_takes_longer_than_the_timeout() {
    let mut cluster = PlannerFixture::running(module("a", 1, json!({})));
    let ids = cluster.ids();
    cluster.apply(module("b", 1, json!({})));
    cluster.states.insert(1, InstanceState::Starting);
    cluster.set(2, InstanceState::NotUpgraded("too high".to_owned()));
    (0..5).for_each(|_| cluster.run());
    assert_eq!((cluster.shares(1), cluster.ids()), (vec![None], ids));
}

#[test]
fn instances_of_a_module_do_not_move_to_a_new_node() {
    let mut cluster = PlannerFixture::running(module("a", 6, json!({})));
    let ids = cluster.ids();
    cluster.nodes = 3;
    (0..10).for_each(|_| cluster.run());
    assert_eq!(cluster.ids(), ids);
}

#[test]
fn other_arguments_need_new_instances() {
    let mut cluster = PlannerFixture::running(module("a", 2, json!({ "args": 1 })));
    let ids = cluster.ids();
    cluster.states.insert(2, InstanceState::Healthy);
    cluster.apply(module("a", 2, json!({ "args": 2 })));
    assert!(cluster.ids().len() == 2 && cluster.ids().iter().all(|id| !ids.contains(id)));
}

#[test]
fn actor_that_hands_over_its_state_stops_before_its_successor_starts() {
    let actor = |args| ServiceSpec::from_json(&json!({ "name": "shop", "actor": { "offer": "cart", "args": args } }));
    let mut cluster = PlannerFixture::running(actor(1).unwrap());
    cluster.apply(actor(2).unwrap());
    assert_eq!((cluster.shares(1).len(), cluster.shares(2).len()), (0, 1));
}

#[test]
fn restart_replaces_the_instances_of_a_module_and_later_versions_upgrade_them() {
    let mut cluster = PlannerFixture::running(module("a", 1, json!({})));
    let first = cluster.ids();
    cluster.record.restart("test", 0).unwrap();
    cluster.revision += 1;
    cluster.set(2, InstanceState::Healthy);
    let restarted = cluster.ids();
    assert!(restarted.len() == 1 && restarted != first);
    cluster.apply(module("b", 1, json!({})));
    assert_eq!((cluster.shares(3).len(), cluster.ids()), (1, restarted));
}
