//! Threads beside the workers of a runtime, for work that should stay on one thread (ADR 0059).
//!
//! tokio's workers steal each other's tasks, and wake a neighbour at each step. They also run the users' handlers,
//! which may compute for long. A *shard* is a runtime with a single worker, which runs only what was put on it:
//!
//! | On a shard | Runs on |
//! |---|---|
//! | [`spawn`](crate::spawn), [`blocking`](crate::blocking), [`on_workers`] | the main runtime |
//! | [`TaskGroup::spawn`], [`spawn_in_group`] | the shard of that group, which may change |
//! | [`spawn_here`], timers, new sockets | this shard |
//!
//! All tasks of a shard wait while one of them blocks, so a call that may do so goes through [`may_block`].
//!
//! A current-thread runtime is its own only shard. So a simulation runs the same code without threads.

mod balance;
mod task_group;

use std::cell::OnceCell;
use std::fmt;
use std::io;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};

use self::balance::Loads;
pub use self::task_group::{TaskGroup, spawn_in_group};
use crate::{Task, TaskError, TaskGuard, lock, spawn_on};

/// The maximum number of shards of one kind.
const SHARDS_MAX: usize = 64;

/// The shards of all runtimes.
static STARTED: Mutex<Vec<Weak<Shards>>> = Mutex::new(Vec::new());

thread_local! {
    /// Set on the threads of shards.
    static THREAD: OnceCell<ShardThread> = const { OnceCell::new() };
}

struct ShardThread {
    main: Handle,
    shards: Weak<Shards>,
    index: usize,
}

/// As many shards as the main runtime has workers. They end with that runtime, or when they have neither a task nor
/// a user left.
pub struct Shards {
    /// The name of their threads.
    kind: &'static str,
    main: Handle,
    shards: Box<[Handle]>,
    loads: Loads,
    /// The task of the main runtime that owns their [`Runtimes`].
    owner: OnceLock<TaskGuard>,
}

impl Shards {
    /// Returns the shards whose threads are named `kind`, and starts them at the first call in a runtime.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    #[must_use]
    pub fn of_kind(kind: &'static str) -> Arc<Self> {
        let main = main_runtime();
        if main.runtime_flavor() == RuntimeFlavor::CurrentThread {
            return Arc::new(Self::new(kind, main, &[]));
        }

        let mut started = lock(&STARTED);
        started.retain(|shards| shards.strong_count() > 0);
        let is_wanted = |shards: &Arc<Self>| shards.kind == kind && shards.main.id() == main.id();
        if let Some(shards) = started.iter().filter_map(Weak::upgrade).find(is_wanted) {
            return shards;
        }

        let mut runtimes = Runtimes(Vec::new());
        let shards = Arc::new_cyclic(|shards| {
            runtimes.0 = start_runtimes(kind, &main, shards);
            Self::new(kind, main.clone(), &runtimes.0)
        });
        started.push(Arc::downgrade(&shards));
        drop(started);

        let own = async move {
            let _runtimes = runtimes;
            std::future::pending::<()>().await;
        };
        shards.owner.get_or_init(|| spawn_on(&main, "world.shards", Box::pin(own)).into_guard());
        shards
    }

    /// Without `runtimes`, the main runtime is the only shard.
    fn new(kind: &'static str, main: Handle, runtimes: &[Runtime]) -> Self {
        let mut shards: Vec<_> = runtimes.iter().map(|runtime| runtime.handle().clone()).collect();
        if shards.is_empty() {
            shards.push(main.clone());
        }
        Self { kind, main, loads: Loads::new(shards.len()), shards: shards.into(), owner: OnceLock::new() }
    }

    /// Returns the number of shards, which is at least one.
    #[must_use]
    pub fn count(&self) -> usize {
        self.shards.len()
    }

    /// Spawns a task that stays on the shard with the number `shard`.
    ///
    /// # Panics
    /// If `shard` isn't below [`Shards::count`].
    pub fn spawn<T: Send + 'static>(
        self: &Arc<Self>,
        shard: usize,
        name: &'static str,
        task: BoxFuture<'static, T>,
    ) -> Task<T> {
        let shards = Arc::clone(self);
        let keeping_shards = async move {
            let _shards = shards;
            task.await
        };
        spawn_on(&self.shards[shard], name, Box::pin(keeping_shards))
    }
}

impl fmt::Debug for Shards {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shards").field("kind", &self.kind).field("count", &self.count()).finish_non_exhaustive()
    }
}

fn start_runtimes(kind: &'static str, main: &Handle, shards: &Weak<Shards>) -> Vec<Runtime> {
    let count = main.metrics().num_workers().min(SHARDS_MAX);
    let mut runtimes = Vec::new();
    for index in 0..count {
        match start_runtime(kind, main.clone(), Weak::clone(shards), index) {
            Ok(runtime) => runtimes.push(runtime),
            Err(error) => {
                tracing::warn!(kind, started = index, count, %error, "threads can't be started, so fewer do the work");
                break;
            }
        }
    }
    runtimes
}

fn start_runtime(kind: &'static str, main: Handle, shards: Weak<Shards>, index: usize) -> io::Result<Runtime> {
    let mark_thread = move || {
        THREAD.with(|thread| _ = thread.set(ShardThread { main: main.clone(), shards: Weak::clone(&shards), index }));
    };

    // Unlike a current-thread runtime, this one can pass its tasks to another thread, which `may_block` needs.
    Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name(format!("{kind}-{index}"))
        .on_thread_start(mark_thread)
        .enable_all()
        .build()
}

/// Ends the shards when it is dropped, and waits until their tasks have released all that they own.
struct Runtimes(Vec<Runtime>);

impl Drop for Runtimes {
    fn drop(&mut self) {
        // tokio refuses to wait for the end of a runtime on a thread of another one.
        let runtimes = std::mem::take(&mut self.0);
        if let Ok(thread) = std::thread::Builder::new().spawn(move || drop(runtimes)) {
            // A panic in there was printed already.
            let _ = thread.join();
        }
    }
}

/// One value for each shard of a kind, and one for all other threads. Each is made at its first use.
#[derive(Debug)]
pub struct PerShard<T>(Box<[OnceLock<T>]>);

impl<T> Default for PerShard<T> {
    fn default() -> Self {
        Self((0..=SHARDS_MAX).map(|_| OnceLock::new()).collect())
    }
}

impl<T: Default> PerShard<T> {
    /// Returns the value of this thread's shard.
    pub fn here(&self) -> &T {
        let index = THREAD.with(|thread| thread.get().map_or(SHARDS_MAX, |thread| thread.index));
        self.0[index].get_or_init(T::default)
    }

    /// Returns the values that were used so far.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.iter().filter_map(OnceLock::get)
    }
}

/// Returns the current runtime or, on a shard, the runtime to which the shard belongs.
///
/// # Panics
/// Outside of a tokio runtime.
#[must_use]
pub fn main_runtime() -> Handle {
    // A thread that ends may spawn from a destructor.
    let of_shard = THREAD.try_with(|thread| thread.get().map(|thread| thread.main.clone()));
    of_shard.ok().flatten().unwrap_or_else(Handle::current)
}

fn is_on_shard() -> bool {
    THREAD.try_with(|thread| thread.get().is_some()).unwrap_or(false)
}

/// As [`spawn`](crate::spawn), but on a shard the task stays on that shard.
pub fn spawn_here<T: Send + 'static>(name: &'static str, task: BoxFuture<'static, T>) -> Task<T> {
    let here = THREAD.try_with(|thread| thread.get().and_then(|thread| Some((thread.shards.upgrade()?, thread.index))));
    match here.ok().flatten() {
        Some((shards, index)) => shards.spawn(index, name, task),
        None => spawn_on(&main_runtime(), name, task),
    }
}

/// Runs `work` on the main runtime, because it may be a user's code. Dropping the future cancels it.
pub async fn on_workers<T: Send + 'static>(name: &'static str, work: BoxFuture<'static, T>) -> T {
    if is_on_shard() { join(crate::spawn(name, work)).await } else { work.await }
}

/// Runs `work`, which may wait for a disk or a lock. On a shard, another thread runs the other tasks meanwhile.
pub fn may_block<T>(work: impl FnOnce() -> T) -> T {
    if is_on_shard() { tokio::task::block_in_place(work) } else { work() }
}

/// Returns how long the workers of `runtime` and its shards have been busy, divided by the number of its workers.
#[must_use]
pub fn busy_time(runtime: &Handle) -> Duration {
    let of_shards: Duration = busy_times(runtime).into_iter().map(|(_, time)| time).sum();

    let workers = runtime.metrics();
    crate::busy_time(&workers) + of_shards / workers.num_workers() as u32
}

/// Returns the name of each shard's thread in `runtime`, and how long it has been busy.
#[must_use]
pub fn busy_times(runtime: &Handle) -> Vec<(String, Duration)> {
    let started: Vec<_> = lock(&STARTED).iter().filter_map(Weak::upgrade).collect();

    let mut times = Vec::new();
    for shards in started.iter().filter(|shards| shards.main.id() == runtime.id()) {
        for (index, shard) in shards.shards.iter().enumerate().filter(|(_, shard)| shard.id() != runtime.id()) {
            times.push((format!("{}-{index}", shards.kind), crate::busy_time(&shard.metrics())));
        }
    }
    times
}

/// Waits for `task` as if the caller ran it: a panic is passed on, and dropping the future aborts the task.
async fn join<T>(task: Task<T>) -> T {
    let _abort = task.guard();
    match task.await {
        Ok(output) => output,
        Err(TaskError::Panicked(message)) => std::panic::resume_unwind(Box::new(message)),
        // The runtime ends, and is about to drop the caller too.
        Err(TaskError::Aborted) => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures::FutureExt as _;

    use super::*;

    pub(super) fn thread_name() -> String {
        std::thread::current().name().unwrap_or_default().to_owned()
    }

    pub(super) fn runtime(workers: usize) -> Runtime {
        Builder::new_multi_thread().worker_threads(workers).thread_name("worker").enable_all().build().unwrap()
    }

    #[test]
    fn only_tasks_that_ask_for_it_stay_on_a_shard() {
        let names = async {
            let name = || async { thread_name() }.boxed();
            [
                thread_name(),
                spawn_here("test", name()).await.unwrap(),
                crate::spawn("test", name()).await.unwrap(),
                on_workers("test", name()).await,
                crate::blocking(thread_name).await.unwrap(),
            ]
        };

        let names = runtime(2).block_on(async { Shards::of_kind("test").spawn(1, "test", names.boxed()).await });
        assert_eq!(names.unwrap(), ["test-1", "test-1", "worker", "worker", "worker"]);
    }

    #[test]
    fn runtimes_have_their_own_shards_which_end_with_them() {
        let (first, second) = (runtime(1), runtime(3));
        let shards = |runtime: &Runtime| runtime.block_on(async { Shards::of_kind("test") });
        assert!(Arc::ptr_eq(&shards(&first), &shards(&first)));
        assert_eq!((shards(&first).count(), shards(&second).count()), (1, 3));

        let owned = Arc::new(());
        let held = Arc::clone(&owned);
        drop(shards(&first).spawn(0, "test", std::future::pending::<()>().map(|()| drop(held)).boxed()));
        drop(second);
        assert_eq!(Arc::strong_count(&owned), 2);
        drop(first);
        assert_eq!(Arc::strong_count(&owned), 1);
    }

    #[test]
    fn shards_last_as_long_as_their_tasks_and_no_longer() {
        let runtime = runtime(1);
        runtime.block_on(async {
            let (go, went) = tokio::sync::oneshot::channel::<()>();
            let parent = async { Some(spawn_here("test", went.map(|_| thread_name()).boxed())) };
            let child = Shards::of_kind("test").spawn(0, "test", parent.boxed()).await.unwrap().unwrap();

            crate::sleep(Duration::from_millis(20)).await;
            drop(go);
            assert_eq!(child.await.unwrap(), "test-0");

            let ended = async {
                while runtime.metrics().num_alive_tasks() > 0 {
                    crate::sleep(Duration::from_millis(1)).await;
                }
            };
            crate::timeout(Duration::from_secs(60), ended).await.unwrap();
        });
    }

    /// The first task waits for the second, so this hangs if it keeps the shard's only thread.
    #[test]
    fn shard_goes_on_while_a_task_blocks() {
        runtime(1).block_on(async {
            let shards = Shards::of_kind("test");
            let (release, released) = mpsc::channel();
            let blocked = shards.spawn(0, "test", async move { may_block(|| released.recv()) }.boxed());
            drop(shards.spawn(0, "test", async move { release.send(7) }.boxed()));
            assert_eq!(blocked.await.unwrap(), Ok(7));
        });
    }

    #[test]
    fn each_shard_has_its_own_value() {
        runtime(2).block_on(async {
            let shards = Shards::of_kind("test");
            let visits = Arc::new(PerShard::<Mutex<u32>>::default());
            let visit = move || {
                let mut count = lock(visits.here());
                *count += 1;
                *count
            };

            let mut counts = vec![visit()];
            for shard in [0, 1, 0] {
                let visit = visit.clone();
                counts.push(shards.spawn(shard, "test", async move { visit() }.boxed()).await.unwrap());
            }
            assert_eq!(counts, [1, 1, 1, 2]);
        });
    }

    #[tokio::test]
    async fn current_thread_runtime_is_its_own_shard() {
        let shards = Shards::of_kind("test");
        let thread = shards.spawn(0, "test", async { may_block(|| std::thread::current().id()) }.boxed());
        assert_eq!((shards.count(), thread.await.unwrap()), (1, std::thread::current().id()));
    }
}
