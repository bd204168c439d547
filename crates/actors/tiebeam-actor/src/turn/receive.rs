//! Applies signals in the order of their arrival.

use std::sync::atomic::Ordering;

use super::relations;
use super::state::Stage;
use crate::raw::actor_cell::Turn;
use crate::raw::envelope::{Contents, Envelope, EnvelopeKind};
use crate::signal::Signal;
use crate::trace::TraceKind;
use crate::{Actor, CallError, ExitReason};

impl<A: Actor> Turn<'_, A> {
    /// Empties the mailbox: applies signals, and queues messages and notifications for the handlers.
    ///
    /// # Errors
    /// The exit reason, if a signal ends the process.
    pub(super) fn receive_all(&mut self) -> Result<(), ExitReason> {
        loop {
            loop {
                let state = self.state();
                state.pending.take_prefix(&mut state.received, |envelope| envelope.kind() == EnvelopeKind::Message);
                let Some(envelope) = state.received.next() else { break };
                match envelope.kind_without_span() {
                    EnvelopeKind::Message | EnvelopeKind::Encoded => self.state().pending.push(envelope),
                    EnvelopeKind::Priority => self.state().extras.get_or_insert_default().priority.push(envelope),
                    EnvelopeKind::System => self.state().extras.get_or_insert_default().system.push(envelope),
                    EnvelopeKind::InSpan => unreachable!("a message has at most one span"),
                    EnvelopeKind::Signal => {
                        let Contents::Signal(signal) = envelope.open() else { unreachable!("the kind is `Signal`") };
                        self.trace(|| TraceKind::Signal(format!("{signal:?}")));
                        self.receive(signal)?;
                    }
                }
            }

            let received = self.cell.mailbox.take();
            if received.is_empty() {
                self.drop_oldest();
                return Ok(());
            }
            self.state().received = received;
        }
    }

    /// Drops the oldest messages above the limit, if the overflow policy is
    /// [`Overflow::DropOldest`](crate::Overflow::DropOldest).
    #[inline]
    fn drop_oldest(&mut self) {
        while self.cell.credits.exceeds_limit(self.cell.unreturned_credits.load(Ordering::Relaxed)) {
            let Some(oldest) = self.state().pending.remove_first(Envelope::has_credit) else { return };
            self.count_taken();
            self.cell.credits.count_dropped();
            self.cell.warn_of_loss();
            self.refuse(oldest, CallError::Overloaded, &ExitReason::Normal);
        }
    }

    /// # Errors
    /// The exit reason, if the signal ends the process.
    // Inlined, it would slow down the loop that takes messages.
    #[inline(never)]
    fn receive(&mut self, signal: Signal) -> Result<(), ExitReason> {
        match signal {
            // The actor is already stopping, so the caller receives the exit reason instead.
            Signal::Unanswered(fail_call) if matches!(self.state().stage, Stage::Terminating(_)) => {
                self.queue(Signal::Unanswered(fail_call));
            }
            Signal::Unanswered(fail_call) => fail_call(CallError::Unanswered),
            Signal::Inspect(inspection) => {
                let request = Envelope::signal(Signal::Inspect(inspection));
                self.state().extras.get_or_insert_default().system.push(request);
            }
            Signal::Timer { .. } | Signal::Stop { .. } => self.queue(signal),
            signal => {
                let cell = self.cell;
                return relations::receive(&**cell, &cell.system, signal, &mut |signal| self.queue(signal));
            }
        }
        Ok(())
    }

    /// Queues a signal for the handlers, behind all waiting messages.
    fn queue(&mut self, signal: Signal) {
        self.state().pending.push(Envelope::signal(signal));
    }
}
