//! Ends an execution whose journal has no room for its next record.
//!
//! The interpreter has handled the events that don't fit, so this run can't continue. It puts a request to cancel into
//! the instance's inbox, which survives a takeover. The next run begins with that request, and records it as a failure.

use super::Runner;
use crate::command::{Command, Message, Refusal, Reply};
use crate::event::StepId;
use crate::limits::{JOURNAL_BYTES_MAX, JOURNAL_FULL};
use crate::partition::Inbox;
use crate::wf::Exit;

/// Returns whether an earlier run has found the journal full.
pub(super) fn is_reported(inbox: &Inbox) -> bool {
    let mut messages = inbox.messages().iter().map(|received| &received.message);
    messages.any(|message| matches!(message, Message::Cancel { reason } if reason == JOURNAL_FULL))
}

impl Runner {
    /// Drops the unwritten events and asks the next run to fail. Returns `None` if the instance is to be stuck instead.
    /// `compensation` is the one that runs according to the journal.
    pub(super) async fn end_as_full(&mut self, compensation: Option<StepId>) -> Option<Exit> {
        let full = Refusal::JournalFull { limit: JOURNAL_BYTES_MAX as u64 };
        if compensation.is_some() || is_reported(&self.inbox.borrow()) {
            self.set_stuck(format!("{full} with its compensations; hint: undo the rest by hand, then resolve it"));
            return None;
        }

        tracing::debug!(instance = self.id, position = self.position, "journal is full, failing the execution");
        // This comes first, so that the next leader repeats it if this node dies.
        self.abandon_maps().await;
        let message = Message::Cancel { reason: JOURNAL_FULL.to_owned() };
        let request = Command::Send { id: self.id.clone(), message_id: tiebeam_world::random(), message };
        match self.proposer.propose(request).await {
            Ok(Reply::Refused(refusal)) => {
                self.set_stuck(format!("{full}, and {refusal}"));
                None
            }
            Ok(_) => {
                // The next run doesn't know these children.
                self.cancel_children(|_, _| true);
                Some(Exit::MustReload(full.to_string()))
            }
            Err(lost) => Some(Exit::MustReload(lost.to_string())),
        }
    }
}
