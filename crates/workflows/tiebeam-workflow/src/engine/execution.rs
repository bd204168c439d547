//! Runs one instance of a definition in Amazon States Language.
//!
//! The execution itself does no IO. This loop waits for its timers, tasks and messages, writes each event to the
//! journal, and only then carries out the resulting actions. When the execution waits only for a time or a signal, the
//! instance sleeps: the partition stores the time, and no leader keeps the instance in memory.

mod calls;
mod children;
mod compaction;
mod deadlines;
mod full_journal;
mod reports;
mod unfinished_maps;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use tiebeam_states::definition::StateMachine;
use tiebeam_states::execution::{Outcome, TaskId, TimerId};
use tiebeam_states::failure::names;
use tiebeam_states::value::Value;
use tiebeam_wire::ClusterVersion;
use tokio::sync::{mpsc, watch};

use self::calls::RunningTask;
use super::instance::InstanceArgs;
use super::parked::{Parked, ParkedRun};
use super::recorder::log_record;
use crate::command::{Append, Command, Message, Refusal, Reply, Sleep};
use crate::compaction::uncompacted_bytes;
use crate::compensation::Request;
use crate::definition::{declared_events_max, parse_definition};
use crate::event::{Event, StepId};
use crate::execution::{
    ExecutionState, TIMED_OUT, UPDATE_MAP_RUN, execution_started, latest_deadline_ms, map_run_updated, parse,
    repeatable_start, request_ended,
};
use crate::limits::{
    BATCH_BYTES_MAX, CAUSE_BYTES_MAX, ERROR_BYTES_MAX, JOURNAL_BYTES_MAX, JOURNAL_FULL, STEP_BYTES_MAX, truncate_error,
    truncate_to,
};
use crate::operation::Operation;
use crate::pacer::Pacer;
use crate::partition::{AwaitedTasks, Inbox, Journal, Received};
use crate::permits::RequestContext;
use crate::proposer::Proposer;
use crate::query::CANCELLED_PREFIX;
use crate::registry::Registry;
use crate::search::{JOURNAL_ATTRIBUTE, LARGE, TRUNCATED_ROWS_ATTRIBUTE};
use crate::task::{TaskError, signal_name};
use crate::timer::InstanceClock;
use crate::waiting_parents::{WaitingParentGuard, WaitingParents};
use crate::wf::Exit;

/// The maximum number of outcomes that wait to be recorded. Further tasks wait until there is room.
const OUTCOMES_MAX: usize = 64;

/// The largest definition that is parsed on a thread of the runtime, in bytes.
const PARSED_INLINE_BYTES_MAX: usize = 64 * 1024;

/// The largest record that is proposed, in bytes. A larger one may not fit into a log entry, and would then be proposed
/// forever, ahead of the records of all other instances.
const RECORD_BYTES_MAX: usize = JOURNAL_BYTES_MAX + JOURNAL_BYTES_MAX / 2;

type TaskOutcome = (TaskId, Result<crate::binding::Dispatched, TaskError>);

struct Runner {
    id: String,
    definition: String,
    started_ms: i64,
    /// Whether it handles the failure of another instance, as its children then do.
    is_handler: bool,
    term: u64,
    node: u64,
    registry: Arc<Registry>,
    proposer: Proposer,
    execution: ExecutionState,
    pacer: Pacer,
    /// The length of the journal.
    position: u32,
    /// Whether the last record has put the instance to sleep.
    is_asleep: bool,
    /// Whether the instance is to get [`JOURNAL_ATTRIBUTE`] when its history is half full.
    must_warn: bool,
    /// The value of [`TRUNCATED_ROWS_ATTRIBUTE`], which is set before the file is recorded.
    truncated_rows: usize,
    /// The events that the execution has handled but the journal doesn't have yet, and when they happened.
    unwritten: Vec<Event>,
    at_ms: i64,
    clock: InstanceClock,
    inbox: watch::Receiver<Inbox>,
    /// The number of the last message that was in the inbox before it was last searched. The inbox changes at any time,
    /// so a later message may not have been handled, and must keep the instance awake.
    seen: u64,
    /// Tasks that end when a worker reports their outcome.
    awaited: AwaitedTasks,
    /// The state whose task is being undone, according to the journal.
    compensating_step: Option<StepId>,
    /// The numbers of the handled messages, and of those whose events aren't written yet.
    handled_messages: BTreeSet<u64>,
    received: Vec<u64>,
    /// The tasks that this run has started, until they end or the execution no longer waits for them.
    running: BTreeMap<TaskId, RunningTask>,
    /// The children that an earlier run may have started, until this one has started their tasks.
    inherited_children: BTreeMap<TaskId, String>,
    /// The tasks that an earlier run may have started.
    inherited_tasks: BTreeSet<TaskId>,
    /// The tasks that have succeeded in their only attempt since the last record.
    succeeded_once: Vec<Arc<RequestContext>>,
    /// Lets other instances run in place of this one while it only waits for them.
    waiting: WaitingParents,
    waiting_guard: Option<WaitingParentGuard>,
    outcome_sender: mpsc::Sender<TaskOutcome>,
    outcomes: mpsc::Receiver<TaskOutcome>,
    /// The outcomes that have arrived, and wait for the next record or for the writer of a map.
    held_outcomes: VecDeque<TaskOutcome>,
}

/// Why an execution can't continue in this run.
enum Halt {
    /// The instance is stuck for this reason.
    Stuck(String),
    /// A request to cancel arrived during long work, or the execution's time was up. The unwritten events are dropped,
    /// and the next run begins with the request or the timeout.
    Interrupted,
    /// The journal may have changed, for this reason.
    MustReload(String),
}

/// Runs an instance from its journal until it ends or sleeps. `source` is the text of its definition.
pub(super) async fn run(mut args: InstanceArgs, source: String) -> Exit {
    let id = args.id.clone();
    let term = args.term;
    let node = args.node;
    let proposer = args.proposer.clone();
    let position = position(&args);
    let clock = args.clock.clone();
    let parking = args.parking.take();

    match Runner::load(args, source).await {
        Ok(mut runner) => {
            let exit = runner.run().await;
            if let Some(parking) = parking.filter(|_| runner.is_asleep) {
                parking.park(
                    Parked::Execution(Box::new(runner.execution), runner.compensating_step),
                    runner.position,
                    &clock,
                );
            }
            exit
        }
        Err(Halt::Interrupted) => interrupted(),
        Err(Halt::MustReload(reason)) => Exit::MustReload(reason),
        Err(Halt::Stuck(reason)) => {
            tracing::warn!(instance = id, reason, "workflow is stuck");
            let events = vec![Event::Stuck { reason: truncate_error(reason) }];
            let at_ms = clock.now_ms();
            let append = Append { id, position, term, node, at_ms, events, received: Vec::new(), sleep: None };
            match proposer.propose(Command::Append(append)).await {
                Ok(Reply::Recorded { .. } | Reply::Ended { .. }) => Exit::Ended,
                Ok(other) => Exit::MustReload(format!("record at {position} was answered with {other:?}")),
                Err(lost) => Exit::MustReload(lost.to_string()),
            }
        }
    }
}

/// Returns the length of the instance's journal.
fn position(args: &InstanceArgs) -> u32 {
    args.parked.as_ref().map_or_else(|| args.load.journal.position(), |parked| parked.position)
}

/// Returns a state machine with its limit of events.
async fn parse_source(name: &str, source: String) -> Result<(StateMachine, u64), Halt> {
    let is_small = source.len() <= PARSED_INLINE_BYTES_MAX;
    let parse = move || parse_definition(&source).map(|machine| (machine, declared_events_max(&source)));
    let parsed = if is_small {
        parse()
    } else {
        tiebeam_world::blocking(parse).await.map_err(|error| Halt::Stuck(error.to_string()))?
    };
    parsed.map_err(|problems| {
        let first = problems.first().map_or_else(String::new, ToString::to_string);
        Halt::Stuck(format!("definition {name} can't be run by this version of Tiebeam: {first}"))
    })
}

fn interrupted() -> Exit {
    Exit::MustReload("cancelled or timed out during long work".to_owned())
}

impl Runner {
    /// Restores the execution from its journal, unless it was parked.
    async fn load(args: InstanceArgs, source: String) -> Result<Self, Halt> {
        let position = position(&args);
        let version = (args.version)();
        let InstanceArgs { id, term, node, load, inbox, registry, proposer, waiting, clock, is_reload, parked, .. } =
            args;

        // Any event but its end could lead into the work again at which the last run was interrupted or got stuck.
        let is_resumed = matches!(load.journal.events().last(), Some(Event::Resumed));
        let ends_first = is_reload || is_resumed || full_journal::is_reported(&load.inbox);
        let (execution, compensating_step, deadline_ms) = match parked {
            Some(ParkedRun { run: Parked::Execution(execution, step), .. }) => (*execution, step, None),
            _ => {
                let (machine, events_max) = parse_source(&load.start.definition, source).await?;
                let deadline_ms = ends_first.then(|| latest_deadline_ms(&machine, &load)).flatten();
                let execution = ExecutionState::new(Arc::new(machine), &id, &load.start)
                    .map_err(|error| Halt::Stuck(error.to_string()))?;
                (execution.with_events_max(events_max), compensating_step(load.journal.events()), deadline_ms)
            }
        };

        let (outcome_sender, outcomes) = mpsc::channel(OUTCOMES_MAX);
        let mut runner = Self {
            id,
            definition: load.start.definition.clone(),
            started_ms: load.start.at_ms,
            is_handler: load.is_handler,
            term,
            node,
            pacer: Pacer::new(registry.slow_threads().clone(), execution.definition()),
            registry,
            proposer,
            execution,
            position,
            is_asleep: false,
            must_warn: false,
            truncated_rows: 0,
            unwritten: Vec::new(),
            at_ms: 0,
            clock: InstanceClock::new(clock, load.woken_ms),
            inbox,
            seen: 0,
            awaited: load.awaited,
            compensating_step,
            handled_messages: BTreeSet::new(),
            received: Vec::new(),
            running: BTreeMap::new(),
            inherited_children: BTreeMap::new(),
            inherited_tasks: BTreeSet::new(),
            succeeded_once: Vec::new(),
            waiting,
            waiting_guard: None,
            outcome_sender,
            outcomes,
            held_outcomes: VecDeque::new(),
        };

        runner.replay(&load.journal).await?;
        runner.must_warn = version >= ClusterVersion::V3 && !runner.execution.is_half_full();
        if ends_first {
            runner.cancel_or_time_out(deadline_ms).await?;
            if runner.unwritten.last().is_some_and(Event::is_end) {
                return Ok(runner);
            }
        }

        if !runner.execution.has_started() {
            let started = match &load.seed_secret {
                Some(secret) if version >= ClusterVersion::V5 => repeatable_start(secret, &runner.id, &load.start),
                _ => execution_started(version),
            };
            runner.apply_event(0, started).await?;
        }
        runner.resume().await?;
        Ok(runner)
    }

    /// Continues a started execution after its journal was replayed.
    async fn resume(&mut self) -> Result<(), Halt> {
        self.apply_inherited_results().await?;
        self.record_restarts().await?;
        self.catch_up().await
    }

    async fn record_restarts(&mut self) -> Result<(), Halt> {
        let restarted = self.calls().count();
        if restarted > 0 && self.unwritten.is_empty() {
            let count = u32::try_from(restarted).unwrap_or(u32::MAX);
            self.apply_event(0, Event::TasksRestarted { count }).await?;
        }
        Ok(())
    }

    async fn replay(&mut self, journal: &Journal) -> Result<(), Halt> {
        for recorded in journal.effective() {
            self.interpret(recorded.at_ms, &recorded.event, |_| false).await?;
        }
        // Their files were written before these events were recorded.
        self.execution.forget_aborted_maps();
        self.inherit_children();
        self.inherited_tasks = self.execution.tasks().keys().copied().collect();
        self.truncated_rows = self.execution.truncated_rows();
        self.execution.uncompacted.bytes += uncompacted_bytes(journal.events());
        self.compact_if_due().await.map_err(|error| Halt::MustReload(error.to_string()))
    }

    /// Handles a request to cancel, or else the timeout of the execution if it is due. `deadline_ms` stands for the
    /// timer of an execution whose start isn't recorded.
    async fn cancel_or_time_out(&mut self, deadline_ms: Option<i64>) -> Result<(), Halt> {
        if let Some((number, event)) = self.cancel_request() {
            self.apply_message(number, event).await
        } else if let Some((at_ms, timer)) = self.due_timeout() {
            self.apply_event(at_ms, Event::TimerFired { timer: timer.0 }).await
        } else if let Some(at_ms) =
            deadline_ms.filter(|at_ms| !self.execution.has_started() && self.clock.is_due(*at_ms))
        {
            self.apply_event(at_ms, Event::Failed { error: TIMED_OUT.to_owned() }).await
        } else {
            Ok(())
        }
    }

    fn due_timeout(&self) -> Option<(i64, TimerId)> {
        self.execution.timeout().filter(|(at_ms, _)| self.clock.is_due(*at_ms))
    }

    async fn run(&mut self) -> Exit {
        loop {
            // A redrive can end the execution without a further event.
            while !self.unwritten.is_empty() || self.is_idle() || self.execution.outcome().is_some() {
                if let Some(exit) = self.write().await {
                    return exit;
                }
                if let Err(error) = self.compact_if_due().await {
                    return Exit::MustReload(error.to_string());
                }
                self.pacer.renew();
            }

            self.reconcile_tasks().await;
            match self.wait().await {
                Ok(()) => {}
                Err(Halt::Stuck(reason)) => self.set_stuck(reason),
                Err(Halt::MustReload(reason)) => return Exit::MustReload(reason),
                Err(Halt::Interrupted) => {
                    // The next run doesn't know these children.
                    self.cancel_children(|_, _| true);
                    return interrupted();
                }
            }
        }
    }

    /// Replaces the unwritten events by the one that makes the instance stuck.
    fn set_stuck(&mut self, reason: String) {
        tracing::warn!(instance = self.id, reason, "workflow is stuck");
        self.unwritten = vec![Event::Stuck { reason: truncate_error(reason) }];
        // The messages whose events are dropped must stay in the inbox.
        self.received.clear();
    }

    /// Returns whether the execution waits only for timers and messages.
    fn is_idle(&self) -> bool {
        self.execution.outcome().is_none() && self.calls().next().is_none()
    }

    /// Passes due timers to the execution, and the messages that it waits for.
    async fn catch_up(&mut self) -> Result<(), Halt> {
        self.seen = self.inbox.borrow().last_number();
        while self.execution.outcome().is_none() {
            let due = self.next_timer().filter(|(at_ms, _)| self.clock.is_due(*at_ms));
            if let Some(event) = self.next_report(due.map(|(at_ms, _)| at_ms)) {
                self.apply_report(event).await?;
            } else if let Some((number, event)) = due.and_then(|(at_ms, timer)| self.signal_before(timer, at_ms)) {
                self.apply_message(number, event).await?;
            } else if let Some((at_ms, timer)) = due {
                self.apply_event(at_ms, Event::TimerFired { timer: timer.0 }).await?;
            } else {
                break;
            }
        }

        self.discard_obsolete_heartbeats();
        while let Some((number, event)) = self.next_message() {
            self.apply_message(number, event).await?;
        }
        Ok(())
    }

    async fn apply_report(&mut self, event: Event) -> Result<(), Halt> {
        if let Event::TaskFailed { task, .. } = event
            && self.execution.interpreter().is_some_and(|execution| execution.renews_request(TaskId(task)))
        {
            tracing::debug!(instance = self.id, task, "callback has reported a failure, which ends its request");
            self.apply_event(0, request_ended(TaskId(task))).await?;
        }
        self.apply_event(0, event).await
    }

    /// Returns the first message that the execution waits for, as an event.
    fn next_message(&self) -> Option<(u64, Event)> {
        self.find_message(|received| match &received.message {
            Message::Cancel { reason } => self.cancel_event(reason),
            _ if let Some(request) = Request::from_message(&received.message) => {
                (self.execution.compensating_step()? == request.step).then(|| request.to_event())
            }
            Message::Signal { name, payload } if name == UPDATE_MAP_RUN => Some(map_run_updated(payload)),
            Message::Signal { name, payload } => {
                let mut tasks = self.execution.tasks().values();
                let task = tasks.find(|task| signal_name(task.resource.name()) == Some(name))?;
                Some(task_outcome_event(task.id, Ok(signal_value(payload))))
            }
            Message::TakeTask { .. } | Message::ReportTask { .. } => None,
        })
    }

    /// Returns the signal for the task whose timeout is `timer`, as an event, unless it was sent after `due_ms`. It may
    /// have arrived long before the instance got its turn.
    fn signal_before(&self, timer: TimerId, due_ms: i64) -> Option<(u64, Event)> {
        let task = self.execution.tasks().values().find(|task| self.execution.timeout_of(task.id) == Some(timer))?;
        let awaited = signal_name(task.resource.name())?;
        self.find_message(|received| match &received.message {
            Message::Signal { name, payload } if name == awaited && !received.was_sent_after(due_ms) => {
                Some(task_outcome_event(task.id, Ok(signal_value(payload))))
            }
            _ => None,
        })
    }

    /// Returns the first request to cancel, as an event.
    fn cancel_request(&self) -> Option<(u64, Event)> {
        self.find_message(|received| match &received.message {
            Message::Cancel { reason } => self.cancel_event(reason),
            _ => None,
        })
    }

    fn find_message(&self, to_event: impl Fn(&Received) -> Option<Event>) -> Option<(u64, Event)> {
        if self.execution.outcome().is_some() {
            return None;
        }
        let inbox = self.inbox.borrow();
        let mut new = inbox.messages().iter().filter(|received| !self.handled_messages.contains(&received.number));
        new.find_map(|received| Some((received.number, to_event(received)?)))
    }

    /// Returns the event that cancels the execution, or `None` if its compensations run, which can't be cancelled.
    fn cancel_event(&self, reason: &str) -> Option<Event> {
        let reason = reason.to_owned();
        if self.execution.compensating_step().is_some() {
            None
        } else if self.execution.needs_compensation() {
            Some(Event::CancelRequested { reason })
        } else if reason == JOURNAL_FULL {
            Some(Event::Failed { error: reason })
        } else {
            Some(Event::Cancelled { reason })
        }
    }

    async fn apply_message(&mut self, number: u64, event: Event) -> Result<(), Halt> {
        self.handled_messages.insert(number);
        self.received.push(number);
        self.apply_event(0, event).await
    }

    /// Passes an event to the execution. Its time is the current one, but at least `earliest_ms`.
    async fn apply_event(&mut self, earliest_ms: i64, event: Event) -> Result<(), Halt> {
        self.apply_one_event(earliest_ms, event).await?;
        self.apply_inherited_results().await
    }

    /// Ends the tasks whose results the replaced instance has got, before a worker can see them.
    async fn apply_inherited_results(&mut self) -> Result<(), Halt> {
        while let Some(event) = self.execution.next_inherited_result() {
            tracing::debug!(instance = self.id, task = event.awaited_task(), "task ends with its inherited result");
            self.apply_one_event(0, event).await?;
        }
        Ok(())
    }

    async fn apply_one_event(&mut self, earliest_ms: i64, event: Event) -> Result<(), Halt> {
        if self.unwritten.is_empty() {
            self.at_ms = self.clock.now_ms().max(earliest_ms);
        }
        let is_ending = matches!(event, Event::Cancelled { .. } | Event::CancelRequested { .. } | Event::Failed { .. })
            || self.execution.timeout().is_some_and(|(_, timer)| event == Event::TimerFired { timer: timer.0 })
            || self.execution.compensating_step().is_some();
        let must_end = |runner: &Self| runner.cancel_request().is_some() || runner.due_timeout().is_some();
        self.interpret(self.at_ms, &event, |runner| !is_ending && must_end(runner)).await?;
        self.buffer_event(event);
        Ok(())
    }

    /// Lets the interpreter handle an event. If that takes long, asks `must_stop` from time to time.
    async fn interpret(&mut self, at_ms: i64, event: &Event, must_stop: impl Fn(&Self) -> bool) -> Result<(), Halt> {
        let work = self.execution.begin(at_ms, event).map_err(|mismatch| Halt::Stuck(mismatch.to_string()))?;
        let Some(mut work) = work else { return Ok(()) };
        while !work.is_done() {
            if self.pacer.is_slow() && must_stop(self) {
                return Err(Halt::Interrupted);
            }
            work = self.pacer.advance(work).await.map_err(|error| Halt::Stuck(error.to_string()))?;
            for event in self.execution.collect(&mut work) {
                self.execution.uncompacted.history.push(event);
            }
        }
        self.execution.finish(work);
        Ok(())
    }

    /// Adds an event to the next record.
    fn buffer_event(&mut self, event: Event) {
        self.awaited.apply(self.at_ms, &event);
        self.execution.uncompacted.bytes += event.approximate_bytes();
        self.execution.note_offer(&event);
        self.unwritten.push(event);
    }

    /// Reports it if a map has left out data of a CSV file since the last record.
    async fn report_truncated_rows(&mut self) {
        let rows = self.execution.truncated_rows();
        if rows == self.truncated_rows {
            return;
        }
        tracing::warn!(instance = self.id, rows, "map leaves out CSV columns that have no header; name all columns");
        let attributes = [(TRUNCATED_ROWS_ATTRIBUTE.to_owned(), rows.to_string())].into();
        let operation = Operation::SetAttributes { id: self.id.clone(), attributes };
        if self.proposer.propose_operation(operation).await.is_ok() {
            self.truncated_rows = rows;
        }
    }

    /// Writes the new events to the journal. Returns the result of the run if it ends with them.
    async fn write(&mut self) -> Option<Exit> {
        if self.must_warn && self.execution.is_half_full() {
            let id = self.id.clone();
            let attributes = [(JOURNAL_ATTRIBUTE.to_owned(), LARGE.to_owned())].into();
            // After an error the record fails too.
            self.must_warn =
                self.proposer.propose_operation(Operation::SetAttributes { id, attributes }).await.is_err();
        }
        self.report_truncated_rows().await;

        let succeeded_once = std::mem::take(&mut self.succeeded_once);
        let recorded_compensation = self.compensating_step.clone();
        if !self.unwritten.last().is_some_and(Event::is_end) {
            self.record_status_events();
        }
        if self.unwritten.iter().map(Event::approximate_bytes).sum::<usize>() > RECORD_BYTES_MAX {
            return self.end_as_full(recorded_compensation).await;
        }
        // This comes before the record, so that the next leader repeats it if this node dies.
        self.save_aborted_maps().await;

        let mut events = std::mem::take(&mut self.unwritten);
        if !events.last().is_some_and(Event::is_end) {
            events.extend(self.end_event());
        }
        let is_stuck = matches!(events.last(), Some(Event::Stuck { .. }));
        let ends = events.last().is_some_and(Event::is_end);
        let may_be_retried = is_stuck || matches!(events.last(), Some(Event::Failed { .. }));

        if tiebeam_world::mutation("sleep-on-report") {
            self.seen = self.inbox.borrow().last_number();
        }
        let sleep = (!ends && self.is_idle()).then(|| Sleep {
            until_ms: self.execution.next_timer().map_or(i64::MAX, |(at_ms, _)| at_ms),
            seen: self.seen,
        });

        log_record(&self.id, &events, sleep.as_ref());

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
                self.is_asleep = sleep.is_some();
                if !may_be_retried {
                    for task in &succeeded_once {
                        task.mark_final();
                    }
                }
                self.cancel_unneeded_children();
                (ends || sleep.is_some()).then_some(Exit::Ended)
            }
            Ok(Reply::Ended { status }) => {
                tracing::debug!(instance = self.id, ?status, "instance was ended by another run");
                Some(Exit::Ended)
            }
            Ok(Reply::Refused(Refusal::JournalFull { .. })) => self.end_as_full(recorded_compensation).await,
            Ok(Reply::Refused(refusal)) if !is_stuck => {
                // The events can't be recorded, so the execution must not continue.
                self.set_stuck(refusal.to_string());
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
    async fn wait(&mut self) -> Result<(), Halt> {
        let has_held_outcomes = self.next_held_outcome().is_some();
        let timer = self.next_timer();
        let due = async {
            match timer {
                Some((at_ms, _)) => self.clock.sleep_until(at_ms).await,
                None => std::future::pending().await,
            }
        };

        let (outcome, is_due) = tokio::select! {
            () = std::future::ready(()), if has_held_outcomes => (None, false),
            outcome = self.outcomes.recv() => (outcome, false),
            () = due => (None, true),
            Ok(()) = self.inbox.changed() => (None, false),
        };
        if let Some((at_ms, _)) = timer.filter(|_| is_due) {
            self.clock.advance_to(at_ms);
        }

        self.held_outcomes.extend(outcome);
        while let Ok(outcome) = self.outcomes.try_recv() {
            self.held_outcomes.push_back(outcome);
        }

        // Many large outcomes at once would not fit into a record.
        let full_bytes = self.execution.uncompacted.bytes + BATCH_BYTES_MAX;
        while let Some(next) = self.next_held_outcome().filter(|_| self.execution.uncompacted.bytes < full_bytes) {
            let outcome = self.held_outcomes.remove(next);
            self.task_ended(outcome).await?;
        }
        self.catch_up().await
    }

    /// Returns the position of the outcome to handle next. A map's overdue write comes before all others.
    fn next_held_outcome(&self) -> Option<usize> {
        let overdue = self.execution.interpreter()?.overdue_write().filter(|write| self.awaited.get(write.0).is_none());
        self.held_outcomes.iter().position(|(task, _)| overdue.is_none_or(|write| write == *task))
    }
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
        Outcome::TimedOut => TIMED_OUT.to_owned(),
        Outcome::Aborted => {
            return Event::Cancelled { reason: truncate_error(cancelled.unwrap_or_default().to_owned()) };
        }
        Outcome::Compensated(outcome) => {
            let error = match outcome_to_event(outcome, cancelled) {
                Event::Failed { error } => error,
                _ => format!("{CANCELLED_PREFIX}{}", cancelled.unwrap_or_default()),
            };
            return Event::Compensated { error: truncate_error(error) };
        }
    };
    Event::Failed { error: truncate_error(error) }
}
