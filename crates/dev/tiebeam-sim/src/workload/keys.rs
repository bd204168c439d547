//! Cores store keys on simulated disks that lose unsynced data. All nodes read, write, watch and lock keys. If there
//! are spares, the set of voting cores changes.
//!
//! Invariants: the reads and writes of each key are linearizable. Watchers see each change once, in order and without
//! gaps. The fencing tokens of a lock increase with each holder. At the end all nodes get replies again.
//!
//! This fails, for example, if an entry is acknowledged before a majority has synced it, if a former leader serves
//! reads, if a replica that has lost its disk votes, if a repeated command is applied twice, or if a snapshot is
//! incomplete.

mod cores;
mod lock;
mod records;
mod replica;
mod watch;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_history::{Register, RegisterOperation, Timed, check};
use tiebeam_kv::Kv;
use tiebeam_kv::testkit::Caller;
use tiebeam_layout::LayoutManager;
use tiebeam_log::{Client, Route};
use tiebeam_node::Handle;
use tiebeam_wire::{GroupId, NodeId, Role};
use tiebeam_world::lock;

use self::records::SharedRecords;
use super::{FinalState, Workload};
use crate::faults::JOINED_NANOS_MAX;
use crate::node_context::{NodeContext, random_in, sleep_ms_in};
use crate::simulation::SECOND;

/// The number of callers on each node, and the number of keys that they use at the same time.
const CALLERS: usize = 2;
const KEYS: u64 = 3;
/// How long a key is used.
const SPAN: u64 = 10 * SECOND;

/// Checks the key-value store.
#[derive(Clone, Debug, Default)]
pub struct Keys {
    records: SharedRecords,
}

impl Keys {
    /// Uses the key store of a whole node. The callers stop after a reply in the time without faults, so that the
    /// replicas come to rest.
    pub(super) fn begin_on_node(&self, node_ctx: &NodeContext, handle: &Handle) {
        let node_ctx = node_ctx.clone();
        let kv = handle.kv().clone();
        let records = Arc::clone(&self.records);
        drop(tiebeam_world::spawn("sim.cores", cores::change(node_ctx.clone(), handle.layout().clone())));
        drop(tiebeam_world::spawn("sim.watch", watch::watch(node_ctx.clone(), kv.clone(), Arc::clone(&records))));
        let caller =
            tiebeam_world::spawn("sim.keys", run_caller(node_ctx.clone(), kv.clone(), Arc::clone(&records), 1_000));
        let lock_holder = tiebeam_world::spawn("sim.lock", lock::compete(node_ctx.clone(), kv, Arc::clone(&records)));
        drop(tiebeam_world::spawn("sim.keys", async move {
            let answered_at = || lock(&records).answered_at.get(&node_ctx.node()).copied().unwrap_or(0);
            while node_ctx.env.healed_at().is_none_or(|at| answered_at() < at + JOINED_NANOS_MAX) {
                tiebeam_world::sleep(Duration::from_secs(1)).await;
            }
            caller.abort();
            lock_holder.abort();
        }));
    }

    /// Describes a node whose callers have had no reply in the time without faults.
    pub(super) fn unanswered(&self, end: &FinalState) -> Option<String> {
        let records = lock(&self.records);
        let node =
            end.latest.keys().find(|node| records.answered_at.get(node).is_none_or(|at| *at < end.quiet_from))?;
        Some(format!("no caller on {node} got a reply after all faults had ended"))
    }
}

impl Workload for Keys {
    fn begin(&self, node_ctx: NodeContext) -> BoxFuture<'static, ()> {
        let records = Arc::clone(&self.records);
        async move {
            let founders: Vec<NodeId> = node_ctx.cluster.voters().nodes.iter().copied().collect();
            let client = Client::new(Arc::new(node_ctx.cluster.clone()));
            let kv = Kv::new(client.clone(), Route { group: GroupId::META, replicas: founders.clone() });
            let manager =
                LayoutManager::new(node_ctx.cluster.clone(), &client, kv.clone(), founders.iter().copied().collect());

            drop(tiebeam_world::spawn("sim.layout", manager.clone().follow()));
            drop(tiebeam_world::spawn("sim.cores", cores::change(node_ctx.clone(), manager.clone())));
            if node_ctx.cluster.role() == Role::Core {
                let replica = replica::run(node_ctx.clone(), founders, manager, Arc::clone(&records));
                drop(tiebeam_world::spawn("sim.replica", replica));
            }

            for _ in 0..CALLERS {
                let caller = run_caller(node_ctx.clone(), kv.clone(), Arc::clone(&records), 200);
                drop(tiebeam_world::spawn("sim.keys", caller));
            }
            drop(tiebeam_world::spawn("sim.watch", watch::watch(node_ctx.clone(), kv.clone(), Arc::clone(&records))));
            drop(tiebeam_world::spawn("sim.lock", lock::compete(node_ctx, kv, records)));
        }
        .boxed()
    }

    fn check(&self, final_state: &FinalState) {
        if let Some(unanswered) = self.unanswered(final_state) {
            final_state.env.fail(unanswered);
        }

        let records = lock(&self.records);
        let counted = format!(
            "keys: {} asked, {} answered, {}, {}",
            records.next, records.answered, records.watched, records.locks
        );
        final_state.env.log(NodeId(0), counted);

        for (key, history) in &records.histories {
            let history: Vec<_> = history.values().copied().collect();
            if let Err(violation) = check::<Register>(&history) {
                let last = violation.explained.iter().rev().take(10).rev().map(|index| history[*index]);
                for operation in last {
                    final_state.env.log(NodeId(0), format!("{key}: {operation:?}"));
                }
                let unexplained = history[violation.unexplained];
                final_state.env.fail(format!(
                    "{key} is not linearizable: with value {:?}, nothing explains {unexplained:?}",
                    violation.state
                ));
            }
        }
    }
}

/// Runs one operation after the other. An operation that is pending when the node crashes may have been applied.
async fn run_caller(node_ctx: NodeContext, kv: Kv, records: SharedRecords, pause_ms_max: u64) {
    let mut caller = Caller::new(kv.clone());
    loop {
        sleep_ms_in(0..pause_ms_max).await;
        if random_in(0..500) == 0 {
            // Watchers that are further behind receive an error.
            if let Ok(Some(pair)) = kv.get("keys/mark").await {
                let _ = kv.compact(pair.revision).await;
            }
            let _ = kv.put("keys/mark", "").await;
        }

        let span = format!("keys/{}/", node_ctx.env.now() / SPAN);
        caller.keep(&span);
        let key = format!("{span}{}", random_in(0..KEYS));
        let number = {
            let mut records = lock(&records);
            records.next += 1;
            records.next
        };
        let called = node_ctx.env.now();
        let intent = caller.intend(&key, number, tiebeam_world::random());

        let record = |operation: Option<RegisterOperation>, returned| {
            let mut records = lock(&records);
            let history = records.histories.entry(key.clone()).or_default();
            match operation {
                Some(operation) => _ = history.insert(number, Timed { called, returned, operation }),
                None => _ = history.remove(&number),
            }
        };

        record(intent.unanswered(), None);
        let done = caller.act(&key, intent).await;
        let now = node_ctx.env.now();
        let is_answered = done.is_some_and(|(_, is_answered)| is_answered);
        record(done.map(|(operation, _)| operation), is_answered.then_some(now));

        if is_answered {
            let mut records = lock(&records);
            records.answered += 1;
            records.answered_at.insert(node_ctx.node(), now);
        }
    }
}
