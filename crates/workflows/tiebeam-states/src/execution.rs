//! Runs a state machine: receives events and returns the actions to take.
//!
//! An [`Execution`] reads no clock, uses no entropy and does no IO. The caller passes it events with their time,
//! records them, and carries out the returned outputs. The same events lead to the same outputs. To continue after a
//! crash, pass the recorded events to a new execution, and drop the outputs that were carried out before.

mod abandon;
mod abort;
mod branch;
mod callbacks;
mod checkpoint;
mod children;
mod compensation;
mod entry_location;
mod environment;
mod event;
mod failed_map;
mod files;
mod keys;
mod map_run;
mod outcome;
mod redrive;
mod repetition;
mod replaying;
mod request;
mod revision;
mod signals;
mod states;
mod streaming;
mod tasks;
mod test_state;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

pub use self::abandon::PlanError;
use self::branch::{Branch, BranchId, Purpose};
pub use self::callbacks::CallbackTarget;
use self::compensation::{CompensableTask, Undoing};
use self::entry_location::EntryLocation;
pub use self::environment::Environment;
use self::environment::Environments;
pub use self::event::{Event, Outcome, Output, TaskId, TaskRequest, TimerId};
use self::map_run::MapRuns;
pub use self::map_run::{
    IterationCount, IterationReport, MapRunReport, MapRunUpdate, RunState, RunStatus, iteration_arn, iteration_name,
};
use self::redrive::Redrive;
use self::request::RequestKey;
pub use self::revision::Revision;
use self::signals::ReadSignals;
pub use self::test_state::{StateTest, TestStateError, test_state};
use crate::definition::StateMachine;
#[doc(hidden)]
pub use crate::deprecated::execution::*;
use crate::failure::Failure;
use crate::history::{HistoryEvent, HistoryKind};
use crate::limits::{EVENTS_MAX, EXECUTION_BYTES_MAX, PAYLOAD_BYTES_MAX};
use crate::random::Random;
use crate::value::{Fields, Value};

/// The names and the seed of an execution.
#[derive(Clone, Debug)]
pub struct Identity {
    /// Its id, such as an Amazon resource name; the last part after a colon is its name.
    pub id: Arc<str>,
    /// The id of its state machine; the last part after a colon is its name.
    pub state_machine_id: Arc<str>,
    /// The role it runs as.
    pub role_arn: Arc<str>,
    /// How often it was redriven after a failure. None if it can't be, like short executions.
    pub redrive_count: Option<u64>,
    /// The region that tasks are scheduled in.
    pub region: Arc<str>,
    /// The seed of all random numbers and ids: at least 96 bits of entropy, different for each execution.
    pub seed: [u64; 2],
}

/// One run of a state machine.
#[derive(Debug)]
pub struct Execution {
    machine: Arc<StateMachine>,
    identity: Identity,
    revision: Revision,
    random: Random,
    now_ms: i64,
    started_ms: i64,
    input: Value,
    /// The number of the last event in the history, followed by the number of all events, including hidden ones.
    last_event: u64,
    event_count: u64,
    events_max: u64,
    /// The last id given to a branch, task or timer.
    last_id: u64,
    /// How many states were entered.
    entries: u64,
    /// The place of each entry that may still need an idempotency key.
    places: BTreeMap<u64, EntryLocation>,
    /// The keys that don't follow from their place alone, by entry.
    request_keys: BTreeMap<u64, RequestKey>,
    environments: Environments,
    /// An upper bound of the memory of all values and branches that states have created.
    created_bytes: usize,
    branches: BTreeMap<BranchId, Branch>,
    /// Branches that are about to enter a state.
    ready: VecDeque<BranchId>,
    tasks: BTreeMap<TaskId, BranchId>,
    timers: BTreeMap<TimerId, (BranchId, Purpose)>,
    timeout: Option<TimerId>,
    outputs: Vec<Output>,
    phase: Phase,
    /// The tasks to undo if the execution fails, by the number of the entry into their state.
    compensable_tasks: BTreeMap<u64, CompensableTask>,
    /// The compensations that run, once the execution has failed.
    undoing: Option<Box<Undoing>>,
    /// The context object, if [`test_state()`] sets it.
    given_context: Option<Value>,
    /// Whether [`test_state()`] runs it.
    is_test: bool,
    map_runs: MapRuns,
    /// The branches of the maps that were aborted with unwritten results, as they were then.
    aborted_maps: Vec<(BranchId, Branch)>,
    redrive: Redrive,
    signals: ReadSignals,
    truncated_rows: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Waiting,
    Running,
    Compensating,
    Ended,
}

impl Execution {
    /// Prepares an execution of `machine`; it begins with [`Event::Started`].
    #[must_use]
    pub fn new(machine: Arc<StateMachine>, identity: Identity) -> Self {
        Self {
            machine,
            random: Random::new(identity.seed),
            identity,
            revision: Revision::default(),
            now_ms: 0,
            started_ms: 0,
            input: Value::Null,
            last_event: 0,
            event_count: 0,
            events_max: EVENTS_MAX,
            last_id: 0,
            entries: 0,
            places: BTreeMap::new(),
            request_keys: BTreeMap::new(),
            environments: Environments::default(),
            created_bytes: 0,
            branches: BTreeMap::new(),
            ready: VecDeque::new(),
            tasks: BTreeMap::new(),
            timers: BTreeMap::new(),
            timeout: None,
            outputs: Vec::new(),
            phase: Phase::Waiting,
            compensable_tasks: BTreeMap::new(),
            undoing: None,
            given_context: None,
            is_test: false,
            map_runs: MapRuns::default(),
            aborted_maps: Vec::new(),
            redrive: Redrive::default(),
            signals: ReadSignals::default(),
            truncated_rows: 0,
        }
    }

    /// Sets the number of events at which the execution fails. Default: [`EVENTS_MAX`].
    #[must_use]
    pub const fn with_events_max(mut self, events_max: u64) -> Self {
        self.events_max = events_max;
        self
    }

    /// Sets the rules, for an execution that began with earlier ones. Default: the newest.
    #[must_use]
    pub const fn with_revision(mut self, revision: Revision) -> Self {
        self.revision = revision;
        self
    }

    /// Whether the execution is over.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.phase == Phase::Ended
    }

    /// Returns whether a timer is a timeout of a task or of the whole execution. The other timers are waits of the
    /// definition.
    #[must_use]
    pub fn is_deadline(&self, timer: TimerId) -> bool {
        let purpose = self.timers.get(&timer).map(|(_, purpose)| *purpose);
        self.timeout == Some(timer) || matches!(purpose, Some(Purpose::TaskTimeout | Purpose::TaskHeartbeat))
    }

    /// Returns the timer of the state machine's `TimeoutSeconds`, while it runs.
    #[must_use]
    pub const fn timeout_timer(&self) -> Option<TimerId> {
        self.timeout
    }

    /// Handles an event that happened at `now_ms`, in milliseconds since 1970, and returns the actions to take.
    ///
    /// If the time goes backwards, the latest time counts.
    pub fn handle(&mut self, now_ms: i64, event: Event) -> Vec<Output> {
        self.receive(now_ms, event);
        while self.step() {}
        self.take_outputs()
    }

    /// Begins to handle an event like [`Execution::handle`], but enters no state yet. Call [`Execution::step`] until it
    /// returns false before the next event. This lets a caller pause between states.
    pub fn receive(&mut self, now_ms: i64, event: Event) {
        self.now_ms = self.now_ms.max(now_ms);
        match (self.phase, event.with_long_numbers(self.revision.long_numbers())) {
            (Phase::Waiting, Event::Started { input }) => self.start(input),
            (Phase::Running, event) => self.handle_while_running(event),
            (Phase::Compensating, event) => self.handle_while_compensating(event),
            _ => {}
        }
    }

    /// Fails a running execution at `now_ms` with `States.Runtime`, because it has reached a limit of the caller. No
    /// state catches the error, compensations run, and the execution can't be redriven.
    pub fn fail_at_limit(&mut self, now_ms: i64, cause: &str) {
        if self.phase == Phase::Running {
            self.now_ms = self.now_ms.max(now_ms);
            self.end_failed(self.last_event, Failure::runtime(cause));
            self.redrive.root = None;
            // The caller has saved them with `abandon_maps`, when it still had the results that didn't fit.
            self.aborted_maps.clear();
        }
    }

    /// Enters the next state. Returns false if there is none until the next event.
    pub fn step(&mut self) -> bool {
        if self.phase == Phase::Running
            && let Some(id) = self.ready.pop_front()
        {
            if self.redrive.resuming.remove(&id) {
                self.resume(id);
            } else {
                self.enter(id);
            }
            return true;
        }
        false
    }

    /// Returns the actions to take that have come up since the last call.
    pub fn take_outputs(&mut self) -> Vec<Output> {
        std::mem::take(&mut self.outputs)
    }

    fn start(&mut self, input: Value) {
        self.phase = Phase::Running;
        self.started_ms = self.now_ms;
        self.input = input.clone();
        let role_arn = Arc::clone(&self.identity.role_arn);
        self.record(0, HistoryKind::ExecutionStarted { input: input.clone(), role_arn });
        if input.is_longer_than(PAYLOAD_BYTES_MAX) {
            return self.end_failed(0, Failure::too_large("input", "execution"));
        }
        self.start_timeout();
        let flow = Arc::clone(&self.machine.flow);
        self.spawn(Branch::new(flow, input, Fields::new()));
    }

    fn start_timeout(&mut self) {
        if let Some(seconds) = self.machine.timeout_seconds {
            let timer = TimerId(self.next_id());
            self.timeout = Some(timer);
            self.outputs.push(Output::SetTimer { timer, at_ms: self.after_seconds(seconds) });
        }
    }

    fn handle_while_running(&mut self, event: Event) {
        match event {
            Event::Started { .. } | Event::Resumed => {}
            Event::TaskStarted { task, worker } => self.task_started(task, worker),
            Event::TaskSubmitted { task, output } => self.task_submitted(task, output),
            Event::TaskHeartbeat { task } => self.task_heartbeat(task),
            Event::TaskSucceeded { task, output } => {
                self.keep_signal(task, &output);
                self.task_succeeded(task, output);
            }
            Event::TaskFailed { task, error, cause } => self.task_failed(task, error, cause),
            Event::TimerFired { timer } if self.timeout == Some(timer) => {
                self.timeout = None;
                self.record_aborted_map_runs();
                self.end(0, HistoryKind::ExecutionTimedOut, Outcome::TimedOut);
            }
            Event::TimerFired { timer } => self.timer_fired(timer),
            Event::Stopped { error, cause } => {
                self.record_aborted_map_runs();
                self.end(0, HistoryKind::ExecutionAborted { error, cause }, Outcome::Aborted);
            }
        }
    }

    fn timer_fired(&mut self, timer: TimerId) {
        let Some((id, purpose)) = self.timers.remove(&timer) else { return };
        match purpose {
            Purpose::Wait => self.complete(id, None),
            Purpose::Retry if self.is_full() => self.end_full(id),
            Purpose::Retry => self.run_state(id),
            Purpose::TaskTimeout | Purpose::TaskHeartbeat => self.task_timed_out(id, purpose),
        }
    }

    const fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn after_seconds(&self, seconds: u64) -> i64 {
        let millis = i64::try_from(seconds).unwrap_or(i64::MAX).saturating_mul(1000);
        self.now_ms.saturating_add(millis)
    }

    /// Adds an event to the history and returns its number.
    fn record(&mut self, previous: u64, kind: HistoryKind) -> u64 {
        self.last_event += 1;
        self.event_count += 1;
        let event = HistoryEvent { id: self.last_event, previous, at_ms: self.now_ms, kind };
        self.outputs.push(Output::History(event));
        self.last_event
    }

    /// Returns whether the history has half of the events at which the execution fails.
    #[must_use]
    pub const fn is_half_full(&self) -> bool {
        self.event_count >= self.events_max / 2
    }

    /// Returns how many rows of CSV files had data in columns without a header, which their items lack. Executions
    /// count them from [`Revision::Third`] on.
    #[must_use]
    pub const fn truncated_rows(&self) -> usize {
        self.truncated_rows
    }

    /// Returns whether the history is full. One slot is reserved for the event that reports this.
    const fn is_full(&self) -> bool {
        self.event_count + 1 >= self.events_max
    }

    /// Counts memory that a state has taken or is about to take.
    fn count_created(&mut self, bytes: usize) -> Result<(), Failure> {
        self.created_bytes = self.created_bytes.saturating_add(bytes);
        if self.created_bytes > EXECUTION_BYTES_MAX {
            let cause = format!("The states of the execution created more than {EXECUTION_BYTES_MAX} bytes of data.");
            return Err(Failure::runtime(cause));
        }
        Ok(())
    }

    fn set_timer(&mut self, id: BranchId, purpose: Purpose, at_ms: i64) -> TimerId {
        let timer = TimerId(self.next_id());
        self.timers.insert(timer, (id, purpose));
        self.outputs.push(Output::SetTimer { timer, at_ms });
        timer
    }

    fn cancel_timer(&mut self, timer: TimerId) {
        if self.timers.remove(&timer).is_some() {
            self.outputs.push(Output::CancelTimer(timer));
        }
    }

    fn end_failed(&mut self, previous: u64, failure: Failure) {
        let Failure { error, cause, .. } = failure;
        let kind = HistoryKind::ExecutionFailed { error: error.clone(), cause: cause.clone() };
        self.end(previous, kind, Outcome::Failed { error, cause });
    }

    /// Ends the execution, and cancels its running tasks and timers.
    fn end(&mut self, previous: u64, kind: HistoryKind, outcome: Outcome) {
        self.outputs.extend(std::mem::take(&mut self.tasks).into_keys().map(Output::CancelTask));
        let timers = std::mem::take(&mut self.timers).into_keys().chain(self.timeout.take());
        self.outputs.extend(timers.map(Output::CancelTimer));
        if let Some((&root, _)) = self.branches.iter().find(|(_, branch)| branch.parent.is_none()) {
            self.redrive.root = self.suspend(root);
        }
        self.branches.clear();
        self.ready.clear();
        if matches!(outcome, Outcome::Succeeded(_)) {
            self.compensable_tasks.clear();
        } else if self.needs_compensation() {
            self.redrive.root = None;
            return self.begin_undoing(previous, kind, outcome);
        }
        self.finish(previous, kind, outcome);
    }

    fn finish(&mut self, previous: u64, kind: HistoryKind, outcome: Outcome) {
        self.record(previous, kind);
        self.outputs.push(Output::Ended(outcome));
        self.phase = Phase::Ended;
    }
}
