use std::collections::VecDeque;
use std::fmt;
use std::sync::{Condvar, Mutex, MutexGuard, OnceLock};
use std::task::{Context, Poll, Waker};
use std::thread::ThreadId;
use std::time::Duration;

use tiebeam_wire::GroupId;

use super::blob::BlobLocation;
use super::held_writes::{BlobJob, HeldWrites};
use super::write::{Change, Write};
use super::writer_id::WriterId;
use super::{Config, QUEUE_BATCHES_MAX, WriteError};

/// A group that waits for its blobs leaves this fraction of the queue to the groups that can pass it.
const PASSING_ROOM_DIVISOR: u64 = 4;

/// Called when there is something to write, if there is no writer thread to wake.
pub(crate) type WakeWriter = Box<dyn Fn() + Send + Sync>;

/// The bounded queue between all groups and the writer.
///
/// A caller reserves room before it locks its group, and pushes while it holds that lock. The queue thus has the same
/// order as memory, and no caller waits for the writer while it holds a lock that the writer needs.
///
/// Writes that wait for blobs are [held](HeldWrites) before the writer gets them, and keep their room meanwhile.
pub(crate) struct Queue {
    state: Mutex<State>,
    filled: Condvar,
    drained: Condvar,
    has_blob_job: Condvar,
    writes_max: usize,
    bytes_max: u64,
    batch_bytes_max: u64,
    writer: OnceLock<ThreadId>,
    wake: Option<WakeWriter>,
}

impl fmt::Debug for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queue").field("state", &self.state).finish_non_exhaustive()
    }
}

#[derive(Debug, Default)]
struct State {
    /// The writes that the writer may take.
    writes: VecDeque<Write>,
    held: HeldWrites,
    /// The number of writes that are queued, are held or have room reserved, followed by their size.
    reserved: usize,
    reserved_bytes: u64,
    /// The number of `writes` that are not lazy.
    urgent: usize,
    /// Whether each thread has taken a batch or a job and isn't done with it.
    is_writing: [bool; WriterId::COUNT],
    /// Whether callers wait by [`Queue::poll_room`] instead of being blocked.
    is_polled: bool,
    /// The tasks that wait for room.
    waiting: Vec<Waker>,
    closed: bool,
    failure: Option<WriteError>,
}

impl State {
    fn refusal(&self) -> Option<WriteError> {
        self.failure.clone().or_else(|| self.closed.then_some(WriteError::Closed))
    }

    fn push_for_writer(&mut self, write: Write) {
        self.urgent += usize::from(!write.is_lazy());
        self.writes.push_back(write);
    }

    /// Returns whether the writer can expect no further write.
    fn has_ended(&self) -> bool {
        self.failure.is_some() || (self.closed && self.held.is_empty())
    }
}

impl Queue {
    pub(crate) fn new(config: &Config, wake: Option<WakeWriter>) -> Self {
        Self {
            state: Mutex::new(State::default()),
            filled: Condvar::new(),
            drained: Condvar::new(),
            has_blob_job: Condvar::new(),
            writes_max: config.queue_writes_max,
            bytes_max: (config.batch_bytes_max as u64).saturating_mul(QUEUE_BATCHES_MAX as u64),
            batch_bytes_max: config.batch_bytes_max as u64,
            writer: OnceLock::new(),
            wake,
        }
    }

    /// Reserves room for a write of `bytes`, and waits until there is some.
    pub(crate) fn reserve(&self, bytes: u64) -> Result<(), WriteError> {
        // The writer frees room only after its callbacks. A callback that writes would wait for itself, so it may
        // exceed the limit by one write.
        let waits = self.writer.get() != Some(&std::thread::current().id());
        let mut state = self.lock();
        loop {
            if let Some(error) = state.refusal() {
                return Err(error);
            }
            let room = state.reserved < self.writes_max && state.reserved_bytes.saturating_add(bytes) <= self.bytes_max;
            if room || state.reserved == 0 || !waits || state.is_polled {
                break;
            }
            state = self.drained.wait(state).expect(LOCK_NOT_POISONED);
        }
        state.reserved += 1;
        state.reserved_bytes += bytes;
        Ok(())
    }

    /// Lets [`Queue::reserve`] exceed the limits from now on.
    pub(crate) fn never_block(&self) {
        self.lock().is_polled = true;
    }

    /// Is pending while the queue is full for `group`, until the writer takes its next batch or fails.
    pub(crate) fn poll_room(&self, group: GroupId, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.lock();
        let is_held = state.held.has_group(group);
        let usable = |limit: u64| if is_held { limit - limit / PASSING_ROOM_DIVISOR } else { limit };
        let has_room =
            (state.reserved as u64) < usable(self.writes_max as u64) && state.reserved_bytes < usable(self.bytes_max);

        let is_batch_coming = self.is_due(&state) || !state.held.is_empty();
        if has_room || !is_batch_coming {
            return Poll::Ready(());
        }
        state.waiting.push(cx.waker().clone());
        Poll::Pending
    }

    /// Returns whether `writer` has a batch or a job, or should take one.
    pub(crate) fn has_work(&self, writer: WriterId) -> bool {
        let state = self.lock();
        let has_own_blobs = self.is_driven() && state.held.has_job();
        let should_take = writer == WriterId::SEGMENTS && (self.is_due(&state) || has_own_blobs);
        state.failure.is_none() && (state.is_writing[writer.index()] || should_take)
    }

    pub(crate) fn finish_batch(&self) {
        self.lock().is_writing[WriterId::SEGMENTS.index()] = false;
    }

    /// Frees reserved room that was not used.
    pub(crate) fn release(&self, bytes: u64) {
        let mut state = self.lock();
        state.reserved -= 1;
        state.reserved_bytes -= bytes;
        drop(state);
        self.drained.notify_all();
    }

    /// Queues `write`. The caller must have reserved room for it.
    pub(crate) fn push(&self, write: Write) -> Result<(), WriteError> {
        let mut state = self.lock();
        if let Some(error) = state.refusal() {
            return Err(error);
        }

        if state.held.must_hold(&write) {
            state.held.push(write);
            let has_job = state.held.has_job();
            drop(state);
            if has_job {
                self.wake_thread(&self.has_blob_job);
            }
            return Ok(());
        }

        state.push_for_writer(write);
        let is_due = self.is_due(&state);
        drop(state);
        if is_due {
            self.wake_thread(&self.filled);
        }
        Ok(())
    }

    /// Wakes a thread that waits for `event`, or the driver.
    fn wake_thread(&self, event: &Condvar) {
        event.notify_one();
        if let Some(wake) = &self.wake {
            wake();
        }
    }

    /// Waits until there are blobs to write, and gives them to `writer`. Returns `None` when the log has failed, or is
    /// closed and has no such blobs.
    pub(crate) fn wait_for_blob_job(&self, writer: WriterId) -> Option<BlobJob> {
        let mut state = self.lock();
        while !state.held.has_job() && state.refusal().is_none() {
            state = self.has_blob_job.wait(state).expect(LOCK_NOT_POISONED);
        }
        if state.failure.is_some() {
            return None;
        }

        let job = state.held.take_job(self.batch_bytes_max)?;
        state.is_writing[writer.index()] = true;
        Some(job)
    }

    /// Takes one job of each group that has blobs to write, without waiting.
    pub(crate) fn take_blob_jobs(&self) -> Vec<BlobJob> {
        let mut state = self.lock();
        std::iter::from_fn(|| state.held.take_job(self.batch_bytes_max)).collect()
    }

    /// Lets the writer take the writes of `group` whose blobs `writer` has made durable at `locations`. The group may
    /// have another job then, so the caller must ask for one.
    pub(crate) fn finish_blob_job(&self, writer: WriterId, group: GroupId, locations: Vec<BlobLocation>) {
        let mut state = self.lock();
        state.is_writing[writer.index()] = false;
        for write in state.held.finish_job(group, locations) {
            state.push_for_writer(write);
        }
        drop(state);
        self.filled.notify_one();
    }

    /// Waits until there is something to write, and takes one batch. Returns `None` when the log has failed, or the
    /// queue is closed and empty.
    pub(crate) fn wait_for_batch(&self) -> Option<Vec<Write>> {
        let mut state = self.lock();
        while !self.is_due(&state) && !state.has_ended() {
            state = self.filled.wait(state).expect(LOCK_NOT_POISONED);
        }
        self.batch(state)
    }

    /// Takes one batch without waiting; `None` if there is nothing to write yet.
    pub(crate) fn take_batch_if_due(&self) -> Option<Vec<Write>> {
        let state = self.lock();
        if self.is_due(&state) { self.batch(state) } else { None }
    }

    /// Returns the changes of the next batch if it is full, so that no later write can join it.
    pub(crate) fn peek_full_batch(&self) -> Option<Vec<(GroupId, Change)>> {
        let state = self.lock();
        let count = self.batch_len(&state);
        if count == state.writes.len() {
            return None;
        }
        Some(state.writes.range(..count).map(|write| (write.group.id, write.change.clone())).collect())
    }

    fn batch(&self, mut state: MutexGuard<'_, State>) -> Option<Vec<Write>> {
        if state.failure.is_some() {
            return None;
        }

        let count = self.batch_len(&state);
        let batch: Vec<Write> = state.writes.drain(..count).collect();

        state.urgent -= batch.iter().filter(|write| !write.is_lazy()).count();
        state.reserved -= batch.len();
        state.reserved_bytes -= batch.iter().map(|write| write.bytes).sum::<u64>();
        state.is_writing[WriterId::SEGMENTS.index()] = !batch.is_empty();
        self.announce_room(state);
        (!batch.is_empty()).then_some(batch)
    }

    /// Returns how many writes the next batch has. Their blobs are durable and don't count, or a few large entries
    /// would make the writes behind them wait for another sync.
    fn batch_len(&self, state: &State) -> usize {
        let mut bytes = 0;
        for (count, write) in state.writes.iter().enumerate() {
            bytes += write.segment_bytes();
            if count > 0 && bytes > self.batch_bytes_max {
                return count;
            }
        }
        state.writes.len()
    }

    fn announce_room(&self, mut state: MutexGuard<'_, State>) {
        let waiting = std::mem::take(&mut state.waiting);
        drop(state);
        self.drained.notify_all();
        waiting.into_iter().for_each(Waker::wake);
    }

    /// Lets a writer wait for `time`. Returns false at once if the log is closed, has failed or has no threads.
    pub(crate) fn sleep_unless_closed(&self, time: Duration) -> bool {
        if self.is_driven() {
            return false;
        }
        let is_open = |state: &mut State| state.refusal().is_none();
        let (mut state, _) = self.drained.wait_timeout_while(self.lock(), time, is_open).expect(LOCK_NOT_POISONED);
        is_open(&mut state)
    }

    /// Refuses further writes. Those in the queue are still written.
    pub(crate) fn close(&self) {
        self.lock().closed = true;
        self.wake_all_threads();
    }

    /// Stops the queue for good. If it has failed before, the first error is kept. The writes in it wait for the
    /// writer's call of [`Queue::fail`], since their callbacks must follow those of its current batch.
    pub(crate) fn stop(&self, error: WriteError) {
        self.lock().failure.get_or_insert(error);
        self.wake_all_threads();
    }

    /// [Stops](Queue::stop) the queue and returns the writes in it.
    pub(crate) fn fail(&self, error: WriteError) -> Vec<Write> {
        self.stop(error);

        let mut state = self.lock();
        state.urgent = 0;
        let mut writes: Vec<Write> = state.writes.drain(..).collect();
        writes.extend(state.held.take_all());
        self.announce_room(state);
        writes
    }

    fn wake_all_threads(&self) {
        self.filled.notify_all();
        self.drained.notify_all();
        self.has_blob_job.notify_all();
    }

    /// Returns whether the log has a driver in place of threads.
    pub(crate) const fn is_driven(&self) -> bool {
        self.wake.is_some()
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.lock().refusal().is_some()
    }

    pub(crate) fn failure(&self) -> Option<WriteError> {
        self.lock().failure.clone()
    }

    /// Registers the current thread as the writer.
    pub(crate) fn register_writer_thread(&self) {
        // There is only one writer, so this is set only once.
        let _ = self.writer.set(std::thread::current().id());
    }

    /// Returns whether a batch should be written now. Lazy writes alone are not worth a sync until they fill half of
    /// the queue.
    fn is_due(&self, state: &State) -> bool {
        state.urgent > 0 || state.writes.len() >= self.writes_max.div_ceil(2)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect(LOCK_NOT_POISONED)
    }
}

const LOCK_NOT_POISONED: &str = "no code panics while it holds the queue";
