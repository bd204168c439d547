//! Runs one instance of a definition in Amazon States Language.
//!
//! The execution itself does no IO. This loop waits for its timers, tasks and messages, writes each event to the
//! journal, and only then carries out the resulting actions. When the execution waits only for a time or a signal, the
//! instance sleeps: the partition stores the time, and no leader keeps the instance in memory.

mod calls;
mod children;
mod reports;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_states::execution::{Outcome, TaskId};
use tiebeam_states::failure::names;
use tiebeam_states::value::Value;
use tokio::sync::{mpsc, watch};

use self::calls::RunningTask;
use super::instance::InstanceArgs;
use crate::command::{Append, Command, Message, Reply, Sleep};
use crate::definition::parse_definition;
use crate::event::{Event, StepId};
use crate::execution::{ExecutionState, parse};
use crate::limits::{CAUSE_BYTES_MAX, ERROR_BYTES_MAX, STEP_BYTES_MAX, truncate_error, truncate_to};
use crate::partition::{AwaitedTasks, Inbox, Received};
use crate::proposer::Proposer;
use crate::registry::Registry;
use crate::task::{TaskError, signal_name};
use crate::waiting_parents::{WaitingParentGuard, WaitingParents};
use crate::wf::Exit;

/// The maximum number of outcomes that wait to be recorded. Further tasks wait until there is room.
const OUTCOMES_MAX: usize = 64;

type TaskOutcome = (TaskId, Result<Value, TaskError>);

struct Runner {
    id: String,
    term: u64,
    node: u64,
    registry: Arc<Registry>,
    proposer: Proposer,
    execution: ExecutionState,
    /// The length of the journal.
    position: u32,
    /// The events that the execution has handled but the journal doesn't have yet, and when they happened.
    unwritten: Vec<Event>,
    at_ms: i64,
    /// When the instance's last sleep ended. The clock of this node may be behind that time.
    woken_ms: i64,
    inbox: watch::Receiver<Inbox>,
    /// Tasks that end when a worker reports their outcome.
    awaited: AwaitedTasks,
    /// The state whose task is being undone, according to the journal.
    compensating_step: Option<StepId>,
    /// The numbers of the handled messages, and of those whose events aren't written yet.
    handled_messages: Vec<u64>,
    received: Vec<u64>,
    /// The running tasks.
    running: BTreeMap<TaskId, RunningTask>,
    /// Lets other instances run in place of this one while it only waits for them.
    waiting: WaitingParents,
    waiting_guard: Option<WaitingParentGuard>,
    outcomes: (mpsc::Sender<TaskOutcome>, mpsc::Receiver<TaskOutcome>),
}

/// Runs an instance from its journal until it ends or sleeps. `source` is the text of its definition.
pub(super) async fn run(args: InstanceArgs, source: &str) -> Exit {
    let (id, term, node, proposer) = (args.id.clone(), args.term, args.node, args.proposer.clone());
    let position = args.load.journal.position();
    match Runner::load(args, source) {
        Ok(runner) => runner.run().await,
        Err(reason) => {
            tracing::warn!(instance = id, reason, "workflow is stuck");
            let events = vec![Event::Stuck { reason: truncate_error(reason) }];
            let at_ms = tiebeam_world::wall_clock_ms();
            let append = Append { id, position, term, node, at_ms, events, received: Vec::new(), sleep: None };
            match proposer.propose(Command::Append(append)).await {
                Ok(Reply::Recorded { .. } | Reply::Ended { .. }) => Exit::Ended,
                Ok(other) => Exit::MustReload(format!("record at {position} was answered with {other:?}")),
                Err(lost) => Exit::MustReload(lost.to_string()),
            }
        }
    }
}

impl Runner {
    /// Restores the execution from its journal. An error is the reason why the instance can't continue.
    fn load(args: InstanceArgs, source: &str) -> Result<Self, String> {
        let InstanceArgs { id, term, node, load, inbox, registry, proposer, waiting } = args;
        let machine = parse_definition(source).map_err(|problems| {
            let first = problems.first().map_or_else(String::new, ToString::to_string);
            format!("definition {} can't be run by this version of Tiebeam: {first}", load.start.definition)
        })?;
        let mut execution = ExecutionState::new(Arc::new(machine), &id, &load.start)?;
        for recorded in load.journal.effective() {
            execution.apply(recorded.at_ms, &recorded.event).map_err(|mismatch| mismatch.to_string())?;
        }
        let mut runner = Self {
            id,
            term,
            node,
            registry,
            proposer,
            execution,
            position: load.journal.position(),
            unwritten: Vec::new(),
            at_ms: 0,
            woken_ms: load.woken_ms,
            inbox,
            awaited: load.awaited,
            compensating_step: compensating_step(load.journal.events()),
            handled_messages: Vec::new(),
            received: Vec::new(),
            running: BTreeMap::new(),
            waiting,
            waiting_guard: None,
            outcomes: mpsc::channel(OUTCOMES_MAX),
        };
        if !runner.execution.has_started() {
            let seed = [tiebeam_world::random(), tiebeam_world::random()];
            runner.apply_event(0, Event::ExecutionStarted { seed })?;
        }
        let restarted = runner.calls().count();
        if restarted > 0 && runner.unwritten.is_empty() {
            let count = u32::try_from(restarted).unwrap_or(u32::MAX);
            runner.apply_event(0, Event::TasksRestarted { count })?;
        }
        runner.catch_up()?;
        Ok(runner)
    }

    async fn run(mut self) -> Exit {
        loop {
            while !self.unwritten.is_empty() || self.is_idle() {
                if let Some(exit) = self.write().await {
                    return exit;
                }
            }
            self.reconcile_tasks();
            if let Err(reason) = self.wait().await {
                tracing::warn!(instance = self.id, reason, "workflow is stuck");
                self.unwritten = vec![Event::Stuck { reason: truncate_error(reason) }];
            }
        }
    }

    /// Returns whether the execution waits only for timers and messages.
    fn is_idle(&self) -> bool {
        self.execution.outcome().is_none() && self.calls().next().is_none()
    }

    fn now_ms(&self) -> i64 {
        tiebeam_world::wall_clock_ms().max(self.woken_ms)
    }

    /// Passes due timers to the execution, and the messages that it waits for.
    fn catch_up(&mut self) -> Result<(), String> {
        while self.execution.outcome().is_none() {
            let due = self.execution.next_timer().filter(|(at_ms, _)| *at_ms <= self.now_ms());
            if let Some(event) = self.next_report(due.map(|(at_ms, _)| at_ms)) {
                self.apply_event(0, event)?;
            } else if let Some((at_ms, timer)) = due {
                self.apply_event(at_ms, Event::TimerFired { timer: timer.0 })?;
            } else {
                break;
            }
        }
        while let Some((number, event)) = self.next_message() {
            self.handled_messages.push(number);
            self.received.push(number);
            self.apply_event(0, event)?;
        }
        Ok(())
    }

    /// Returns the first message that the execution waits for, as an event.
    fn next_message(&self) -> Option<(u64, Event)> {
        if self.execution.outcome().is_some() {
            return None;
        }
        let inbox = self.inbox.borrow();
        let new = inbox.messages().iter().filter(|received| !self.handled_messages.contains(&received.number));
        let mut wanted = new.filter_map(|Received { number, message }| match message {
            Message::Cancel { reason } if self.execution.needs_compensation() => {
                Some((*number, Event::CancelRequested { reason: reason.clone() }))
            }
            Message::Cancel { reason } => Some((*number, Event::Cancelled { reason: reason.clone() })),
            Message::Signal { name, payload } => {
                let mut tasks = self.execution.tasks().values();
                let task = tasks.find(|task| signal_name(task.resource.name()) == Some(name))?;
                Some((*number, task_outcome_event(task.id, Ok(signal_value(payload)))))
            }
            Message::TakeTask { .. } | Message::ReportTask { .. } => None,
        });
        wanted.next()
    }

    /// Passes an event to the execution. Its time is the current one, but at least `earliest_ms`.
    fn apply_event(&mut self, earliest_ms: i64, event: Event) -> Result<(), String> {
        if self.unwritten.is_empty() {
            self.at_ms = self.now_ms().max(earliest_ms);
        }
        self.execution.apply(self.at_ms, &event).map_err(|mismatch| mismatch.to_string())?;
        self.buffer_event(event);
        Ok(())
    }

    /// Adds an event to the next record.
    fn buffer_event(&mut self, event: Event) {
        self.awaited.apply(self.at_ms, &event);
        self.unwritten.push(event);
    }

    /// Writes the new events to the journal. Returns the result of the run if it ends with them.
    async fn write(&mut self) -> Option<Exit> {
        if !self.unwritten.last().is_some_and(Event::is_end) {
            self.record_status_events();
        }
        let mut events = std::mem::take(&mut self.unwritten);
        if !events.last().is_some_and(Event::is_end) {
            events.extend(self.end_event());
        }
        let is_stuck = matches!(events.last(), Some(Event::Stuck { .. }));
        let ends = events.last().is_some_and(Event::is_end);
        let sleep = (!ends && self.is_idle()).then(|| Sleep {
            until_ms: self.execution.next_timer().map_or(i64::MAX, |(at_ms, _)| at_ms),
            seen: self.inbox.borrow().last_number(),
        });
        let after = self.position + u32::try_from(events.len()).expect("few events happen at once");
        let append = Append {
            id: self.id.clone(),
            position: self.position,
            term: self.term,
            node: self.node,
            at_ms: self.at_ms,
            events,
            received: std::mem::take(&mut self.received),
            sleep,
        };
        match self.proposer.propose(Command::Append(append)).await {
            Ok(Reply::Recorded { position }) if position == after => {
                self.position = position;
                self.cancel_unneeded_children();
                (ends || sleep.is_some()).then_some(Exit::Ended)
            }
            Ok(Reply::Ended { .. }) => Some(Exit::Ended),
            Ok(Reply::Refused(refusal)) if !is_stuck => {
                // The events can't be recorded, so the execution must not continue.
                tracing::warn!(instance = self.id, %refusal, "workflow is stuck");
                self.unwritten = vec![Event::Stuck { reason: truncate_error(refusal.to_string()) }];
                None
            }
            Ok(other) => Some(Exit::MustReload(format!("record at {} was answered with {other:?}", self.position))),
            Err(lost) => Some(Exit::MustReload(lost.to_string())),
        }
    }

    /// Returns the event that ends the instance, if the execution has ended or can't continue.
    fn end_event(&self) -> Option<Event> {
        let stuck = self
            .execution
            .compensation_error()
            .map(|reason| Event::Stuck { reason: truncate_error(reason.to_owned()) });
        self.execution.outcome().map(|outcome| outcome_to_event(outcome, self.execution.cancel_reason())).or(stuck)
    }

    /// Waits for the next outcome, timer or message, and passes all that have arrived to the execution.
    async fn wait(&mut self) -> Result<(), String> {
        let timer = self.execution.next_timer();
        let due = async {
            match timer {
                Some((at_ms, _)) => tiebeam_world::sleep(time_until(at_ms)).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            outcome = self.outcomes.1.recv() => self.task_ended(outcome)?,
            () = due => {
                // The timer is due now, even if the wall clock is slightly behind.
                self.woken_ms = self.woken_ms.max(timer.map_or(0, |(at_ms, _)| at_ms));
            }
            Ok(()) = self.inbox.changed() => {}
        }
        while let Ok(outcome) = self.outcomes.1.try_recv() {
            self.task_ended(Some(outcome))?;
        }
        self.catch_up()
    }
}

/// Returns the time until `at_ms` of the wall clock.
pub(super) fn time_until(at_ms: i64) -> Duration {
    let left = at_ms.saturating_sub(tiebeam_world::wall_clock_ms());
    Duration::from_millis(u64::try_from(left).unwrap_or(0))
}

/// Makes an event that fits into the journal.
fn task_outcome_event(TaskId(task): TaskId, outcome: Result<Value, TaskError>) -> Event {
    let failed = |error: String, cause: String| Event::TaskFailed {
        task,
        error: truncate_to(error, ERROR_BYTES_MAX),
        cause: truncate_to(cause, CAUSE_BYTES_MAX),
    };
    match outcome.map(|output| output.to_string()) {
        Ok(output) if output.len() <= STEP_BYTES_MAX => Event::TaskSucceeded { task, output: output.into() },
        Ok(output) => {
            let cause = format!("the result has {} bytes, more than the limit of {STEP_BYTES_MAX}", output.len());
            failed(names::DATA_LIMIT_EXCEEDED.to_owned(), cause)
        }
        Err(TaskError { error, cause }) => failed(error, cause),
    }
}

/// Returns the payload of a signal. If it isn't JSON, it is a string.
fn signal_value(payload: &[u8]) -> Value {
    parse(payload).unwrap_or_else(|_| Value::from(&*String::from_utf8_lossy(payload)))
}

/// Returns the state whose compensation has begun and not ended, according to the journal.
fn compensating_step(events: &[Event]) -> Option<StepId> {
    events.iter().rev().find_map(|event| match event {
        Event::CompensationStarted { step, .. } => Some(Some(step.clone())),
        Event::CompensationCompleted { .. } => Some(None),
        _ => None,
    })?
}

/// Returns the event that ends an instance after its execution has ended. `cancelled` is the reason of a request to
/// cancel.
fn outcome_to_event(outcome: &Outcome, cancelled: Option<&str>) -> Event {
    let error = match outcome {
        Outcome::Succeeded(output) => return Event::Completed { result: output.to_string().into() },
        Outcome::Failed { error, cause } => {
            let texts = [error, cause].into_iter().flatten().map(|text| &**text);
            let known: Vec<&str> = texts.filter(|text| !text.is_empty()).collect();
            if known.is_empty() { "the workflow failed without an error".to_owned() } else { known.join(": ") }
        }
        Outcome::TimedOut => format!("{}: the workflow took longer than its TimeoutSeconds", names::TIMEOUT),
        Outcome::Aborted => {
            return Event::Cancelled { reason: truncate_error(cancelled.unwrap_or_default().to_owned()) };
        }
        Outcome::Compensated(outcome) => {
            let error = match outcome_to_event(outcome, cancelled) {
                Event::Failed { error } => error,
                _ => format!("cancelled: {}", cancelled.unwrap_or_default()),
            };
            return Event::Compensated { error: truncate_error(error) };
        }
    };
    Event::Failed { error: truncate_error(error) }
}
