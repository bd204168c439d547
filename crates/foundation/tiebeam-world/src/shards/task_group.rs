//! Tasks that work together, and so run on the same shard.

use std::cell::RefCell;
use std::fmt;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex, TryLockError};
use std::task::{Context, Poll};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tiebeam_wire::Instant;

use super::balance::Placement;
use super::{Shards, join, may_block};
use crate::{Task, lock, log_panic, now};

/// The name of the threads that run task groups.
const KIND: &str = "shard";

thread_local! {
    /// The group whose work this thread does, and since when it has not been charged for that.
    static RUNNING: RefCell<Option<(TaskGroup, Instant)>> = const { RefCell::new(None) };
}

/// Tasks that wake each other often, such as those of a Raft group. They run on one shard, and move to another one
/// together if the load calls for it. Cheap to clone; dropping it stops nothing.
///
/// While a group moves or [blocks](may_block), two threads may run its tasks. So it doesn't replace a lock.
#[derive(Clone)]
pub struct TaskGroup(Arc<Inner>);

struct Inner {
    shards: Arc<Shards>,
    placement: Arc<Placement>,
}

impl TaskGroup {
    /// Makes a group that begins on the first shard.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    #[must_use]
    pub fn movable() -> Self {
        Self::new(Placement::default())
    }

    /// Makes a group that stays on the first shard, as one with a socket must.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    #[must_use]
    pub fn pinned() -> Self {
        Self::new(Placement::pinned())
    }

    fn new(placement: Placement) -> Self {
        Self(Arc::new(Inner { shards: Shards::of_kind(KIND), placement: Arc::new(placement) }))
    }

    /// Makes a movable group for the same runtime as this one, from any thread.
    #[must_use]
    pub fn sibling(&self) -> Self {
        Self(Arc::new(Inner { shards: Arc::clone(&self.0.shards), placement: Arc::default() }))
    }

    /// Returns the number of the shard on which the group runs now.
    #[must_use]
    pub fn shard(&self) -> usize {
        self.0.placement.shard()
    }

    /// Returns the number of shards between which groups can move, which is at least one.
    #[must_use]
    pub fn shard_count(&self) -> usize {
        self.0.shards.count()
    }

    /// Moves the group as a load would, if there are so many shards. For tests.
    pub fn move_to(&self, shard: usize) {
        self.0.placement.move_to(shard.min(self.0.shards.count() - 1));
    }

    /// As [`spawn`](crate::spawn), for a task of this group.
    pub fn spawn<T: Send + 'static>(&self, name: &'static str, task: BoxFuture<'static, T>) -> Task<T> {
        let shard = self.shard();
        let task = self.clone().follow(shard, log_panic(name, task).boxed());
        Task { handle: self.0.shards.shards[shard].spawn(task) }
    }

    /// Runs `work` as a task of this group, unless the caller is one. Dropping the future cancels it.
    pub async fn run<T: Send + 'static>(&self, name: &'static str, work: BoxFuture<'static, T>) -> T {
        let is_member = current().is_some_and(|group| Arc::ptr_eq(&group.0, &self.0));
        if is_member { work.await } else { join(self.spawn(name, work)).await }
    }

    /// Runs `work` on the caller's thread, as a part of this group: see [`TaskGroup::account`].
    pub async fn scope<F: Future>(&self, work: F) -> F::Output {
        let mut work = pin!(work);
        poll_fn(|cx| self.account(|| work.as_mut().poll(cx))).await
    }

    /// Calls `work` on this thread. Its time counts as load of this group, and [`spawn_in_group`] adds to this group.
    pub fn account<T>(&self, work: impl FnOnce() -> T) -> T {
        let _outer = Resume(switch_to(Some(self.clone())));
        work()
    }

    /// Calls `open`, whose sockets and timers are then watched by the group's current shard.
    pub fn register<T>(&self, open: impl FnOnce() -> T) -> T {
        let _runtime = self.0.shards.shards[self.shard()].enter();
        open()
    }

    /// Runs `task` on `first`, which is the caller's shard, and afterwards wherever the group goes.
    async fn follow<T: Send + 'static>(self, first: usize, mut task: BoxFuture<'static, T>) -> T {
        match self.stay(first, |cx| task.as_mut().poll(cx)).await {
            Some(output) => output,
            // Boxed, because most tasks never move.
            None => Box::pin(self.lend(task)).await,
        }
    }

    /// Lets one shard after the other run `task`. A task of tokio can't change its runtime, so the caller remains as
    /// the one that can be awaited and aborted.
    async fn lend<T: Send + 'static>(self, task: BoxFuture<'static, T>) -> T {
        let lent = Lent(Arc::new(Mutex::new(Some(task))));
        loop {
            let shard = self.shard();
            let group = self.clone();
            let task = Arc::clone(&lent.0);
            let poll =
                move |cx: &mut Context<'_>| lock(&task).as_mut().map_or(Poll::Pending, |task| task.poll_unpin(cx));

            let handle = self.0.shards.shards[shard].spawn(async move { group.stay(shard, poll).await });
            if let Some(output) = join(Task { handle }).await {
                return output;
            }
        }
    }

    /// Polls until there is an output, or until the group has left `shard`.
    async fn stay<T>(&self, shard: usize, mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>) -> Option<T> {
        let loads = &self.0.shards.loads;
        let poll_here = |cx: &mut Context<'_>| {
            if self.shard() != shard {
                return Poll::Ready(None);
            }
            let _polling = loads.begin_poll(shard, now());
            self.account(|| poll(cx)).map(Some)
        };
        poll_fn(poll_here).await
    }
}

impl fmt::Debug for TaskGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TaskGroup").field("shard", &self.shard()).finish()
    }
}

/// Spawns a task of the caller's [`TaskGroup`]. Outside of one, this is [`spawn`](crate::spawn).
pub fn spawn_in_group<T: Send + 'static>(name: &'static str, task: BoxFuture<'static, T>) -> Task<T> {
    match current() {
        Some(group) => group.spawn(name, task),
        None => crate::spawn(name, task),
    }
}

fn current() -> Option<TaskGroup> {
    RUNNING.with_borrow(|running| running.as_ref().map(|(group, _)| group.clone()))
}

/// Charges the group that has run on this thread so far, and returns it.
fn switch_to(next: Option<TaskGroup>) -> Option<TaskGroup> {
    let now = now();
    let (group, since) = RUNNING.replace(next.map(|next| (next, now)))?;
    group.0.shards.loads.charge(&group.0.placement, since, now);
    Some(group)
}

/// Gives the thread back to the group that had it, also after a panic.
struct Resume(Option<TaskGroup>);

impl Drop for Resume {
    fn drop(&mut self) {
        switch_to(self.0.take());
    }
}

/// A task that another shard runs. It is dropped with this, as callers of [`TaskGuard::stop`](crate::TaskGuard::stop)
/// expect.
struct Lent<T>(Arc<Mutex<Option<BoxFuture<'static, T>>>>);

impl<T> Drop for Lent<T> {
    fn drop(&mut self) {
        let task = match self.0.try_lock() {
            Ok(mut task) => task.take(),
            Err(TryLockError::Poisoned(panicked)) => panicked.into_inner().take(),
            Err(TryLockError::WouldBlock) => may_block(|| lock(&self.0).take()),
        };
        drop(task);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::Duration;

    use tokio::sync::{mpsc, oneshot};

    use super::super::tests::{runtime, thread_name};
    use super::*;
    use crate::TaskError;

    /// Spawns a task that answers each request with the name of its thread, and ends with the requests.
    fn reporter(group: &TaskGroup) -> (mpsc::UnboundedSender<oneshot::Sender<String>>, Task<u32>) {
        let (requests, mut received) = mpsc::unbounded_channel::<oneshot::Sender<String>>();
        let report = async move {
            let mut count = 0;
            while let Some(answer) = received.recv().await {
                count += 1;
                assert!(answer.send(thread_name()).is_ok(), "nobody asks");
            }
            count
        };
        (requests, group.spawn("test", report.boxed()))
    }

    async fn ask(reporter: &mpsc::UnboundedSender<oneshot::Sender<String>>) -> String {
        let (answer, answered) = oneshot::channel();
        reporter.send(answer).unwrap();
        answered.await.unwrap()
    }

    #[test]
    fn tasks_follow_their_group_and_keep_their_state() {
        runtime(3).block_on(async {
            let group = TaskGroup::movable();
            let (requests, task) = reporter(&group);

            for shard in [0, 2, 1, 0] {
                // An idle group returns to the first shard by itself.
                while ask(&requests).await != format!("shard-{shard}") {
                    group.move_to(shard);
                }
            }

            let child = async { spawn_in_group("test", async { thread_name() }.boxed()).await.unwrap() };
            assert!(group.run("test", child.boxed()).await.starts_with("shard-"));

            drop(requests);
            assert!(task.await.unwrap() >= 7);
        });
    }

    #[test]
    fn moved_task_is_dropped_by_a_stop_and_reports_its_panic() {
        runtime(2).block_on(async {
            let group = TaskGroup::movable();
            let (stopped_requests, stopped) = reporter(&group);
            let (failing_requests, failing) = reporter(&group);
            for requests in [&stopped_requests, &failing_requests] {
                while ask(requests).await != "shard-1" {
                    group.move_to(1);
                }
            }

            stopped.into_guard().stop().await;
            assert!(stopped_requests.is_closed());

            let (unheard, _) = oneshot::channel();
            failing_requests.send(unheard).unwrap();
            assert!(matches!(failing.await, Err(TaskError::Panicked(message)) if message == "nobody asks"));
        });
    }

    #[test]
    fn two_groups_that_compute_end_up_on_two_threads() {
        runtime(2).block_on(async {
            let groups = [TaskGroup::movable(), TaskGroup::movable()];
            let compute = || async {
                loop {
                    let until = now() + Duration::from_millis(1);
                    while now() < until {}
                    tokio::task::yield_now().await;
                }
            };
            let _tasks = groups.each_ref().map(|group| group.spawn::<()>("test", compute().boxed()).into_guard());

            let apart = async {
                while groups[0].shard() == groups[1].shard() {
                    crate::sleep(Duration::from_millis(10)).await;
                }
            };
            crate::timeout(Duration::from_secs(60), apart).await.unwrap();
        });
    }

    #[test]
    fn group_runs_its_timers_while_all_workers_compute() {
        runtime(1).block_on(async {
            let has_slept = Arc::new(AtomicBool::new(false));
            let group = TaskGroup::movable();

            let compute = async move {
                let flag = Arc::clone(&has_slept);
                let sleep = crate::sleep(Duration::from_millis(20)).map(move |()| flag.store(true, Ordering::Release));
                drop(group.spawn("test", sleep.boxed()));

                let until = now() + Duration::from_secs(60);
                while now() < until && !has_slept.load(Ordering::Acquire) {}
                has_slept.load(Ordering::Acquire)
            };
            assert!(crate::spawn("test", compute).await.unwrap());
        });
    }
}
