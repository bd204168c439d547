//! An unfinished instance: its journal, and the state derived from it.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::awaited::{AwaitedTask, AwaitedTasks};
use super::inbox::Inbox;
use super::journal::Journal;
use super::listing::Listing;
use crate::command::{Message, Refusal, StartInstance};
use crate::compensation::{self, Action, Request, SKIPPED_ATTRIBUTE};
use crate::event::{Event, StepId};
use crate::execution::UPDATE_MAP_RUN;
use crate::query::{CODE_VERSION, Counts, InstanceDetails, InstanceView, Status};
use crate::search::Attributes;
use crate::seed_secret::SeedSecret;
use crate::signal::SIGNAL_PREFIX;

/// An instance that has not finished. The order of the fields is part of the format of rows and snapshots.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Instance {
    /// Its number in the run queue, or the last one that it had.
    pub(super) queue_number: u64,
    /// Without the input, once the first chunk has it.
    pub(super) start: Start,
    pub(super) input_bytes: usize,
    /// The number of rows that have the beginning of its journal, and the events and their size in them.
    pub(super) chunks: u32,
    chunk_events: u32,
    chunk_bytes: usize,
    /// The rest of the journal.
    pub(super) tail: Journal,
    /// When the last event was recorded; 0 if unknown.
    pub(super) last_ms: i64,
    pub(super) attributes: Attributes,
    pub(super) inbox: Inbox,
    /// Why it is stuck, or empty.
    stuck_reason: String,
    has_compensated: bool,
    pub(super) status: Status,
    /// When the sleep of the instance ends, if it sleeps.
    pub(super) sleeps_until_ms: Option<i64>,
    /// When its last sleep ended. The clock of the leader may be behind that time.
    pub(super) woken_ms: i64,
    /// The size of the whole journal.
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

impl Start {
    /// Returns whether the workflow is written in Rust, and is no deployed definition.
    pub(crate) const fn is_code(&self) -> bool {
        self.version == CODE_VERSION
    }
}

/// The data to run an instance.
#[derive(Clone, Debug)]
pub(crate) struct LoadedInstance {
    /// Whether it handles the failure of another instance. Only a definition needs to know.
    pub(crate) is_handler: bool,
    /// The run that the partition expects records of. Only the leader needs to know.
    pub(crate) run_number: u32,
    pub(crate) start: Start,
    pub(crate) journal: Journal,
    pub(crate) inbox: Inbox,
    pub(crate) awaited: AwaitedTasks,
    /// When its last sleep ended.
    pub(crate) woken_ms: i64,
    /// Source of its definition, unless it is code.
    pub(crate) source: Option<String>,
    /// The secret of the partition, if it has one. Only a definition needs it.
    pub(crate) seed_secret: Option<SeedSecret>,
}

impl From<StartInstance> for Start {
    fn from(StartInstance { definition, version, input, at_ms, .. }: StartInstance) -> Self {
        Self { definition, version, input, at_ms }
    }
}

impl Instance {
    pub(super) fn new(queue_number: u64, start: Start) -> Self {
        Self {
            queue_number,
            input_bytes: start.input.len(),
            start,
            chunks: 0,
            chunk_events: 0,
            chunk_bytes: 0,
            tail: Journal::default(),
            last_ms: 0,
            attributes: Attributes::new(),
            stuck_reason: String::new(),
            has_compensated: false,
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
                instance.stamp(stamp.at_ms, stamp.node, stamp.term);
            }
            instance.push(event, &mut counted_before);
        }
        stamps.for_each(|stamp| instance.stamp(stamp.at_ms, stamp.node, stamp.term));
        instance
    }

    /// Empties the journal, whose chunks are deleted, and keeps the state that was derived from it.
    pub(super) fn clear_journal(&mut self, input: Bytes) {
        self.start.input = input;
        self.tail = Journal::default();
        self.bytes = 0;
        self.chunks = 0;
        self.chunk_events = 0;
        self.chunk_bytes = 0;
    }

    /// Sets the time and the node of the events that follow.
    pub(super) fn stamp(&mut self, at_ms: i64, node: u64, term: u64) {
        self.tail.stamp(at_ms, node, term);
        self.last_ms = at_ms;
    }

    /// Adds an event to the journal and counts it.
    pub(super) fn push(&mut self, event: Event, counts: &mut Counts) {
        self.bytes += event.approximate_bytes();
        self.awaited.apply(self.last_ms, &event);
        self.stuck_reason = if let Event::Stuck { reason } = &event { reason.clone() } else { String::new() };

        match &event {
            _ if compensation::is_failure_or_request(&event) => {
                if Request::from_event(&event).is_some_and(|request| request.action == Action::Skip) {
                    self.attributes.insert(SKIPPED_ATTRIBUTE.to_owned(), true.to_string());
                }
            }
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
                self.has_compensated = true;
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

        self.tail.events.push(event);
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

    const fn resume(&mut self, counts: &mut Counts) {
        counts.stuck = counts.stuck.saturating_sub(1);
        counts.running += 1;
        self.status = if self.has_compensated { Status::Compensating } else { Status::Running };
    }

    /// Whether a record belongs to the cancellation or the compensations of the instance.
    pub(super) fn is_undone_by(&self, events: &[Event]) -> bool {
        if self.start.is_code() {
            return events.iter().all(|event| event.is_undoing() || compensation::is_failure_or_request(event));
        }
        // The compensations of a definition are tasks, with all their events.
        self.has_compensated || events.iter().any(|event| matches!(event, Event::CompensationStarted { .. }))
    }

    /// Puts a message into the inbox. `source` is the text of the definition, unless the instance runs code.
    pub(super) fn receive(
        &mut self,
        message_id: u64,
        message: Message,
        sent_ms: Option<i64>,
        source: Option<&str>,
    ) -> Result<(), Refusal> {
        let expects_signal = |name: &str| match source {
            _ if name == compensation::REQUEST => true,
            // Only the interpreter knows in which state a definition is.
            Some(source) => name == UPDATE_MAP_RUN || source.contains(&format!("signal:{name}")),
            None => self.open_steps.iter().any(|step| step.name.strip_prefix(SIGNAL_PREFIX) == Some(name)),
        };
        self.inbox.add(message_id, message, sent_ms, expects_signal)
    }

    /// Tasks of activities that no worker has taken.
    pub(super) fn open_tasks(&self) -> impl Iterator<Item = (u64, &AwaitedTask)> {
        self.awaited.iter().filter(|(task, awaited)| awaited.is_open() && !self.inbox.has_take_request(*task))
    }

    /// Returns the tokens of the tasks that a worker or a service has got, and whose outcome it hasn't reported.
    pub(super) fn held_tokens(&self) -> Vec<String> {
        let held = self.awaited.iter().filter(|(task, awaited)| {
            (awaited.is_started || self.inbox.has_take_request(*task)) && !self.inbox.has_outcome(&awaited.token)
        });
        held.map(|(_, awaited)| awaited.token.clone()).collect()
    }

    /// Whether a task waits for a worker.
    pub(super) fn is_open(&self, task: u64) -> bool {
        self.awaited.get(task).is_some_and(AwaitedTask::is_open) && !self.inbox.has_take_request(task)
    }

    /// Whether the instance waits for the outcome of the task with this token.
    pub(super) fn awaits_report(&self, token: &str) -> bool {
        self.awaited.find(token).is_some() && !self.inbox.has_outcome(token)
    }

    pub(super) fn position(&self) -> u32 {
        self.chunk_events + self.tail.position()
    }

    /// Returns the size of the input and the events that are in no chunk.
    pub(super) const fn tail_bytes(&self) -> usize {
        self.start.input.len() + self.bytes - self.chunk_bytes
    }

    /// Takes the next chunk, unless it would be empty: its number, the input if it is the first, and its events.
    pub(super) fn take_tail(&mut self) -> Option<(u32, Bytes, Journal)> {
        if self.tail_bytes() == 0 {
            return None;
        }
        self.chunks += 1;
        self.chunk_events = self.position();
        self.chunk_bytes = self.bytes;
        Some((self.chunks - 1, std::mem::take(&mut self.start.input), std::mem::take(&mut self.tail)))
    }

    pub(super) fn listing(&self) -> Listing {
        Listing {
            definition: self.start.definition.clone(),
            status: self.status,
            is_resolved: false,
            started_ms: self.start.at_ms,
            attributes: self.attributes.clone(),
            sleeps_until_ms: self.sleeps_until_ms,
            end: None,
        }
    }

    /// Returns the details without the input.
    pub(super) fn details(&self, id: &str) -> InstanceDetails {
        let view = InstanceView {
            id: id.to_owned(),
            definition: self.start.definition.clone(),
            status: self.status,
            position: self.position(),
            attempts: self.attempts,
            result: Bytes::new(),
            error: self.stuck_reason.clone(),
        };
        InstanceDetails {
            view,
            version: self.start.version,
            input: Bytes::new(),
            started_ms: self.start.at_ms,
            finished_ms: 0,
            sleeps_until_ms: self.sleeps_until_ms,
            has_history: true,
            resolution: None,
        }
    }
}
