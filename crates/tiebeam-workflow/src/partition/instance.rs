//! An unfinished instance: its journal, and the state derived from it.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::awaited::{AwaitedTask, AwaitedTasks};
use super::inbox::Inbox;
use crate::command::StartInstance;
use crate::event::{self, Event, RecordedEvent, StepId};
use crate::query::{Counts, Status};

/// An instance that has not finished. Everything but `queue_number` and `start` is derived from the journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Instance {
    /// Its number in the run queue, or the last one that it had.
    pub(super) queue_number: u64,
    pub(super) start: Start,
    pub(super) journal: Journal,
    pub(super) inbox: Inbox,
    pub(super) status: Status,
    /// When the sleep of the instance ends, if it sleeps.
    pub(super) sleeps_until_ms: Option<i64>,
    /// When its last sleep ended. The clock of the leader may be behind that time.
    pub(super) woken_ms: i64,
    pub(super) bytes: usize,
    pub(super) attempts: u32,
    /// Tasks that end when a worker reports their outcome.
    pub(super) awaited: AwaitedTasks,
    /// Steps without an outcome.
    open_steps: BTreeSet<StepId>,
    /// Compensations without an outcome.
    open_compensations: BTreeSet<StepId>,
}

/// The arguments of an instance's start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Start {
    pub(crate) definition: String,
    /// 0 for code.
    pub(crate) version: u32,
    pub(crate) input: Bytes,
    /// 0 if unknown.
    pub(crate) at_ms: i64,
}

/// Events in order, with the time and the node of each record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Journal {
    pub(super) events: Vec<Event>,
    /// In order of position. Events before the first stamp have no time.
    stamps: Vec<Stamp>,
}

/// The time and the node of all events from `position` up to the next stamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Stamp {
    position: u32,
    at_ms: i64,
    node: u64,
    term: u64,
}

/// The data to run an instance.
#[derive(Clone, Debug)]
pub(crate) struct LoadedInstance {
    pub(crate) start: Start,
    pub(crate) journal: Journal,
    pub(crate) inbox: Inbox,
    pub(crate) awaited: AwaitedTasks,
    /// When its last sleep ended.
    pub(crate) woken_ms: i64,
    /// Source of its definition, unless it is code.
    pub(crate) source: Option<String>,
}

impl From<StartInstance> for Start {
    fn from(StartInstance { definition, version, input, at_ms, .. }: StartInstance) -> Self {
        Self { definition, version, input, at_ms }
    }
}

impl Journal {
    /// A journal of version 0.1.0, which has no times.
    pub(super) const fn without_times(events: Vec<Event>) -> Self {
        Self { events, stamps: Vec::new() }
    }

    /// Makes a journal from the events of another instance.
    pub(super) fn new(recorded: Vec<RecordedEvent>) -> Self {
        let mut journal = Self::default();
        for RecordedEvent { at_ms, node, term, event } in recorded {
            let is_known = |stamp: &Stamp| (stamp.at_ms, stamp.node, stamp.term) == (at_ms, node, term);
            if !journal.stamps.last().is_some_and(is_known) {
                journal.stamp(at_ms, node, term);
            }
            journal.events.push(event);
        }
        journal
    }

    pub(crate) fn position(&self) -> u32 {
        u32::try_from(self.events.len()).expect("its limit in bytes keeps a journal far below four billion events")
    }

    /// The events, without times.
    pub(crate) fn events(&self) -> &[Event] {
        &self.events
    }

    /// Returns the effective events with their times, without those that a retry has undone.
    pub(crate) fn effective(&self) -> Vec<RecordedEvent> {
        let recorded: Vec<RecordedEvent> = self.recorded(0).collect();
        if !self.events.iter().any(|event| matches!(event, Event::Retried { .. })) {
            return recorded;
        }
        event::effective(&recorded).into_iter().cloned().collect()
    }

    /// Returns the position of the first event that a retry of the failed instance undoes: the event that made it fail.
    pub(super) fn retry_point(&self) -> u32 {
        let end = self.position().saturating_sub(1);
        let is_cause = |event: &&Event| {
            matches!(
                event,
                Event::ExecutionStarted { .. }
                    | Event::TaskSucceeded { .. }
                    | Event::TaskFailed { .. }
                    | Event::TimerFired { .. }
                    | Event::StepFailed { last: true, .. }
            )
        };
        let cause = end.checked_sub(1).filter(|at| self.events.get(*at as usize).as_ref().is_some_and(is_cause));
        cause.unwrap_or(end)
    }

    /// Sets the time and the node of the events that follow.
    pub(super) fn stamp(&mut self, at_ms: i64, node: u64, term: u64) {
        self.stamps.push(Stamp { position: self.position(), at_ms, node, term });
    }

    /// The events from `from` on, with their times.
    pub(crate) fn recorded(&self, from: u32) -> impl Iterator<Item = RecordedEvent> + '_ {
        let mut next = self.stamps.partition_point(|stamp| stamp.position <= from);
        (from..self.position()).zip(self.events.iter().skip(from as usize)).map(move |(position, event)| {
            next += usize::from(self.stamps.get(next).is_some_and(|stamp| stamp.position <= position));
            let stamp = next.checked_sub(1).and_then(|at| self.stamps.get(at));
            let (at_ms, node, term) = stamp.map_or((0, 0, 0), |stamp| (stamp.at_ms, stamp.node, stamp.term));
            RecordedEvent { at_ms, node, term, event: event.clone() }
        })
    }

    /// When the last event was recorded; 0 if unknown.
    pub(crate) fn last_ms(&self) -> i64 {
        self.stamps.last().map_or(0, |stamp| stamp.at_ms)
    }
}

impl Instance {
    pub(super) fn new(queue_number: u64, start: Start) -> Self {
        Self {
            queue_number,
            start,
            journal: Journal::default(),
            inbox: Inbox::default(),
            status: Status::Running,
            sleeps_until_ms: None,
            woken_ms: 0,
            bytes: 0,
            attempts: 0,
            awaited: AwaitedTasks::default(),
            open_steps: BTreeSet::new(),
            open_compensations: BTreeSet::new(),
        }
    }

    /// Restores an instance from its journal.
    pub(super) fn restore(queue_number: u64, start: Start, journal: Journal) -> Self {
        let mut instance = Self::new(queue_number, start);
        let mut counted_before = Counts { running: 1, ..Counts::default() };
        let mut stamps = journal.stamps.into_iter().peekable();
        for event in journal.events {
            let position = instance.position();
            while let Some(stamp) = stamps.next_if(|stamp| stamp.position <= position) {
                instance.journal.stamps.push(stamp);
            }
            instance.push(event, &mut counted_before);
        }
        instance.journal.stamps.extend(stamps);
        instance
    }

    /// Adds an event to the journal and counts it.
    pub(super) fn push(&mut self, event: Event, counts: &mut Counts) {
        self.bytes += event.approximate_bytes();
        self.awaited.apply(self.journal.last_ms(), &event);
        match &event {
            Event::StepStarted { step, .. } => {
                counts.reexecutions += u64::from(!self.open_steps.insert(step.clone()));
            }
            Event::StepFailed { step, last, .. } => {
                self.count_attempt(counts);
                counts.retries += u64::from(!last);
                if *last {
                    self.open_steps.remove(step);
                }
            }
            Event::StepCompleted { step, .. } => {
                self.count_attempt(counts);
                self.open_steps.remove(step);
            }
            Event::CompensationStarted { step, .. } => {
                self.status = Status::Compensating;
                counts.reexecutions += u64::from(!self.open_compensations.insert(step.clone()));
            }
            Event::CompensationCompleted { step } => {
                counts.compensations += 1;
                self.open_compensations.remove(step);
            }
            Event::TaskSucceeded { .. } | Event::TaskFailed { .. } => self.count_attempt(counts),
            Event::TasksRestarted { count } => counts.reexecutions += u64::from(*count),
            Event::ExecutionStarted { .. }
            | Event::TimerFired { .. }
            | Event::CancelRequested { .. }
            | Event::TaskAwaited { .. }
            | Event::TaskDropped { .. }
            | Event::TaskStarted { .. }
            | Event::TaskSubmitted { .. }
            | Event::TaskHeartbeat { .. } => {}
            Event::Cancelled { .. } => self.set_end_status(Status::Cancelled, counts),
            Event::Retried { .. } => {
                counts.failed = counts.failed.saturating_sub(1);
                counts.running += 1;
                self.status = Status::Running;
            }
            Event::Completed { .. } => self.set_end_status(Status::Completed, counts),
            Event::Compensated { .. } => self.set_end_status(Status::Compensated, counts),
            Event::Failed { .. } => self.set_end_status(Status::Failed, counts),
            Event::Stuck { .. } => self.set_end_status(Status::Stuck, counts),
            Event::Resumed => self.resume(counts),
        }
        self.journal.events.push(event);
    }

    const fn count_attempt(&mut self, counts: &mut Counts) {
        self.attempts = self.attempts.saturating_add(1);
        counts.attempts += 1;
    }

    fn set_end_status(&mut self, status: Status, counts: &mut Counts) {
        if self.status == Status::Stuck {
            counts.stuck = counts.stuck.saturating_sub(1);
        } else {
            counts.running = counts.running.saturating_sub(1);
        }
        self.status = status;
        match status {
            Status::Completed => counts.completed += 1,
            Status::Compensated => counts.compensated += 1,
            Status::Failed | Status::Cancelled => counts.failed += 1,
            Status::Stuck => counts.stuck += 1,
            Status::Running | Status::Compensating => unreachable!("these are not ends"),
        }
    }

    fn resume(&mut self, counts: &mut Counts) {
        counts.stuck = counts.stuck.saturating_sub(1);
        counts.running += 1;
        let compensates = self.journal.events.iter().any(|e| matches!(e, Event::CompensationStarted { .. }));
        self.status = if compensates { Status::Compensating } else { Status::Running };
    }

    /// Tasks of activities that no worker has taken.
    pub(super) fn open_tasks(&self) -> impl Iterator<Item = (u64, &AwaitedTask)> {
        self.awaited.iter().filter(|(task, awaited)| awaited.is_open() && !self.inbox.has_take_request(*task))
    }

    /// Whether a task waits for a worker.
    pub(super) fn is_open(&self, task: u64) -> bool {
        self.awaited.get(task).is_some_and(AwaitedTask::is_open) && !self.inbox.has_take_request(task)
    }

    /// Whether the instance waits for the outcome of the task with this token.
    pub(super) fn awaits_report(&self, token: &str) -> bool {
        self.awaited.find(token).is_some() && !self.inbox.has_outcome(token)
    }

    /// Whether the journal holds exactly `events` at `position`.
    pub(super) fn has(&self, position: u32, events: &[Event]) -> bool {
        let from = position as usize;
        self.journal.events.get(from..from.saturating_add(events.len())).is_some_and(|existing| existing == events)
    }

    pub(super) fn position(&self) -> u32 {
        self.journal.position()
    }
}
