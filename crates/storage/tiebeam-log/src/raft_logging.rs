//! Keeps openraft's log lines away from subscribers that didn't ask for them.
//!
//! openraft logs every step of every group at `info`, and reports requests to a stopping replica as errors. This crate
//! logs all that an operator needs. So openraft's lines count as `debug`, whatever subscriber the program installs.

use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, Either};
use openraft::{AsyncRuntime, OptionalSend};
use tiebeam_world::shards::spawn_in_group;
use tiebeam_world::{Task, TaskError};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::Interest;
use tracing::{Dispatch, Event, Level, Metadata, Subscriber, dispatcher};

type Tokio = openraft::impls::TokioRuntime;

static IS_SHOWN: AtomicBool = AtomicBool::new(false);
static FILTER: LazyLock<Dispatch> = LazyLock::new(|| Dispatch::new(Filter));

thread_local! {
    /// The program's subscriber, while [`FILTER`] takes its place on this thread.
    static OUTER: RefCell<Option<Dispatch>> = const { RefCell::new(None) };
}

/// Passes openraft's log lines to the subscriber at their own levels from now on. Without this, a subscriber gets them
/// only if it enables `debug` for the target `openraft`.
pub fn show_raft_log() {
    IS_SHOWN.store(true, Ordering::Relaxed);
}

/// Runs `future` without openraft's log lines. This costs nothing if the subscriber filters them by itself.
pub(crate) fn filtered<F: Future>(future: F) -> impl Future<Output = F::Output> {
    let is_needed = !IS_SHOWN.load(Ordering::Relaxed)
        && tracing::enabled!(target: "openraft", Level::ERROR)
        && !tracing::enabled!(target: "openraft", Level::DEBUG);
    // Within another filtered future, the question above went to the filter.
    if !is_needed && OUTER.with_borrow(Option::is_none) {
        return Either::Left(future);
    }
    Either::Right(async move {
        let mut future = pin!(future);
        poll_fn(|cx| with_filter(|| future.as_mut().poll(cx))).await
    })
}

fn with_filter<T>(work: impl FnOnce() -> T) -> T {
    /// Also resets the thread after a panic.
    struct Reset;
    impl Drop for Reset {
        fn drop(&mut self) {
            OUTER.set(None);
        }
    }
    if OUTER.with_borrow(Option::is_some) {
        return work();
    }
    OUTER.set(Some(dispatcher::get_default(Dispatch::clone)));
    let _reset = Reset;
    dispatcher::with_default(&FILTER, work)
}

/// Forwards the events of other crates, such as those of state machines, to [`OUTER`]. Drops all spans that are made
/// meanwhile. One that was entered before, such as `group`, stays with [`OUTER`] and encloses the forwarded events.
struct Filter;

impl Filter {
    fn receiver(metadata: &Metadata<'_>) -> Option<Dispatch> {
        let is_forwarded = metadata.is_event() && !metadata.target().starts_with("openraft");
        is_forwarded.then(|| OUTER.with_borrow(Clone::clone)).flatten()
    }
}

impl Subscriber for Filter {
    // These two leave it to the program's subscriber which call sites are enabled.
    fn register_callsite(&self, _: &'static Metadata<'static>) -> Interest {
        Interest::never()
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::OFF)
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        Self::receiver(metadata).is_some_and(|outer| outer.enabled(metadata))
    }

    fn event(&self, event: &Event<'_>) {
        if let Some(outer) = Self::receiver(event.metadata()) {
            outer.event(event);
        }
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

/// openraft's runtime on tokio, whose tasks are [`filtered`] and stay with those of their replica.
#[derive(Debug)]
pub(crate) struct FilteredRuntime(Tokio);

impl AsyncRuntime for FilteredRuntime {
    type JoinError = TaskError;
    type JoinHandle<T: OptionalSend + 'static> = Task<T>;
    type Sleep = <Tokio as AsyncRuntime>::Sleep;
    type Instant = <Tokio as AsyncRuntime>::Instant;
    type TimeoutError = <Tokio as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <Tokio as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = <Tokio as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <Tokio as AsyncRuntime>::Mpsc;
    type Watch = <Tokio as AsyncRuntime>::Watch;
    type Oneshot = <Tokio as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <Tokio as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        // Boxed, because `filtered` has room for its future more than once.
        let task: BoxFuture<'static, T::Output> = Box::pin(filtered(Box::pin(future)));
        spawn_in_group("log.raft", task)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        Tokio::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        Tokio::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        Tokio::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(deadline: Self::Instant, future: F) -> Self::Timeout<R, F> {
        Tokio::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        matches!(join_error, TaskError::Panicked(_))
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        Tokio::thread_rng()
    }

    fn new(threads: usize) -> Self {
        Self(Tokio::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }
}
