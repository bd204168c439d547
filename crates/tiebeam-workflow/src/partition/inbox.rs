//! Messages that wait for an instance.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::command::{Message, Refusal, TaskReport};
use crate::limits::{INBOX_BYTES_MAX, INBOX_MESSAGES_MAX};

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

/// A message in an inbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Received {
    /// Counts the messages of the instance, from 1.
    pub(crate) number: u64,
    pub(crate) message: Message,
}

impl Inbox {
    /// Returns whether a message with this id has arrived, if its id is still stored.
    pub(super) fn contains_id(&self, id: u64) -> bool {
        self.ids.contains(&id)
    }

    /// Adds a message, unless one with this id has arrived before. A heartbeat replaces the previous heartbeat of the
    /// same task.
    pub(super) fn add(&mut self, id: u64, message: Message) -> Result<(), Refusal> {
        if self.contains_id(id) {
            return Ok(());
        }
        if let Message::ReportTask { token, report: TaskReport::Alive, .. } = &message {
            self.messages.retain(|received| !is_heartbeat(&received.message, token));
        }
        let bytes = self.messages.iter().map(|received| received.message.approximate_bytes()).sum::<usize>()
            + message.approximate_bytes();
        if self.messages.len() >= INBOX_MESSAGES_MAX || bytes > INBOX_BYTES_MAX {
            return Err(Refusal::InboxFull { messages: INBOX_MESSAGES_MAX as u64, bytes: INBOX_BYTES_MAX as u64 });
        }
        if self.ids.len() == IDS_MAX {
            self.ids.pop_front();
        }
        self.ids.push_back(id);
        self.last_number += 1;
        self.messages.push(Received { number: self.last_number, message });
        Ok(())
    }

    pub(super) fn remove(&mut self, numbers: &[u64]) {
        self.messages.retain(|received| !numbers.contains(&received.number));
    }

    /// Whether a worker has taken a task, and the instance hasn't recorded that yet.
    pub(super) fn has_take_request(&self, of: u64) -> bool {
        self.messages.iter().any(|received| matches!(received.message, Message::TakeTask { task, .. } if task == of))
    }

    /// Whether the end of the task with this token was reported, and the instance hasn't recorded that yet.
    pub(super) fn has_outcome(&self, of: &str) -> bool {
        self.messages.iter().any(|Received { message, .. }| match message {
            Message::ReportTask { token, report, .. } => token == of && *report != TaskReport::Alive,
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

fn is_heartbeat(message: &Message, of: &str) -> bool {
    matches!(message, Message::ReportTask { token, report: TaskReport::Alive, .. } if token == of)
}
