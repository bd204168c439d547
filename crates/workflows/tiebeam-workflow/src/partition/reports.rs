//! Keeps the reports of callbacks for which no task waits now. That needs cluster version 5.
//!
//! A service that remembers idempotency keys reports only once. If the instance has failed or was cancelled by then, a
//! retry or a replacement would wait for ever without that report.

use super::checks::check_message;
use super::inbox::Inbox;
use super::instance::Instance;
use super::keys::{self, Key};
use super::{Partition, rows};
use crate::command::{Message, Reply, TaskReport};
use crate::event::Event;
use crate::query::Status;
use crate::task::token_owner;

impl Partition {
    /// Keeps the outcome of a callback that the finished instance `id` has begun, or that `id` may have inherited. The
    /// instance that made the token has checked it in that case.
    pub(super) fn keep_report(&mut self, id: &str, token: String, report: TaskReport) -> Reply {
        let message = Message::ReportTask { token: token.clone(), at_ms: 0, report: report.clone() };
        if let Err(refusal) = check_message(&message) {
            return Reply::Refused(refusal);
        }
        let is_inherited = token_owner(&token) != Some(id);
        if self.status(id).is_none_or(|status| status == Status::Completed)
            || !(is_inherited || self.has_left_open(id, &token, &report))
        {
            return Reply::NoTask;
        }

        // An unfinished instance needs the row too, since its inbox loses the report if it fails again.
        let mut kept = self.kept_reports(id);
        if let Err(refusal) = kept.add_outcome(token.clone(), report.clone()) {
            return Reply::Refused(refusal);
        }
        rows::put(&mut self.instances.store, Key::of(keys::REPORTS, id), &kept);

        let Some(instance) = self.instances.get_mut(id) else { return Reply::Sent };
        if let Err(refusal) = instance.inbox.add_outcome(token, report) {
            return Reply::Refused(refusal);
        }
        self.messages += 1;
        if self.instances.wake(id) {
            self.requeue(id);
        }
        Reply::Sent
    }

    /// Returns whether `id` has finished, and has begun a callback with `token` to which `report` would be news.
    fn has_left_open(&self, id: &str, token: &str, report: &TaskReport) -> bool {
        let finished = self.instances.finished(id);
        let history = finished.and_then(|finished| self.instances.finished_history(id, &finished)).unwrap_or_default();

        let mut open_task = None;
        for event in history.journal.events() {
            match event {
                Event::TaskAwaited { task, token: awaited, activity, .. }
                    if awaited == token && activity.is_empty() =>
                {
                    open_task = Some(*task);
                }
                Event::TaskSucceeded { task, .. } if open_task == Some(*task) => open_task = None,
                // The request may have arrived although its call failed. But a further failure may be a repetition.
                Event::TaskFailed { task, .. }
                    if open_task == Some(*task) && matches!(report, TaskReport::Failed { .. }) =>
                {
                    open_task = None;
                }
                _ => {}
            }
        }
        open_task.is_some()
    }

    /// Gives an instance that runs again the reports that were kept for it.
    pub(super) fn return_reports(&mut self, id: &str, instance: &mut Instance) {
        let mut kept = self.kept_reports(id);
        if kept.messages().is_empty() {
            return;
        }

        for (token, report) in kept.outcomes() {
            // The row has the same limits as the inbox, which has no outcomes yet.
            let _ = instance.inbox.add_outcome(token, report);
        }

        // The instance may fail once more before it reaches an inherited callback.
        kept.retain(|message| matches!(message, Message::ReportTask { token, .. } if token_owner(token) != Some(id)));
        rows::put(&mut self.instances.store, Key::of(keys::REPORTS, id), &kept);
    }

    /// Returns the outcomes of callbacks that an instance may not have handled, with their tokens.
    pub(super) fn unhandled_reports(&self, id: &str) -> Vec<(String, TaskReport)> {
        let mut reports = self.kept_reports(id).outcomes();
        reports.extend(self.inbox(id).into_iter().flat_map(|inbox| inbox.outcomes()));
        reports
    }

    fn kept_reports(&self, id: &str) -> Inbox {
        rows::get(&self.instances.store, &Key::of(keys::REPORTS, id)).unwrap_or_default()
    }
}
