//! All nodes transfer money among the accounts of a bank of durable actors. Only some nodes have its code.
//!
//! Invariants: the total never changes. A transfer that was acknowledged has happened once, one that was refused never,
//! and any other completely or not at all. A topic has each event once and in order, and they explain all balances.

mod bank;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_history::transfers::{self, Transfer};
use tiebeam_node::Handle;
use tiebeam_node::durable::DurableCode;
use tiebeam_wire::NodeId;
use tiebeam_world::lock;

use super::FinalState;
use crate::node_context::{NodeContext, sleep_ms_in};

/// The clients on each node.
const CLIENTS: usize = 3;

/// Checks durable actors on whole nodes. Clones share their records.
#[derive(Clone, Debug, Default)]
pub(super) struct Bank(Arc<Mutex<Records>>);

#[derive(Debug, Default)]
struct Records {
    transfers: BTreeMap<u64, Transfer>,
    /// Counts the requests and the answers, so that an audit can tell whether any came meanwhile.
    changes: u64,
    /// What the last audit has found wrong, and [`Self::changes`] at its beginning.
    audited: Option<(u64, Option<String>)>,
}

impl Bank {
    pub(super) fn code(node: NodeId) -> Vec<DurableCode> {
        if node.0.is_multiple_of(3) { Vec::new() } else { vec![bank::CODE] }
    }

    /// Starts the clients and the auditor of a node.
    pub(super) fn begin(&self, node_ctx: &NodeContext, handle: &Handle) {
        for _ in 0..CLIENTS {
            drop(tiebeam_world::spawn("sim.transfers", self.clone().transfer(node_ctx.clone(), handle.clone())));
        }
        drop(tiebeam_world::spawn("sim.audit", self.clone().audit(node_ctx.clone(), handle.clone())));
    }

    /// Describes what the last audit has found. Messages that are under way look the same as those that are lost.
    pub(super) fn unfinished(&self) -> Option<String> {
        let records = lock(&self.0);
        match &records.audited {
            Some((changes, found)) if *changes == records.changes => found.clone(),
            _ => Some("the bank isn't audited".to_owned()),
        }
    }

    pub(super) fn check(&self, end: &FinalState) {
        let records = lock(&self.0);
        let count = |answer| records.transfers.values().filter(|transfer| transfer.is_done == answer).count();
        let [done, refused, unknown] = [Some(true), Some(false), None].map(count);
        end.env.log(NodeId(0), format!("transfers: {done} done, {refused} refused, {unknown} without an answer"));
        if done == 0 {
            end.env.fail("no transfer was done".to_owned());
        }
    }

    async fn transfer(self, node_ctx: NodeContext, handle: Handle) {
        while !node_ctx.env.is_healed() {
            let transfer = bank::draw(tiebeam_world::random);
            let id = self.change(|transfers| {
                transfers.insert(transfers.len() as u64, transfer.clone());
                transfers.len() as u64 - 1
            });
            match bank::pay(handle.durable_actors(), id, &transfer).await {
                Ok(is_done) => drop(self.change(|transfers| transfers.insert(id, Transfer { is_done, ..transfer }))),
                Err(error) => return node_ctx.env.fail(format!("transfer {id}: {error:#}")),
            }
            sleep_ms_in(0..1_000).await;
        }
    }

    async fn audit(self, node_ctx: NodeContext, handle: Handle) {
        while handle.topics().create(bank::TOPIC, 3).replicas(3).await.is_err() {
            tiebeam_world::sleep(Duration::from_millis(500)).await;
        }

        loop {
            sleep_ms_in(2_000..20_000).await;
            if !node_ctx.env.is_healed() || self.unfinished().is_none() {
                continue;
            }

            let changes = lock(&self.0).changes;
            let read = Box::pin(bank::audit(handle.durable_actors(), handle.topics())).await;

            let mut records = lock(&self.0);
            let found = match read {
                Ok((bookings, balances)) => {
                    transfers::check(&records.transfers, &bookings, &balances).into_iter().next()
                }
                Err(error) => Some(format!("the bank can't be audited: {error:#}")),
            };
            records.audited = Some((changes, found));
        }
    }

    fn change<T>(&self, change: impl FnOnce(&mut BTreeMap<u64, Transfer>) -> T) -> T {
        let mut records = lock(&self.0);
        records.changes += 1;
        change(&mut records.transfers)
    }
}
