//! Writes the results and the manifest of a map run that fails, from [`Revision::Third`] on.
//!
//! The iterations stop at once. The state fails only after the last file, so that a catcher finds them all.

use std::sync::Arc;

use super::branch::{BranchId, Failing, Pending};
use super::{Execution, Revision};
use crate::limits::WORK_BYTES_MAX;

impl Execution {
    /// Fails a map run, after its `ResultWriter` has written what the run has done.
    pub(super) fn write_and_fail(&mut self, id: BranchId, error: &str, mut cause: String) {
        let begun = self.map_children(id).filter(|(_, run)| self.revision >= Revision::Third && run.started > 0);
        let Some((children, run)) = begun.filter(|_| self.writes_files(id)) else {
            return self.fail_file_task(id, error, cause.into());
        };

        if !run.has_all_items() {
            let items = run.stream.queued_items;
            cause = add_sentence(&cause, &format!("The result files cover only the first {items} items."));
        }

        let mut children = Box::new(children.clone());
        let mut bytes_left = WORK_BYTES_MAX;
        let writing = match self.plan_unfinished_map(id, &children, &mut bytes_left) {
            Some(Ok(writing)) => writing,
            Some(Err(reason)) => {
                return self.fail_file_task(id, error, without_manifest(&cause, &reason.to_string()).into());
            }
            None => return self.fail_file_task(id, error, cause.into()),
        };

        for child in children.running.values() {
            self.keep_aborted(id, *child);
        }
        self.cancel_children(&children);
        children.running.clear();
        self.write_next_or_fail(id, Box::new(Failing { children, writing, error: error.into(), cause }));
    }

    /// Handles the outcome of a write. If it has failed, the map keeps its own error, which its catchers expect.
    pub(super) fn end_failing_write(&mut self, id: BranchId, mut failing: Box<Failing>, write_error: Option<Arc<str>>) {
        if let Some(reason) = write_error {
            failing.cause = without_manifest(&failing.cause, &reason);
            return self.end_failing(id, *failing);
        }
        failing.writing.files.pop();
        self.write_next_or_fail(id, failing);
    }

    fn write_next_or_fail(&mut self, id: BranchId, failing: Box<Failing>) {
        let Some(input) = failing.writing.files.last().cloned() else {
            self.map_runs.confirm_all_written(id);
            return self.end_failing(id, *failing);
        };
        let task = self.start_file_task(id, &failing.writing.state, &failing.writing.resource, input);
        self.set_pending(id, Pending::Failing(task, failing));
    }

    fn end_failing(&mut self, id: BranchId, failing: Failing) {
        self.set_pending(id, Pending::Children(failing.children));
        self.fail_file_task(id, &failing.error, failing.cause.into());
    }
}

fn without_manifest(cause: &str, reason: &str) -> String {
    add_sentence(cause, &format!("The ResultWriter wrote no manifest: {reason}"))
}

fn add_sentence(text: &str, sentence: &str) -> String {
    format!("{}. {sentence}", text.trim_end_matches(['.', ' ']))
}
