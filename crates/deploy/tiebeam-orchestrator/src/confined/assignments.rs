//! A core's copy of the assignments, for checks that can't wait for a read.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_cluster::AssignedWork;
use tiebeam_deployments::{Assignment, keys};
use tiebeam_gateway::listener::ADDRESSES_PREFIX;
use tiebeam_kv::{Keys, Kv, KvError};
use tiebeam_wire::{Instant, NodeId};
use tiebeam_world::{lock, now, sleep};
use tokio::sync::watch;

/// How long an instance may take to stop after its assignment has ended. It keeps its lease meanwhile, and is reported.
const STOP_TIME: Duration = Duration::from_secs(3600);

const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Begins the name of an instance's lease, which ends with the deployment and the number of the instance.
const LEASE_PREFIX: &str = "tiebeam/deployments/";

/// The assignments of all nodes. They are read only after a confined edge has asked for something.
pub(super) struct Assignments {
    kv: Kv,
    state: Mutex<State>,
    phase: watch::Sender<Phase>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Unneeded,
    Needed,
    Read,
}

#[derive(Debug, Default)]
struct State {
    /// By their keys, in which those of a node follow each other.
    current: BTreeMap<String, Assignment>,
    /// When the last assignment of an instance to a node has ended.
    ended: BTreeMap<(NodeId, String, u32), Instant>,
}

impl Assignments {
    pub(super) fn new(kv: Kv) -> Self {
        Self { kv, state: Mutex::default(), phase: watch::Sender::new(Phase::Unneeded) }
    }

    /// Keeps the copy up to date. Never returns.
    pub(super) async fn follow(self: Arc<Self>) {
        self.wait_until_needed().await;
        tracing::debug!("a confined edge has connected, so this core follows the assignments");

        loop {
            let Err(error) = self.read_and_follow().await;
            tracing::debug!(%error, "assignments can't be followed; reading them again");
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Waits until a confined edge has asked for something.
    pub(super) async fn wait_until_needed(&self) {
        self.wait_for(|phase| phase != Phase::Unneeded).await;
    }

    /// Waits until the assignments were read once.
    pub(super) async fn wait_until_read(&self) {
        self.note_need();
        self.wait_for(|phase| phase == Phase::Read).await;
    }

    /// Returns the assignments of `node`, which may be a moment old.
    pub(super) fn of(&self, node: NodeId) -> Vec<Assignment> {
        self.note_need();
        lock(&self.state).of(node).cloned().collect()
    }

    /// Returns whether `node` is to run this instance, or may still be stopping it.
    pub(super) fn may_run(&self, node: NodeId, deployment: &str, instance: u32) -> bool {
        self.note_need();
        lock(&self.state).may_run(now(), node, deployment, instance)
    }

    /// Makes [`Assignments::follow`] begin.
    pub(super) fn note_need(&self) {
        if *self.phase.borrow() == Phase::Unneeded {
            self.phase.send_if_modified(|phase| {
                let is_first = *phase == Phase::Unneeded;
                if is_first {
                    *phase = Phase::Needed;
                }
                is_first
            });
        }
    }

    async fn wait_for(&self, is_reached: fn(Phase) -> bool) {
        // The sender lives as long as `self`.
        let _ = self.phase.subscribe().wait_for(|phase| is_reached(*phase)).await.map(drop);
    }

    async fn read_and_follow(&self) -> Result<Infallible, KvError> {
        let all = Keys::Prefix(keys::ASSIGNMENTS.to_owned());
        let page = self.kv.snapshot(&all).await?;
        {
            let mut state = lock(&self.state);
            let former: Vec<String> = state.current.keys().cloned().collect();
            former.into_iter().for_each(|key| state.apply(now(), key, None));
            page.pairs.into_iter().for_each(|pair| state.apply(now(), pair.key, Some(&pair.value)));
        }
        self.phase.send_replace(Phase::Read);

        let mut seen = page.revision;
        loop {
            let batches = self.kv.wait_for_changes(&all, &mut seen).await?;

            let mut state = lock(&self.state);
            for change in batches.into_iter().flat_map(|batch| batch.changes) {
                state.apply(now(), change.key, change.value.as_deref());
            }
            state.ended.retain(|_, ended| now().since(*ended) < STOP_TIME);
        }
    }
}

impl AssignedWork for Assignments {
    fn may_register(&self, edge: NodeId, service: &str) -> bool {
        self.note_need();
        lock(&self.state).of(edge).any(|assignment| serves(assignment, service))
    }

    fn may_announce(&self, topic: &str) -> bool {
        topic.starts_with(ADDRESSES_PREFIX)
    }

    fn may_hold(&self, edge: NodeId, resource: &str) -> bool {
        let instance = resource.strip_prefix(LEASE_PREFIX).and_then(|instance| instance.split_once('/'));
        let Some((deployment, number)) = instance else { return false };

        // Other spellings of the number would be any number of further resources.
        let canonical = number.parse::<u32>().ok().filter(|parsed| parsed.to_string() == number);
        canonical.is_some_and(|number| self.may_run(edge, deployment, number))
    }
}

impl State {
    /// Applies the new value of an assignment's key, or its deletion.
    fn apply(&mut self, now: Instant, key: String, value: Option<&[u8]>) {
        if let Some(former) = self.current.remove(&key).filter(|former| !former.is_waiting) {
            self.ended.insert((former.node, former.deployment, former.instance), now);
        }
        if let Some(assignment) = value.and_then(|value| serde_json::from_slice(value).ok()) {
            self.current.insert(key, assignment);
        }
    }

    fn of(&self, node: NodeId) -> impl Iterator<Item = &Assignment> {
        let prefix = keys::assignments_of(node);
        let following = self.current.range(prefix.clone()..);
        following.take_while(move |(key, _)| key.starts_with(&prefix)).map(|(_, assignment)| assignment)
    }

    fn may_run(&self, now: Instant, node: NodeId, deployment: &str, instance: u32) -> bool {
        let is_assigned = self.of(node).any(|own| own.deployment == deployment && own.instance == instance);
        let ended = self.ended.get(&(node, deployment.to_owned(), instance));
        is_assigned || ended.is_some_and(|ended| now.since(*ended) < STOP_TIME)
    }
}

/// Returns whether an assignment is one of an instance that takes the calls of `service`.
pub(super) fn serves(assignment: &Assignment, service: &str) -> bool {
    assignment.deployment == service && !assignment.is_waiting && assignment.run().is_none()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn assign(state: &mut State, node: u64, instance: u32) -> String {
        let value = json!({
            "id": { "fence": 1, "sequence": node },
            "node": node,
            "deployment": "db",
            "instance": instance,
            "version": 1,
            "resources": { "cpu_millis": 0, "memory_bytes": 0 },
            "is_exclusive": true,
            "cause": "missing",
            "is_waiting": false,
        });
        let key = serde_json::from_value::<Assignment>(value.clone()).unwrap().key();
        state.apply(Instant::default(), key.clone(), Some(value.to_string().as_bytes()));
        key
    }

    #[test]
    fn node_may_run_only_its_own_instances_and_stop_them_for_a_while() {
        let mut state = State::default();
        let own = assign(&mut state, 4, 0);
        assign(&mut state, 41, 1);
        let start = Instant::default();

        assert!(state.may_run(start, NodeId(4), "db", 0));
        assert!(!state.may_run(start, NodeId(4), "db", 1));
        assert!(!state.may_run(start, NodeId(4), "d", 0));

        state.apply(start, own, None);
        assert_eq!(state.of(NodeId(4)).count(), 0);
        assert!(state.may_run(start + STOP_TIME / 2, NodeId(4), "db", 0));
        assert!(!state.may_run(start + STOP_TIME, NodeId(4), "db", 0));
    }
}
