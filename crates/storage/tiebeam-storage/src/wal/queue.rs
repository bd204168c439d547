use std::collections::VecDeque;
use std::fmt;
use std::sync::{Condvar, Mutex, MutexGuard, OnceLock};
use std::task::{Context, Poll, Waker};
use std::thread::ThreadId;
use std::time::Duration;

use super::write::Write;
use super::{Config, QUEUE_BATCHES_MAX, WriteError};

/// Called when there is something to write, if there is no writer thread to wake.
pub(crate) type WakeWriter = Box<dyn Fn() + Send + Sync>;

/// The bounded queue between all groups and the writer.
///
/// A caller reserves room before it locks its group, and pushes while it holds that lock. The queue thus has the same
/// order as memory, and no caller waits for the writer while it holds a lock that the writer needs.
pub(crate) struct Queue {
    state: Mutex<State>,
    filled: Condvar,
    drained: Condvar,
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
    writes: VecDeque<Write>,
    /// The number of writes that are queued or have room reserved, followed by their size.
    reserved: usize,
    reserved_bytes: u64,
    /// The number of queued writes that are not lazy.
    urgent: usize,
    /// Whether the writer has taken a batch and isn't done with it.
    is_writing: bool,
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
}

impl Queue {
    pub(crate) fn new(config: &Config, wake: Option<WakeWriter>) -> Self {
        Self {
            state: Mutex::new(State::default()),
            filled: Condvar::new(),
            drained: Condvar::new(),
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

    /// Is pending while the queue is full, until the writer takes its next batch or fails.
    pub(crate) fn poll_room(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.lock();
        let has_room = state.reserved < self.writes_max && state.reserved_bytes < self.bytes_max;
        if has_room || !self.is_due(&state) {
            return Poll::Ready(());
        }
        state.waiting.push(cx.waker().clone());
        Poll::Pending
    }

    /// Returns whether the writer has a batch, or should take one.
    pub(crate) fn has_work(&self) -> bool {
        let state = self.lock();
        state.failure.is_none() && (state.is_writing || self.is_due(&state))
    }

    pub(crate) fn finish_batch(&self) {
        self.lock().is_writing = false;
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
        state.urgent += usize::from(!write.is_lazy());
        state.writes.push_back(write);
        let is_due = self.is_due(&state);
        drop(state);
        if is_due {
            self.filled.notify_one();
            if let Some(wake) = &self.wake {
                wake();
            }
        }
        Ok(())
    }

    /// Waits until there is something to write, and takes one batch. Returns `None` when the queue is closed and empty.
    pub(crate) fn wait_for_batch(&self) -> Option<Vec<Write>> {
        let mut state = self.lock();
        while !self.is_due(&state) && !state.closed {
            state = self.filled.wait(state).expect(LOCK_NOT_POISONED);
        }
        self.batch(state)
    }

    /// Takes one batch without waiting; `None` if there is nothing to write yet.
    pub(crate) fn take_batch_if_due(&self) -> Option<Vec<Write>> {
        let state = self.lock();
        if self.is_due(&state) { self.batch(state) } else { None }
    }

    fn batch(&self, mut state: MutexGuard<'_, State>) -> Option<Vec<Write>> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while let Some(write) = state.writes.front() {
            if !batch.is_empty() && bytes + write.bytes > self.batch_bytes_max {
                break;
            }
            bytes += write.bytes;
            state.urgent -= usize::from(!write.is_lazy());
            batch.extend(state.writes.pop_front());
        }
        state.reserved -= batch.len();
        state.reserved_bytes -= bytes;
        state.is_writing = !batch.is_empty();
        self.announce_room(state);
        (!batch.is_empty()).then_some(batch)
    }

    fn announce_room(&self, mut state: MutexGuard<'_, State>) {
        let waiting = std::mem::take(&mut state.waiting);
        drop(state);
        self.drained.notify_all();
        waiting.into_iter().for_each(Waker::wake);
    }

    /// Lets the writer wait for `time`. Returns false at once if the log is closed or has no writer thread.
    pub(crate) fn sleep_unless_closed(&self, time: Duration) -> bool {
        if self.wake.is_some() {
            return false;
        }
        let (state, _) =
            self.drained.wait_timeout_while(self.lock(), time, |state| !state.closed).expect(LOCK_NOT_POISONED);
        !state.closed
    }

    /// Refuses further writes. Those in the queue are still written.
    pub(crate) fn close(&self) {
        self.lock().closed = true;
        self.filled.notify_all();
        self.drained.notify_all();
    }

    /// Stops the queue for good and returns the writes in it. If it has failed before, the first error is kept.
    pub(crate) fn fail(&self, error: WriteError) -> Vec<Write> {
        let mut state = self.lock();
        state.failure.get_or_insert(error);
        state.urgent = 0;
        let writes = state.writes.drain(..).collect();
        self.announce_room(state);
        writes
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
