use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use tiebeam_world::lock;
use tokio::sync::Notify;

use crate::spill::{Spill, Spilling};
use crate::{BoxError, Output, Producer, Stage};

/// Selects what happens to an event when the buffer of an [`Input`] is full.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Overflow {
    /// The sender waits for room.
    #[default]
    Block,
    /// The oldest event in the buffer is dropped. For states, when only the latest matters.
    DropOldest,
    /// The new event is dropped. For samples, when it doesn't matter which of them arrive.
    DropNewest,
}

/// Sends events into a pipeline from outside. The stage ends when all clones are dropped and all events are handled.
pub struct Input<T> {
    shared: Arc<Shared<T>>,
}

/// The pipeline has ended. Returns the event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("pipeline has ended")]
pub struct InputClosed<T>(pub T);

impl<T> InputClosed<T> {
    /// Returns false: an input never opens again.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        false
    }
}

struct Shared<T> {
    buffer: Mutex<Buffer<T>>,
    limit: usize,
    overflow: Overflow,
    dropped: AtomicU64,
    has_events: Notify,
    has_room: Notify,
    /// Where events go that have no room in the buffer. They come after those in the buffer.
    spilling: Option<Spilling<T>>,
}

struct Buffer<T> {
    events: VecDeque<T>,
    senders: usize,
    is_closed: bool,
    /// Some spilled events aren't read back yet. Until they are, new events are spilled too, to keep the order.
    is_spilled: bool,
}

/// Emits the events that are sent through an [`Input`].
struct Receive<T>(Arc<Shared<T>>);

/// Refuses further events once the pipeline is gone.
struct CloseOnDrop<T>(Arc<Shared<T>>);

/// Creates a stage whose events come from the program, through a buffer for up to `limit` events.
///
/// # Panics
/// If `limit` is 0.
pub fn input<T: Send + Sync + 'static>(
    name: impl Into<String>,
    limit: usize,
    overflow: Overflow,
) -> (Input<T>, Stage<std::convert::Infallible, T>) {
    create(name.into(), limit, overflow, None)
}

/// Creates a stage as [`input`] does. When the buffer is full, events go to `spill`, and return from there in their
/// order.
///
/// So memory stays bounded, and senders don't wait for a slow pipeline. If `spill` fails, they wait as with
/// [`Overflow::Block`].
///
/// # Panics
/// If `limit` is 0.
pub fn input_with_spill<T: Send + Sync + 'static>(
    name: impl Into<String>,
    limit: usize,
    spill: impl Spill<T>,
) -> (Input<T>, Stage<std::convert::Infallible, T>) {
    create(name.into(), limit, Overflow::Block, Some(Spilling::new(spill)))
}

fn create<T: Send + Sync + 'static>(
    name: String,
    limit: usize,
    overflow: Overflow,
    spilling: Option<Spilling<T>>,
) -> (Input<T>, Stage<std::convert::Infallible, T>) {
    assert!(limit > 0, "the buffer limit must be at least 1");
    let shared = Arc::new(Shared {
        buffer: Mutex::new(Buffer { events: VecDeque::new(), senders: 1, is_closed: false, is_spilled: false }),
        limit,
        overflow,
        spilling,
        dropped: AtomicU64::new(0),
        has_events: Notify::new(),
        has_room: Notify::new(),
    });
    let receiver = CloseOnDrop(Arc::clone(&shared));
    (Input { shared }, Stage::producer(name, move || Receive(Arc::clone(&receiver.0))))
}

impl<T: Send + Sync + 'static> Input<T> {
    /// Sends an event. If the buffer is full, [`Overflow`] determines what happens. Cancel safe.
    ///
    /// # Errors
    /// [`InputClosed`] if the pipeline takes no more events.
    pub async fn send(&self, event: T) -> Result<(), InputClosed<T>> {
        // Such a buffer never makes its senders wait. The yield comes before the push, to stay cancel safe.
        if self.shared.is_dropping() {
            tiebeam_world::consume_budget().await;
        }

        let mut event = event;
        loop {
            let room = std::pin::pin!(self.shared.has_room.notified());
            match self.shared.try_push(event) {
                Ok(()) => return Ok(()),
                Err(Refused::Closed(event)) => {
                    tiebeam_world::consume_budget().await;
                    return Err(InputClosed(event));
                }
                Err(Refused::Full(refused)) => event = refused,
            }

            match &self.shared.spilling {
                Some(spilling) if self.shared.spill(spilling, &event).await => return Ok(()),
                _ => room.await,
            }
        }
    }

    /// Returns how many events were dropped because the buffer was full.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.shared.dropped.load(Ordering::Relaxed)
    }
}

enum Refused<T> {
    Full(T),
    Closed(T),
}

impl<T: Send + Sync + 'static> Shared<T> {
    /// Writes an event to the spill. Returns `false` if it has to wait for room in the buffer.
    async fn spill(&self, spilling: &Spilling<T>, event: &T) -> bool {
        let writer = spilling.writer().await;
        {
            let mut buffer = lock(&self.buffer);
            if buffer.is_closed {
                return false;
            }
            if !buffer.is_spilled {
                tracing::debug!(limit = self.limit, "buffer of an input is full, spilling further events");
            }
            buffer.is_spilled = true;
        }
        let is_written = writer.write(event).await;
        drop(writer);
        // Wakes the receiver in both cases: it reads the event, or lets senders use the buffer again.
        self.has_events.notify_one();
        is_written
    }

    /// Returns spilled events, in their order. If there are none left, the buffer is used again.
    async fn unspill(&self, spilling: &Spilling<T>, max: usize) -> Result<Vec<T>, BoxError> {
        let events = spilling.read(max).await?;
        if !events.is_empty() {
            return Ok(events);
        }
        // While this is held, nothing is written that would be missed.
        let writer = spilling.writer().await;
        let events = spilling.read(max).await?;
        if events.is_empty() {
            tracing::debug!("all spilled events of an input are read, using its buffer again");
            lock(&self.buffer).is_spilled = false;
            drop(writer);
            self.has_room.notify_waiters();
        }
        Ok(events)
    }
}

impl<T> Shared<T> {
    /// Refuses further events, and returns those in the buffer.
    fn close(&self) -> VecDeque<T> {
        let mut buffer = lock(&self.buffer);
        buffer.is_closed = true;
        let events = std::mem::take(&mut buffer.events);
        drop(buffer);
        self.has_room.notify_waiters();
        events
    }

    /// Returns whether the next event makes the buffer drop one.
    fn is_dropping(&self) -> bool {
        !matches!(self.overflow, Overflow::Block) && lock(&self.buffer).events.len() >= self.limit
    }

    /// Buffers `event` without waiting. An event that the overflow policy drops counts as accepted. While events are
    /// spilled the buffer counts as full, so that none overtakes them.
    fn try_push(&self, event: T) -> Result<(), Refused<T>> {
        let mut buffer = lock(&self.buffer);
        if buffer.is_closed {
            return Err(Refused::Closed(event));
        }
        if buffer.is_spilled {
            return Err(Refused::Full(event));
        }

        if buffer.events.len() >= self.limit {
            match self.overflow {
                Overflow::Block => return Err(Refused::Full(event)),
                Overflow::DropOldest => {
                    buffer.events.pop_front();
                }
                Overflow::DropNewest => {
                    self.dropped.fetch_add(1, Ordering::Relaxed);
                    return Ok(());
                }
            }
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }

        buffer.events.push_back(event);
        drop(buffer);
        self.has_events.notify_one();
        Ok(())
    }
}

impl<T: Send + Sync + 'static> Producer for Receive<T> {
    type Event = T;

    async fn produce(&mut self, demand: usize, output: &mut Output<T>) -> Result<(), BoxError> {
        loop {
            let is_spilled = {
                let mut buffer = lock(&self.0.buffer);
                let count = buffer.events.len().min(demand);
                output.extend(buffer.events.drain(..count));
                if count > 0 || (!buffer.is_spilled && (buffer.senders == 0 || buffer.is_closed)) {
                    drop(buffer);
                    self.0.has_room.notify_waiters();
                    return Ok(());
                }
                buffer.is_spilled
            };

            match &self.0.spilling {
                Some(spilling) if is_spilled => {
                    output.extend(self.0.unspill(spilling, demand).await?);
                    if !output.is_empty() {
                        return Ok(());
                    }
                }
                _ => self.0.has_events.notified().await,
            }
        }
    }

    async fn drain(&mut self, output: &mut Output<T>) -> Result<(), BoxError> {
        output.extend(self.0.close());
        if self.0.spilling.is_some() {
            // The spilled events may not fit into memory at once.
            output.keep_producing();
        }
        Ok(())
    }
}

impl<T> Drop for CloseOnDrop<T> {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl<T> Clone for Input<T> {
    fn clone(&self) -> Self {
        lock(&self.shared.buffer).senders += 1;
        Self { shared: Arc::clone(&self.shared) }
    }
}

impl<T> Drop for Input<T> {
    fn drop(&mut self) {
        lock(&self.shared.buffer).senders -= 1;
        self.shared.has_events.notify_one();
    }
}

impl<T> fmt::Debug for Input<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let waiting = lock(&self.shared.buffer).events.len();
        f.debug_struct("Input").field("waiting", &waiting).field("limit", &self.shared.limit).finish_non_exhaustive()
    }
}
