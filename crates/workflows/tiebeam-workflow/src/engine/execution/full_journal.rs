//! Ends an execution whose journal has no room for its next record.
//!
//! The interpreter has handled the events that don't fit, so this run can't continue. It puts a request to cancel into
//! the instance's inbox, which survives a takeover. The next run begins with that request, and records it as a failure.

use std::convert::identity;
use std::time::Duration;

use futures::future::join_all;
use tiebeam_states::execution::TaskRequest;

use super::Runner;
use crate::binding::Dispatched;
use crate::command::{Command, Message, Refusal, Reply};
use crate::event::StepId;
use crate::limits::{JOURNAL_BYTES_MAX, JOURNAL_FULL};
use crate::partition::Inbox;
use crate::wf::Exit;

/// How long the failure of an execution waits until the results of its maps are written.
const WRITE_TIMEOUT: Duration = Duration::from_secs(120);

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
        self.save_maps().await;
        let message = Message::Cancel { reason: JOURNAL_FULL.to_owned() };
        let request = Command::Send { id: self.id.clone(), message_id: tiebeam_world::random(), message };
        match self.proposer.propose(request).await {
            Ok(Reply::Refused(refusal)) => {
                self.set_stuck(format!("{full}, and {refusal}"));
                None
            }
            Ok(_) => {
                // The next run doesn't know these children.
                self.cancel_children(|_| true);
                Some(Exit::MustReload(full.to_string()))
            }
            Err(lost) => Some(Exit::MustReload(lost.to_string())),
        }
    }

    /// Runs the tasks of each unfinished map's `ResultWriter`, without recording them.
    async fn save_maps(&mut self) {
        self.stop_requests();
        let maps = self.execution.abandon_maps();
        let saved = async {
            join_all(maps.into_iter().map(|files| self.write_files(files))).await.into_iter().try_for_each(identity)
        };
        let timed_out = |_| Err(format!("it took more than {} s", WRITE_TIMEOUT.as_secs()));
        if let Err(error) = tiebeam_world::timeout(WRITE_TIMEOUT, saved).await.unwrap_or_else(timed_out) {
            tracing::warn!(instance = self.id, error, "results of a map that has filled its journal weren't written");
        }
    }

    /// Writes one file at a time, since the last one is the manifest.
    async fn write_files(&self, files: Result<Vec<TaskRequest>, String>) -> Result<(), String> {
        for file in files? {
            match self.call(&file).await {
                Ok(Dispatched::Done(_)) => {}
                Ok(Dispatched::Offered { .. }) => return Err("the writer is bound to an activity".to_owned()),
                Err(failure) => return Err(format!("{}: {}", failure.error, failure.cause)),
            }
        }
        Ok(())
    }
}
