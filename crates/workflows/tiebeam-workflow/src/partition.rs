//! The state of one partition, which depends only on its log.
//!
//! The partition applies [`Command`]s in the order of the log and returns [`Reply`]s. Engines and [`Query`]s read its
//! state. The partition reads no clock, because commands contain the time at which they were proposed.
//!
//! An entry of the log arrives in `state_machine.rs`, which decodes it. Each command in it passes through `operate`.
//! The result of a step is an [`Append`]: `check_append` recognises repetitions and former leaders, and `append` adds
//! its events to the journal. The leader runs the instances that are in the run queue.
//!
//! Invariants:
//! - A journal only grows until its run ends or it is compacted, and only at the position that its writer expected.
//! - A finished instance never changes.
//! - The counts add up.

mod actor_rows;
mod answer;
mod awaited;
mod checks;
mod compaction;
mod definitions;
mod dump;
mod export;
mod failures;
mod finished;
mod fork;
mod inbox;
mod instance;
mod instances;
mod invariants;
mod journal;
mod keys;
mod listing;
mod memory_limits;
mod open_tasks;
mod operations;
mod overload;
mod own_entries;
mod peek_keys;
mod received;
mod reports;
mod restoration;
mod retention;
mod rows;
mod runs;
mod search;
mod signals;
mod snapshot;
mod state_machine;
mod symptoms;
mod timers;
mod versions;

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_log::{Appended, Group, Term};

pub use self::actor_rows::ActorBatch;
pub(crate) use self::awaited::AwaitedTasks;
use self::checks::{check_attributes, check_events, check_size};
use self::definitions::Definitions;
pub use self::export::Contents;
use self::export::ExportSlot;
pub(crate) use self::export::{ExportAnswer, ExportQuery};
pub(crate) use self::inbox::Inbox;
use self::instance::Instance;
pub(crate) use self::instance::{LoadedInstance, Start};
use self::instances::Instances;
pub(crate) use self::journal::{Journal, JournalSize};
use self::open_tasks::OpenTasks;
pub use self::open_tasks::TaskBacklog;
use self::overload::OverloadCheck;
use self::own_entries::OwnEntries;
pub(crate) use self::received::Received;
use self::restoration::Restoration;
pub(crate) use self::restoration::{RestoreCommand, RestoreReply, RestoreStep};
use self::rows::History;
pub(crate) use self::snapshot::first_value_bytes;
pub use self::symptoms::{DeadLetters, FailingCompensation};
use crate::command::{Append, Command, Refusal, Reply, Sleep, StartInstance};
use crate::continuation::{self, FIRST_RUN};
use crate::event::Event;
use crate::limits::{
    BATCH_COMMANDS_MAX, CAUSE_BYTES_MAX, ERROR_BYTES_MAX, ID_BYTES_MAX, INPUT_BYTES_MAX, JOURNAL_BYTES_MAX,
    NAME_BYTES_MAX, REASON_BYTES_MAX, STORED_UNFINISHED_MAX, UNFINISHED_MAX,
};
use crate::operation::Operation;
use crate::query::{Counts, Status};
use crate::search::{Attributes, JOURNAL_ATTRIBUTE, LARGE};
use crate::signal::UnreadCounts;
use crate::waiting::EngineSlot;

/// The maximum number of instances that one command wakes from cluster version 3 on, so that it takes little time.
const WOKEN_MAX: usize = 1_024;

/// One workflow partition: journals of unfinished instances, outcomes and histories of finished ones, definitions,
/// counts.
#[derive(Clone, Debug, Default)]
pub struct Partition {
    /// The number in the run queue for the next instance that starts, resumes or wakes.
    next_queue_number: u64,
    /// The highest term that any record carried. Records of lower terms come from a former leader, and are refused.
    term: u64,
    instances: Instances,
    /// The instances to run, by their number in this queue, without stuck and sleeping ones.
    run_queue: BTreeMap<u64, String>,
    definitions: Definitions,
    /// Tasks that wait for a worker.
    open_tasks: OpenTasks,
    /// The number of messages received for all instances.
    messages: u64,
    counts: Counts,
    /// The progress of a restore from a backup into this partition.
    restoration: Restoration,
    /// Whether the log has had an entry of cluster version 4.
    has_version_4: bool,
    /// Counts the signals that no code has read.
    unread: UnreadCounts,

    // The remaining fields belong to this replica, and aren't replicated.
    /// The keys of the instances that the last command has ended or made stuck, for queries that wait.
    ended: Vec<u32>,
    /// Counts the restores, after which any query may have an answer.
    restores: u64,
    /// The backup that is reading the partition, if any.
    export: ExportSlot,
    overload: OverloadCheck,
    own_entries: OwnEntries,
    /// Tells queries why the engine of this node keeps a queued instance waiting.
    pub(crate) engine: EngineSlot,
}

/// The facts that decide in which queue of the engine an instance waits.
pub(crate) struct QueuedInstance {
    pub(crate) definition: String,
    pub(crate) is_code: bool,
    /// Whether its journal has events.
    pub(crate) has_begun: bool,
    pub(crate) has_messages: bool,
}

impl Partition {
    /// Makes a partition without instances.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// As [`Group::append`] in `term`, for an entry that an engine of this node has made.
    #[doc(hidden)]
    pub fn append_own(group: &Group<Self>, command: Bytes, term: Term) -> BoxFuture<'_, Option<Appended<'_>>> {
        Box::pin(async move {
            let _announcement = group.read(|partition| partition.own_entries.announce(command.clone()));
            group.append_patiently(command, term).await
        })
    }

    /// Makes this replica refuse new instances while it leads and `check` returns a reason. `check` must not block.
    #[must_use]
    #[doc(hidden)]
    pub fn with_overload_check(self, check: impl Fn() -> Option<String> + Send + Sync + 'static) -> Self {
        Self { overload: OverloadCheck::new(check), ..self }
    }

    /// Carries out one command.
    pub fn execute(&mut self, command: Command) -> Reply {
        self.clear_peek_keys();
        self.execute_within(command, REASON_BYTES_MAX)
    }

    /// Forgets which waiting queries the last command has concerned, before the next one.
    fn clear_peek_keys(&mut self) {
        self.ended.clear();
        self.open_tasks.added.clear();
    }

    /// Carries out a command or a batch of them. Refuses each whose reason is longer than `reason_bytes_max`.
    fn execute_within(&mut self, command: Command, reason_bytes_max: usize) -> Reply {
        let mut execute = |command: Command| match check_size("reason", command.reason_bytes(), 0, reason_bytes_max) {
            Ok(()) => self.operate(Operation::Command(command)),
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

    /// Carries out the operations of one entry. The first entry of them moves the instances to the store.
    fn operate_all(&mut self, operations: Vec<Operation>) -> Reply {
        if !self.instances.is_stored() {
            // A replica that has restarted numbers and places its instances otherwise than the others. The snapshot is
            // the same on all.
            let stored = snapshot::read(&snapshot::write(self), Instances::stored());
            self.instances = stored.expect("the snapshot was written just now").instances;
            self.store_versions();
        }

        let replies = operations.into_iter().map(|operation| match operation {
            Operation::Command(Command::Batch(_)) => Reply::Refused(Refusal::Nested),
            Operation::Command(command) => self.execute_within(command, REASON_BYTES_MAX),
            operation => self.operate(operation),
        });
        Reply::Batch(replies.collect())
    }

    /// Carries out one operation, and then moves the changed instances that don't run to the store.
    fn operate(&mut self, operation: Operation) -> Reply {
        if self.is_loading() {
            // The rows so far belong to an unfinished restore, and must stay invisible.

            let is_definition =
                matches!(operation, Operation::Command(Command::Deploy { .. } | Command::CopyDefinition(_)));
            if !is_definition && operation.started_id().is_none() {
                return Reply::Unknown;
            }
            // A restore never replaces the partition's own data.
            self.abandon_restore();
        }

        let reply = match operation {
            Operation::Command(command) => self.execute_one(command),
            Operation::Start { start, attributes } => self.start(start, attributes),
            Operation::Fork { fork, attributes } => self.fork(fork, attributes),
            Operation::SetAttributes { id, attributes } => self.set_attributes(&id, attributes),
            Operation::Redrive { id, token, at_ms } => self.redrive(&id, token, at_ms),
            Operation::Retry { id, at_ms } => self.retry(&id, at_ms, Journal::failure_point),
            Operation::Revive { id, position, at_ms } => self.revive(&id, position, at_ms),
            Operation::KeepReport { id, token, report } => self.keep_report(&id, token, report),
            Operation::SetSeedSecret(secret) => self.set_seed_secret(&secret),
            Operation::Compact(compaction) => self.compact(&compaction),
            Operation::OfferSignals { id } => self.offer_signals(&id),
            Operation::ForgetFailures { before } => self.forget_failures(before),
            Operation::AppendToRun { run_number, append } => self.append(run_number, append),
            Operation::SignalWithStart(signal) => self.signal_with_start(*signal),
            Operation::Signal(signal) => self.signal(signal),
        };

        self.instances.settle();
        reply
    }

    fn execute_one(&mut self, command: Command) -> Reply {
        match command {
            Command::Start { id, definition, input } => {
                self.start(StartInstance { id, definition, version: 0, input, at_ms: 0 }, Attributes::new())
            }
            Command::StartInstance(start) => self.start(start, Attributes::new()),
            Command::Record { id, position, term, events } => {
                let received = Vec::new();
                self.append(FIRST_RUN, Append { id, position, term, node: 0, at_ms: 0, events, received, sleep: None })
            }
            Command::Append(append) => self.append(FIRST_RUN, append),
            Command::Resume { id } => self.resume(&id),
            Command::Wake { until_ms } => self.wake(until_ms),
            Command::Deploy { name, source, at_ms } => self.deploy(&name, source, at_ms),
            Command::CopyDefinition(definition) => self.copy_definition(definition),
            Command::Send { id, message_id, message } => self.send(&id, message_id, message),
            Command::Retry { id, at_ms } => self.retry(&id, at_ms, Journal::retry_point),
            Command::Resolve { id, note } => self.resolve(&id, note),
            Command::Fork(fork) => self.fork(fork, Attributes::new()),
            Command::Forget { ids } => self.forget(&ids),
            Command::RemoveDefinition { name, at_ms } => {
                self.definitions.undeploy(&name, at_ms, self.instances.in_use())
            }
            Command::Batch(_) => Reply::Refused(Refusal::Nested),
        }
    }

    /// Adds an instance to the run queue, unless its id is taken. So a client may repeat a start.
    fn start(&mut self, start: StartInstance, attributes: Attributes) -> Reply {
        if let Some(status) = self.status(&start.id)
            && !tiebeam_world::mutation("start-twice")
        {
            self.counts.duplicate_starts += 1;
            return Reply::AlreadyStarted { status };
        }

        if let Err(refusal) = self.check_start(&start, &attributes) {
            return Reply::Refused(refusal);
        }
        // Rust code isn't deployed.
        if !start.is_code() && !self.definitions.has(&start.definition, start.version) {
            return Reply::NotDeployed;
        }

        self.instances.indexes.statistics.count_start(start.at_ms);
        let id = start.id.clone();
        let mut instance = Instance::new(self.enqueue(&id), start.into());
        instance.attributes = attributes;
        self.instances.insert(id, instance);

        self.counts.started += 1;
        self.counts.running += 1;
        Reply::Started
    }

    fn check_start(&self, start: &StartInstance, attributes: &Attributes) -> Result<(), Refusal> {
        check_size("id", start.id.len(), 1, ID_BYTES_MAX)?;
        check_size("definition", start.definition.len(), 1, NAME_BYTES_MAX)?;
        check_size("input", start.input.len(), 0, INPUT_BYTES_MAX)?;
        check_attributes(attributes)?;
        self.check_room()
    }

    /// Refuses another unfinished instance if there are too many.
    const fn check_room(&self) -> Result<(), Refusal> {
        let limit = if self.instances.is_stored() { STORED_UNFINISHED_MAX } else { UNFINISHED_MAX } as u64;
        if self.instances.unfinished_count() < limit { Ok(()) } else { Err(Refusal::Full { limit }) }
    }

    /// Adds a record to the journal of an instance. Then the instance begins its next run, ends, sleeps or continues.
    ///
    /// `run_number` counts from 1, and grows each time that the instance continues as new.
    fn append(&mut self, run_number: u32, append: Append) -> Reply {
        if let Err(reply) = self.check_append(run_number, &append) {
            return reply;
        }

        let Append { id, term, node, at_ms, mut events, received, sleep, .. } = append;
        // The event that continues as new belongs to the journal of the next run.

        let next_run = events.pop_if(|last| continuation::run_begun_by(last).is_some());
        // These two need the messages, which leave the inbox below.
        self.keep_dropped_signals(&id, &events, &received);
        self.keep_last_signal(&id, &events, &received);

        let has_slept = self.instances.wake(&id);
        let is_large = self.becomes_large(&id, &events);
        let Some(instance) = self.instances.get_mut(&id) else { return Reply::Unknown };
        if has_slept {
            self.run_queue.insert(instance.queue_number, id.clone());
        }

        if !events.is_empty() {
            instance.stamp(at_ms, node, term);
        }
        let ends = events.last().is_some_and(Event::is_end);
        for event in events {
            // This adds the event to the journal, and updates the tasks that wait for workers.
            self.open_tasks.record(&id, instance, event, &mut self.counts);
        }
        if is_large {
            instance.attributes.insert(JOURNAL_ATTRIBUTE.to_owned(), LARGE.to_owned());
        }
        instance.inbox.remove(&received);

        let position = instance.position();
        if let Some((next_number, input)) = next_run.as_ref().and_then(continuation::run_begun_by) {
            self.begin_run(&id, next_number, input.clone(), at_ms, node);
            return Reply::Recorded { position: position + 1 };
        }
        if ends {
            let status = instance.status;
            self.end(&id);
            self.note_failure(&id, status, at_ms);
        } else if let Some(sleep) = sleep {
            self.sleep(&id, sleep);
        }
        Reply::Recorded { position }
    }

    /// Checks that a record continues the journal. Otherwise returns its reply, which is a success for a repetition.
    fn check_append(&mut self, run_number: u32, append: &Append) -> Result<(), Reply> {
        let Append { id, position, events, .. } = append;
        // A record without events can still put the instance to sleep, or remove a message that had no effect.
        let has_other_effect = append.sleep.is_some() || !append.received.is_empty();
        if !events.is_empty() || !has_other_effect {
            check_events(events, self.step_error_bytes_max()).map_err(Reply::Refused)?;
        }

        if append.term < self.term {
            self.counts.conflicts += 1;
            return Err(Reply::Fenced { term: self.term });
        }
        self.term = append.term;

        let Some(instance) = self.instances.get(id) else {
            let status = self.status(id).ok_or(Reply::Unknown)?;
            self.counts.duplicate_records += 1;
            return Err(Reply::Ended { status });
        };
        // Each run counts its positions anew, so a late record of an earlier run could fit.
        if run_number != self.run_number(&instance) {
            self.counts.conflicts += 1;
            return Err(Reply::Conflict { position: instance.position() });
        }

        // The proposer repeats an entry whose outcome it doesn't know, so the journal may have these events already.
        let may_be_repeated = !events.is_empty() && *position < instance.position();
        if may_be_repeated && self.instances.history(id, &instance).journal.has(*position, events) {
            self.counts.duplicate_records += 1;
            return Err(Reply::Recorded { position: position + events.len() as u32 });
        }
        if *position != instance.position() {
            self.counts.conflicts += 1;
            return Err(Reply::Conflict { position: instance.position() });
        }
        if instance.status == Status::Stuck {
            self.counts.duplicate_records += 1;
            return Err(Reply::Ended { status: Status::Stuck });
        }

        if !self.has_room_in_journal(&instance, events) {
            return Err(Reply::Refused(Refusal::JournalFull { limit: JOURNAL_BYTES_MAX as u64 }));
        }
        Ok(())
    }

    fn has_room_in_journal(&self, instance: &Instance, events: &[Event]) -> bool {
        // An instance whose journal is full can still be cancelled and compensated.
        let undoes = self.is_stored() && instance.is_undone_by(events);
        let bytes_max = JOURNAL_BYTES_MAX + if undoes { JOURNAL_BYTES_MAX / 2 } else { 0 };
        let added_bytes: usize = events.iter().map(Event::approximate_bytes).sum();

        // An event that ends the run is always accepted. Otherwise an instance with a full journal could never end.
        let ends_run = events.last().is_some_and(|last| last.is_end() || continuation::run_begun_by(last).is_some());
        ends_run || self.is_before_compaction(instance) || self.counted_bytes(instance) + added_bytes <= bytes_max
    }

    const fn step_error_bytes_max(&self) -> usize {
        if self.has_version_4 { CAUSE_BYTES_MAX } else { ERROR_BYTES_MAX }
    }

    /// Puts an instance at the end of the run queue, and returns its number there.
    fn enqueue(&mut self, id: &str) -> u64 {
        let queue_number = self.next_queue_number;
        self.next_queue_number += 1;
        self.run_queue.insert(queue_number, id.to_owned());
        queue_number
    }

    /// Queues an instance again, behind all others.
    fn requeue(&mut self, id: &str) {
        let queue_number = self.enqueue(id);
        if let Some(instance) = self.instances.get_mut(id) {
            instance.queue_number = queue_number;
        }
    }

    /// Removes an instance from the running ones until a time or a message.
    fn sleep(&mut self, id: &str, Sleep { until_ms, seen }: Sleep) {
        let instance = self.instances.get_mut(id).expect("the caller has just recorded its events");
        self.run_queue.remove(&instance.queue_number);
        if instance.inbox.has_after(seen) {
            // The leader has stopped running the instance, so it must be queued again to handle the message.
            return self.requeue(id);
        }
        instance.sleeps_until_ms = Some(until_ms);
    }

    /// Queues the sleeping instances whose time is `until_ms` or earlier.
    fn wake(&mut self, until_ms: i64) -> Reply {
        let limit = if self.instances.is_stored() { WOKEN_MAX } else { usize::MAX };
        let due: Vec<_> = self.instances.indexes.timers.due(&self.instances.store, until_ms).take(limit).collect();
        for (due_ms, id) in &due {
            self.instances.wake(id);
            self.requeue(id);
            if let Some(instance) = self.instances.get_mut(id) {
                instance.woken_ms = *due_ms;
            }
        }

        self.instances.indexes.timers.advance(&self.instances.store, until_ms);
        Reply::Woken { count: due.len() as u32 }
    }

    /// Removes an instance that has ended from the running ones.
    fn end(&mut self, id: &str) {
        self.ended.push(peek_keys::of(id));
        let instance = self.instances.get_mut(id).expect("the caller has just recorded its end");
        self.run_queue.remove(&instance.queue_number);
        self.open_tasks.remove_all(id, instance);
        if instance.status != Status::Stuck {
            self.keep_signals(id);
            self.instances.finish(id);
        }
    }

    /// Returns the status of an instance, or `None` if there is no such instance or it was removed.
    #[must_use]
    pub fn status(&self, id: &str) -> Option<Status> {
        self.instances.status(id).filter(|_| !self.is_loading())
    }

    /// Returns whether the instances have moved to the state store.
    pub(crate) const fn is_stored(&self) -> bool {
        self.instances.is_stored()
    }

    /// Returns whether the partition has the rules and formats of cluster version 4.
    pub(crate) const fn has_version_4(&self) -> bool {
        self.has_version_4
    }

    /// Returns the counts of the partition.
    #[must_use]
    pub const fn counts(&self) -> Counts {
        self.counts
    }

    /// Returns how many of the [failed](Counts::failed) instances were cancelled.
    #[must_use]
    pub const fn cancelled(&self) -> u64 {
        self.instances.indexes.statistics.cancelled
    }

    /// Returns a value that changes whenever an instance is queued, a message arrives, or the next sleep ends at
    /// another time. Most entries only record steps, and leave it as it is.
    pub(crate) fn agenda(&self) -> impl PartialEq + Send + use<> {
        (self.next_queue_number, self.messages, self.next_wake_ms(), self.is_paused())
    }

    /// Returns at most `limit` instances of the run queue, from the queue number `from` on.
    pub(crate) fn queued(&self, from: u64, limit: usize) -> Vec<(u64, String)> {
        let limit = if self.is_paused() { 0 } else { limit };
        self.run_queue.range(from..).take(limit).map(|(queue_number, id)| (*queue_number, id.clone())).collect()
    }

    /// Describes an unfinished instance. The engine asks this for each entry of the run queue.
    pub(crate) fn queued_instance(&self, id: &str) -> Option<QueuedInstance> {
        let instance = self.instances.get(id)?;
        let has_messages = !instance.inbox.messages().is_empty();
        let definition = instance.start.definition.clone();
        let is_code = instance.start.is_code();
        Some(QueuedInstance { definition, is_code, has_begun: instance.position() > 0, has_messages })
    }

    /// Returns whether the run queue has an instance with this number.
    pub(crate) fn is_queued(&self, queue_number: u64) -> bool {
        self.run_queue.contains_key(&queue_number)
    }

    /// Returns when the next sleeping instance wakes, in milliseconds since 1970. It may be an earlier time, if many
    /// instances sleep and a message has woken the next one.
    pub(crate) fn next_wake_ms(&self) -> Option<i64> {
        self.instances.indexes.timers.next_ms().filter(|_| !self.is_paused())
    }

    /// Returns the number of messages received for all instances. The engine compares it with an earlier value to
    /// notice new messages.
    pub(crate) const fn messages_received(&self) -> u64 {
        self.messages
    }

    /// Returns the messages that wait for an unfinished instance.
    pub(crate) fn inbox(&self, id: &str) -> Option<Cow<'_, Inbox>> {
        self.instances.get(id).map(|instance| match instance {
            Cow::Borrowed(instance) => Cow::Borrowed(&instance.inbox),
            Cow::Owned(instance) => Cow::Owned(instance.inbox),
        })
    }

    /// Returns the data to run an instance, or `None` if it has finished or is stuck.
    pub(crate) fn load(&self, id: &str) -> Option<LoadedInstance> {
        let instance = self.instances.get(id).filter(|instance| instance.status != Status::Stuck)?;
        self.loaded(id, &instance)
    }

    /// As [`Partition::load`], with an empty input and an empty journal.
    pub(crate) fn load_without_history(&self, id: &str) -> Option<LoadedInstance> {
        self.instances.get(id).map(|instance| self.loaded_with(id, &instance, History::default()))
    }

    /// Returns the size of an instance's journal, or `None` if the instance has finished.
    pub(crate) fn journal_size(&self, id: &str) -> Option<JournalSize> {
        self.instances.get(id).map(|instance| JournalSize { events: instance.position(), bytes: instance.bytes })
    }

    /// Returns the ids of the stuck instances, each with the length of its journal.
    pub(crate) fn stuck(&self) -> Vec<(String, u32)> {
        if self.is_paused() || self.counts.stuck == 0 {
            return Vec::new();
        }
        let with_position = |id: String| {
            let position = self.instances.get(&id)?.position();
            Some((id, position))
        };
        self.listed_as(Status::Stuck).filter_map(with_position).collect()
    }

    /// Returns the data of an instance if it is stuck.
    pub(crate) fn load_stuck(&self, id: &str) -> Option<LoadedInstance> {
        let instance = self.instances.get(id).filter(|instance| instance.status == Status::Stuck)?;
        self.loaded(id, &instance)
    }

    /// Returns `None` if the journal can't be read, because an instance would repeat the steps that are missing.
    fn loaded(&self, id: &str, instance: &Instance) -> Option<LoadedInstance> {
        let history = self.instances.history(id, instance);
        self.instances.store.failure().is_none().then(|| self.loaded_with(id, instance, history))
    }

    fn loaded_with(&self, id: &str, instance: &Instance, history: History) -> LoadedInstance {
        let source = self.definitions.source(&instance.start.definition, instance.start.version);
        LoadedInstance {
            is_handler: crate::failure_notice::is_handler(id, &instance.attributes),
            run_number: self.run_number(instance),
            start: Start { input: history.input, ..instance.start.clone() },
            journal: history.journal,
            inbox: instance.inbox.clone(),
            awaited: instance.awaited.clone(),
            woken_ms: instance.woken_ms,
            source: source.map(str::to_owned),
            seed_secret: source.and_then(|_| self.seed_secret()),
        }
    }
}

#[cfg(test)]
mod tests;
