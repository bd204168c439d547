//! Limits the concurrent commits of a node while tokio's worker threads are saturated.
//!
//! An entry of the log costs as much processor time as several calls. More commits at once don't help a node that is
//! short of that time, but larger batches do, and a batch grows while it waits for a permit.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_workflow::WorkerLoad;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The longest time for which a batch waits for a permit, and for which a part of its commit holds one.
const WAIT_MAX: Duration = Duration::from_millis(25);

/// The permits of a node: one for each worker.
pub(crate) struct CommitLimit {
    permits: Arc<Semaphore>,
    load: WorkerLoad,
    waits: AtomicU64,
}

/// When a commit may begin.
pub(crate) enum Admission {
    Now(Permit),
    Later(BoxFuture<'static, Permit>),
}

/// Lets a commit begin.
pub(crate) struct Permit(Option<OwnedSemaphorePermit>);

impl Permit {
    /// For a commit that doesn't count towards the limit.
    pub(crate) const EXEMPT: Self = Self(None);

    /// Awaits a part of a commit. If that stalls, for example without a majority, the permit is released early.
    pub(crate) async fn hold_during<F: Future>(&mut self, part: F) -> F::Output {
        let mut part = pin!(part);
        if self.0.is_some()
            && let Ok(output) = tiebeam_world::timeout(WAIT_MAX, &mut part).await
        {
            return output;
        }
        self.0 = None;
        part.await
    }
}

impl CommitLimit {
    /// Makes the limit for the workers of the current runtime.
    pub(crate) fn of_runtime() -> Self {
        Self::new(Handle::current().metrics().num_workers(), WorkerLoad::of_runtime())
    }

    fn new(workers: usize, load: WorkerLoad) -> Self {
        Self { permits: Arc::new(Semaphore::new(workers)), load, waits: 0.into() }
    }

    pub(crate) fn admit(&self) -> Admission {
        let permit = Arc::clone(&self.permits).try_acquire_owned().ok();
        if permit.is_some() || !self.load.is_saturated() {
            return Admission::Now(Permit(permit));
        }
        self.waits.fetch_add(1, Ordering::Relaxed);
        let acquired = tiebeam_world::timeout(WAIT_MAX, Arc::clone(&self.permits).acquire_owned());
        Admission::Later(acquired.map(|permit| Permit(permit.ok().and_then(Result::ok))).boxed())
    }

    /// Returns how many batches have waited for a permit.
    pub(crate) fn waits(&self) -> u64 {
        self.waits.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use tiebeam_world::lock;

    use super::*;

    const SAMPLE_TIME: Duration = WorkerLoad::SAMPLE_TIME;

    /// The limit for two workers, and the time for which those have been busy.
    struct Node(CommitLimit, Arc<Mutex<Duration>>);

    impl Node {
        fn new() -> Self {
            let busy_time = Arc::<Mutex<Duration>>::default();
            let read = Arc::clone(&busy_time);
            Self(CommitLimit::new(2, WorkerLoad::new(move || *lock(&read))), busy_time)
        }

        async fn work(&self, percent: u32) {
            tiebeam_world::sleep(SAMPLE_TIME).await;
            *lock(&self.1) += SAMPLE_TIME * percent / 100;
        }

        /// Returns the permits that 16 partitions get at once.
        fn take_all(&self) -> Vec<Permit> {
            (0..16)
                .filter_map(|_| if let Admission::Now(permit) = self.0.admit() { Some(permit) } else { None })
                .collect()
        }

        fn wait(&self) -> BoxFuture<'static, Permit> {
            let Admission::Later(permit) = self.0.admit() else { panic!("a permit is free") };
            permit
        }
    }

    /// Fails if commits wait on a node that has time for all of them, also after it had none.
    #[tokio::test(start_paused = true)]
    async fn commits_are_limited_only_while_the_workers_are_saturated() {
        let node = Node::new();
        for (percent, commits) in [(0, 16), (60, 16), (90, 2), (100, 2), (60, 16)] {
            node.work(percent).await;
            assert_eq!(node.take_all().len(), commits, "at {percent} %");
        }
    }

    /// Fails if a partition that has just committed can overtake one that waits.
    #[tokio::test(start_paused = true)]
    async fn permit_passes_to_the_partition_that_waits() {
        let node = Node::new();
        node.work(100).await;
        let mut taken = node.take_all();
        let mut waiting = node.wait();
        assert!(futures::poll!(&mut waiting).is_pending());
        taken.pop().unwrap().hold_during(std::future::ready(())).await;
        assert!(node.take_all().is_empty());
        assert!(futures::poll!(&mut waiting).is_ready());
    }

    /// Fails if partitions without a majority stop the others, or keep delaying them.
    #[tokio::test(start_paused = true)]
    async fn stalled_commits_delay_the_others_only_once() {
        let node = Node::new();
        node.work(100).await;
        let mut taken = node.take_all();
        assert!(tiebeam_world::timeout(2 * WAIT_MAX, node.wait()).await.is_ok());
        let mut permit = taken.pop().unwrap();
        let mut stalled = pin!(permit.hold_during(std::future::pending::<()>()));
        assert!(tiebeam_world::timeout(2 * WAIT_MAX, &mut stalled).await.is_err());
        assert_eq!(node.take_all().len(), 1);
    }
}
