//! Keeps the tokens of a callback's attempts valid for as long as its state has further attempts.
//!
//! A service that remembers idempotency keys ignores a retry, and reports with the token of the first request. No
//! decision of the execution depends on this file, so it applies to all revisions.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::branch::{BranchId, Callback, Pending};
use super::repetition::has_idempotency_key;
use super::{Execution, TaskId, TaskRequest, TimerId};

/// The receiver of a report that has the token of a callback.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CallbackTarget {
    /// The attempt that runs.
    Attempt(TaskId),
    /// The attempt that begins when this timer fires. The timer may be fired early.
    NextAttempt(TimerId),
}

impl Execution {
    /// Returns the attempts that have ended and whose tokens are still valid, with these tokens.
    #[must_use]
    pub fn earlier_callbacks(&self) -> BTreeMap<TaskId, &str> {
        let callbacks = self.branches.values().flat_map(|branch| &branch.callbacks);
        let ended = callbacks.filter(|callback| !self.tasks.contains_key(&callback.task));
        ended.map(|callback| (callback.task, &*callback.token)).collect()
    }

    /// Returns the attempt that a report with `token` ends, or `None` if no callback waits for such a report.
    #[must_use]
    pub fn callback_target(&self, token: &str) -> Option<CallbackTarget> {
        let mut branches = self.branches.values();
        let branch = branches.find(|branch| branch.callbacks.iter().any(|callback| &*callback.token == token))?;
        match &branch.pending {
            Pending::Task(running) => Some(CallbackTarget::Attempt(running.id)),
            Pending::Timer(timer) => Some(CallbackTarget::NextAttempt(*timer)),
            _ => None,
        }
    }

    /// Notes the token of an attempt that begins, if the task is a callback.
    pub(super) fn track_callback(&mut self, id: BranchId, request: &TaskRequest) {
        let is_callback = request.resource.waits_for_token() && has_idempotency_key(&request.resource);
        let Some(branch) = self.branches.get_mut(&id).filter(|_| is_callback) else { return };

        branch.callbacks.retain(|earlier| earlier.token != request.token);
        branch.callbacks.push(Callback { task: request.id, token: Arc::clone(&request.token), is_delivered: false });
    }

    /// Notes that the service or a worker has accepted the request of `task`.
    pub(super) fn track_delivery(&mut self, task: TaskId) {
        let branch = self.tasks.get(&task).and_then(|id| self.branches.get_mut(id));
        if let Some(callback) = branch.and_then(|branch| branch.callbacks.last_mut()) {
            callback.is_delivered = true;
        }
    }

    /// Ends the tokens of a branch if the failure of its attempt was reported. Otherwise a repetition of that report
    /// would use up the next attempt.
    pub(super) fn track_callback_failure(&mut self, id: BranchId) {
        if let Some(branch) = self.branches.get_mut(&id)
            && branch.callbacks.last().is_some_and(|callback| callback.is_delivered)
        {
            branch.callbacks.clear();
        }
    }
}
