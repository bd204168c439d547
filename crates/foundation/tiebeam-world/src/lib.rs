//! Gives all crates their access to the runtime: time, tasks, locks and randomness.
//!
//! All crates above this one sleep, read the clock, spawn tasks and draw random numbers only through these functions;
//! clippy refuses the other ways. So a test that pauses tokio's clock and calls [`seed`] runs on virtual time with
//! repeatable random numbers.
//!
//! This is the only crate below `tiebeam-actor`, `tiebeam-net` and `tiebeam-storage` that depends on tokio. These
//! crates don't depend on each other, and all of them need it (ADR 0018).

mod budget;
mod cluster_clock;
mod deprecated;
mod error_text;
mod locks;
mod mutation;
#[doc(hidden)]
pub mod shards;
pub mod spans;
#[cfg(feature = "testkit")]
#[doc(hidden)]
pub mod testkit;
mod thread_yield;
mod ticks;
pub mod undo;

use std::cell::{Cell, RefCell};
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::OnceLock;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_wire::Instant;
use tokio::runtime::{Handle, RuntimeMetrics};
use tokio::task::{AbortHandle, JoinHandle};

pub use self::budget::{TurnBudget, consume_budget, consume_budget_on_error, poll_budget};
pub use self::cluster_clock::{CLOCK_SKEW_MAX, ClusterClock};
#[allow(deprecated, reason = "programs may still use these names")]
pub use self::deprecated::{block_here, clock, give_way, give_way_if_busy, give_way_if_due, moved};
pub use self::error_text::{error_chain, panic_message};
pub use self::locks::{ReadMostly, lock, read_lock, write_lock};
pub use self::mutation::mutation;
pub use self::thread_yield::{
    count_transferred, shorten_time_slices, yield_thread, yield_thread_if_busy, yield_thread_if_due,
};
#[doc(hidden)]
pub use self::ticks::{next_tick, tick};

/// Returns the monotonic time, counted from a day before the process first called this.
#[must_use]
pub fn now() -> Instant {
    // In tests each thread has its own paused clock. One that started earlier than the first caller's would show 0 for
    // a while.
    const BEFORE: Duration = Duration::from_secs(24 * 60 * 60);
    static START: OnceLock<tokio::time::Instant> = OnceLock::new();
    let start = *START.get_or_init(|| {
        let now = tokio::time::Instant::now();
        now.checked_sub(BEFORE).unwrap_or(now)
    });
    let nanos = u64::try_from(tokio::time::Instant::now().saturating_duration_since(start).as_nanos());
    Instant { nanos: nanos.unwrap_or(u64::MAX) }
}

/// Returns the monotonic time as an instant of the standard library, for libraries that need one.
#[must_use]
pub fn std_now() -> std::time::Instant {
    tokio::time::Instant::now().into_std()
}

/// Returns the wall-clock time in milliseconds since 1970. Use it only for display and for timestamps in records;
/// decisions use a [`ClusterClock`].
#[must_use]
#[expect(clippy::disallowed_methods, reason = "the one place that reads the wall clock")]
pub fn wall_clock_ms() -> i64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(0, |d| i64::try_from(d.as_millis()).unwrap_or(i64::MAX))
}

/// Waits for `duration`.
#[expect(clippy::disallowed_methods, reason = "the one place that sleeps")]
pub async fn sleep(duration: Duration) {
    tokio::time::sleep(duration).await;
}

/// Waits until `moment`. If it has passed, the wait ends with the timer's next millisecond.
pub async fn sleep_until(moment: Instant) {
    sleep(moment.since(now())).await;
}

/// Waits until `deadline`, or for ever if there is none.
pub async fn sleep_until_deadline(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

/// A future did not complete in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Elapsed;

impl fmt::Display for Elapsed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("deadline has elapsed")
    }
}

impl std::error::Error for Elapsed {}

/// Waits for `future` for up to `duration`.
///
/// # Errors
/// [`Elapsed`] if the future did not complete in time. It was dropped.
pub async fn timeout<F: Future>(duration: Duration, future: F) -> Result<F::Output, Elapsed> {
    tokio::time::timeout(duration, future).await.map_err(|_| Elapsed)
}

/// Waits for `future` until `moment`, by the clock of [`std_now`].
///
/// # Errors
/// [`Elapsed`] if the future did not complete in time. It was dropped.
pub async fn timeout_at<F: Future>(moment: std::time::Instant, future: F) -> Result<F::Output, Elapsed> {
    tokio::time::timeout_at(moment.into(), future).await.map_err(|_| Elapsed)
}

/// A handle to a spawned task. Dropping it leaves the task running; use [`Task::into_guard`] to abort the task on drop.
pub struct Task<T> {
    handle: JoinHandle<T>,
}

impl<T> Task<T> {
    /// Aborts the task at its next await.
    pub fn abort(&self) {
        self.handle.abort();
    }

    /// Returns whether the task has ended, for whatever reason.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.handle.is_finished()
    }

    /// Returns a guard that aborts the task when dropped.
    #[must_use]
    pub fn into_guard(self) -> TaskGuard {
        self.guard()
    }

    /// As [`Task::into_guard`], for a task whose result is still needed.
    #[must_use]
    #[doc(hidden)]
    pub fn guard(&self) -> TaskGuard {
        TaskGuard(self.handle.abort_handle())
    }
}

impl<T> fmt::Debug for Task<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Task").field("finished", &self.is_finished()).finish()
    }
}

/// Explains why a task returned no value.
#[derive(Debug)]
pub enum TaskError {
    /// It was aborted.
    Aborted,
    /// It panicked with this message.
    Panicked(String),
}

impl fmt::Display for TaskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Aborted => f.write_str("task was aborted"),
            Self::Panicked(message) => write!(f, "task panicked: {message}"),
        }
    }
}

impl std::error::Error for TaskError {}

impl<T> Future for Task<T> {
    type Output = Result<T, TaskError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.handle).poll(cx).map_err(|e| match e.try_into_panic() {
            Ok(panic) => TaskError::Panicked(panic_message(&*panic)),
            Err(_) => TaskError::Aborted,
        })
    }
}

/// Aborts its task when dropped.
#[derive(Debug)]
pub struct TaskGuard(AbortHandle);

impl TaskGuard {
    /// Aborts the task and waits until its future has been dropped, with all that it owns.
    pub async fn stop(self) {
        self.0.abort();
        while !self.0.is_finished() {
            tokio::task::yield_now().await;
        }
    }
}

impl Drop for TaskGuard {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Spawns `future` as a task of the current runtime. `name` is static and dotted, as in `net.accept`.
///
/// A panic in the task is logged with this name, because it would otherwise go unnoticed if nobody awaits the handle.
pub fn spawn<F>(name: &'static str, future: F) -> Task<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    spawn_on(&shards::main_runtime(), name, Box::pin(future))
}

/// Takes a box, so that the code for tasks is compiled once for each type of result, not for each future. An `async fn`
/// that took the future by value would also need its size twice.
fn spawn_on<T: Send + 'static>(runtime: &Handle, name: &'static str, future: BoxFuture<'static, T>) -> Task<T> {
    Task { handle: runtime.spawn(log_panic(name, future)) }
}

async fn log_panic<T>(task: &'static str, future: BoxFuture<'static, T>) -> T {
    match futures::FutureExt::catch_unwind(std::panic::AssertUnwindSafe(future)).await {
        Ok(value) => value,
        Err(panic) => log_and_resume_panic(task, panic),
    }
}

/// Not part of [`log_panic`], where the code of the log line would be compiled for each type of result.
fn log_and_resume_panic(task: &'static str, panic: Box<dyn std::any::Any + Send>) -> ! {
    tracing::error!(task, panic = panic_message(&*panic), "task panicked");
    std::panic::resume_unwind(panic)
}

/// Returns how long the workers of a runtime have been busy since their start, on average. This is real time, also
/// where the clock is paused.
#[must_use]
pub fn busy_time(runtime: &RuntimeMetrics) -> Duration {
    let workers = runtime.num_workers();
    (0..workers).map(|worker| runtime.worker_total_busy_duration(worker)).sum::<Duration>() / workers as u32
}

thread_local! {
    /// Set if blocking work runs on this thread. Returns how long a piece of work seems to take.
    static INLINE_DURATION: Cell<Option<fn() -> Duration>> = const { Cell::new(None) };
}

/// Makes [`blocking`] run its work on the calling thread from now on. For simulations, which run on a single thread.
pub fn run_blocking_inline() {
    run_blocking_inline_with(|| Duration::ZERO);
}

/// As [`run_blocking_inline`], but the caller gets each result only after the time that `duration` returns. Other tasks
/// run meanwhile, as they do beside a real thread.
pub fn run_blocking_inline_with(duration: fn() -> Duration) {
    INLINE_DURATION.set(Some(duration));
}

/// Runs `work`, which may block, on a separate thread and waits for its result.
///
/// # Errors
/// [`TaskError::Panicked`] if it panicked.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, TaskError> {
    // Boxed, so that tokio's code for tasks is compiled once for each type of result, not for each closure.
    blocking_boxed(Box::new(work)).await
}

async fn blocking_boxed<T: Send + 'static>(work: Box<dyn FnOnce() -> T + Send>) -> Result<T, TaskError> {
    if let Some(duration) = INLINE_DURATION.get() {
        let done = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
        let duration = duration();
        if !duration.is_zero() {
            // Boxed, so that the futures of real programs don't grow by a timer.
            Box::pin(sleep(duration)).await;
        }
        return done.map_err(|panic| TaskError::Panicked(panic_message(&*panic)));
    }
    Task { handle: shards::main_runtime().spawn_blocking(work) }.await
}

/// As [`blocking`], for work on files.
///
/// # Errors
/// The error of `work`, or one that says that it panicked.
pub async fn blocking_io<T: Send + 'static>(
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> std::io::Result<T> {
    blocking(work).await.map_err(std::io::Error::other)?
}

thread_local! {
    static RNG: RefCell<fastrand::Rng> = RefCell::new(fastrand::Rng::new());
}

/// Seeds the random numbers of this thread.
pub fn seed(seed: u64) {
    RNG.with(|rng| *rng.borrow_mut() = fastrand::Rng::with_seed(seed));
}

/// Returns 64 random bits. Don't use them for secrets.
#[must_use]
pub fn random() -> u64 {
    RNG.with(|rng| rng.borrow_mut().u64(..))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails if a random number comes from any other source than the seeded generator.
    #[test]
    fn same_seed_gives_the_same_numbers() {
        seed(7);
        let first = [random(), random(), random()];
        seed(7);
        assert_eq!(first, [random(), random(), random()]);
    }

    #[tokio::test(start_paused = true)]
    async fn time_is_virtual_when_paused() {
        let before = now();
        sleep(Duration::from_secs(3600)).await;
        assert_eq!(now().since(before).as_secs(), 3600);
    }

    #[tokio::test(start_paused = true)]
    async fn inline_work_takes_the_given_time() {
        run_blocking_inline_with(|| Duration::from_millis(30));
        let before = now();
        assert_eq!(blocking(|| std::thread::current().id()).await.unwrap(), std::thread::current().id());
        assert_eq!(now().since(before), Duration::from_millis(30));
    }

    #[tokio::test]
    async fn panic_of_a_task_is_an_error() {
        let task = spawn("test.panic", async { panic!("boom") });
        assert!(matches!(task.await, Err(TaskError::Panicked(m)) if m == "boom"));
    }

    #[tokio::test(start_paused = true)]
    async fn guard_aborts_its_task() {
        let (tx, rx) = tokio::sync::oneshot::channel::<()>();
        let guard = spawn("test.guard", async move {
            let _held = tx;
            std::future::pending::<()>().await;
        })
        .into_guard();
        drop(guard);
        assert!(rx.await.is_err());
    }
}
