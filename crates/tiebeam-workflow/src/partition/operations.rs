//! The operations of users on instances: send messages, retry, resolve.

use super::checks::check_message;
use super::instance::Instance;
use super::{Partition, Start};
use crate::command::{Message, Refusal, Reply, TaskReport};
use crate::event::Event;
use crate::limits::{UNFINISHED_MAX, truncate_error};
use crate::query::Status;

impl Partition {
    pub(super) fn send(&mut self, id: &str, message_id: u64, message: Message) -> Reply {
        if let Err(refusal) = check_message(&message) {
            return Reply::Refused(refusal);
        }
        let Some(instance) = self.unfinished.get_mut(id) else {
            return self.status(id).map_or(Reply::Unknown, |status| Reply::Ended { status });
        };
        if instance.status == Status::Stuck && matches!(message, Message::Cancel { .. }) {
            // No leader runs a stuck instance, so its compensations couldn't run.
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
        if let Err(refusal) = instance.inbox.add(message_id, message) {
            return Reply::Refused(refusal);
        }
        self.messages += 1;
        if let Some((task, awaited)) = taken.and_then(|task| Some((task, instance.awaited.get(task)?))) {
            self.open_tasks.remove(id, task, awaited);
        }
        if !wakes {
            if instance.sleeps_until_ms.is_some() {
                self.unfinished.encode(id);
            }
            return Reply::Sent;
        }
        if let Some(until_ms) = instance.sleeps_until_ms.take() {
            self.sleeping.remove(&(until_ms, id.to_owned()));
            self.requeue(id);
        }
        Reply::Sent
    }

    pub(super) fn retry(&mut self, id: &str, at_ms: i64) -> Reply {
        match self.status(id) {
            None => Reply::Unknown,
            Some(Status::Stuck) => {
                let term = self.term;
                let instance = self.unfinished.get_mut(id).expect("a stuck instance is unfinished");
                instance.journal.stamp(at_ms, 0, term);
                self.resume(id)
            }
            Some(Status::Failed) => self.retry_failed(id, at_ms),
            Some(status) => Reply::NotStuck { status },
        }
    }

    /// Makes a failed instance run again.
    fn retry_failed(&mut self, id: &str, at_ms: i64) -> Reply {
        let finished = self.archive.get(id).expect("a failed instance is in the archive");
        let Some(history) = finished.history() else { return Reply::Refused(Refusal::HistoryRemoved) };
        let (definition, version) = (finished.definition.clone(), finished.version);
        if version > 0 && !self.definitions.has(&definition, version) {
            return Reply::NotDeployed;
        }
        if self.unfinished.len() >= UNFINISHED_MAX {
            return Reply::Refused(Refusal::Full { limit: UNFINISHED_MAX as u64 });
        }
        let start = Start { definition, version, input: history.input, at_ms: finished.started_ms };
        self.archive.remove(id);
        let mut instance = Instance::restore(self.enqueue(id), start, history.journal);
        let from = instance.journal.retry_point();
        instance.journal.stamp(at_ms, 0, self.term);
        instance.push(Event::Retried { from }, &mut self.counts);
        self.unfinished.insert(id.to_owned(), instance);
        Reply::Resumed
    }

    pub(super) fn resolve(&mut self, id: &str, note: String) -> Reply {
        match self.status(id) {
            None => return Reply::Unknown,
            Some(Status::Stuck) => {
                let instance = self.unfinished.get_mut(id).expect("a stuck instance is unfinished");
                instance.push(Event::Cancelled { reason: note.clone() }, &mut self.counts);
                self.end(id);
            }
            Some(Status::Failed) => {}
            Some(status) => return Reply::NotStuck { status },
        }
        self.archive.resolve(id, truncate_error(note));
        Reply::Resolved
    }

    pub(super) fn resume(&mut self, id: &str) -> Reply {
        match self.status(id) {
            None => Reply::Unknown,
            Some(Status::Stuck) => {
                let instance = self.unfinished.get_mut(id).expect("a stuck instance is unfinished");
                instance.push(Event::Resumed, &mut self.counts);
                self.open_tasks.add_all(id, instance);
                self.requeue(id);
                Reply::Resumed
            }
            Some(status) => Reply::NotStuck { status },
        }
    }
}
