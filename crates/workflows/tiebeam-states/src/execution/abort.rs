//! Records the states and the map runs that a failure or the end of the execution aborts.
//!
//! Later events don't name these events as their predecessors. Revisions before the third have none of them.

use std::sync::Arc;

use super::branch::{Branch, BranchId, Pending};
use super::{Execution, Revision};
use crate::definition::StateKind;
use crate::history::HistoryKind;

impl Execution {
    /// Records that the failure of a task ends its branch or iteration.
    pub(super) fn record_aborted_task(&mut self, id: BranchId) {
        let Some(branch) = self.branches.get(&id) else { return };
        let Some(parent) = branch.parent.and_then(|(parent, _)| self.branches.get(&parent)) else { return };
        if self.revision >= Revision::Third
            && matches!(branch.state().kind, StateKind::Task(_))
            && !is_distributed(parent)
        {
            self.record_branch_event(id, branch.previous_event, state_aborted(branch));
        }
    }

    /// Records the end of the branches or iterations that still run in a failing state, after the event `previous`.
    pub(super) fn record_aborted_children(&mut self, id: BranchId, previous: u64) {
        let Some(branch) = self.branches.get(&id).filter(|_| self.revision >= Revision::Third) else { return };
        let Pending::Children(children) = &branch.pending else { return };
        // The iterations of a distributed map are executions with histories of their own.
        if is_distributed(branch) {
            return;
        }
        let state = branch.state();
        for (index, child) in children.running.clone() {
            if matches!(state.kind, StateKind::Map(_)) {
                let name = Arc::clone(&state.name);
                self.record_branch_event(child, previous, HistoryKind::MapIterationAborted { name, index });
            }
            self.record_aborted_state(child, previous);
        }
    }

    fn record_aborted_state(&mut self, id: BranchId, previous: u64) {
        // A branch that waits for nothing is between two states.
        let Some(branch) = self.branches.get(&id).filter(|branch| !matches!(branch.pending, Pending::None)) else {
            return;
        };
        let events = [map_run_aborted(branch), Some(state_aborted(branch))];
        self.record_aborted_children(id, previous);
        for event in events.into_iter().flatten() {
            self.record_branch_event(id, previous, event);
        }
    }

    /// Records the end of the map runs of an execution that is stopped or has timed out.
    pub(super) fn record_aborted_map_runs(&mut self) {
        if self.revision < Revision::Third {
            return;
        }
        let aborted = self
            .branches
            .iter()
            .filter_map(|(id, branch)| Some((*id, branch.previous_event, map_run_aborted(branch)?)));
        for (id, previous, event) in aborted.collect::<Vec<_>>() {
            self.record_branch_event(id, previous, event);
        }
    }
}

fn is_distributed(branch: &Branch) -> bool {
    matches!(&branch.state().kind, StateKind::Map(map) if map.distributed)
}

fn state_aborted(branch: &Branch) -> HistoryKind {
    HistoryKind::StateAborted { state_type: branch.state().kind.name(), name: Arc::clone(&branch.state_name) }
}

fn map_run_aborted(branch: &Branch) -> Option<HistoryKind> {
    // A map that waits for its retry has no run.
    let has_run = is_distributed(branch) && !matches!(branch.pending, Pending::None | Pending::Timer(_));
    has_run.then(|| HistoryKind::MapRunAborted { name: Arc::clone(&branch.state_name) })
}
