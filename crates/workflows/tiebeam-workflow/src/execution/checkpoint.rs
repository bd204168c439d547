//! Turns an execution into the checkpoint of a [compacted journal](crate::compaction), and back.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_states::execution::{Execution, TaskId, TaskRequest, TimerId};
use tiebeam_states::history::{HistoryArchive, HistoryEvent};
use tiebeam_wire::codec::{self, DecodeError};

use super::{Attempts, ExecutionState, Mismatch};
use crate::compaction::{self, CHECKPOINT, DUE_BYTES, HISTORY};
use crate::event::Event;
use crate::inheritance::Inheritance;

/// First byte of a checkpoint.
const VERSION: u8 = 1;

/// First byte of the checkpoint of a replacement, which its [`Inheritance`] follows.
const REPLACEMENT_VERSION: u8 = 2;

/// By how many bytes a journal grows before a compaction that was refused is tried again.
const RETRY_BYTES: usize = 1024 * 1024;

/// The order of the fields is part of the format.
#[derive(Serialize, Deserialize)]
struct Checkpoint {
    interpreter: Bytes,
    timers: BTreeMap<TimerId, i64>,
    attempts: BTreeMap<(u64, bool), Attempts>,
    last_ms: i64,
    retried_ms: i64,
    offers: BTreeMap<u64, (String, Option<String>)>,
}

impl Checkpoint {
    fn encode(&self, inheritance: &Inheritance) -> Vec<u8> {
        if inheritance.is_empty() {
            codec::encode(VERSION, self)
        } else {
            codec::encode(REPLACEMENT_VERSION, &(self, inheritance))
        }
    }

    fn decode(bytes: &[u8]) -> Result<(Self, Inheritance), DecodeError> {
        if bytes.first() == Some(&REPLACEMENT_VERSION) {
            return codec::decode(REPLACEMENT_VERSION, bytes);
        }
        Ok((codec::decode(VERSION, bytes)?, Inheritance::default()))
    }
}

/// The part of an execution that the next compaction replaces.
#[derive(Debug, Default)]
pub(crate) struct Uncompacted {
    /// The size of its events in the journal.
    pub(crate) bytes: usize,
    pub(crate) history: HistoryArchive,
    /// The size below which no compaction is tried, after one was refused.
    retry_bytes: usize,
}

/// Why an execution has no checkpoint.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CheckpointError {
    #[error("the execution hasn't started")]
    NotStarted,
    #[error(transparent)]
    Task(#[from] tiebeam_world::TaskError),
}

impl ExecutionState {
    pub(crate) fn is_compaction_due(&self) -> bool {
        let Uncompacted { bytes, retry_bytes, .. } = self.uncompacted;
        let is_due = |execution: &Execution| bytes > DUE_BYTES || execution.needs_checkpoint();
        bytes >= retry_bytes && self.interpreter().filter(|execution| execution.can_checkpoint()).is_some_and(is_due)
    }

    /// Returns the archive of the history since the last compaction, and the checkpoint.
    ///
    /// # Errors
    /// If the node is stopping. The execution can't be used afterwards.
    pub(crate) async fn checkpoint(&mut self) -> Result<(Bytes, Bytes), CheckpointError> {
        let mut execution = self.execution.take().ok_or(CheckpointError::NotStarted)?;
        let open = execution.open_entries();
        self.attempts.retain(|(entry, _), _| open.contains(entry));
        self.predecessors.retain_children(|entry| open.contains(entry));
        self.offers.retain(|task, _| self.tasks.contains_key(&TaskId(*task)));

        let tasks: Vec<TaskRequest> = self.tasks.values().cloned().collect();
        let archive = std::mem::take(&mut self.uncompacted.history);
        let machine = Arc::clone(&self.machine);
        let encode = move || (archive.encode(&machine), execution.checkpoint(&tasks), archive, execution);
        let encoded = tiebeam_world::blocking(encode).await;
        let (history, interpreter, archive, execution) = encoded?;
        self.execution = Some(execution);
        self.uncompacted.history = archive;

        let checkpoint = Checkpoint {
            interpreter: interpreter.into(),
            timers: self.timers.clone(),
            attempts: self.attempts.clone(),
            last_ms: self.last_ms,
            retried_ms: self.retried_ms,
            offers: self.offers.clone(),
        };
        Ok((history.into(), checkpoint.encode(self.inheritance()).into()))
    }

    /// Notes that the checkpoint has replaced the journal.
    pub(crate) fn confirm_compaction(&mut self) {
        self.uncompacted = Uncompacted::default();
        if let Some(execution) = &mut self.execution {
            execution.confirm_checkpoint();
        }
    }

    pub(crate) const fn postpone_compaction(&mut self) {
        self.uncompacted.retry_bytes = self.uncompacted.bytes + RETRY_BYTES;
    }

    /// Collects the parts of `name`, and returns the whole with the last one.
    pub(super) fn join(&mut self, name: &str, event: &Event) -> Option<Vec<u8>> {
        let (part, is_last) = compaction::part(name, event)?;
        self.parts.extend_from_slice(part);
        is_last.then(|| std::mem::take(&mut self.parts))
    }

    /// Returns the history in the archive that ends with `event`, if one does.
    pub(super) fn read_archive(&mut self, event: &Event) -> Result<Vec<HistoryEvent>, Mismatch> {
        let Some(archive) = self.join(HISTORY, event) else { return Ok(Vec::new()) };
        let unreadable = || Mismatch { what: "an unreadable archive of the history".to_owned() };
        HistoryArchive::decode(&self.machine, &archive).ok_or_else(unreadable)
    }

    /// Restores the execution from the checkpoint that ends with `event`, if one does.
    pub(super) fn read_checkpoint(&mut self, event: &Event) -> Result<(), Mismatch> {
        let Some(bytes) = self.join(CHECKPOINT, event) else { return Ok(()) };
        let unreadable = || Mismatch { what: "an unreadable checkpoint".to_owned() };
        let (checkpoint, inheritance) = Checkpoint::decode(&bytes).map_err(|_| unreadable())?;
        let (execution, tasks) = self.new_execution([0; 2]).restore(&checkpoint.interpreter).ok_or_else(unreadable)?;
        self.timeout = execution.timeout_timer();
        self.execution = Some(execution);
        self.tasks = tasks.into_iter().map(|task| (task.id, task)).collect();
        self.timers = checkpoint.timers;
        self.attempts = checkpoint.attempts;
        self.last_ms = checkpoint.last_ms;
        self.retried_ms = checkpoint.retried_ms;
        self.offers = checkpoint.offers;
        self.predecessors.inheritance = inheritance;
        self.find_predecessors();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inheritance::{EarlierTask, RequestId};

    #[test]
    fn encoding_matches_golden_bytes() {
        let checkpoint = Checkpoint {
            interpreter: "i".into(),
            timers: [(TimerId(2), 3)].into(),
            attempts: [((4, true), Attempts { first_ms: 5, last_ms: 6 })].into(),
            last_ms: 7,
            retried_ms: 8,
            offers: [(9, ("a".to_owned(), None))].into(),
        };
        let golden = [1, 1, b'i', 1, 2, 6, 1, 4, 1, 10, 12, 14, 16, 1, 9, 1, b'a', 0];
        assert_eq!(checkpoint.encode(&Inheritance::default()), golden);

        let mut inheritance = Inheritance::default();
        inheritance.push(RequestId { name: "s".to_owned(), hash: 3 }, EarlierTask::default());
        let encoded = checkpoint.encode(&inheritance);
        assert_eq!(encoded, [&[2], &golden[1..], &[1, 1, b's', 3, 1, 0, 0, 0, 0]].concat());
        assert_eq!(Checkpoint::decode(&encoded).unwrap().1, inheritance);
    }
}
