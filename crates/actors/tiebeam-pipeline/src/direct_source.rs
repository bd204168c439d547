//! Lets subscribers take items from the iterator of a source directly, without waiting for the source's worker.
//!
//! A turn of a worker costs as much as a dozen items of most iterators. While an iterator is that quick, a subscriber
//! that asks for items takes them itself. Otherwise the iterator's worker sends them, perhaps from another core. A lock
//! ensures that only one of them runs the iterator, so that no demand is met twice. A panic of the iterator always ends
//! its own worker.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use tiebeam_world::lock;

use crate::batch::Batch;
use crate::stats::{Counters, TurnDuration};
use crate::worker::Draining;

/// Appends up to the given number of items of an iterator to a vector.
pub(crate) type TakeItems<T> = Arc<dyn Fn(usize, &mut Vec<T>) + Send + Sync>;

/// The duration is measured for one in this many requests.
const REQUESTS_PER_MEASUREMENT: u32 = 32;

pub(crate) struct DirectSource<T> {
    take_items: TakeItems<T>,
    counters: Arc<Counters>,
    draining: Arc<Draining>,
    is_quick: AtomicBool,
    /// Locks the iterator.
    is_locked: AtomicBool,
    requests: AtomicU32,
    panic: Mutex<Option<Box<dyn Any + Send>>>,
}

/// Locks the iterator until it is dropped.
pub(crate) struct SourceLock<'a>(&'a AtomicBool);

/// The result of [`DirectSource::take`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Taken {
    /// There may be more items.
    MoreItems,
    /// The iterator has ended or panicked, which its worker must handle.
    WorkerNeeded,
}

impl<T> DirectSource<T> {
    pub(crate) fn new(take_items: TakeItems<T>, counters: Arc<Counters>, draining: Arc<Draining>) -> Self {
        Self {
            take_items,
            counters,
            draining,
            is_quick: AtomicBool::new(false),
            is_locked: AtomicBool::new(false),
            requests: AtomicU32::new(0),
            panic: Mutex::new(None),
        }
    }

    /// Records how long the turns of the source's worker take.
    pub(crate) fn set_turn_duration(&self, duration: TurnDuration) {
        self.is_quick.store(duration == TurnDuration::Brief, Ordering::Relaxed);
    }

    /// Returns whether a request may take items instead of the worker.
    pub(crate) fn is_open(&self) -> bool {
        self.is_quick.load(Ordering::Relaxed) && !self.draining.has_begun()
    }

    /// Locks the iterator. Returns `None` if it is locked; the holder checks for more demand after it has unlocked it.
    pub(crate) fn try_lock(&self) -> Option<SourceLock<'_>> {
        // Locking and unlocking both swap the value, so that the holder sees the demand of a caller whose attempt
        // failed.
        (!self.is_locked.swap(true, Ordering::AcqRel)).then(|| SourceLock(&self.is_locked))
    }

    /// Takes items for a request.
    pub(crate) fn take(&self, _: &SourceLock<'_>, demand: usize, batch: &mut Batch<T>) -> Taken {
        let requests = self.requests.load(Ordering::Relaxed);
        self.requests.store(requests.wrapping_add(1), Ordering::Relaxed);
        let begun = requests.is_multiple_of(REQUESTS_PER_MEASUREMENT).then(tiebeam_world::now);

        let result = catch_unwind(AssertUnwindSafe(|| (self.take_items)(demand, &mut batch.events)));
        Counters::add(&self.counters.emitted_directly, batch.events.len());
        if let Some(begun) = begun {
            let took = tiebeam_world::now().since(begun);
            self.counters.add_busy(took, REQUESTS_PER_MEASUREMENT);
            self.set_turn_duration(TurnDuration::of(took, batch.events.len()));
            self.counters.latency.sample(batch);
        }

        match result {
            Ok(()) if !batch.events.is_empty() => Taken::MoreItems,
            Ok(()) => Taken::WorkerNeeded,
            Err(panic) => {
                // The worker has to end first.
                self.is_quick.store(false, Ordering::Relaxed);
                *lock(&self.panic) = Some(panic);
                Taken::WorkerNeeded
            }
        }
    }

    /// Ends the source's worker if the iterator panicked in a request.
    pub(crate) fn resume_panic(&self) {
        let panic = lock(&self.panic).take();
        if let Some(panic) = panic {
            std::panic::resume_unwind(panic);
        }
    }
}

impl Drop for SourceLock<'_> {
    fn drop(&mut self) {
        self.0.swap(false, Ordering::AcqRel);
    }
}
