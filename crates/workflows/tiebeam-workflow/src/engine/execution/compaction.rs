//! Keeps the journal of an execution short.

use super::Runner;
use crate::command::Reply;
use crate::compaction::Compaction;
use crate::execution::CheckpointError;
use crate::limits::CHECKPOINT_BYTES_MAX;
use crate::operation::Operation;
use crate::proposer::OutcomeUnknown;

/// Why a run can't continue after an attempt to compact its journal.
#[derive(Debug, thiserror::Error)]
pub(super) enum CompactionError {
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    #[error("compaction at {position} was answered with {reply:?}")]
    UnexpectedReply { position: u32, reply: Reply },
    #[error(transparent)]
    OutcomeUnknown(OutcomeUnknown),
}

impl Runner {
    /// Replaces a long journal by a checkpoint. Returns why the instance must be loaded again, if it must.
    pub(super) async fn compact_if_due(&mut self) -> Result<(), CompactionError> {
        if !self.unwritten.is_empty() || !self.execution.is_compaction_due() || !self.registry.compacts_journals() {
            return Ok(());
        }
        // Boxed, since few runs need it.
        Box::pin(self.compact()).await
    }

    async fn compact(&mut self) -> Result<(), CompactionError> {
        let (history, checkpoint) = self.execution.checkpoint().await?;
        let bytes = history.len() + checkpoint.len();
        if bytes > CHECKPOINT_BYTES_MAX {
            let state =
                if self.execution.needs_compensation() { "state, with the tasks to compensate," } else { "state" };
            self.postpone_compaction(&format!("its {state} has {bytes} bytes, more than {CHECKPOINT_BYTES_MAX}"));
            return Ok(());
        }

        let Self { position, term, node, .. } = *self;
        let at_ms = self.clock.now_ms();
        let compaction = Compaction { id: self.id.clone(), position, term, node, at_ms, history, checkpoint };
        match self.proposer.propose_operation(Operation::Compact(compaction)).await {
            Ok(Reply::Recorded { position }) => {
                tracing::debug!(instance = self.id, from = self.position, to = position, bytes, "journal compacted");
                self.position = position;
                self.execution.confirm_compaction();
            }
            Ok(Reply::Refused(refusal)) => self.postpone_compaction(&refusal.to_string()),
            Ok(reply) => return Err(CompactionError::UnexpectedReply { position, reply }),
            Err(lost) => return Err(CompactionError::OutcomeUnknown(lost)),
        }
        Ok(())
    }

    fn postpone_compaction(&mut self, reason: &str) {
        tracing::warn!(instance = self.id, reason, "journal can't be compacted, and may fill up; keep less data in it");
        self.execution.postpone_compaction();
    }
}
