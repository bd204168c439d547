//! Saves the state of a running execution, so that its caller can drop the events that led to it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::branch::BranchId;
use super::{Execution, Phase, Revision, TaskId, TaskRequest, TimerId};
use crate::encoding::{Decoder, Encoded, Encoder, encoded_enum, encoded_struct};
use crate::failure::Failure;
use crate::limits::EXECUTION_BYTES_MAX;
use crate::random::Random;

impl Execution {
    /// Returns whether the execution can have a checkpoint now: it runs by [`Revision::Third`] or a later one, waits
    /// for an event, and doesn't compensate.
    #[must_use]
    pub fn can_checkpoint(&self) -> bool {
        self.revision >= Revision::Third && self.phase == Phase::Running && self.ready.is_empty()
    }

    /// Returns whether its states have created so much data that it needs a checkpoint to stay below
    /// [`EXECUTION_BYTES_MAX`].
    #[must_use]
    pub const fn needs_checkpoint(&self) -> bool {
        self.created_bytes > EXECUTION_BYTES_MAX / 4
    }

    /// Encodes the state of an execution that [can have a checkpoint](Execution::can_checkpoint), and the requests of
    /// its open `tasks`. From now on, the reports of its map runs only count the iterations that have succeeded so far.
    pub fn checkpoint(&mut self, tasks: &[TaskRequest]) -> Vec<u8> {
        self.map_runs.shorten();
        self.forget_places();

        let mut to = Encoder::new(&self.machine);
        to.put(&self.revision);
        to.put(&self.identity.redrive_count);
        to.put(&self.random);
        to.put(&self.now_ms);
        to.put(&self.started_ms);
        to.put(&self.input);
        to.put(&self.last_event);
        to.put(&self.event_count);
        to.put(&self.last_id);
        to.put(&self.entries);
        to.put(&self.branches);
        to.put(&self.tasks);
        to.put(&self.timers);
        to.put(&self.timeout);
        to.put(&self.compensable_tasks);
        to.put(&self.map_runs.runs);
        to.put(&self.map_runs.current);
        to.put(&self.redrive.held);
        to.put(&self.redrive.last_ms);
        to.put(&self.signals);
        to.put(&self.truncated_rows);
        if self.revision >= Revision::Fourth {
            self.encode_repetitions(&mut to);
        }

        to.put_all(tasks.iter());
        to.finish()
    }

    /// Must be called once the checkpoint has replaced the events, so that this execution continues like a restored
    /// one.
    pub const fn confirm_checkpoint(&mut self) {
        self.created_bytes = 0;
    }

    /// Gives a new execution the state in a checkpoint, and returns it with its open tasks. Returns `None` if the bytes
    /// aren't a checkpoint of its state machine.
    #[must_use]
    pub fn restore(mut self, checkpoint: &[u8]) -> Option<(Self, Vec<TaskRequest>)> {
        let mut from = Decoder::new(&self.machine, checkpoint)?;
        self.phase = Phase::Running;

        self.revision = from.take()?;
        self.identity.redrive_count = from.take()?;
        self.random = from.take()?;
        self.now_ms = from.take()?;
        self.started_ms = from.take()?;
        self.input = from.take()?;
        self.last_event = from.take()?;
        self.event_count = from.take()?;
        self.last_id = from.take()?;
        self.entries = from.take()?;
        self.branches = from.take()?;
        self.tasks = from.take()?;
        self.timers = from.take()?;
        self.timeout = from.take()?;
        self.compensable_tasks = from.take()?;
        self.map_runs.runs = from.take()?;
        self.map_runs.current = from.take()?;
        self.redrive.held = from.take()?;
        self.redrive.last_ms = from.take()?;
        self.signals = from.take()?;
        self.truncated_rows = from.take()?;
        if self.revision >= Revision::Fourth {
            self.decode_repetitions(&mut from)?;
        }

        Some((self, from.take_last()?))
    }

    /// Writes the data with which further attempts repeat their requests.
    fn encode_repetitions(&self, to: &mut Encoder) {
        let waiting = self.branches.iter().filter(|(_, branch)| !branch.callbacks.is_empty());
        let callbacks: BTreeMap<_, _> = waiting.map(|(id, branch)| (*id, branch.callbacks.clone())).collect();

        to.put(&self.places);
        to.put(&self.request_keys);
        to.put(&self.environments);
        to.put(&Random::new(self.identity.seed));
        to.put(&callbacks);
    }

    fn decode_repetitions(&mut self, from: &mut Decoder<'_>) -> Option<()> {
        self.places = from.take()?;
        self.request_keys = from.take()?;
        self.environments = from.take()?;
        self.identity.seed = from.take::<Random>()?.seed();
        for (id, callbacks) in from.take::<BTreeMap<BranchId, _>>()? {
            self.branches.get_mut(&id)?.callbacks = callbacks;
        }
        Some(())
    }

    /// Returns the [entries](TaskRequest::entry) into states whose tasks may get a further attempt.
    #[must_use]
    pub fn open_entries(&self) -> BTreeSet<u64> {
        self.branches.values().map(|branch| branch.entry).chain(self.redrive.held_entries()).collect()
    }
}

encoded_struct!(TaskId: 0);
encoded_struct!(TimerId: 0);
encoded_struct!(TaskRequest:
    id, state, entry, attempt, resource, input, token, credentials, timeout_seconds, is_compensation,
);
encoded_enum!(Revision: 1 => First, 2 => Second, 3 => Third, 4 => Fourth);

impl Encoded for Random {
    fn encode(&self, to: &mut Encoder) {
        self.seed().iter().for_each(|word| to.put(word));
    }

    fn decode(from: &mut Decoder<'_>) -> Option<Self> {
        Some(Self::new([from.take()?, from.take()?]))
    }
}

/// A failure that outlasts its event is only reported, so its texts suffice.
impl Encoded for Failure {
    fn encode(&self, to: &mut Encoder) {
        to.put(&self.error);
        to.put(&self.cause);
    }

    fn decode(from: &mut Decoder<'_>) -> Option<Self> {
        let error: Option<Arc<str>> = from.take()?;
        let cause: Option<Arc<str>> = from.take()?;
        Some(Self::reported(error, cause))
    }
}
