//! The state of one run of an instance, shared between its code and its driver.

use std::fmt;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use tiebeam_wire::{ClusterVersion, codec};
use tiebeam_world::{ClusterClock, lock};

use super::inherited::InheritedSteps;
use super::order::Origin;
use super::result::RESULT_VERSION;
use super::state::{Claim, Failures, Outcome, Purpose, State, StepDeclaration};
use crate::client::Workflows;
use crate::command::Sleep;
use crate::continuation::{self, run_number};
use crate::event::{Event, RecordedEvent, StepId, effective};
use crate::limits::{RESULT_BYTES_MAX, truncate_error};
use crate::partition::{Inbox, LoadedInstance};
use crate::permits::{ChildWait, ChildWaits};
use crate::retry::{Retry, StepError, WorkflowError};
use crate::stream_sink::{StreamSink, StreamWriter};
use crate::timer::{InstanceClock, time_between};
use crate::waiting_parents::WaitingParents;

/// The shortest wait for which an instance is removed from memory. For shorter waits, loading it again costs more than
/// keeping it.
const SLEEP_MIN_MS: i64 = 1_000;

/// Returns the current version of the cluster, which may be raised during a run.
pub(crate) type VersionSource = Arc<dyn Fn() -> ClusterVersion + Send + Sync>;

/// The events and other changes that are written to the journal at once.
#[derive(Debug)]
pub(crate) struct Record {
    /// The expected length of the journal.
    pub(crate) position: u32,
    pub(crate) events: Vec<Event>,
    /// The numbers of the messages that led to the events.
    pub(crate) received: Vec<u64>,
    /// How long the code waits, if it does nothing else.
    pub(crate) sleep: Option<Sleep>,
}

/// The parts of its node that a run uses. The default is that of a run that only replays.
#[derive(Default)]
pub(crate) struct NodeParts {
    /// The client that starts other workflows, if the node has one.
    pub(crate) workflows: Option<Workflows>,
    pub(crate) child_waits: ChildWaits,
    /// Whether a test has turned off the check for steps in hash order.
    pub(crate) allows_hash_order: bool,
    pub(crate) stream_sink: Option<Arc<dyn StreamSink>>,
    /// Set when the run first emits or notifies.
    pub(crate) stream_writer: OnceLock<StreamWriter>,
}

/// One run of one instance, shared between its code and its driver.
pub(crate) struct Run {
    id: String,
    /// The name of the workflow; empty in a run that only replays.
    definition: String,
    /// 1, plus the number of times that the instance has continued as new.
    pub(super) number: u32,
    pub(super) term: u64,
    /// When the instance was started, in milliseconds since 1970; 0 if unknown.
    pub(super) instance_started_ms: i64,
    /// When the instance was last retried; 0 if never.
    pub(super) retried_ms: i64,
    inherited: Mutex<InheritedSteps>,
    pub(super) clock: InstanceClock,
    pub(super) version: VersionSource,
    pub(super) node: NodeParts,
    waiting: Mutex<WaitingParents>,
    state: Mutex<State>,
}

/// Marks a step or compensation as being attempted until it is dropped.
pub(super) struct AttemptGuard<'a>(&'a Run);

impl Drop for AttemptGuard<'_> {
    fn drop(&mut self) {
        self.0.state().active_attempts -= 1;
    }
}

/// Marks the code as waiting for a child workflow until it is dropped.
pub(super) struct WaitingForChild<'a> {
    run: &'a Run,
    _wait: Option<ChildWait>,
}

impl Drop for WaitingForChild<'_> {
    fn drop(&mut self) {
        let mut state = self.run.state();
        state.awaited_children -= 1;
        self.run.update_waiting(&mut state);
    }
}

/// Marks the code as waiting for the turn of an outcome until it is dropped.
struct WaitingForTurn<'a>(&'a Run, usize);

impl Drop for WaitingForTurn<'_> {
    fn drop(&mut self) {
        self.0.state().order.remove(self.1);
    }
}

impl fmt::Debug for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Run").field("id", &self.id).field("term", &self.term).finish_non_exhaustive()
    }
}

impl Run {
    pub(crate) fn new(
        id: String,
        term: u64,
        load: &LoadedInstance,
        node: NodeParts,
        waiting: WaitingParents,
        clock: ClusterClock,
        version: VersionSource,
    ) -> Self {
        let mut state = State { inbox: load.inbox.clone(), ..State::default() };
        let mut retried_ms = 0;
        for recorded in load.journal.effective() {
            if matches!(recorded.event, Event::Retried { .. }) {
                retried_ms = recorded.at_ms;
            }
            state.replay(&recorded);
        }

        state.unclaimed = state.steps.len();
        state.durable = load.journal.position();
        state.pushed = state.durable;
        state.handle_cancel_request();

        let instance_started_ms = load.start.at_ms;
        let clock = InstanceClock::new(clock, load.woken_ms);
        Self {
            id,
            definition: load.start.definition.clone(),
            number: run_number(load.journal.events().first()),
            term,
            instance_started_ms,
            retried_ms,
            inherited: Mutex::new(InheritedSteps::new(load)),
            clock,
            version,
            node,
            waiting: Mutex::new(waiting),
            state: Mutex::new(state),
        }
    }

    /// Makes a run that only returns the outcomes in `journal`. Steps and waits without one never begin.
    pub(crate) fn for_replay(id: String, journal: &[RecordedEvent], purpose: Purpose) -> Self {
        let mut state = State { purpose, ..State::default() };
        for recorded in effective(journal) {
            state.replay(recorded);
        }
        state.unclaimed = state.steps.len();

        Self {
            id,
            definition: String::new(),
            number: run_number(journal.first().map(|recorded| &recorded.event)),
            term: 0,
            instance_started_ms: 0,
            retried_ms: 0,
            inherited: Mutex::default(),
            clock: InstanceClock::new(ClusterClock::default(), 0),
            version: Arc::new(|| ClusterVersion::NEWEST),
            node: NodeParts::default(),
            waiting: Mutex::default(),
            state: Mutex::new(state),
        }
    }

    /// Returns the client that starts other workflows, if this node has one.
    pub(super) const fn workflows(&self) -> Option<&Workflows> {
        self.node.workflows.as_ref()
    }

    /// Prepares a run that has slept to continue.
    pub(crate) fn wake(&self, inbox: Inbox, waiting: WaitingParents) {
        *lock(&self.waiting) = waiting;
        self.replace_inbox(inbox);
    }

    /// Marks the code as waiting for a child workflow until the returned value is dropped.
    pub(super) fn begin_waiting_for_child(&self, definition: &str) -> WaitingForChild<'_> {
        let mut state = self.state();
        state.awaited_children += 1;
        state.is_recursive |= definition == self.definition;
        self.update_waiting(&mut state);
        WaitingForChild { run: self, _wait: self.node.child_waits.begin(&self.definition, definition) }
    }

    /// Counts the instance as a waiting parent while all its attempts in progress are those of children.
    pub(super) fn update_waiting(&self, state: &mut State) {
        if state.awaited_children > 0 && state.attempts_in_progress <= state.awaited_children {
            let guard = state.waiting_guard.get_or_insert_with(|| lock(&self.waiting).begin());
            if state.is_recursive {
                guard.release_permit();
            }
        } else {
            state.waiting_guard = None;
        }
    }

    /// Returns whether this run has started its own workflow as a child.
    pub(crate) fn is_recursive(&self) -> bool {
        self.state().is_recursive
    }

    pub(crate) fn cluster_version(&self) -> ClusterVersion {
        (self.version)()
    }

    pub(crate) fn id(&self) -> &str {
        &self.id
    }

    /// Returns the idempotency key of a step.
    pub(super) fn key(&self, step: &StepId) -> String {
        lock(&self.inherited).key(step).unwrap_or_else(|| continuation::step_key(&self.id, self.number, step))
    }

    /// Returns the payload that a wait had in the instance that this one replaces.
    pub(super) fn inherited_payload(&self, step: &StepId) -> Option<Bytes> {
        codec::decode(RESULT_VERSION, &lock(&self.inherited).result(step)?).ok()
    }

    /// Returns the id of the child that this instance starts in the step with `key`. It is `key`, unless that is
    /// inherited.
    pub(super) fn child_id(&self, key: &str) -> String {
        let inherited = lock(&self.inherited);
        let step = inherited.step_with(key);
        step.map_or_else(|| key.to_owned(), |step| continuation::step_key(&self.id, self.number, step))
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        // User code is never called while this lock is held, so it can't panic under it.
        lock(&self.state)
    }

    /// Returns whether the journal has the next step called `name`.
    pub(super) fn is_next_recorded(&self, name: &str) -> bool {
        let state = self.state();
        let occurrence = state.occurrences.get(name).map_or(1, |last| last + 1);
        state.steps.contains_key(&StepId { name: name.to_owned(), occurrence })
    }

    /// Handles the code's request for a step. Returns the step's outcome if it is recorded.
    pub(super) fn claim(&self, name: String, declared: StepDeclaration) -> (StepId, Claim) {
        let mut state = self.state();
        let occurrence = state.occurrences.entry(name.clone()).or_insert(0);
        *occurrence += 1;
        let step = StepId { name, occurrence: *occurrence };
        lock(&self.inherited).claim(&step, &declared.args);
        let claim = match state.mismatch(&step, &declared) {
            Some(reason) => {
                state.halt_changed(reason);
                Claim::Halted
            }
            None => state.claim(&step, declared, self.term),
        };
        (step, claim)
    }

    /// Records a further start of a step that an earlier run has left unfinished, and returns its ticket. That counts
    /// the possible re-execution, and makes the journal refuse any late record of the previous leader.
    ///
    /// This waits for the end of the replay, in which the code drops the steps that have lost a race.
    pub(super) async fn restart(&self, start: Event) -> u32 {
        self.wait_until_caught_up(0).await;
        if let Event::StepStarted { step, .. } = &start {
            tracing::debug!(instance = self.id, %step, "an earlier run has left the step unfinished, running it again");
        }
        self.state().push(start)
    }

    /// Waits until the code may have the outcome of `step`. Returns at once if there is none.
    pub(super) async fn wait_for_turn(&self, step: &StepId, origin: Origin) {
        let Some(turn) = self.state().order.enqueue(step, origin) else { return };
        let _waiting = WaitingForTurn(self, turn);
        poll_fn(|cx| self.state().order.poll(turn, cx.waker())).await;
    }

    /// Marks a step or compensation as being attempted until the returned value is dropped.
    pub(super) fn begin_attempt(&self) -> AttemptGuard<'_> {
        self.state().active_attempts += 1;
        AttemptGuard(self)
    }

    /// Returns when a step was first started according to the journal, or the current time if the journal doesn't have
    /// the step yet.
    pub(super) fn started_ms(&self, step: &StepId) -> i64 {
        let recorded = self.state().steps.get(step).map_or(0, |step_state| step_state.started_ms);
        if recorded == 0 { self.clock.now_ms() } else { recorded }
    }

    /// Replaces the inbox by its latest version.
    pub(crate) fn replace_inbox(&self, inbox: Inbox) {
        let mut state = self.state();
        state.inbox = inbox;
        state.handle_cancel_request();
        state.wake();
    }

    /// Returns whether the instance was cancelled while its code was running.
    pub(super) fn is_cancelled(&self) -> bool {
        let state = self.state();
        state.cancelled.is_some() && !state.has_code_ended
    }

    /// Returns whether the code computes in another process. It is pending then, but hasn't come to a wait.
    pub(super) fn is_in_turn(&self) -> bool {
        self.state().open_turns > 0
    }

    /// Ends the instance because it was cancelled.
    pub(super) async fn finish_cancelled(&self) {
        let reason = self.state().cancelled.clone().unwrap_or_default();
        self.finish(Err(WorkflowError::Cancelled(reason))).await;
    }

    pub(super) fn record_failure(&self, step: &StepId, attempt: u32, error: &StepError, last: bool) -> u32 {
        let (text, transient) = match error {
            StepError::Transient(text) => (text, true),
            StepError::Permanent(text) => (text, false),
        };
        // The text of the error may contain values of the user. The history has it.
        tracing::debug!(instance = self.id, %step, attempt, transient, last, "attempt of a step failed");

        let mut state = self.state();
        if let Some(step_state) = state.steps.get_mut(step) {
            step_state.failures.count = attempt;
            step_state.has_unknown_attempt |= transient;
            if last {
                step_state.outcome = Some(Outcome::Failed { attempts: attempt, error: error.clone() });
            }
        }
        // The code gets the last error, so the caller has shortened that one as far as necessary.
        let error = if last { text.clone() } else { truncate_error(text.clone()) };
        state.push(Event::StepFailed { step: step.clone(), attempt, error, transient, last })
    }

    pub(super) fn record_completion(&self, step: StepId, attempt: u32, result: Bytes) {
        let mut state = self.state();
        if let Some(step_state) = state.steps.get_mut(&step) {
            // Only a compensation needs the result again.
            let kept = if step_state.compensation.is_some() { result.clone() } else { Bytes::new() };
            step_state.outcome = Some(Outcome::Completed(kept));
        }
        state.push(Event::StepCompleted { step, attempt, result });
    }

    /// Waits until the first `ticket` events are in the journal. Each step, wait and compensation begins with this.
    pub(super) async fn wait_until_durable(&self, ticket: u32) {
        poll_fn(|cx| {
            let mut state = self.state();
            if state.durable >= ticket && state.purpose == Purpose::Work {
                return Poll::Ready(());
            }
            state.register_waker(cx.waker());
            Poll::Pending
        })
        .await;
    }

    /// As [`Run::wait_until_durable`], but also waits until the code has asked for all recorded steps. Otherwise the
    /// end of a wait could seem to have happened before events that are already recorded.
    pub(super) async fn wait_until_caught_up(&self, ticket: u32) {
        self.wait_until_durable(ticket).await;
        poll_fn(|cx| {
            let mut state = self.state();
            if state.is_caught_up {
                return Poll::Ready(());
            }
            state.register_waker(cx.waker());
            Poll::Pending
        })
        .await;
    }

    /// Makes the instance stuck; the caller never continues.
    pub(crate) async fn halt<T>(&self, reason: String) -> T {
        self.state().halt(reason);
        std::future::pending().await
    }

    /// Ends the instance with the outcome of its code. If it failed, runs the compensations first.
    pub(super) async fn finish(&self, outcome: Result<Bytes, WorkflowError>) {
        let cancelled = self.state().cancelled.clone();
        let outcome = outcome.and_then(|result| cancelled.map_or(Ok(result), |why| Err(WorkflowError::Cancelled(why))));

        let end = match outcome {
            Ok(result) if result.len() > RESULT_BYTES_MAX => {
                let size = result.len();
                self.halt(format!("result has {size} bytes, more than the limit of {RESULT_BYTES_MAX}")).await
            }
            Ok(result) => {
                self.state().end_code(false);
                Event::Completed { result }
            }
            Err(error) => {
                tracing::debug!(instance = self.id, "workflow's code has failed; its history has the error");
                let text = truncate_error(error.to_string());
                // Boxed, because few instances need this large future.
                match (Box::pin(self.compensate()).await, error) {
                    (true, _) => Event::Compensated { error: text },
                    (false, WorkflowError::Cancelled(reason)) => Event::Cancelled { reason: truncate_error(reason) },
                    (false, _) => Event::Failed { error: text },
                }
            }
        };

        if self.state().halted.is_none() {
            self.state().push(end);
        }
    }

    /// Ends the run of code that continues as new, unless the instance is cancelled.
    pub(super) async fn finish_for_next_run(&self) {
        if self.is_cancelled() {
            return self.finish_cancelled().await;
        }
        let mut state = self.state();
        state.end_code(false);
        if state.halted.is_none()
            && let Some(input) = state.next_input.clone()
        {
            tracing::debug!(instance = self.id, run = self.number + 1, "instance continues as new");
            state.push(continuation::event(self.number + 1, input));
        }
    }

    /// Returns what is left of the pause after the failures of `key`, of which an earlier run may have waited a part.
    pub(super) fn remaining_pause(&self, retry: &Retry, key: &str, failures: Failures) -> Duration {
        let passed = time_between(failures.last_ms, self.clock.now_ms());
        retry.pause(key, failures.count).saturating_sub(passed)
    }

    // The following methods are for the driver.

    /// Takes the next record: events in order, up to about `bytes_max` bytes, or only the time until which the code
    /// waits. Returns `None` if there is nothing to record.
    pub(super) fn next_record(&self, bytes_max: usize) -> Option<Record> {
        let now_ms = self.clock.now_ms();
        let mut state = self.state();
        if state.holds_back_events(bytes_max) {
            return None;
        }

        let mut bytes = 0;
        let fits = |event: &&Event| {
            let first = bytes == 0;
            bytes += event.approximate_bytes();
            first || bytes <= bytes_max
        };
        let count = state.buffer.iter().take_while(fits).count();
        let position = state.durable;
        let events: Vec<Event> = state.buffer.drain(..count).collect();

        let after = position.saturating_add(u32::try_from(count).unwrap_or(u32::MAX));
        let (written, later) = std::mem::take(&mut state.received).into_iter().partition(|(with, _)| *with <= after);
        state.received = later;
        let received: Vec<u64> = written.into_iter().map(|(_, number): (u32, u64)| number).collect();

        let seen = state.inbox.last_number();
        let is_long = |until_ms: &i64| until_ms.saturating_sub(now_ms) >= SLEEP_MIN_MS;
        let sleep = state.idle_until_ms().filter(|_| state.buffer.is_empty()).filter(is_long);
        let sleep = sleep.map(|until_ms| Sleep { until_ms, seen });

        let is_needed = !events.is_empty() || !received.is_empty() || sleep.is_some();
        is_needed.then_some(Record { position, events, received, sleep })
    }

    /// Records that all events before `position` are in the journal. The task of `driver` isn't woken, because it polls
    /// the code next.
    pub(super) fn record_written(&self, position: u32, driver: &Waker) {
        let mut state = self.state();
        state.durable = position;
        state.waiting.retain(|waker| !waker.will_wake(driver));
        state.wake();
    }

    /// Records that the instance is stuck, after the events that have certainly happened.
    pub(super) fn set_stuck(&self, reason: String) {
        let mut state = self.state();
        state.drop_unstarted();
        state.push(Event::Stuck { reason: truncate_error(reason) });
    }

    /// As [`Run::set_stuck`], but drops the events that could not be written.
    pub(super) fn set_stuck_at(&self, position: u32, reason: String) {
        let mut state = self.state();
        state.buffer.clear();
        state.pushed = position;
        state.push(Event::Stuck { reason: truncate_error(reason) });
    }
}
