//! Keeps long work of the interpreter off the runtime's threads.
//!
//! Most events take microseconds, less than a change of threads, so they are handled in place. An execution that has
//! used up its budget continues on a blocking thread, in slices, taking turns with the other slow executions.
//! Definitions take turns first, so that many executions of one don't hold back those of another.

use std::collections::BTreeMap;
use std::num::NonZero;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tiebeam_world::{TaskError, lock};
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};

use crate::execution::{Budget, Work};

/// How much an execution may work on a thread of the runtime without waiting.
const INLINE: Budget = Budget { time: Duration::from_millis(5), steps: 2_000 };

/// How much an execution may work on a blocking thread before the next one has its turn.
const SLICE: Budget = Budget { time: Duration::from_millis(20), steps: 2_000 };

/// Limits the threads on which a node runs slow executions to half of its processors. Clones share the limit.
#[derive(Clone, Debug)]
pub(crate) struct SlowThreads {
    count: usize,
    threads: Arc<Semaphore>,
    /// For each definition with slow executions, limits those that have a thread or are in line for one.
    definitions: Arc<Mutex<BTreeMap<Arc<str>, Weak<Semaphore>>>>,
}

impl Default for SlowThreads {
    fn default() -> Self {
        let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
        Self::new((processors / 2).max(1))
    }
}

impl SlowThreads {
    fn new(count: usize) -> Self {
        Self { count, threads: Arc::new(Semaphore::new(count)), definitions: Arc::default() }
    }

    /// Waits for a thread, which is taken until the permits are dropped.
    async fn acquire(&self, definition: &Arc<str>) -> Result<[OwnedSemaphorePermit; 2], AcquireError> {
        let turn = self.turns_of(definition).acquire_owned().await?;
        Ok([Arc::clone(&self.threads).acquire_owned().await?, turn])
    }

    fn turns_of(&self, definition: &Arc<str>) -> Arc<Semaphore> {
        let mut definitions = lock(&self.definitions);
        definitions.get(definition).and_then(Weak::upgrade).unwrap_or_else(|| {
            let turns = Arc::new(Semaphore::new(self.count));
            definitions.retain(|_, turns| turns.strong_count() > 0);
            definitions.insert(Arc::clone(definition), Arc::downgrade(&turns));
            turns
        })
    }
}

/// Why work on a blocking thread has no result. The execution is lost with it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WorkLost {
    #[error(transparent)]
    NoThread(#[from] AcquireError),
    #[error(transparent)]
    Task(#[from] TaskError),
}

/// Decides where the work of one execution runs.
#[derive(Debug)]
pub(crate) struct Pacer {
    threads: SlowThreads,
    definition: Arc<str>,
    left: Budget,
}

impl Pacer {
    pub(crate) const fn new(threads: SlowThreads, definition: Arc<str>) -> Self {
        Self { threads, definition, left: INLINE }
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
    pub(crate) async fn advance(&mut self, mut work: Work) -> Result<Work, WorkLost> {
        if !self.is_slow() {
            self.left = work.run(self.left);
            if self.is_slow() {
                tracing::debug!(
                    workflow = &*self.definition,
                    "execution has used up its budget, moving to a blocking thread"
                );
            }
            return Ok(work);
        }

        // A simulation runs blocking work in place.
        tokio::task::yield_now().await;
        let permits = self.threads.acquire(&self.definition).await?;
        let slice = tiebeam_world::blocking(move || {
            let _permits = permits;
            let left = work.run(SLICE);
            (work, left)
        });
        let (work, left) = slice.await?;

        if work.is_done() && SLICE.time.saturating_sub(left.time) < INLINE.time {
            self.left = INLINE;
        }
        Ok(work)
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn backlog_of_one_definition_doesnt_come_before_another() {
        let threads = SlowThreads::new(1);
        let order = Mutex::new(Vec::new());
        let work = async |definition: &'static str| {
            let _permits = threads.acquire(&definition.into()).await.unwrap();
            lock(&order).push(definition);
            tiebeam_world::sleep(SLICE.time).await;
        };
        join_all(["many"; 20].into_iter().chain(["one"]).map(work)).await;
        assert_eq!(lock(&order)[..3], ["many", "one", "many"]);
    }
}
