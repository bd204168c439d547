//! The operations of users on instances: send messages, retry, resolve, set attributes.

use super::checks::{check_attributes, check_message, check_size};
use super::finished::{Finished, Outcome};
use super::instance::Instance;
use super::journal::Journal;
use super::{Partition, Start};
use crate::command::{Message, Refusal, Reply, TaskReport};
use crate::continuation::RUN_ATTRIBUTE;
use crate::event::Event;
use crate::limits::{ATTRIBUTE_VALUE_BYTES_MAX, JOURNAL_BYTES_MAX, JOURNAL_FULL, truncate_error};
use crate::query::{CODE_VERSION, Status};
use crate::search::Attributes;
use crate::search::REDRIVE_ATTRIBUTE;

impl Partition {
    pub(super) fn send(&mut self, id: &str, message_id: u64, message: Message) -> Reply {
        self.send_at(id, message_id, message, None)
    }

    pub(super) fn send_at(&mut self, id: &str, message_id: u64, message: Message, sent_ms: Option<i64>) -> Reply {
        if let Err(refusal) = check_message(&message) {
            return Reply::Refused(refusal);
        }
        let Some(instance) = self.instances.get_mut(id) else {
            return self.status(id).map_or(Reply::Unknown, |status| Reply::Ended { status });
        };
        if instance.status == Status::Stuck && matches!(message, Message::Cancel { .. }) {
            // No leader runs a stuck instance, so clients resume it in the same batch.
            return Reply::Ended { status: Status::Stuck };
        }

        let (taken, is_awaited) = match &message {
            Message::Cancel { .. } | Message::Signal { .. } => (None, true),
            _ if instance.inbox.contains_id(message_id) => return Reply::Sent,
            Message::TakeTask { task, .. } => (Some(*task), instance.is_open(*task)),
            Message::ReportTask { token, .. } => (None, instance.awaits_report(token)),
        };
        if !is_awaited {
            return Reply::NoTask;
        }

        // A heartbeat matters only when the task's time is up, and then the instance wakes by itself.
        let wakes = !matches!(message, Message::ReportTask { report: TaskReport::Alive, .. });
        let added = if self.has_version_4 {
            let source = self.definitions.source(&instance.start.definition, instance.start.version);
            instance.receive(message_id, message, sent_ms, source)
        } else {
            instance.inbox.add_before_version_4(message_id, message)
        };
        if let Err(refusal) = added {
            return Reply::Refused(refusal);
        }
        self.messages += 1;

        if let Some((task, awaited)) = taken.and_then(|task| Some((task, instance.awaited.get(task)?))) {
            self.open_tasks.remove(id, task, awaited);
        }
        if wakes && self.instances.wake(id) {
            self.requeue(id);
        }
        Reply::Sent
    }

    /// Resumes a stuck instance, or a failed one without its events from `undone_from` on.
    pub(super) fn retry(&mut self, id: &str, at_ms: i64, undone_from: fn(&Journal) -> u32) -> Reply {
        match self.status(id) {
            None => Reply::Unknown,
            Some(Status::Stuck) => {
                let term = self.term;
                let instance = self.instances.get_mut(id).expect("a stuck instance is unfinished");
                instance.stamp(at_ms, 0, term);
                self.resume(id)
            }
            Some(Status::Failed) => self.reopen(id, at_ms, undone_from),
            Some(status) => Reply::NotStuck { status },
        }
    }

    /// Makes a cancelled instance continue as if the request had not come. `position` recognises a repetition.
    pub(super) fn revive(&mut self, id: &str, position: u32, at_ms: i64) -> Reply {
        let Some((found, _)) = self.find(id) else { return Reply::Unknown };
        match found.details.view {
            view if view.position != position => Reply::Resumed,
            view if view.status == Status::Cancelled => self.reopen(id, at_ms, Journal::cancellation_point),
            view => Reply::NotStuck { status: view.status },
        }
    }

    /// Makes a failed or cancelled instance of a definition run again, without undoing any of its events.
    pub(super) fn redrive(&mut self, id: &str, token: String, at_ms: i64) -> Reply {
        if let Err(refusal) = check_size("token", token.len(), 1, ATTRIBUTE_VALUE_BYTES_MAX) {
            return Reply::Refused(refusal);
        }
        let Some((found, _)) = self.find(id) else { return Reply::Unknown };
        if found.attributes.get(REDRIVE_ATTRIBUTE) == Some(&token) {
            return Reply::Resumed;
        }
        let status = found.details.view.status;
        if found.details.is_code() || !matches!(status, Status::Failed | Status::Cancelled) {
            return Reply::NotStuck { status };
        }
        let reply = self.reopen(id, at_ms, Journal::position);
        if let Some(instance) = self.instances.get_mut(id) {
            instance.attributes.insert(REDRIVE_ATTRIBUTE.to_owned(), token);
        }
        reply
    }

    /// Makes a finished instance run again, as if the events from `undone_from` on had not happened.
    fn reopen(&mut self, id: &str, at_ms: i64, undone_from: fn(&Journal) -> u32) -> Reply {
        let Some(finished) = self.instances.finished(id) else { return Reply::Unknown };
        let Some(history) = self.instances.finished_history(id, &finished) else {
            return Reply::Refused(Refusal::HistoryRemoved);
        };
        let is_full = matches!(history.journal.events().last(), Some(Event::Failed { error }) if error == JOURNAL_FULL);
        if is_full && self.is_stored() {
            // It would repeat a task, and fail to record the result again.
            return Reply::Refused(Refusal::JournalFull { limit: JOURNAL_BYTES_MAX as u64 });
        }

        let Finished { outcome: Outcome { definition, version, status, started_ms, attempts, .. }, attributes, .. } =
            finished;
        if version != CODE_VERSION && !self.definitions.has(&definition, version) {
            match self.definition(&definition, Some(version)).map(|stored| self.copy_definition(stored)) {
                Some(Reply::Copied) => {}
                refused => return refused.unwrap_or(Reply::NotDeployed),
            }
        }
        if let Err(refusal) = self.check_room() {
            return Reply::Refused(refusal);
        }

        self.instances.forget(&[id].into(), |_| true);
        let cancelled = &mut self.instances.indexes.statistics.cancelled;
        *cancelled = cancelled.saturating_sub((status == Status::Cancelled).into());

        let start = Start { definition, version, input: history.input, at_ms: started_ms };
        let from = undone_from(&history.journal);
        let mut instance = Instance::restore(self.enqueue(id), start, history.journal);
        instance.attributes = attributes;
        if self.has_version_4 {
            // A compacted journal no longer has all of them.
            instance.attempts = attempts;
        }

        self.return_signals(id, &mut instance, from);
        self.return_reports(id, &mut instance);
        instance.stamp(at_ms, 0, self.term);
        instance.push(Event::Retried { from }, &mut self.counts);
        self.instances.insert(id.to_owned(), instance);
        Reply::Resumed
    }

    pub(super) fn set_attributes(&mut self, id: &str, changes: Attributes) -> Reply {
        let Some((found, _)) = self.find(id) else { return Reply::Unknown };
        let mut attributes = found.attributes;
        // Callers may send back all attributes that they have read, with the number of an earlier run.
        attributes.extend(changes.into_iter().filter(|(name, _)| !self.has_version_4 || name != RUN_ATTRIBUTE));
        attributes.retain(|_, value| !value.is_empty());
        if let Err(refusal) = check_attributes(&attributes) {
            return Reply::Refused(refusal);
        }
        match self.instances.get_mut(id) {
            Some(instance) => instance.attributes = attributes,
            None => drop(self.instances.change_finished(id, |finished| finished.attributes = attributes)),
        }
        Reply::Sent
    }

    pub(super) fn resolve(&mut self, id: &str, note: String) -> Reply {
        match self.status(id) {
            None => return Reply::Unknown,
            Some(Status::Stuck) => {
                let instance = self.instances.get_mut(id).expect("a stuck instance is unfinished");
                instance.push(Event::Cancelled { reason: note.clone() }, &mut self.counts);
                self.end(id);
            }
            Some(Status::Failed) => {}
            Some(status) => return Reply::NotStuck { status },
        }
        self.instances.change_finished(id, |finished| finished.outcome.resolution = Some(truncate_error(note)));
        Reply::Resolved
    }

    pub(super) fn resume(&mut self, id: &str) -> Reply {
        match self.status(id) {
            None => Reply::Unknown,
            Some(Status::Stuck) => {
                let instance = self.instances.get_mut(id).expect("a stuck instance is unfinished");
                instance.push(Event::Resumed, &mut self.counts);
                self.open_tasks.add_all(id, instance);
                self.requeue(id);
                Reply::Resumed
            }
            Some(status) => Reply::NotStuck { status },
        }
    }
}
