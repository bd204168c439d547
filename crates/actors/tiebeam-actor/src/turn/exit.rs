//! Ends a process. Its names are free and its state is dropped before other processes are notified.

use std::time::Duration;

use super::state::Stage;
use super::{Step, relations};
use crate::panic::contain_panic;
use crate::process::Process;
use crate::raw::actor_cell::{Turn, TurnOutcome};
use crate::raw::envelope::{Contents, Envelope, InSpan};
use crate::signal::Signal;
use crate::trace::TraceKind;
use crate::{Actor, CallError, Crash, ExitReason, System};

/// How long an ending actor waits until its tasks are dropped. A task is dropped at its next await. One that computes
/// for longer is left behind with a warning, so that it can't delay a restart.
const TASKS_STOP_WAIT_MAX: Duration = Duration::from_secs(1);

impl<A: Actor> Turn<'_, A> {
    /// Ends the process because of a signal.
    pub(super) fn exit_by_signal(&mut self, reason: ExitReason) -> Step {
        self.state().ended_by_signal = true;
        // Actors that this one is starting must not be stopped as abandoned: their link to this process reports the
        // exit.
        self.cell.set_exiting();
        self.cancel();
        match self.state().start_result {
            Some(_) => self.fail_start(reason),
            None => self.exit(reason),
        }
    }

    /// Ends the process before its actor ran. The starter receives the reason as the result of the start, so no link or
    /// monitor reports it again.
    pub(super) fn fail_start(&mut self, reason: ExitReason) -> Step {
        let parent = self.cell.parent();
        self.cell.with_existing_relations(|relations| {
            if let Some(parent) = parent {
                relations.links.forget(parent);
            }
            if let Some(remote_spawner) = relations.remote_spawner.take() {
                relations.links.forget(remote_spawner.pid);
                relations.watchers.remove(&remote_spawner.call);
            }
        });
        self.exit(reason)
    }

    /// Ends a process whose `init` returned [`ExitReason::Ignore`].
    pub(super) fn ignore_start(&mut self) -> Step {
        self.state().init_ignored = true;
        self.fail_start(ExitReason::Normal)
    }

    /// Ends the process, in this order: records the reason, frees the names, stops tasks and timers, drops the state,
    /// leaves the process table, rejects queued messages, notifies linked and monitoring processes.
    pub(super) fn exit(&mut self, reason: ExitReason) -> Step {
        log_exit(&**self.cell, &self.cell.system, &reason, &mut || self.describe());
        self.trace(|| TraceKind::Ended(reason.clone()));
        let cell = self.cell;
        cell.set_exit(&reason);
        cell.credits.close();
        self.report_room();
        self.state().stage = Stage::Ending;
        let Some(tasks) = self.ctx().stop_tasks() else { return self.finish_exit() };
        let pid = cell.pid();
        let kind = cell.kind();
        self.start_detached_work(async move {
            if tiebeam_world::timeout(TASKS_STOP_WAIT_MAX, tasks).await.is_err() {
                tracing::warn!(%pid, kind, "tasks of an ended actor did not stop in time: left them running");
            }
        });
        Step::Continue(())
    }

    /// Drops the actor and notifies other processes.
    pub(super) fn finish_exit(&mut self) -> Step {
        let actor = self.actor().take();
        contain_panic(|| drop(actor));
        let extras = self.ctx().take_extras();
        contain_panic(|| drop(extras));
        let cell = self.cell;
        cell.system.remove_process(cell.pid());
        let reason = cell.exit_reason().cloned().unwrap_or(ExitReason::NoProc);
        self.reject_queued(&reason);
        relations::notify_of_exit(&**cell, &cell.system, &reason);
        if let Some(start_result) = self.state().start_result.take() {
            // Report to the starter last, when the names are free again.
            start_result.send(Err(if self.state().init_ignored { ExitReason::Ignore } else { reason }));
        }
        Step::Break(TurnOutcome::Ended)
    }

    /// Rejects the messages and signals that no handler will see. The closed mailbox rejects later ones.
    fn reject_queued(&mut self, reason: &ExitReason) {
        let outer = self.cell.mailbox.close();
        let state = self.state();
        let pending = std::mem::take(&mut state.pending);
        let received = std::mem::take(&mut state.received);
        let late_call_error = if state.ended_by_signal { CallError::NoProc } else { CallError::Exit(reason.clone()) };
        let (system, priority) = state.extras.take().map(|extras| (extras.system, extras.priority)).unwrap_or_default();
        for envelope in system.chain(priority).chain(pending) {
            self.refuse(envelope, CallError::Exit(reason.clone()), reason);
        }
        for envelope in received.chain(outer) {
            self.refuse(envelope, late_call_error.clone(), reason);
        }
    }

    pub(super) fn refuse(&self, envelope: Envelope<A>, error: CallError, reason: &ExitReason) {
        match envelope.open() {
            Contents::Message(message) | Contents::InSpan(InSpan { message, .. }) => {
                contain_panic(|| message.refuse(error));
            }
            Contents::Encoded(encoded) => encoded.reply_to.refuse(error),
            // The call reached a running process, so the caller receives the exit reason.
            Contents::Signal(Signal::Unanswered(fail_call)) => fail_call(CallError::Exit(reason.clone())),
            Contents::Signal(signal) => self.cell.system.bounce(self.cell.pid(), signal, ExitReason::NoProc),
        }
    }
}

/// Logs the end of a process, and records it if the reason is abnormal. `describe` returns the state of its actor.
fn log_exit(process: &dyn Process, system: &System, reason: &ExitReason, describe: &mut dyn FnMut() -> Option<String>) {
    let pid = process.pid();
    let kind = process.kind();
    if !reason.is_abnormal() {
        tracing::debug!(%pid, kind, %reason, "actor ended");
        return;
    }

    let queue_len = process.queue_len();
    let handling = process.handling();
    let state = describe();
    system.record_crash(Crash {
        at_ms: tiebeam_world::wall_clock_ms(),
        pid,
        names: Vec::new(),
        kind,
        reason: reason.clone(),
        handling,
        queue_len: queue_len as u64,
        state: state.clone(),
    });

    let handling = handling.unwrap_or("nothing");
    let state = state.as_deref().unwrap_or("not described");
    match reason {
        ExitReason::Panic(panic) => tracing::error!(%pid, kind, handling, queue_len, state, panic, "actor crashed"),
        reason => tracing::warn!(%pid, kind, handling, queue_len, state, %reason, "actor ended"),
    }
}
