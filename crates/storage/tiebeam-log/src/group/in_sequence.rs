//! Proposes a client's command after the one that its sender has sent before it.

use bytes::Bytes;
use futures::FutureExt;

use super::error::ProposeError;
use super::quiesce::Activity;
use super::replica::Replica;
use crate::state_machine::CommandSequence;

impl Replica {
    /// Waits until the predecessor of `command` is submitted or applied, within the limits. Returns the command's
    /// sequence, if it has one.
    pub(super) async fn wait_for_predecessor(&self, command: &Bytes) -> Option<CommandSequence> {
        let sequence = self.shared.read().sequence(command)?;
        if !self.must_hold(sequence) {
            return Some(sequence);
        }

        // Boxed, so that the future of each other request stays small.
        let held = Box::pin(async {
            tokio::select! {
                biased;
                held = self.sequencer.hold(command.len(), || self.must_hold(sequence)) => held,
                () = self.until_released_by_log(sequence) => Ok(()),
            }
        });
        if let Err(reason) = held.await {
            tracing::debug!(group = %self.id, ?sequence, %reason, "command is proposed out of order");
        }
        Some(sequence)
    }

    /// As [`Replica::propose`], and lets the command's successor follow before the commit.
    pub(super) async fn propose_in_sequence(
        &self,
        command: Bytes,
        sequence: Option<CommandSequence>,
    ) -> Result<Bytes, ProposeError> {
        let mut reply = self.propose(command);
        let Some(sequence) = sequence else { return reply.await };

        // An active replica hands the command to its core in the first poll, unless the task's budget is used up. A
        // quiesced one first wakes its group, so the successor has to wait for the reply.
        let is_active = *self.activity.borrow() == Activity::Active;
        let outcome =
            if is_active { tokio::task::unconstrained(&mut reply).now_or_never() } else { Some((&mut reply).await) };

        let _submitted = self.sequencer.mark_submitted(sequence);
        match outcome {
            Some(outcome) => outcome,
            None => reply.await,
        }
    }

    /// Waits for what the sequencer doesn't see: a predecessor that an earlier leader has appended, or a new leader.
    async fn until_released_by_log(&self, sequence: CommandSequence) {
        let mut applied = self.shared.applied();
        let mut leadership = self.watch_leadership();

        // Both senders live as long as `self`.
        while self.must_hold(sequence) {
            tokio::select! {
                biased;
                _ = applied.changed() => {}
                _ = leadership.changed() => {}
            }
        }
    }

    fn must_hold(&self, sequence: CommandSequence) -> bool {
        // In this order, because a command leaves the sequencer after it has entered the state.
        !self.sequencer.has_predecessor(sequence)
            && self.shared.read().awaits_predecessor(sequence)
            && self.leadership().leader == Some(self.parts.node)
    }
}
