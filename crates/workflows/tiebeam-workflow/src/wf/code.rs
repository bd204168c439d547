//! Polls workflow code, and replaces it by its compensations if the instance is cancelled.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::runtime::{Builder, Runtime};

use super::run::Run;
use crate::retry::WorkflowError;

/// How long a replay waits for code that awaits something else than a step.
const REPLAY_TIMEOUT: Duration = Duration::from_secs(10);

/// The context in which a replay polls code. No step runs then, so a timer that panics here is outside all steps.
static WITHOUT_TIMERS: LazyLock<Runtime> =
    LazyLock::new(|| Builder::new_current_thread().build().expect("a runtime without drivers needs no resources"));

/// The running code of an instance, which returns the result of the workflow.
pub(crate) type RunFuture = Pin<Box<dyn Future<Output = Result<Bytes, WorkflowError>> + Send>>;

/// The code of one run, followed by the end of its instance.
pub(crate) struct Code {
    run: Arc<Run>,
    /// None after the code has ended or was abandoned.
    future: Option<BoxFuture<'static, ()>>,
}

impl Code {
    pub(crate) fn new(run: Arc<Run>, mut code: RunFuture) -> Self {
        let running = Arc::clone(&run);
        let future = Box::pin(async move {
            let returned = poll_fn(|cx| match code.as_mut().poll(cx) {
                Poll::Pending if running.state().next_input.is_some() => Poll::Ready(None),
                polled => polled.map(Some),
            })
            .await;
            drop(code);
            match returned {
                Some(outcome) => running.finish(outcome).await,
                None => running.finish_for_next_run().await,
            }
        });
        Self { run, future: Some(future) }
    }

    pub(crate) const fn run(&self) -> &Arc<Run> {
        &self.run
    }

    /// Returns the length of the journal if the code can go on after a sleep.
    pub(crate) fn paused_at(&self) -> Option<u32> {
        self.is_running().then(|| self.run.state().durable)
    }

    pub(super) const fn is_running(&self) -> bool {
        self.future.is_some()
    }

    pub(super) fn abandon(&mut self) {
        self.future = None;
    }

    /// Polls the code until it has to wait or has ended. If it can't go on, abandons it and returns the reason.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Option<String> {
        let was_running = self.is_running();
        let mut stuck = self.poll_once(cx);
        if self.run.is_in_turn() {
            return None;
        }

        if was_running && self.run.is_cancelled() {
            // The code has asked for all recorded steps that it knows. Even if it is stuck, those can be compensated.
            let run = Arc::clone(&self.run);
            run.state().halted = None;
            run.state().lacks_patch = false;
            self.future = Some(Box::pin(async move { run.finish_cancelled().await }));
            stuck = self.poll_once(cx);
        }
        stuck.inspect(|_| self.abandon())
    }

    fn poll_once(&mut self, cx: &mut Context<'_>) -> Option<String> {
        let future = self.future.as_mut()?;
        loop {
            // Unwind safety: the code is dropped after a panic, and the state that it shares with its run is
            // consistent.
            match catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(cx))) {
                Err(panic) => {
                    break self.run.state().halt(format!("code panicked: {}", tiebeam_world::panic_message(&*panic)));
                }
                Ok(Poll::Ready(())) => break self.abandon(),
                Ok(Poll::Pending) if self.run.is_in_turn() => break,
                Ok(Poll::Pending) if self.run.state().order.release_next() => {}
                Ok(Poll::Pending) => break self.run.state().check_all_steps_claimed(),
            }
        }
        self.run.state().halted.clone()
    }
}

/// Runs `code` through the journal of a [`Run::for_replay`]. Returns why they don't match, if they don't.
pub(crate) async fn replay(run: Arc<Run>, code: RunFuture) -> Option<String> {
    let mut code = Code::new(Arc::clone(&run), code);
    let replayed = poll_fn(|cx| {
        let _context = WITHOUT_TIMERS.enter();
        if let Some(reason) = code.poll(cx) {
            return Poll::Ready(Some(explain_timer(reason)));
        }
        let state = run.state();
        let has_caught_up = state.unclaimed == 0 || state.has_code_ended || state.is_in_step();
        if has_caught_up && state.open_turns == 0 { Poll::Ready(None) } else { Poll::Pending }
    });
    let stuck = tiebeam_world::timeout(REPLAY_TIMEOUT, replayed).await.ok().flatten();

    let state = run.state();
    // Such an instance would become stuck only at its next step.
    let skips_a_step = state.unclaimed > 0 && !state.has_code_ended;
    let skipped = || format!("code changed: recorded {}, code waits without asking for it", state.first_unclaimed());
    stuck.or_else(|| skips_a_step.then(skipped))
}

/// Replaces tokio's advice to enable timers.
fn explain_timer(reason: String) -> String {
    if reason.contains("timers are disabled") {
        return "code uses a timer of tokio outside a step; hint: use wf.sleep or wf.receive_within".to_owned();
    }
    reason
}
