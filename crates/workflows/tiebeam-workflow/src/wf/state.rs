//! The recorded and requested steps of a run, and its unwritten events.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Waker;

use bytes::Bytes;

use super::fingerprint;
use super::order::ReplayOrder;
use crate::command::Message;
use crate::compensation::{self, Action, Request};
use crate::event::{Event, RecordedEvent, StepId};
use crate::limits::truncate_error;
use crate::limits::{NAME_BYTES_MAX, STEP_BYTES_MAX};
use crate::partition::{Inbox, Received};
use crate::retry::{Retry, StepError};
use crate::typed::json;
use crate::waiting_parents;

/// How the name of the step begins that records a patch.
pub(super) const PATCH_PREFIX: &str = "tiebeam.patch ";

/// The same for a deprecated patch, which the code doesn't have to ask for.
pub(super) const DEPRECATED_PATCH_PREFIX: &str = "tiebeam.deprecated-patch ";

/// The reason why code runs.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The instance makes progress.
    #[default]
    Work,
    /// The code is compared with a journal, so no step or wait may begin.
    Check,
    /// As `Check`, in a test kit, which also refuses recorded steps in hash order.
    Test,
}

/// The failed attempts of a step or a compensation.
#[derive(Clone, Copy, Default)]
pub(super) struct Failures {
    pub(super) count: u32,
    /// When an earlier run recorded the last one, in milliseconds since 1970.
    pub(super) last_ms: i64,
}

/// Returns why the code can't read an input.
pub(super) type InputCheck = fn(&[u8]) -> Result<(), json::DecodeError>;

/// The state of a run.
#[derive(Default)]
pub(super) struct State {
    pub(super) steps: BTreeMap<StepId, StepState>,
    pub(super) occurrences: BTreeMap<String, u32>,
    /// The number of recorded steps that the code has not asked for in this run.
    pub(super) unclaimed: usize,
    /// The first step of this run that isn't in the journal.
    pub(super) first_new_step: Option<StepId>,
    pub(super) order: ReplayOrder,
    /// Whether the instance takes the new path of a patch, by its name.
    pub(super) patches: BTreeMap<String, bool>,
    /// Whether the run halted because newer code has recorded a patch.
    pub(super) lacks_patch: bool,
    pub(super) purpose: Purpose,
    /// `None` for code without types.
    pub(super) input_check: Option<InputCheck>,
    /// The input with which the code has asked to continue as new. All messages are then left to the next run.
    pub(super) next_input: Option<Bytes>,
    /// The latest time that the code has read or slept until, in milliseconds since 1970.
    pub(super) reached_ms: i64,
    /// The recorded failures of compensations since the instance was last stuck.
    pub(super) undo_failures: BTreeMap<StepId, Failures>,
    /// Events that are not yet in the journal.
    pub(super) buffer: Vec<Event>,
    /// The number of events in the journal.
    pub(super) durable: u32,
    pub(super) pushed: u32,
    /// The number of events that must be in the journal before a step without a compensation begins: all events up to
    /// the last one that isn't the start of such a step.
    pub(super) settled: u32,
    pub(super) waiting: Vec<Waker>,
    /// Whether the journal says that the instance failed.
    pub(super) compensating: bool,
    pub(super) halted: Option<String>,
    /// Why the instance was cancelled, if it was.
    pub(super) cancelled: Option<String>,
    /// Whether the code has asked for all recorded steps, so that further events are new.
    pub(super) is_caught_up: bool,
    /// Whether the code is done, and its compensations run or have run.
    pub(super) has_code_ended: bool,
    pub(super) inbox: Inbox,
    /// The numbers of the messages that this run has handled.
    pub(super) handled_messages: Vec<u64>,
    /// The handled messages that are still in the inbox, each with the number of events that must be written before it
    /// is removed.
    pub(super) received: Vec<(u32, u64)>,
    /// Steps and compensations that are being attempted.
    pub(super) active_attempts: usize,
    /// The attempts whose work has begun, and whether no further one may.
    pub(super) attempts_in_progress: usize,
    pub(super) is_finishing: bool,
    pub(super) waits: Waits,
    /// The number of child workflows that the code waits for. While there are any, `waiting_guard` lets another
    /// instance run in place of this one.
    pub(super) awaited_children: usize,
    pub(super) waiting_guard: Option<waiting_parents::WaitingParentGuard>,
    /// Whether this run has started its own workflow as a child.
    pub(super) is_recursive: bool,
    /// Whether the journal has steps that were taken in the order of a hash map.
    pub(super) is_in_hash_order: bool,
    /// The questions that another process hasn't answered yet. While there is one, the code computes and doesn't wait.
    pub(super) open_turns: u32,
    /// Whether that process has ended, so that its turn never will.
    pub(super) has_lost_turn: bool,
    /// How often a compensation has made the instance stuck.
    pub(super) given_up_compensations: u32,
    /// Where code in another process has asked for its first new step, or else for its latest one.
    pub(super) place: Option<String>,
}

/// A step that was started, in this run or before.
pub(super) struct StepState {
    /// The position among the steps of the instance, in order of their start.
    pub(super) rank: usize,
    pub(super) compensable: bool,
    pub(super) args: Bytes,
    /// Whether the journal had it when this run began.
    pub(super) recorded: bool,
    pub(super) failures: Failures,
    /// Whether an attempt ended with an unknown outcome.
    pub(super) has_unknown_attempt: bool,
    pub(super) outcome: Option<Outcome>,
    pub(super) claimed: bool,
    /// If the step begins before its start is in the journal: the number of events that must be there first.
    pub(super) begins_after: Option<u32>,
    pub(super) compensation: Option<Compensate>,
    pub(super) compensated: bool,
    /// When it was first started, in milliseconds since 1970.
    pub(super) started_ms: i64,
}

pub(super) enum Outcome {
    Completed(Bytes),
    Failed { attempts: u32, error: StepError },
}

pub(super) type Undoing = Pin<Box<dyn Future<Output = Result<(), StepError>> + Send>>;

/// Makes one attempt of a compensation, from the key of its step and the recorded result.
type UndoFn = dyn Fn(String, Option<&[u8]>) -> Undoing + Send + Sync;

/// How to undo a step.
#[derive(Clone)]
pub(super) struct Compensate {
    pub(super) undo: Arc<UndoFn>,
    /// None to try again forever, whatever the error is.
    pub(super) retry: Option<Retry>,
}

/// The waits of the code, by the steps that record them.
pub(super) type Waits = BTreeMap<StepId, Wait>;

/// What a step waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Wait {
    /// A time, in milliseconds since 1970.
    Until(i64),
    /// A signal of that name.
    Signal(String),
}

impl Wait {
    /// Returns when the wait is over at the latest, in milliseconds since 1970.
    pub(super) const fn until_ms(&self) -> i64 {
        match self {
            Self::Until(at_ms) => *at_ms,
            Self::Signal(_) => i64::MAX,
        }
    }
}

/// The properties that the code declares for a step.
pub(super) struct StepDeclaration {
    pub(super) kind: StepKind,
    pub(super) compensation: Option<Compensate>,
    pub(super) args: Bytes,
}

/// The kind of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StepKind {
    /// The step has an effect, so that each further start is recorded.
    Work,
    /// The step only waits.
    Wait,
}

/// The recorded outcome of a step that the code asks for, or how to run it.
pub(super) enum Claim {
    Completed(Bytes),
    Failed {
        attempts: u32,
        error: StepError,
    },
    /// The step must be run once the first `ticket` events are durable.
    Started {
        failures: Failures,
        ticket: u32,
        /// The start to record first, if an earlier run has begun the work.
        restart: Option<Box<Event>>,
    },
    /// The instance is stuck or cancelled, so the code must not continue.
    Halted,
}

impl State {
    /// Records why the instance is stuck. The first reason counts.
    pub(super) fn halt(&mut self, reason: String) {
        if self.has_code_ended || !self.has_skipped_a_step() {
            self.halted.get_or_insert(reason);
        } else {
            // If that step is a patch, the code has got results that are meant for newer code.
            self.halt_changed(reason);
        }
    }

    /// As [`State::halt`], for code that doesn't match the journal.
    pub(super) fn halt_changed(&mut self, reason: String) {
        let patch = self.first_unclaimed_patch().filter(|_| self.halted.is_none());
        self.lacks_patch |= patch.is_some();
        let unknown = |name| format!("code changed: recorded patch {name}, code doesn't know it");
        let mut reason = patch.map_or(reason, unknown);
        if let Some(place) = &self.place {
            reason = format!("{reason}; the code is at {place}");
        }
        self.halted.get_or_insert(reason);
    }

    pub(super) fn push(&mut self, event: Event) -> u32 {
        self.pushed += 1;
        if !matches!(event, Event::StepStarted { compensable: false, .. }) {
            self.settled = self.pushed;
        }
        self.buffer.push(event);
        self.pushed
    }

    pub(super) fn replay(&mut self, recorded: &RecordedEvent) {
        let rank = self.steps.len();
        match &recorded.event {
            Event::StepStarted { step, .. } if let Some(name) = step.name.strip_prefix(DEPRECATED_PATCH_PREFIX) => {
                self.patches.insert(name.to_owned(), true);
            }
            Event::StepStarted { step, compensable, args, .. } => {
                if !self.steps.contains_key(step) {
                    self.order.started(step);
                }

                let step_state = || StepState {
                    recorded: true,
                    started_ms: recorded.at_ms,
                    ..StepState::new(rank, *compensable, args.clone())
                };
                self.steps.entry(step.clone()).or_insert_with(step_state);
            }
            Event::StepFailed { step, attempt, last, .. } if let Some(undone) = compensation::undone_step(step) => {
                self.given_up_compensations += u32::from(*last);
                self.undo_failures.insert(undone, Failures { count: *attempt, last_ms: recorded.at_ms });
            }
            event if let Some(Request { step, action: Action::Skip, .. }) = Request::from_event(event) => {
                self.set_compensated(&step);
            }
            Event::StepFailed { step, attempt, error, transient, last } => {
                let Some(step_state) = self.steps.get_mut(step) else { return };
                step_state.failures = Failures { count: *attempt, last_ms: recorded.at_ms };
                step_state.has_unknown_attempt |= transient;

                if *last {
                    let error = error.clone();
                    let error = if *transient { StepError::Transient(error) } else { StepError::Permanent(error) };
                    step_state.outcome = Some(Outcome::Failed { attempts: *attempt, error });
                    self.order.ended(step);
                }
            }
            Event::StepCompleted { step, result, .. } => {
                let Some(step_state) = self.steps.get_mut(step) else { return };
                step_state.outcome = Some(Outcome::Completed(result.clone()));
                self.order.ended(step);
            }
            Event::CompensationCompleted { step } => self.set_compensated(step),
            Event::Resumed => self.undo_failures.clear(),
            Event::CompensationStarted { .. } => self.compensating = true,
            Event::CancelRequested { reason } => self.cancelled = Some(reason.clone()),
            Event::Completed { .. }
            | Event::Compensated { .. }
            | Event::Failed { .. }
            | Event::Stuck { .. }
            | Event::Cancelled { .. }
            | Event::Retried { .. }
            | Event::ExecutionStarted { .. }
            | Event::TaskSucceeded { .. }
            | Event::TaskFailed { .. }
            | Event::TimerFired { .. }
            | Event::TasksRestarted { .. }
            | Event::TaskAwaited { .. }
            | Event::TaskDropped { .. }
            | Event::TaskStarted { .. }
            | Event::TaskSubmitted { .. }
            | Event::TaskHeartbeat { .. } => {}
        }
    }

    fn set_compensated(&mut self, step: &StepId) {
        if let Some(step_state) = self.steps.get_mut(step) {
            step_state.compensated = true;
        }
    }

    /// Returns why a requested step contradicts the journal or a limit, or `None` if it is valid.
    pub(super) fn mismatch(&self, step: &StepId, declared: &StepDeclaration) -> Option<String> {
        let name = step.name.len();
        let args = declared.args.len();
        if name == 0 || name > NAME_BYTES_MAX {
            return Some(format!("name of step {step} has {name} bytes; between 1 and {NAME_BYTES_MAX} are allowed"));
        }
        if args > STEP_BYTES_MAX {
            return Some(format!("arguments of {step} have {args} bytes, more than the limit of {STEP_BYTES_MAX}"));
        }
        let step_state = self.steps.get(step)?;
        if let Some(reason) = fingerprint::mismatch(step, &step_state.args, &declared.args) {
            return Some(reason);
        }
        if step_state.compensable && declared.compensation.is_none() {
            return Some(format!("code changed: {step} was recorded with a compensation, code has none"));
        }
        None
    }

    /// Notes that the code has asked for `step`, and returns its recorded outcome or the terms on which it may run. The
    /// start of a new step is buffered, unless the run is ending.
    pub(super) fn claim(&mut self, step: &StepId, declared: StepDeclaration, term: u64) -> Claim {
        let compensable = declared.compensation.is_some();
        if self.steps.contains_key(step) {
            self.unclaimed -= 1;
        } else {
            self.first_new_step.get_or_insert_with(|| step.clone());
            if self.cancelled.is_some() || self.compensating || self.halted.is_some() || self.next_input.is_some() {
                // No new step begins once the run is ending, or beside one that made the instance stuck.
                return Claim::Halted;
            }
            self.order.started(step);
            self.steps.insert(step.clone(), StepState::new(self.steps.len(), compensable, declared.args.clone()));
        }

        let start = Event::StepStarted { step: step.clone(), term, compensable, args: declared.args };
        let step_state = self.steps.get_mut(step).expect("the step was inserted above if it was missing");
        step_state.claimed = true;
        step_state.compensation = declared.compensation;

        match &mut step_state.outcome {
            Some(Outcome::Completed(result)) if compensable => Claim::Completed(result.clone()),
            // The result is moved out, because a run asks for each step only once.
            Some(Outcome::Completed(result)) => Claim::Completed(std::mem::take(result)),
            Some(Outcome::Failed { attempts, error }) => Claim::Failed { attempts: *attempts, error: error.clone() },
            None if step_state.recorded => {
                let restart = (declared.kind == StepKind::Work).then(|| Box::new(start));
                Claim::Started { failures: step_state.failures, ticket: self.durable, restart }
            }
            None => {
                // Without a compensation, a takeover needs no record of the start: the code asks for the step again,
                // since all results that led to it are recorded. This saves the first step of an instance a write of
                // its own. While the journal has steps that the code hasn't asked for, the code may have changed, and
                // must not begin anything new.
                let can_begin_early = declared.kind == StepKind::Work && !compensable && self.unclaimed == 0;
                step_state.begins_after = can_begin_early.then_some(self.settled);
                let begins_after = step_state.begins_after;
                let recorded = self.push(start);
                Claim::Started {
                    failures: Failures::default(),
                    ticket: begins_after.unwrap_or(recorded),
                    restart: None,
                }
            }
        }
    }

    /// Handles the end of the code. Requested steps that never began, because their start isn't durable, are removed.
    pub(super) fn end_code(&mut self, failing: bool) {
        self.has_code_ended = true;
        self.drop_unstarted();
        if self.cancelled.is_some() {
            // Steps that the code doesn't know any more matter only if they have to be undone.
            let is_due =
                |step: &StepState| !step.claimed && step.compensable && !step.compensated && step.may_have_had_effect();
            if let Some((step, _)) = self.steps.iter().find(|(_, step_state)| is_due(step_state)) {
                self.halt_changed(format!("code changed: {step} has to be compensated, code doesn't reach it"));
            }
        } else if self.unclaimed > 0 {
            let recorded = self.first_unclaimed();
            let did = if failing { "fails" } else { "returns" };
            self.halt_changed(format!("code changed: recorded {recorded}, code {did} without asking for it"));
        }
        if self.compensating && !failing {
            self.halt("code changed: recorded a failure, code returns".to_owned());
        }
    }

    /// Checks, while the code waits, that it has asked for all recorded steps before any new one. Otherwise the code
    /// has changed.
    pub(super) fn check_all_steps_claimed(&mut self) {
        if !self.is_caught_up {
            self.is_caught_up = true;
            self.wake();
        }
        if self.cancelled.is_some() || self.has_code_ended {
            return;
        }

        match &self.first_new_step {
            // A step that the code asked for as it failed isn't in the journal, but then the code has ended by now.
            Some(new) if self.compensating => {
                self.halt_changed(format!("code changed: recorded a failure, code asks {new}"));
            }
            _ if self.unclaimed == 0 => {}
            Some(new) => {
                self.halt_changed(format!("code changed: recorded {}, code asks {new}", self.first_unclaimed()))
            }
            None if self.is_in_step() && self.first_unclaimed_patch().is_some() => {
                self.halt_changed(format!("code changed: recorded {}", self.first_unclaimed()));
            }
            None => {}
        }
    }

    /// Returns whether the buffer waits for the end of a turn, so that the steps which that asks for share a record with
    /// the outcome that led to them. It doesn't if the turn is lost, or if it has more than `bytes_max`.
    pub(super) fn holds_back_events(&self, bytes_max: usize) -> bool {
        if self.open_turns == 0 {
            return false;
        }

        // Only the end of the turn would show whether the code still fits the journal.
        let may_have_changed = self.unclaimed > 0 || self.halted.is_some();
        let is_full = || self.buffer.iter().map(Event::approximate_bytes).sum::<usize>() > bytes_max;
        may_have_changed || !(self.has_lost_turn || is_full())
    }

    /// Returns whether the code is within a step or a wait that has no outcome.
    pub(super) fn is_in_step(&self) -> bool {
        self.active_attempts > 0 || !self.waits.is_empty()
    }

    /// Returns whether the code has come further than any run before it.
    pub(super) const fn is_past_journal(&self) -> bool {
        self.unclaimed == 0 && !self.compensating && self.cancelled.is_none()
    }

    /// Wakes `waker` when more events are durable or more messages have arrived.
    pub(super) fn register_waker(&mut self, waker: &Waker) {
        if !self.waiting.iter().any(|registered| registered.will_wake(waker)) {
            self.waiting.push(waker.clone());
        }
    }

    /// Wakes all tasks that wait for durable events or for messages.
    pub(super) fn wake(&mut self) {
        self.waiting.drain(..).for_each(Waker::wake);
    }

    /// Handles a request to cancel the instance, if the inbox has one.
    pub(super) fn handle_cancel_request(&mut self) {
        if self.next_input.is_some() {
            return;
        }
        let request = self.inbox.messages().iter().find_map(|Received { number, message, .. }| match message {
            Message::Cancel { reason } if !self.handled_messages.contains(number) => {
                Some((*number, truncate_error(reason.clone())))
            }
            _ => None,
        });
        let Some((number, reason)) = request else { return };
        // An instance that is failing or completing can't be cancelled any more. The message leaves the inbox with the
        // next record.
        if !self.has_code_ended && self.cancelled.is_none() {
            self.push(Event::CancelRequested { reason: reason.clone() });
            self.cancelled = Some(reason);
        }
        self.take_message(number);
    }

    /// Finds the first signal called `name`, if there is one.
    pub(super) fn find_signal(&self, name: &str) -> Option<(u64, Bytes)> {
        if self.next_input.is_some() {
            return None;
        }
        self.inbox.messages().iter().find_map(|Received { number, message, .. }| match message {
            Message::Signal { name: signal, payload } if signal == name && !self.handled_messages.contains(number) => {
                Some((*number, payload.clone()))
            }
            _ => None,
        })
    }

    /// Returns the latest time for which the code still waits, although it had come before the first signal called
    /// `name` was sent.
    pub(super) fn deadline_missed_by(&self, name: &str, now_ms: i64) -> Option<i64> {
        let (number, _) = self.find_signal(name)?;
        let signal = self.inbox.messages().iter().find(|received| received.number == number)?;
        self.waits.values().map(Wait::until_ms).filter(|at_ms| *at_ms <= now_ms && signal.was_sent_after(*at_ms)).max()
    }

    /// Finds an operator's first request for `action` on the compensation of `step`, with the number of its message.
    pub(super) fn find_request(&self, step: &StepId, action: Action) -> Option<(u64, Request)> {
        self.inbox.messages().iter().find_map(|Received { number, message, .. }| {
            let request = Request::from_message(message)?;
            let is_wanted = request.step == *step && request.action == action;
            (is_wanted && !self.handled_messages.contains(number)).then_some((*number, request))
        })
    }

    /// Removes a message from the inbox together with the last pushed event.
    pub(super) fn take_message(&mut self, number: u64) {
        self.handled_messages.push(number);
        self.received.push((self.pushed, number));
    }

    /// Returns the time until which the instance only waits for a message. Returns `None` if the code is working, or
    /// can continue at once.
    pub(super) fn idle_until_ms(&self) -> Option<i64> {
        let is_ready = |wait: &Wait| matches!(wait, Wait::Signal(name) if self.find_signal(name).is_some());
        let is_working = self.active_attempts > 0 || self.open_turns > 0;
        if is_working || self.halted.is_some() || self.has_code_ended || self.waits.values().any(is_ready) {
            return None;
        }
        self.waits.values().map(Wait::until_ms).min()
    }

    /// Removes the buffered starts of steps that haven't begun, and lowers the counts of events accordingly.
    pub(super) fn drop_unstarted(&mut self) {
        let before = self.buffer.len();
        let durable = self.durable;
        let steps = &mut self.steps;
        let has_begun = |step_state: &StepState| {
            // Setting a query result takes no time, so such a step has an outcome already.
            step_state.outcome.is_some() || step_state.begins_after.is_some_and(|events| events <= durable)
        };

        self.buffer.retain(|event| match event {
            Event::StepStarted { step, .. } if steps.get(step).is_some_and(has_begun) => true,
            Event::StepStarted { step, .. } => {
                // A step that an earlier run started may have had an effect, so only its new start is dropped.
                if steps.get(step).is_some_and(|step_state| !step_state.recorded) {
                    steps.remove(step);
                }
                false
            }
            _ => true,
        });

        self.pushed -=
            u32::try_from(before - self.buffer.len()).expect("a buffer is no larger than the count of pushes");
        self.settled = self.settled.min(self.pushed);
        for (events, _) in &mut self.received {
            *events = self.pushed.min(*events);
        }
    }

    /// Returns whether the code has asked for a recorded step, but not for an earlier one.
    fn has_skipped_a_step(&self) -> bool {
        let ranks = |claimed| self.steps.values().filter(move |step| step.claimed == claimed).map(|step| step.rank);
        ranks(false).min().zip(ranks(true).max()).is_some_and(|(unclaimed, claimed)| unclaimed < claimed)
    }

    pub(super) fn first_unclaimed(&self) -> String {
        let unclaimed = self.steps.iter().filter(|(_, step_state)| !step_state.claimed);
        unclaimed.min_by_key(|(_, step_state)| step_state.rank).map_or_else(String::new, |(step, _)| step.to_string())
    }

    /// Returns the name of the patch if that is the first recorded step for which the code hasn't asked.
    fn first_unclaimed_patch(&self) -> Option<String> {
        Some(self.first_unclaimed().strip_prefix(PATCH_PREFIX)?.strip_suffix("#1")?.to_owned())
    }

    /// Returns the steps to compensate, the last one first: those with a compensation that had or may have had an
    /// effect. The compensation is `None` if it has already run. Returns no steps if the instance is stuck.
    pub(super) fn to_compensate(&self) -> Vec<(StepId, Option<Compensate>)> {
        if self.halted.is_some() {
            return Vec::new();
        }
        let is_due = |step_state: &StepState| step_state.may_have_had_effect() && step_state.compensation.is_some();
        let mut due: Vec<_> = self.steps.iter().filter(|(_, step_state)| is_due(step_state)).collect();
        due.sort_by_key(|(_, step_state)| std::cmp::Reverse(step_state.rank));
        let undo = |step_state: &StepState| step_state.compensation.clone().filter(|_| !step_state.compensated);
        due.into_iter().map(|(step, step_state)| (step.clone(), undo(step_state))).collect()
    }
}

impl StepState {
    const fn may_have_had_effect(&self) -> bool {
        match self.outcome {
            Some(Outcome::Failed { .. }) => self.has_unknown_attempt,
            Some(Outcome::Completed(_)) | None => true,
        }
    }

    pub(super) const fn new(rank: usize, compensable: bool, args: Bytes) -> Self {
        Self {
            rank,
            compensable,
            args,
            recorded: false,
            failures: Failures { count: 0, last_ms: 0 },
            has_unknown_attempt: false,
            outcome: None,
            claimed: false,
            begins_after: None,
            compensation: None,
            compensated: false,
            started_ms: 0,
        }
    }
}
