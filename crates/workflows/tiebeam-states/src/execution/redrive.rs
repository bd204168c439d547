//! Continues an execution that failed, timed out or was stopped, as `RedriveExecution` of AWS Step Functions does.
//!
//! A branch that ends without success is kept as a [`Suspended`] one, with the branches below it. A redrive wakes the
//! tree from its root. The results of branches and iterations that succeeded stay in their parents.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::branch::{Branch, BranchId, Pending};
use super::map_run::RunStatus;
use super::{Execution, Phase};
use crate::definition::StateKind;
use crate::encoding::encoded_struct;
use crate::history::HistoryKind;

/// The branches that a redrive continues.
#[derive(Debug, Default)]
pub(super) struct Redrive {
    /// The execution's own branch, once it has ended without success.
    pub(super) root: Option<Suspended>,
    /// The suspended branches of states that still run, by the branch of the state.
    pub(super) held: BTreeMap<BranchId, Held>,
    /// Ready branches that continue in their state and don't enter it again.
    pub(super) resuming: BTreeSet<BranchId>,
    /// When the last redrive happened, in milliseconds since 1970.
    pub(super) last_ms: Option<i64>,
}

#[derive(Debug, Default)]
pub(super) struct Held {
    failed: Vec<Suspended>,
    /// Redriven branches that wait for room below the limit of concurrency. Their parent counts them as running.
    queued: VecDeque<Suspended>,
}

/// A branch that failed or was aborted.
#[derive(Debug)]
pub(super) struct Suspended {
    id: BranchId,
    branch: Branch,
    is_entered: bool,
    /// None if the state runs again from its beginning.
    progress: Option<Progress>,
}

/// How far a `Parallel` or `Map` state had come.
#[derive(Debug)]
pub(super) struct Progress {
    pending: Pending,
    unfinished: Vec<Suspended>,
    map_run: Option<usize>,
}

encoded_struct!(Held: failed, queued);
encoded_struct!(Suspended: id, branch, is_entered, progress);
encoded_struct!(Progress: pending, unfinished, map_run);

impl Redrive {
    /// Drops the failed branches of a state that still runs.
    pub(super) fn drop_failed(&mut self, id: BranchId) {
        if let Some(held) = self.held.get_mut(&id) {
            held.failed.clear();
        }
    }

    /// Returns the entries into the states in which the branches of running states are suspended.
    pub(super) fn held_entries(&self) -> Vec<u64> {
        let mut unvisited: Vec<&Suspended> =
            self.held.values().flat_map(|held| held.failed.iter().chain(&held.queued)).collect();
        let mut entries = Vec::new();
        while let Some(suspended) = unvisited.pop() {
            entries.push(suspended.branch.entry);
            unvisited.extend(suspended.progress.iter().flat_map(|progress| &progress.unfinished));
        }
        entries
    }
}

impl Suspended {
    fn can_continue(&self) -> bool {
        let Some(Progress { pending: Pending::Children(children), unfinished, .. }) = &self.progress else {
            return true;
        };
        !children.has_failed_finally() && unfinished.iter().all(Self::can_continue)
    }

    fn index(&self) -> usize {
        self.branch.parent.map_or(0, |(_, index)| index)
    }
}

impl Execution {
    /// Returns whether [`Execution::redrive`] would continue the execution: it has ended without success in one of its
    /// states, nothing was compensated, the iterations that failed it can be repeated, and its history has room.
    #[must_use]
    pub fn can_redrive(&self) -> bool {
        self.phase == Phase::Ended
            && self.redrive.root.as_ref().is_some_and(Suspended::can_continue)
            && self.event_count + 2 < self.events_max
    }

    /// Continues the execution at `now_ms`, or returns false if it [can't](Execution::can_redrive). Call
    /// [`Execution::step`] afterwards, as after [`Execution::receive`].
    ///
    /// The states that failed or were aborted run again with all their retries, and timeouts begin anew. Branches and
    /// iterations that succeeded don't run again.
    pub fn redrive(&mut self, now_ms: i64) -> bool {
        if !self.can_redrive() {
            return false;
        }
        self.now_ms = self.now_ms.max(now_ms);
        self.phase = Phase::Running;
        self.redrive.last_ms = Some(self.now_ms);
        let redrive_count = self.identity.redrive_count.unwrap_or(0) + 1;
        self.identity.redrive_count = Some(redrive_count);
        self.record(self.last_event, HistoryKind::ExecutionRedriven { redrive_count });
        self.start_timeout();
        if let Some(root) = self.redrive.root.take() {
            self.wake(root);
        }
        true
    }

    /// Returns the progress of a state that ends with `status` while it waits for `pending`. Must be called before that
    /// is cancelled.
    pub(super) fn interrupt(&mut self, id: BranchId, pending: &Pending, status: RunStatus) -> Option<Progress> {
        self.keep_aborted_map(id, pending);
        let map_run = self.leave_map_run(id, status);
        if let Pending::Failing(_, failing) = pending {
            return self.progress(id, &Pending::Children(failing.children.clone()), map_run);
        }
        self.progress(id, pending, map_run)
    }

    fn progress(&mut self, id: BranchId, pending: &Pending, map_run: Option<usize>) -> Option<Progress> {
        let Held { failed: mut unfinished, queued } = self.redrive.held.remove(&id).unwrap_or_default();
        match pending {
            Pending::Children(children) => {
                // A map that has only read so far begins anew, so that its file can be corrected.
                if children.map.as_ref().is_some_and(|run| run.stream.source.is_some() && run.started == 0) {
                    return None;
                }
                unfinished.extend(queued);
                unfinished.extend(children.running.values().filter_map(|child| self.suspend(*child)));
            }
            // The failures that are left were tolerated.
            Pending::Writing(..) => unfinished.clear(),
            _ => return None,
        }

        unfinished.sort_by_key(Suspended::index);
        Some(Progress { pending: pending.clone(), unfinished, map_run })
    }

    /// Returns a copy of a branch that is about to be aborted.
    pub(super) fn suspend(&mut self, id: BranchId) -> Option<Suspended> {
        let mut branch = self.branches.get(&id)?.clone();
        let is_entered = self.redrive.resuming.remove(&id) || !self.ready.contains(&id);
        let progress = self.interrupt(id, &std::mem::take(&mut branch.pending), RunStatus::Aborted);
        Some(Suspended { id, branch, is_entered, progress })
    }

    /// Keeps a branch that the state of `parent` is about to abort, before that state ends.
    pub(super) fn keep_aborted(&mut self, parent: BranchId, id: BranchId) {
        if let Some(aborted) = self.suspend(id) {
            self.redrive.held.entry(parent).or_default().failed.push(aborted);
        }
    }

    /// Keeps a branch that has failed.
    pub(super) fn keep_failed(&mut self, id: BranchId, branch: Branch, progress: Option<Progress>) {
        let parent = branch.parent;
        let is_entered = !matches!(branch.state().kind, StateKind::Fail { .. });
        let failed = Suspended { id, branch, is_entered, progress };
        match parent {
            Some((parent, _)) => self.redrive.held.entry(parent).or_default().failed.push(failed),
            None => self.redrive.root = Some(failed),
        }
    }

    /// Drops the failures that a completed state has tolerated.
    pub(super) fn forget_failed(&mut self, id: BranchId) {
        self.redrive.held.remove(&id);
    }

    fn wake(&mut self, Suspended { id, mut branch, is_entered, progress }: Suspended) {
        branch.retries.fill(0);
        let mut map_run = None;
        if let Some(Progress { pending, unfinished, map_run: run }) = progress {
            branch.pending = pending;
            if let Pending::Children(children) = &mut branch.pending {
                children.redrive(unfinished.iter().map(|child| (child.index(), child.id)).collect());
            }
            self.redrive.held.insert(id, Held { failed: Vec::new(), queued: unfinished.into() });
            map_run = run;
        }

        if is_entered {
            self.redrive.resuming.insert(id);
        }
        self.branches.insert(id, branch);
        self.ready.push_back(id);
        if let Some(run) = map_run {
            self.redrive_map_run(id, run);
        }
    }

    /// Continues a woken branch in its state.
    pub(super) fn resume(&mut self, id: BranchId) {
        match self.branches.get(&id).map(|branch| &branch.pending) {
            Some(Pending::Children(_)) => self.advance(id),
            Some(Pending::Writing(_, writing)) => self.write_next(id, writing.clone()),
            _ => self.run_state(id),
        }
    }

    /// Gives the room of a flow that has ended to the next redriven one.
    pub(super) fn wake_queued(&mut self, id: BranchId) {
        if self.queued_count(id) > 0 {
            self.fill(id);
        }
    }

    fn queued_count(&self, id: BranchId) -> usize {
        self.redrive.held.get(&id).map_or(0, |held| held.queued.len())
    }

    /// Runs as many flows of a state as its limit of concurrency allows: first the redriven ones, then waiting items.
    pub(super) fn fill(&mut self, id: BranchId) {
        let Some(Branch { pending: Pending::Children(children), previous_event, .. }) = self.branches.get(&id) else {
            return;
        };

        let previous_event = *previous_event;
        let queued = self.queued_count(id);
        let (limit, waiting) =
            children.map.as_ref().map_or((queued, 0), |run| (run.concurrency_max, run.waiting.len()));
        let room = limit.saturating_sub(children.running.len() - queued);
        let inline_map = children.map.as_ref().filter(|run| !run.map.distributed).map(|run| Arc::clone(&run.name));

        for _ in 0..room.min(queued + waiting) {
            if let Some(child) = self.redrive.held.get_mut(&id).and_then(|held| held.queued.pop_front()) {
                let index = child.index();
                if let Some(name) = inline_map.clone() {
                    self.record_branch_event(id, previous_event, HistoryKind::MapIterationStarted { name, index });
                }
                self.redrive_iteration(id, index);
                self.wake(child);
            } else if let Err(failure) = self.start_iteration(id, previous_event) {
                return self.fail(id, failure);
            }
        }
    }
}
