//! Runs the turns of a process: receives signals, handles one message at a time, and ends the process.
//!
//! As in BEAM, the queue has two stages. The mailbox holds everything in the order of arrival. It is emptied before
//! each message and whenever a handler awaits; signals take effect at that point, and messages move on to the `pending`
//! queue. So an exit signal takes effect even behind a thousand messages, and no signal overtakes another.

mod exit;
mod receive;
mod relations;
mod state;

use std::future::Future;
use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use tiebeam_wire::{Instant, TraceContext};
use tiebeam_world::spans::Span;

pub(crate) use state::ProcessState;

use crate::caller_span::CallerSpan;
use crate::message::EncodedMessage;
use crate::message_types::note_mismatch;
use crate::panic::contain_panic;
use crate::process::Process;
use crate::raw::actor_cell::{NonMessageWork, Turn, TurnOutcome};
use crate::raw::envelope::{Contents, Envelope, InSpan, Message};
use crate::raw::transfer::{self, Transfer};
use crate::signal::{Inspection, Signal};
use crate::trace::TraceKind;
use crate::{Actor, Ctx, DEADLINE_EXCEEDED, Deadline, ExitReason, Info};
use state::Stage;

/// How many messages a process handles before it checks the clock.
const SLICE_MIN: u32 = 64;

/// How long a process handles messages before the next process gets its turn. Checked every [`SLICE_MIN`] messages.
const SLICE_TIME_MAX: Duration = Duration::from_micros(50);

/// Continues the turn, or ends it.
type Step = ControlFlow<TurnOutcome>;

/// Logs the start of an actor. Isn't generic, so it is compiled once and not for each type of actor.
fn log_start(process: &dyn Process) {
    tracing::debug!(pid = %process.pid(), kind = process.kind(), "actor started");
}

impl<A: Actor> Turn<'_, A> {
    /// Handles what has arrived, until nothing is left or the time slice is used up.
    pub(crate) fn run(&mut self, cx: &mut Context<'_>) -> TurnOutcome {
        let mut since = None;
        let mut step = self.receive_before_init();

        let after = loop {
            if let Step::Break(after) = step {
                break after;
            }
            step = if self.is_running() {
                self.resume(cx)
            } else if since.is_some_and(|since| tiebeam_world::now().since(since) > SLICE_TIME_MAX) {
                // Otherwise an actor whose queue is never empty would occupy its worker forever.
                Step::Break(TurnOutcome::Reschedule)
            } else {
                self.handle_slice(cx, &mut since)
            };
        };

        if after == TurnOutcome::Reschedule {
            self.cell.current_message.set(None);
        }
        self.return_credits();
        after
    }

    /// Runs the first turn on the thread of the starter, as far as the starter waits for it: until `init` returns, or
    /// until the actor has ended if it fails to start.
    pub(crate) fn run_first(&mut self, cx: &mut Context<'_>) -> TurnOutcome {
        let mut step = self.receive_before_init();
        while self.is_running() || step.is_break() {
            if let Step::Break(after) = step {
                return after;
            }
            step = self.resume(cx);
        }
        // The next turn handles what `init` queued and what other processes have sent meanwhile.
        let has_work = self.ctx().has_extras() || self.state().extras.is_some();
        let is_idle = !has_work && self.state().pending.is_empty();
        if is_idle && self.cell.mailbox.park() { TurnOutcome::Sleep } else { TurnOutcome::Reschedule }
    }

    /// Receives signals before `init` starts or continues. An exit signal may arrive even before `init`.
    fn receive_before_init(&mut self) -> Step {
        if matches!(self.state().stage, Stage::Init)
            && let Err(reason) = self.receive_all()
        {
            return self.exit_by_signal(reason);
        }
        Step::Continue(())
    }

    /// Returns whether the deadline of the process has passed. Cleanup after the end of the actor continues in any
    /// case.
    #[inline]
    fn is_past_deadline(&mut self) -> bool {
        let deadline = self.state().extras.as_ref().and_then(|extras| extras.deadline.as_ref());
        deadline.is_some_and(Deadline::has_passed) && !matches!(self.state().stage, Stage::Ending)
    }

    /// Polls the current future again.
    fn resume(&mut self, cx: &mut Context<'_>) -> Step {
        if self.is_past_deadline() {
            return self.exit_by_signal(ExitReason::Other(DEADLINE_EXCEEDED.to_owned()));
        }
        // The span also covers the log line of a crash.
        match self.state().extras.as_ref().and_then(|extras| extras.caller_span.clone()) {
            Some(span) => span.enter(|| self.poll_again(cx)),
            None => self.poll_again(cx),
        }
    }

    fn poll_again(&mut self, cx: &mut Context<'_>) -> Step {
        let polled = self.poll(cx);
        self.after_poll(polled)
    }

    fn after_poll(&mut self, polled: Poll<Result<(), ExitReason>>) -> Step {
        match polled {
            Poll::Ready(result) => self.after_work(result),
            Poll::Pending if matches!(self.state().stage, Stage::Ending) => Step::Break(TurnOutcome::Sleep),
            Poll::Pending => {
                self.return_credits();
                loop {
                    if let Err(reason) = self.receive_all() {
                        return self.exit_by_signal(reason);
                    }
                    if self.cell.mailbox.park() {
                        return Step::Break(TurnOutcome::Sleep);
                    }
                }
            }
        }
    }

    /// Continues after a future has finished.
    fn after_work(&mut self, result: Result<(), ExitReason>) -> Step {
        match (&mut self.state().stage, result) {
            (Stage::Init, Ok(())) => match self.take_init_error() {
                None => self.begin_serving(),
                Some(ExitReason::Ignore) => self.ignore_start(),
                Some(reason) => self.fail_start(reason),
            },
            (Stage::Init, Err(reason)) => self.fail_start(reason),
            (Stage::Serving, Ok(())) => {
                self.cell.current_message.set(None);
                self.end_span();
                self.stop_if_requested()
            }
            (Stage::Serving, Err(reason)) => self.exit(reason),
            (Stage::Terminating(reason), Ok(())) => {
                let reason = std::mem::replace(reason, ExitReason::Normal);
                self.exit(reason)
            }
            // If `terminate` panics, the panic is the exit reason.
            (Stage::Terminating(_), Err(reason)) => self.exit(reason),
            (Stage::Ending, _) => self.finish_exit(),
        }
    }

    fn begin_serving(&mut self) -> Step {
        if self.cell.flags.has_remote_relations.load(Ordering::Relaxed)
            && !self.cell.system.report_started(&**self.cell)
        {
            return self.exit_by_signal(ExitReason::NoConnection);
        }
        self.state().stage = Stage::Serving;
        log_start(&**self.cell);
        // If the starter has stopped waiting, a stop signal to the actor is in flight.
        if let Some(start_result) = self.state().start_result.take() {
            start_result.send(Ok(()));
        }
        self.stop_if_requested()
    }

    fn stop_if_requested(&mut self) -> Step {
        if let Some(reason) = self.ctx().take_stop_reason() {
            self.terminate(reason);
        }
        Step::Continue(())
    }

    /// Starts [`Actor::terminate`].
    fn terminate(&mut self, reason: ExitReason) {
        self.state().stage = Stage::Terminating(reason.clone());
        self.begin(Terminate(reason));
    }

    /// Handles waiting messages, one after the other, until a handler awaits. Sets `since` after [`SLICE_MIN`]
    /// messages, from when on the time slice is measured.
    fn handle_slice(&mut self, cx: &mut Context<'_>, since: &mut Option<Instant>) -> Step {
        for _ in 0..SLICE_MIN {
            let step = self.handle_next(cx);
            if step.is_break() || self.is_running() {
                return step;
            }
        }
        since.get_or_insert_with(tiebeam_world::now);
        Step::Continue(())
    }

    /// Handles the next envelope, or puts the process to sleep.
    #[inline]
    fn handle_next(&mut self, cx: &mut Context<'_>) -> Step {
        if self.cell.mailbox.has_arrivals()
            && let Err(reason) = self.receive_all()
        {
            self.cell.current_message.set(None);
            return self.exit_by_signal(reason);
        }

        if self.is_past_deadline() {
            self.cell.current_message.set(None);
            return self.exit_by_signal(ExitReason::Other(DEADLINE_EXCEEDED.to_owned()));
        }

        let Some(next) = self.next_envelope() else {
            self.cell.current_message.set(None);
            self.return_credits();
            if self.ctx().take_hibernation_request() {
                self.begin(Hibernate);
                return Step::Continue(());
            }
            return if self.cell.mailbox.park() { Step::Break(TurnOutcome::Sleep) } else { Step::Continue(()) };
        };

        match next.into_local_message() {
            Ok(message) => self.handle_message(message, cx),
            Err(other) => self.handle_other(other, cx),
        }
    }

    fn handle_other(&mut self, envelope: Envelope<A>, cx: &mut Context<'_>) -> Step {
        self.cell.current_message.set(None);
        match envelope.open() {
            Contents::Message(message) => self.handle_message(message, cx),
            Contents::InSpan(InSpan { message, span }) => self.handle_in_span(&span, message, cx),
            Contents::Encoded(encoded) => self.handle_encoded(encoded, cx),
            Contents::Signal(signal) => {
                self.handle_signal(signal);
                Step::Continue(())
            }
        }
    }

    /// Takes the next envelope to handle, in the order of priority.
    #[inline]
    fn next_envelope(&mut self) -> Option<Envelope<A>> {
        if let Some(extras) = &mut self.state().extras
            && let Some(request) = extras.system.next()
        {
            return Some(request);
        }

        if self.cell.flags.is_suspended.load(Ordering::Relaxed) {
            // A suspended process still handles requests to stop, as with `sys` in OTP.
            let parent = self.cell.parent();
            return self.state().pending.remove_first(|envelope| envelope.is_stop(parent));
        }

        if self.ctx().has_extras()
            && let Some(continued) = self.ctx().next_continuation()
        {
            return Some(continued);
        }

        let state = self.state();
        let priority = state.extras.as_mut().and_then(|extras| extras.priority.next());
        let next = priority.or_else(|| state.pending.next())?;
        if self.ctx().has_extras() {
            self.ctx().cancel_timeout_unless(&next);
        }
        Some(next)
    }

    #[inline]
    fn handle_message(&mut self, mut message: Message<A>, cx: &mut Context<'_>) -> Step {
        if message.has_credit() {
            self.count_taken();
        }
        if !message.is_wanted() {
            self.cell.credits.count_dropped();
            contain_panic(|| drop(message));
            return Step::Continue(());
        }

        self.trace(|| TraceKind::Handles(message.name()));
        // Not reset if the handler panics, because the crash report names the message.
        self.cell.current_message.set(Some(message.vtable()));
        let handled = &self.cell.handled;
        handled.store(handled.load(Ordering::Relaxed) + 1, Ordering::Relaxed);

        match self.handle(message, cx) {
            // `current_message` is not reset here: the next message overwrites it, or an empty queue resets it.
            Poll::Ready(Ok(())) if !self.ctx().is_stopping() => Step::Continue(()),
            polled => self.after_poll(polled),
        }
    }

    fn handle_encoded(&mut self, mut encoded: EncodedMessage<A>, cx: &mut Context<'_>) -> Step {
        if !encoded.reply_to.is_wanted() {
            self.count_taken();
            self.cell.credits.count_dropped();
            return Step::Continue(());
        }

        // Decoding runs user code, which may panic.
        let EncodedMessage { entry, from, body, reply_to, trace } = encoded;
        let decoded = catch_unwind(AssertUnwindSafe(|| {
            transfer::enter(&Transfer::received(&self.cell.system, &body), || {
                (entry.decode)(&body, entry.schemas, reply_to)
            })
        }));

        match decoded.map(|decoded| decoded.map(Envelope::open)) {
            Ok(Ok(Contents::Message(message))) => match trace {
                None => self.handle_message(message, cx),
                Some(parent) => self.handle_traced(*parent, message, cx),
            },
            Ok(Ok(_)) => unreachable!("tables decode to messages"),
            Ok(Err(error)) => {
                self.count_taken();
                let pid = self.cell.pid();
                tracing::warn!(%pid, message = entry.name, %error, "could not decode a message from another node");
                note_mismatch(&self.cell.system, entry.name, from);
                Step::Continue(())
            }
            Err(panic) => {
                self.count_taken();
                self.exit(ExitReason::panicked(panic))
            }
        }
    }

    /// Handles a message of a traced request within a span of its own.
    fn handle_traced(&mut self, parent: TraceContext, message: Message<A>, cx: &mut Context<'_>) -> Step {
        let mut span = Span::of(parent, message.name());
        span.set("tiebeam.actor", std::any::type_name::<A>());
        span.set("tiebeam.pid", self.cell.pid());
        let caller_span = CallerSpan::remote(span.context());
        self.state().extras.get_or_insert_default().recorded_span = Some(span);
        self.handle_in_span(&caller_span, message, cx)
    }

    fn handle_in_span(&mut self, span: &CallerSpan, message: Message<A>, cx: &mut Context<'_>) -> Step {
        self.state().extras.get_or_insert_default().caller_span = Some(span.clone());
        let step = span.enter(|| self.handle_message(message, cx));
        if !self.is_running() {
            self.end_span();
        }
        step
    }

    fn end_span(&mut self) {
        if let Some(extras) = &mut self.state().extras {
            extras.caller_span = None;
            extras.recorded_span = None;
        }
    }

    fn handle_signal(&mut self, signal: Signal) {
        match signal {
            Signal::Stop { reason } => self.terminate(reason),
            Signal::Exit { from, reason, .. } if self.cell.parent() == Some(from) => self.terminate(reason),
            Signal::Exit { from, reason, .. } => self.begin(HandleInfo(Info::Exit { from, reason })),
            Signal::Timer { id, tag } => {
                if let Some(info) = self.ctx().timer_fired(id, tag) {
                    self.begin(HandleInfo(info));
                }
            }
            // Dropped if the actor has called `demonitor` since.
            Signal::Down { from, monitor, reason }
                if self.cell.with_existing_relations(|relations| relations.downs.remove(&monitor)) == Some(true) =>
            {
                self.begin(HandleInfo(Info::Down { monitor, pid: from, reason }));
            }
            Signal::Inspect(inspection) => self.inspect(inspection),
            _ => {}
        }
    }

    fn inspect(&mut self, inspection: Inspection) {
        let is_suspended = &self.cell.flags.is_suspended;
        match inspection {
            Inspection::Suspend(reply_to) => {
                is_suspended.store(true, Ordering::Relaxed);
                reply_to.send(());
            }
            Inspection::Resume(reply_to) => {
                is_suspended.store(false, Ordering::Relaxed);
                reply_to.send(());
            }
            Inspection::Describe(reply_to) => reply_to.send(self.describe()),
            Inspection::Trace(tracer) => self.state().extras.get_or_insert_default().tracer = tracer,
        }
    }

    /// Returns the actor's description of its state. Catches panics and limits the length.
    fn describe(&mut self) -> Option<String> {
        let mut text = None;
        if let Some(actor) = self.actor() {
            contain_panic(|| text = actor.format_status());
        }
        if let Some(text) = &mut text {
            text.truncate(text.floor_char_boundary(ExitReason::TEXT_BYTES_MAX));
        }
        text
    }

    /// Reports an event to the tracer, if the process is traced.
    #[inline]
    fn trace(&mut self, kind: impl FnOnce() -> TraceKind) {
        if let Some(extras) = &mut self.state().extras
            && let Some(tracer) = &mut extras.tracer
            && !tracer.record(kind())
        {
            extras.tracer = None;
        }
    }

    /// Counts a message that was taken from the mailbox. Returns credits in batches.
    fn count_taken(&mut self) {
        let unreturned_credits = self.cell.unreturned_credits.load(Ordering::Relaxed) + 1;
        self.cell.unreturned_credits.store(unreturned_credits, Ordering::Relaxed);
        if unreturned_credits >= self.cell.credits.return_batch() {
            self.return_credits();
        }
    }

    /// Notifies other nodes that the mailbox has room, if they wait for it.
    fn report_room(&self) {
        if self.cell.credits.take_room_report() {
            self.cell.system.report_room(self.cell.pid());
        }
    }

    /// Returns the credits of the messages taken since the last time, so that their senders may send more.
    fn return_credits(&mut self) {
        let unreturned_credits = self.cell.unreturned_credits.load(Ordering::Relaxed);
        if unreturned_credits > 0 {
            self.cell.unreturned_credits.store(0, Ordering::Relaxed);
            self.cell.credits.return_credits(unreturned_credits);
            self.report_room();
        }
    }
}

struct HandleInfo(Info);

impl<A: Actor> NonMessageWork<A> for HandleInfo {
    fn run<'a>(self, actor: &'a mut A, ctx: &'a mut Ctx<A>) -> impl Future<Output = ()> + Send + 'a {
        actor.info(self.0, ctx)
    }
}

struct Hibernate;

impl<A: Actor> NonMessageWork<A> for Hibernate {
    async fn run<'a>(self, actor: &'a mut A, _: &'a mut Ctx<A>) {
        actor.hibernate();
    }
}

struct Terminate(ExitReason);

impl<A: Actor> NonMessageWork<A> for Terminate {
    async fn run<'a>(self, actor: &'a mut A, ctx: &'a mut Ctx<A>) {
        actor.terminate(&self.0, ctx).await;
    }
}
