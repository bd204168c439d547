//! The state of one partition, which depends only on its log.
//!
//! The partition applies [`Command`]s in the order of the log and returns [`Reply`]s. Engines and [`Query`]s read its
//! state. Invariants: a journal only grows, and only at the position that its writer expected; a finished instance
//! never changes; counts add up. The partition reads no clock, because commands contain the time at which they were
//! proposed.

mod answer;
mod archive;
mod awaited;
mod checks;
mod definitions;
mod export;
mod fork;
mod inbox;
mod instance;
mod instances;
mod open_tasks;
mod operations;
mod overload;
mod restoration;
mod retention;
mod snapshot;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tiebeam_log::{RestoreError, StateMachine, UnknownCommand};
use tiebeam_wire::ClusterVersion;
use tiebeam_wire::codec::DecodeError;

use self::archive::Archive;
pub(crate) use self::awaited::AwaitedTasks;
use self::checks::{check_definition, check_events, check_size, size_refusal};
use self::definitions::Definitions;
pub use self::export::Contents;
use self::export::ExportSlot;
pub(crate) use self::export::{ExportAnswer, ExportQuery};
pub(crate) use self::inbox::{Inbox, Received};
use self::instance::Instance;
pub(crate) use self::instance::{LoadedInstance, Start};
use self::instances::Instances;
use self::open_tasks::OpenTasks;
use self::overload::OverloadCheck;
use self::restoration::Restoration;
pub(crate) use self::restoration::{RestoreCommand, RestoreReply, RestoreStep};
pub(crate) use self::snapshot::first_value_bytes;
use crate::command::{Append, Command, Definition, LONG_REASON_VERSION, Refusal, Reply, Sleep, StartInstance};
use crate::event::Event;
use crate::limits::{
    BATCH_COMMANDS_MAX, ERROR_BYTES_MAX, ID_BYTES_MAX, INPUT_BYTES_MAX, JOURNAL_BYTES_MAX, NAME_BYTES_MAX,
    REASON_BYTES_MAX, UNFINISHED_MAX,
};
use crate::query::{Answer, Counts, Query, Status};

/// One workflow partition: journals of unfinished instances, outcomes and histories of finished ones, definitions,
/// counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partition {
    /// The number in the run queue for the next instance that starts, resumes or wakes.
    next_queue_number: u64,
    /// The highest term that any record carried.
    term: u64,
    unfinished: Instances,
    /// The instances to run, by their number in this queue, without stuck and sleeping ones.
    run_queue: BTreeMap<u64, String>,
    /// Sleeping instances by the time at which they wake, in milliseconds since 1970.
    sleeping: BTreeSet<(i64, String)>,
    archive: Archive,
    definitions: Definitions,
    /// Tasks that wait for a worker.
    open_tasks: OpenTasks,
    /// The number of messages received for all instances.
    messages: u64,
    counts: Counts,
    /// Instances that have ended or become stuck.
    ended: ChangeCounter,
    restoration: Restoration,
    export: ExportSlot,
    overload: OverloadCheck,
}

/// Counts changes that queries may wait for. It isn't replicated, so it is ignored when states are compared.
#[derive(Clone, Copy, Debug, Default)]
struct ChangeCounter(u64);

impl PartialEq for ChangeCounter {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for ChangeCounter {}

impl ChangeCounter {
    const fn increment(&mut self) {
        self.0 = self.0.wrapping_add(1);
    }
}

impl StateMachine for Partition {
    fn apply(&mut self, index: u64, command: &Bytes) -> Bytes {
        let refuse = |unknown: UnknownCommand| Reply::Refused(Refusal::Undecodable(unknown.0.to_string())).encode();
        self.try_apply(index, command).unwrap_or_else(refuse)
    }

    fn try_apply(&mut self, _index: u64, command: &Bytes) -> Result<Bytes, UnknownCommand> {
        self.export.expire();
        if let Some(command) = RestoreCommand::decode(command) {
            return Ok(self.apply_restore(command).encode());
        }
        let reason_bytes_max =
            if command.first() == Some(&LONG_REASON_VERSION) { REASON_BYTES_MAX } else { ERROR_BYTES_MAX };
        Ok(self.execute_within(Command::decode(command)?, reason_bytes_max).encode())
    }

    fn admit(&self, command: &Bytes, version: ClusterVersion) -> Result<(), Bytes> {
        if version >= ClusterVersion::V3 && RestoreCommand::decode(command).is_some() {
            return Ok(());
        }
        let refuse = |error: DecodeError| Reply::Refused(Refusal::Undecodable(error.to_string())).encode();
        let decoded = Command::decode(command).map_err(refuse)?;
        // The leader encodes commands again when it batches them, so their content counts as well as their version.
        if version < ClusterVersion::V3 && (decoded.has_long_reason() || command.first() == Some(&LONG_REASON_VERSION))
        {
            // Clients of earlier releases know only this refusal.
            return Err(Reply::Refused(size_refusal("reason", decoded.reason_bytes(), 0, ERROR_BYTES_MAX)).encode());
        }
        self.overload.admit(&decoded, version, |id| self.status(id)).map_err(|reply| reply.encode())
    }

    fn query(&self, request: &[u8]) -> Bytes {
        if let Some(answer) = self.answer_export(request) {
            return answer;
        }
        let answer = match Query::decode(request) {
            Ok(query) => self.answer(query),
            Err(error) => Answer::Refused(error.to_string()),
        };
        answer.encode()
    }

    fn peek(&self, request: &[u8]) -> Option<Bytes> {
        match Query::decode(request) {
            Ok(query) if self.must_wait(&query) => None,
            _ => Some(self.query(request)),
        }
    }

    fn peek_version(&self) -> Option<u64> {
        Some(self.ended.0.wrapping_add(self.open_tasks.changes()))
    }

    fn snapshot(&self) -> Vec<u8> {
        snapshot::write(self)
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        *self = Self { overload: self.overload.clone(), ..snapshot::read(snapshot)? };
        Ok(())
    }
}

impl Partition {
    /// Makes a partition without instances.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Makes this replica refuse new instances while it leads and `check` returns a reason. `check` must not block.
    #[must_use]
    #[doc(hidden)]
    pub fn with_overload_check(self, check: impl Fn() -> Option<String> + Send + Sync + 'static) -> Self {
        Self { overload: OverloadCheck::new(check), ..self }
    }

    /// Carries out one command.
    pub fn execute(&mut self, command: Command) -> Reply {
        self.execute_within(command, REASON_BYTES_MAX)
    }

    fn execute_within(&mut self, command: Command, reason_bytes_max: usize) -> Reply {
        let mut execute = |command: Command| match check_size("reason", command.reason_bytes(), 0, reason_bytes_max) {
            Ok(()) => self.execute_one(command),
            Err(refusal) => Reply::Refused(refusal),
        };
        match command {
            Command::Batch(commands) if commands.len() > BATCH_COMMANDS_MAX => Reply::Refused(Refusal::BatchTooLarge {
                count: commands.len() as u64,
                limit: BATCH_COMMANDS_MAX as u64,
            }),
            Command::Batch(commands) => Reply::Batch(commands.into_iter().map(execute).collect()),
            command => execute(command),
        }
    }

    fn execute_one(&mut self, command: Command) -> Reply {
        match command {
            Command::Start { id, definition, input } => {
                self.start(StartInstance { id, definition, version: 0, input, at_ms: 0 })
            }
            Command::StartInstance(start) => self.start(start),
            Command::Record { id, position, term, events } => {
                let received = Vec::new();
                self.append(Append { id, position, term, node: 0, at_ms: 0, events, received, sleep: None })
            }
            Command::Append(append) => self.append(append),
            Command::Resume { id } => self.resume(&id),
            Command::Wake { until_ms } => self.wake(until_ms),
            Command::Deploy { name, source, at_ms } => match check_definition(&name, &source) {
                Ok(()) => self.definitions.deploy(name, source, at_ms, self.unfinished.in_use()),
                Err(refusal) => Reply::Refused(refusal),
            },
            Command::CopyDefinition(definition) => self.copy_definition(definition),
            Command::Send { id, message_id, message } => self.send(&id, message_id, message),
            Command::Retry { id, at_ms } => self.retry(&id, at_ms),
            Command::Resolve { id, note } => self.resolve(&id, note),
            Command::Fork(fork) => self.fork(fork),
            Command::Forget { ids } => self.forget(&ids),
            Command::RemoveDefinition { name, at_ms } => {
                self.definitions.undeploy(&name, at_ms, self.unfinished.in_use())
            }
            Command::Batch(_) => Reply::Refused(Refusal::Nested),
        }
    }

    fn copy_definition(&mut self, definition: Definition) -> Reply {
        match check_definition(&definition.name, &definition.source) {
            Ok(()) => self.definitions.add_copy(definition, self.unfinished.in_use()),
            Err(refusal) => Reply::Refused(refusal),
        }
    }

    fn start(&mut self, start: StartInstance) -> Reply {
        if let Some(status) = self.status(&start.id)
            && !tiebeam_world::mutation("start-twice")
        {
            self.counts.duplicate_starts += 1;
            return Reply::AlreadyStarted { status };
        }
        let sizes = check_size("id", start.id.len(), 1, ID_BYTES_MAX)
            .and_then(|()| check_size("definition", start.definition.len(), 1, NAME_BYTES_MAX))
            .and_then(|()| check_size("input", start.input.len(), 0, INPUT_BYTES_MAX));
        if let Err(refusal) = sizes {
            return Reply::Refused(refusal);
        }
        if self.unfinished.len() >= UNFINISHED_MAX {
            return Reply::Refused(Refusal::Full { limit: UNFINISHED_MAX as u64 });
        }
        if start.version > 0 && !self.definitions.has(&start.definition, start.version) {
            return Reply::NotDeployed;
        }
        let queue_number = self.enqueue(&start.id);
        self.unfinished.insert(start.id.clone(), Instance::new(queue_number, start.into()));
        self.counts.started += 1;
        self.counts.running += 1;
        Reply::Started
    }

    fn append(&mut self, append: Append) -> Reply {
        // A record without events can still put the instance to sleep, or remove a message that had no effect.
        if !(append.events.is_empty() && (append.sleep.is_some() || !append.received.is_empty()))
            && let Err(refusal) = check_events(&append.events)
        {
            return Reply::Refused(refusal);
        }
        if append.term < self.term {
            self.counts.conflicts += 1;
            return Reply::Fenced { term: self.term };
        }
        self.term = append.term;
        let Some(instance) = self.unfinished.get_mut(&append.id) else {
            return self.archive.get(&append.id).map_or(Reply::Unknown, |finished| {
                self.counts.duplicate_records += 1;
                Reply::Ended { status: finished.status }
            });
        };
        if !append.events.is_empty() && instance.has(append.position, &append.events) {
            self.counts.duplicate_records += 1;
            return Reply::Recorded { position: append.position + append.events.len() as u32 };
        }
        if append.position != instance.position() {
            self.counts.conflicts += 1;
            return Reply::Conflict { position: instance.position() };
        }
        if instance.status == Status::Stuck {
            self.counts.duplicate_records += 1;
            return Reply::Ended { status: Status::Stuck };
        }
        let cost: usize = append.events.iter().map(Event::approximate_bytes).sum();
        let ends = append.events.last().is_some_and(Event::is_end);
        // An event that ends the instance is accepted even if the journal is full. Otherwise the instance could never
        // end.
        if !ends && instance.bytes + cost > JOURNAL_BYTES_MAX {
            return Reply::Refused(Refusal::JournalFull { limit: JOURNAL_BYTES_MAX as u64 });
        }
        if let Some(until_ms) = instance.sleeps_until_ms.take() {
            self.sleeping.remove(&(until_ms, append.id.clone()));
            self.run_queue.insert(instance.queue_number, append.id.clone());
        }
        if !append.events.is_empty() {
            instance.journal.stamp(append.at_ms, append.node, append.term);
        }
        for event in append.events {
            self.open_tasks.record(&append.id, instance, event, &mut self.counts);
        }
        instance.inbox.remove(&append.received);
        let position = instance.position();
        if ends {
            self.end(&append.id);
        } else if let Some(sleep) = append.sleep {
            self.sleep(append.id, sleep);
        }
        Reply::Recorded { position }
    }

    fn enqueue(&mut self, id: &str) -> u64 {
        let queue_number = self.next_queue_number;
        self.next_queue_number += 1;
        self.run_queue.insert(queue_number, id.to_owned());
        queue_number
    }

    /// Queues an instance again, behind all others.
    fn requeue(&mut self, id: &str) {
        let queue_number = self.enqueue(id);
        self.unfinished.get_mut(id).expect("only unfinished instances run").queue_number = queue_number;
    }

    /// Removes an instance from the running ones until a time or a message.
    fn sleep(&mut self, id: String, Sleep { until_ms, seen }: Sleep) {
        let instance = self.unfinished.get_mut(&id).expect("the caller has just recorded its events");
        self.run_queue.remove(&instance.queue_number);
        if instance.inbox.has_after(seen) {
            // The leader has stopped running the instance, so it must be queued again to handle the message.
            return self.requeue(&id);
        }
        instance.sleeps_until_ms = Some(until_ms);
        self.unfinished.encode(&id);
        self.sleeping.insert((until_ms, id));
    }

    fn wake(&mut self, until_ms: i64) -> Reply {
        let mut count = 0;
        while self.sleeping.first().is_some_and(|(due_ms, _)| *due_ms <= until_ms)
            && let Some((due_ms, id)) = self.sleeping.pop_first()
        {
            let queue_number = self.enqueue(&id);
            self.unfinished.wake(&id, queue_number, due_ms);
            count += 1;
        }
        Reply::Woken { count }
    }

    /// Removes an instance that has ended from the running ones.
    fn end(&mut self, id: &str) {
        self.ended.increment();
        let instance = self.unfinished.get_mut(id).expect("the caller has just recorded its end");
        self.run_queue.remove(&instance.queue_number);
        self.open_tasks.remove_all(id, instance);
        if instance.status == Status::Stuck {
            return;
        }
        let instance = self.unfinished.remove(id).expect("the instance was found above");
        self.archive.add(id.to_owned(), instance.into());
    }

    /// Returns the status of an instance, or `None` if there is no such instance or it was removed.
    #[must_use]
    pub fn status(&self, id: &str) -> Option<Status> {
        self.unfinished.status(id).or_else(|| self.archive.get(id).map(|f| f.status))
    }

    /// Returns the counts of the partition.
    #[must_use]
    pub const fn counts(&self) -> Counts {
        self.counts
    }

    /// Returns at most `limit` instances of the run queue, from the queue number `from` on.
    pub(crate) fn queued(&self, from: u64, limit: usize) -> Vec<(u64, String)> {
        let limit = if self.is_paused() { 0 } else { limit };
        self.run_queue.range(from..).take(limit).map(|(queue_number, id)| (*queue_number, id.clone())).collect()
    }

    /// Returns whether the run queue has an instance with this number.
    pub(crate) fn is_queued(&self, queue_number: u64) -> bool {
        self.run_queue.contains_key(&queue_number)
    }

    /// Returns when the next sleeping instance wakes, in milliseconds since 1970.
    pub(crate) fn next_wake_ms(&self) -> Option<i64> {
        self.sleeping.first().map(|(due_ms, _)| *due_ms).filter(|_| !self.is_paused())
    }

    /// Returns the number of messages received for all instances. The engine compares it with an earlier value to
    /// notice new messages.
    pub(crate) const fn messages_received(&self) -> u64 {
        self.messages
    }

    /// Returns the messages that wait for an unfinished instance, or `None` if no message has arrived since it last
    /// slept.
    pub(crate) fn inbox(&self, id: &str) -> Option<&Inbox> {
        self.unfinished.inbox(id)
    }

    /// Returns the data to run an instance, or `None` if it has finished or is stuck.
    pub(crate) fn load(&self, id: &str) -> Option<LoadedInstance> {
        self.unfinished.get(id).filter(|i| i.status != Status::Stuck).map(|instance| self.loaded(&instance))
    }

    /// Returns the ids of the stuck instances, each with the length of its journal.
    pub(crate) fn stuck(&self) -> Vec<(String, u32)> {
        let stuck = self.unfinished.iter().filter(|(_, entry)| entry.status() == Status::Stuck);
        // With the count, a partition without such instances isn't searched.
        let stuck = stuck.take(if self.is_paused() { 0 } else { self.counts.stuck.try_into().unwrap_or(usize::MAX) });
        stuck.map(|(id, entry)| (id.clone(), entry.instance().position())).collect()
    }

    /// Returns the data of an instance if it is stuck.
    pub(crate) fn load_stuck(&self, id: &str) -> Option<LoadedInstance> {
        self.unfinished.get(id).filter(|i| i.status == Status::Stuck).map(|instance| self.loaded(&instance))
    }

    fn loaded(&self, instance: &Instance) -> LoadedInstance {
        let source = self.definitions.source(&instance.start.definition, instance.start.version);
        LoadedInstance {
            start: instance.start.clone(),
            journal: instance.journal.clone(),
            inbox: instance.inbox.clone(),
            awaited: instance.awaited.clone(),
            woken_ms: instance.woken_ms,
            source: source.map(str::to_owned),
        }
    }

    /// Checks all invariants.
    ///
    /// # Panics
    /// If an invariant is violated.
    pub fn check(&self) {
        let c = self.counts;
        assert_eq!(c.started, c.running + c.stuck + c.completed + c.compensated + c.failed, "counts add up: {c:?}");
        let stuck = self.unfinished.iter().filter(|(_, entry)| entry.status() == Status::Stuck).count();
        assert_eq!(c.stuck, stuck as u64);
        assert_eq!(c.running, (self.run_queue.len() + self.sleeping.len()) as u64);
        assert_eq!(self.unfinished.len(), self.run_queue.len() + self.sleeping.len() + stuck);
        self.archive.check();
        let running = self.unfinished.iter().filter(|(_, entry)| entry.status() != Status::Stuck);
        assert_eq!(
            self.open_tasks.len(),
            running.map(|(_, entry)| entry.instance().open_tasks().count()).sum::<usize>()
        );
        for (queue_number, id) in &self.run_queue {
            let instance = self.unfinished.get(id).expect("a queued instance is unfinished");
            assert_eq!(instance.queue_number, *queue_number, "queue number of {id}");
            assert!(*queue_number < self.next_queue_number, "queue number {queue_number} of {id} was never assigned");
        }
        for (until_ms, id) in &self.sleeping {
            let instance = self.unfinished.get(id).expect("a sleeping instance is unfinished");
            assert_eq!(instance.sleeps_until_ms, Some(*until_ms), "sleep of {id}");
        }
        for (id, entry) in self.unfinished.iter() {
            assert!(!entry.status().is_finished(), "{id} is finished but stored as unfinished");
            assert!(self.archive.get(id).is_none(), "{id} is finished and unfinished");
        }
    }
}

#[cfg(test)]
mod tests;
