//! All nodes start workflows, send them signals, cancel some, and work on the tasks of activities.
//!
//! Each attempt of a step, each signal and each report has a number of its own, and the result of an instance consists
//! of the numbers that it received. So the result shows which attempt counted.
//!
//! Invariants: an instance is started once and ends, with the status that its input and its client demand. Once a step
//! is recorded, its result never changes, and no node that knows this runs it again. Signals arrive once and in order.
//! A task accepts one report, which the instance handles before it sleeps, and which is the task's outcome unless the
//! task has timed out. Effects are compensated if and only if the instance doesn't complete.

mod clients;
mod code;
mod definitions;
mod instance;
mod records;
mod workers;

use std::sync::Arc;

use tiebeam_node::Handle;
use tiebeam_wire::NodeId;
use tiebeam_workflow::Registry;

use self::records::{Client, SharedRecords};
use super::FinalState;
use crate::node_context::NodeContext;

/// Checks workflows on whole nodes. Clones share their records.
#[derive(Clone, Debug, Default)]
pub(super) struct Workflows {
    records: SharedRecords,
}

impl Workflows {
    /// Starts the clients and the workers of a node.
    pub(super) fn begin(&self, node_ctx: &NodeContext, handle: &Handle) {
        let client = self.client(node_ctx);
        let workflows = handle.workflows();
        drop(tiebeam_world::spawn("sim.workflows", clients::run(client.clone(), workflows.clone())));
        drop(tiebeam_world::spawn("sim.worker", workers::run(client, workflows.clone())));
    }

    /// Registers the code of workflows, and a service that replaces HTTP requests.
    pub(super) fn register(&self, node_ctx: &NodeContext, registry: &mut Registry) {
        code::register(&self.client(node_ctx), registry);
        registry.set_task_runner(Arc::new(definitions::Service(self.client(node_ctx))));
    }

    /// Describes an instance that hasn't ended.
    pub(super) fn unfinished(&self) -> Option<String> {
        let records = self.records.lock();
        let (id, instance) = records.instances.iter().find(|(_, instance)| !instance.has_ended)?;
        Some(format!("workflow {id} hasn't ended: {}", instance.progress()))
    }

    pub(super) fn check(&self, end: &FinalState) {
        let records = self.records.lock();
        let reports = records.instances.values().map(|instance| instance.accepted.len()).sum::<usize>();
        let counted = format!("workflows: {} ended, {reports} reports accepted", records.instances.len());
        end.env.log(NodeId(0), counted);
        if records.instances.is_empty() {
            end.env.fail("no workflow was started".to_owned());
        }
    }

    fn client(&self, node_ctx: &NodeContext) -> Client {
        Client { node_ctx: node_ctx.clone(), records: self.records.clone() }
    }
}
