//! The records of the clients, workers and steps of all nodes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use tiebeam_world::lock;

use super::instance::{Instance, Violation};
use crate::node_context::NodeContext;

#[derive(Debug, Default)]
pub(super) struct Records {
    /// Every instance that a client began to start, by its id.
    pub(super) instances: BTreeMap<String, Instance>,
    /// Counts attempts, signals and reports, so that their values differ.
    last_number: u64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct SharedRecords(Arc<Mutex<Records>>);

impl SharedRecords {
    pub(super) fn lock(&self) -> MutexGuard<'_, Records> {
        lock(&self.0)
    }
}

/// Records what one node does with workflows.
#[derive(Clone, Debug)]
pub(super) struct Client {
    pub(super) node_ctx: NodeContext,
    pub(super) records: SharedRecords,
}

impl Client {
    /// Changes the record of an instance. `path` is its id, or a key, token or child's id that begins with it.
    pub(super) fn instance<T>(&self, path: &str, change: impl FnOnce(&mut Instance) -> T) -> T {
        let id = path.split_once('/').map_or(path, |(id, _)| id);
        change(self.records.lock().instances.get_mut(id).expect("clients record an instance before they start it"))
    }

    /// As [`Client::instance`], and reports an error as a violated invariant.
    pub(super) fn check(&self, path: &str, check: impl FnOnce(&mut Instance) -> Result<(), Violation>) {
        if let Err(violation) = self.instance(path, check) {
            self.fail(path, &violation.to_string());
        }
    }

    /// Reports a violated invariant of an instance.
    pub(super) fn fail(&self, path: &str, text: &str) {
        self.node_ctx.env.fail(format!("workflow {path} on {}: {text}", self.node_ctx.node()));
    }

    /// Returns a new number, and records it as a value that `source` gave to an instance.
    pub(super) fn new_value(&self, path: &str, source: &'static str) -> u64 {
        let value = {
            let mut records = self.records.lock();
            records.last_number += 1;
            records.last_number
        };
        self.instance(path, |instance| instance.sources.insert(value, source));
        value
    }
}
