//! Keeps the tokens of a callback's attempts valid for as long as its state has further attempts.
//!
//! A service that remembers idempotency keys ignores a retry, and reports with the token of the first request.
//! That applies to all revisions.
//!
//! Such a service reports only once for a key. So from [`Revision::Fourth`] on, a reported failure ends the request, and
//! the next attempt is a new one, with another key and another token.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::branch::{BranchId, Callback, Pending};
use super::request::has_idempotency_key;
use super::{Execution, Revision, TaskId, TaskRequest, TimerId};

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

    /// Returns whether a reported failure of `task` must be preceded by [`Execution::end_request`].
    #[doc(hidden)]
    #[must_use]
    pub fn renews_request(&self, task: TaskId) -> bool {
        let branch = self.tasks.get(&task).and_then(|id| self.branches.get(id));
        self.revision >= Revision::Fourth && branch.is_some_and(|branch| !branch.callbacks.is_empty())
    }

    /// Notes that the service has reported the failure of a callback. This is apart from the failure of the task, which
    /// a caller may take back.
    #[doc(hidden)]
    pub fn end_request(&mut self, task: TaskId) {
        let Some(branch) = self.tasks.get(&task).and_then(|id| self.branches.get_mut(id)) else { return };
        branch.callbacks.clear();
        self.request_keys.entry(branch.entry).or_default().has_ended = true;
    }

    /// Returns whether no report would answer a repetition of the newest request of the task with this entry.
    #[doc(hidden)]
    #[must_use]
    pub fn has_request_ended(&self, entry: u64) -> bool {
        self.request_keys.get(&entry).is_some_and(|key| key.has_ended)
    }

    /// Starts the callbacks anew at `now_ms` whose request has ended, but whose failure the caller has taken back.
    #[doc(hidden)]
    pub fn restart_ended_requests(&mut self, now_ms: i64) {
        if self.revision < Revision::Fourth {
            return;
        }

        let waiting: Vec<BranchId> = self.tasks.values().copied().collect();
        for id in waiting {
            let (entry, _) = self.entry_and_attempt(id);
            let has_ended = self.has_request_ended(entry);
            let Some(branch) = self.branches.get_mut(&id).filter(|_| has_ended) else { continue };

            let pending = std::mem::take(&mut branch.pending);
            self.now_ms = self.now_ms.max(now_ms);
            self.cancel(pending);
            self.run_state(id);
        }
    }

    /// Gives the attempt that begins a new key and a new token, if the request before it has ended.
    pub(super) fn renew_ended_request(&mut self, entry: u64) {
        let ended = self.request_keys.get_mut(&entry).filter(|key| key.has_ended);
        if let Some(key) = ended.filter(|_| self.revision >= Revision::Fourth) {
            key.has_ended = false;
            key.renewals += 1;
            self.environments.release(entry);
        }
    }

    /// Notes the token of an attempt that begins, if the task is a callback.
    pub(super) fn track_callback(&mut self, id: BranchId, request: &TaskRequest) {
        let is_callback = request.resource.waits_for_token() && has_idempotency_key(&request.resource);
        let Some(branch) = self.branches.get_mut(&id).filter(|_| is_callback) else { return };

        branch.callbacks.retain(|earlier| earlier.token != request.token);
        if self.revision < Revision::Fourth && !branch.callbacks.is_empty() {
            // The key has several tokens, and a replacement can't know with which one the service reports.
            self.request_keys.entry(branch.entry).or_default().has_ended = true;
        }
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
            if self.revision < Revision::Fourth {
                self.request_keys.entry(branch.entry).or_default().has_ended = true;
            }
        }
    }
}
