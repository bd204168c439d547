//! Messages that wait for an instance.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::received::Received;
use crate::command::{Message, Refusal, TaskReport};
use crate::limits::{INBOX_BYTES_MAX, INBOX_MESSAGES_MAX, JOURNAL_FULL};
use crate::signal::UnreadSignal;
use crate::task::{TASK_NOT_SENT, is_task_outcome};

/// The number of ids that are stored after their messages were removed, to recognise repetitions.
const IDS_MAX: usize = 64;

/// Messages in the order in which they arrived.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Inbox {
    messages: Vec<Received>,
    last_number: u64,
    /// The ids of the newest messages, including removed ones.
    ids: VecDeque<u64>,
}

impl Inbox {
    /// Returns whether a message with this id has arrived, if its id is still stored.
    pub(super) fn contains_id(&self, id: u64) -> bool {
        self.ids.contains(&id)
    }

    /// Adds a message, unless one with this id has arrived before. A heartbeat replaces the previous heartbeat of the
    /// same task.
    ///
    /// No kind of message takes room from another, since what piles up must not keep out what would end the instance.
    /// `expects_signal` tells whether the instance may be waiting for a signal of some name.
    pub(super) fn add(
        &mut self,
        id: u64,
        message: Message,
        sent_ms: Option<i64>,
        expects_signal: impl FnOnce(&str) -> bool,
    ) -> Result<(), Refusal> {
        if self.contains_id(id) {
            return Ok(());
        }

        match &message {
            Message::Signal { name, .. } => {
                if let Err(full) = self.check_room(&message, |other| matches!(other, Message::Signal { .. })) {
                    let has_name =
                        self.has(|other| matches!(other, Message::Signal { name: waiting, .. } if waiting == name));
                    if has_name || !expects_signal(name) {
                        return Err(full);
                    }
                }
            }
            Message::Cancel { reason } => {
                // Only the first request has an effect, but the engine must find its own about a full journal.
                let covers = |first: &str| reason != JOURNAL_FULL || first == JOURNAL_FULL;
                if self.has(|other| matches!(other, Message::Cancel { reason: first } if covers(first))) {
                    return Ok(());
                }
            }
            Message::ReportTask { .. } if is_outcome(&message) => self.check_room(&message, is_outcome)?,
            // These are small, and each task has at most one of each.
            Message::ReportTask { token, .. } => self.retain(|other| !is_heartbeat(other, token)),
            Message::TakeTask { .. } => {}
        }

        self.push(id, message, sent_ms);
        Ok(())
    }

    /// As [`Inbox::add`], but all messages share one limit.
    pub(super) fn add_before_version_4(&mut self, id: u64, message: Message) -> Result<(), Refusal> {
        if self.contains_id(id) {
            return Ok(());
        }
        if let Message::ReportTask { token, report: TaskReport::Alive, .. } = &message {
            self.retain(|other| !is_heartbeat(other, token));
        }
        self.check_room(&message, |_| true)?;
        self.push(id, message, None);
        Ok(())
    }

    /// Refuses `message` if it would exceed a limit together with the messages that `counts` selects.
    fn check_room(&self, message: &Message, counts: fn(&Message) -> bool) -> Result<(), Refusal> {
        let others = self.messages.iter().map(|received| &received.message).filter(|other| counts(other));
        let bytes = others.clone().map(Message::approximate_bytes).sum::<usize>() + message.approximate_bytes();
        if others.count() >= INBOX_MESSAGES_MAX || bytes > INBOX_BYTES_MAX {
            return Err(Refusal::InboxFull { messages: INBOX_MESSAGES_MAX as u64, bytes: INBOX_BYTES_MAX as u64 });
        }
        Ok(())
    }

    fn push(&mut self, id: u64, message: Message, sent_ms: Option<i64>) {
        if self.ids.len() == IDS_MAX {
            self.ids.pop_front();
        }
        self.ids.push_back(id);
        self.last_number += 1;
        self.messages.push(Received { number: self.last_number, message, sent_ms });
    }

    /// Adds the report that releases the task with `token`. No limit applies, and it precedes any timeout of the task.
    pub(super) fn add_release(&mut self, token: String) {
        let report = TaskReport::Failed { error: TASK_NOT_SENT.to_owned(), cause: String::new() };
        let message = Message::ReportTask { token, at_ms: 0, report };
        self.last_number += 1;
        self.messages.push(Received { number: self.last_number, message, sent_ms: None });
    }

    /// Adds the outcome of the task with `token`, unless the inbox has one. It precedes any timeout of the task.
    pub(super) fn add_outcome(&mut self, token: String, report: TaskReport) -> Result<(), Refusal> {
        if self.has_outcome(&token) {
            return Ok(());
        }

        let message = Message::ReportTask { token, at_ms: 0, report };
        self.check_room(&message, is_outcome)?;
        self.last_number += 1;
        self.messages.push(Received { number: self.last_number, message, sent_ms: None });
        Ok(())
    }

    /// Returns the reported outcomes of tasks, with their tokens.
    pub(super) fn outcomes(&self) -> Vec<(String, TaskReport)> {
        let outcome = |received: &Received| match &received.message {
            Message::ReportTask { token, report, .. } if is_task_outcome(report) => {
                Some((token.clone(), report.clone()))
            }
            _ => None,
        };
        self.messages.iter().filter_map(outcome).collect()
    }

    /// Returns a message that was removed to its place.
    pub(super) fn put_back(&mut self, received: Received) {
        self.last_number = self.last_number.max(received.number);
        let at = self.messages.partition_point(|other| other.number < received.number);
        self.messages.insert(at, received);
    }

    /// Adds a message of another inbox, if there is room.
    pub(super) fn add_copy(&mut self, received: &Received) {
        if self.check_room(&received.message, |_| true).is_ok() {
            self.messages.push(received.clone());
        }
    }

    /// Puts the messages of `older` before all others. They get new numbers, since a run skips those that it has
    /// handled.
    pub(super) fn prepend(&mut self, older: Self) {
        let mut messages = older.messages;
        for received in &mut messages {
            self.last_number += 1;
            received.number = self.last_number;
        }
        messages.append(&mut self.messages);
        self.messages = messages;
    }

    fn has(&self, matches: impl Fn(&Message) -> bool) -> bool {
        self.messages.iter().any(|received| matches(&received.message))
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(&Message) -> bool) {
        self.messages.retain(|received| keeps(&received.message));
    }

    pub(super) fn signals(&self) -> Vec<UnreadSignal> {
        let signal = |received: &Received| match &received.message {
            Message::Signal { name, payload } => Some(UnreadSignal { name: name.clone(), payload: payload.clone() }),
            _ => None,
        };
        self.messages.iter().filter_map(signal).collect()
    }

    pub(super) fn remove(&mut self, numbers: &[u64]) {
        self.messages.retain(|received| !numbers.contains(&received.number));
    }

    /// Whether a worker has taken a task, and the instance hasn't recorded that yet.
    pub(super) fn has_take_request(&self, wanted_task: u64) -> bool {
        self.messages
            .iter()
            .any(|received| matches!(received.message, Message::TakeTask { task, .. } if task == wanted_task))
    }

    /// Whether the end of the task with this token was reported, and the instance hasn't recorded that yet.
    pub(super) fn has_outcome(&self, wanted_token: &str) -> bool {
        self.messages.iter().any(|Received { message, .. }| match message {
            Message::ReportTask { token, report, .. } => token == wanted_token && *report != TaskReport::Alive,
            _ => false,
        })
    }

    /// Whether there is a message that arrived after number `seen`.
    pub(super) const fn has_after(&self, seen: u64) -> bool {
        self.last_number > seen
    }

    pub(crate) fn messages(&self) -> &[Received] {
        &self.messages
    }

    /// The number of the last message that arrived.
    pub(crate) const fn last_number(&self) -> u64 {
        self.last_number
    }
}

fn is_heartbeat(message: &Message, wanted_token: &str) -> bool {
    matches!(message, Message::ReportTask { token, report: TaskReport::Alive, .. } if token == wanted_token)
}

const fn is_outcome(message: &Message) -> bool {
    matches!(message, Message::ReportTask { report: TaskReport::Succeeded { .. } | TaskReport::Failed { .. }, .. })
}
