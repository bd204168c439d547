//! Keeps long work of the interpreter off the runtime's threads.
//!
//! Most events take microseconds, less than a change of threads, so they are handled in place. An execution that has
//! used up its budget continues on a blocking thread, in slices, taking turns with the other slow executions.

use std::num::NonZero;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;

use crate::execution::{Budget, Work};

/// How much an execution may work on a thread of the runtime without waiting.
const INLINE: Budget = Budget { time: Duration::from_millis(5), steps: 2_000 };

/// How much an execution may work on a blocking thread before the next one has its turn.
const SLICE: Budget = Budget { time: Duration::from_millis(20), steps: 2_000 };

/// Limits the threads on which a node runs slow executions to half of its processors. Clones share the limit.
#[derive(Clone, Debug)]
pub(crate) struct SlowThreads(Arc<Semaphore>);

impl Default for SlowThreads {
    fn default() -> Self {
        let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
        Self(Arc::new(Semaphore::new((processors / 2).max(1))))
    }
}

/// Decides where the work of one execution runs.
#[derive(Debug)]
pub(crate) struct Pacer {
    threads: SlowThreads,
    left: Budget,
}

impl Pacer {
    pub(crate) const fn new(threads: SlowThreads) -> Self {
        Self { threads, left: INLINE }
    }

    /// Returns whether the execution has used up its budget.
    pub(crate) const fn is_slow(&self) -> bool {
        self.left.is_spent()
    }

    /// Renews the budget after the execution has waited. A slow one must first show that it is fast again.
    pub(crate) const fn renew(&mut self) {
        if !self.is_slow() {
            self.left = INLINE;
        }
    }

    /// Does a part of `work`, or all of it.
    ///
    /// # Errors
    /// If the interpreter panicked on a blocking thread, or the node is stopping.
    pub(crate) async fn advance(&mut self, mut work: Work) -> Result<Work, String> {
        if !self.is_slow() {
            self.left = work.run(self.left);
            return Ok(work);
        }
        // A simulation runs blocking work in place.
        tokio::task::yield_now().await;
        let permit = Arc::clone(&self.threads.0).acquire_owned().await.map_err(|error| error.to_string())?;
        let slice = tiebeam_world::blocking(move || {
            let _permit = permit;
            let left = work.run(SLICE);
            (work, left)
        });
        let (work, left) = slice.await.map_err(|error| error.to_string())?;
        if work.is_done() && SLICE.time.saturating_sub(left.time) < INLINE.time {
            self.left = INLINE;
        }
        Ok(work)
    }
}
