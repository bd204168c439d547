//! Schedules processes on a few workers, each of which is a tokio task.
//!
//! A process without messages is in no queue. A process that is woken by code on a worker goes to that worker's LIFO
//! slot, so that caller and callee run on the same core. The process that it displaces goes to the worker's queue, from
//! which other workers steal. A process that has used up its time slice goes to the end of the queue.
//!
//! The workers run in the tokio runtime in which the first process was started. After [`TURNS_MAX`] turns or
//! [`TURN_TIME_MAX`] they yield to the other tasks of that runtime. When the runtime shuts down, the remaining
//! processes are dropped. The workers end earlier if their system is closed or dropped.
//!
//! A tokio task that calls a sleeping process runs its turn itself, instead of a worker.
//!
//! The scheduler can't interrupt a handler that computes. A process in the LIFO slot of the same worker waits for it.
//! Other workers steal the processes in its queue, and one of them is woken to do so. The exception is
//! [brief](crate::Ctx::set_brief) processes: while the worker has no others, it is done with them before another core
//! has fetched their data.

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::ptr;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering, fence};
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use crossbeam_deque::{Injector, Steal, Stealer, Worker as Queue};
use futures::task::AtomicWaker;
use tiebeam_wire::Instant;
use tiebeam_world::{TurnBudget, lock};

use crate::Polled;
use crate::process::Process;
use crate::raw::current;
use crate::raw::runnable::Runnable;

/// How many turns a worker runs before it yields to tokio's other tasks.
const TURNS_MAX: u32 = 1024;

/// How long a worker runs before it yields to tokio's other tasks. Checked every [`TURNS_PER_CLOCK_CHECK`] turns.
const TURN_TIME_MAX: Duration = Duration::from_micros(200);
const TURNS_PER_CLOCK_CHECK: u32 = 16;

/// How long a worker collects signals for other nodes before it flushes them. Checked after each turn.
const FLUSH_DELAY_MAX: Duration = Duration::from_micros(50);

/// How many bytes a worker collects for other nodes before senders that can wait yield.
const UNFLUSHED_BYTES_MAX: usize = 64 * 1024;

/// How long a computing handler can keep other workers from being woken.
const ASSIST_PAUSE: Duration = Duration::from_millis(5);

/// After how many checks without a deferred wake-up the watchdog sleeps.
const ASSIST_CHECKS: u32 = 20;

/// A task that calls a process may run the turn itself. If that takes longer than this, tasks of the same thread leave
/// such turns to the workers, for [`SLOW_TURN_PAUSE`] times as long as the turn took.
const BRIEF_TURN_MAX: Duration = Duration::from_micros(20);
const SLOW_TURN_PAUSE: u32 = 100;

/// How often in a row the LIFO slot takes precedence over the queue. Without this limit, two processes that wake each
/// other would starve the others.
const LIFO_TURNS_MAX: u32 = 3;

/// After how many turns a worker looks into the injector first.
const TURNS_PER_INJECTOR: u32 = 61;

/// Starts the workers with the first process.
#[derive(Default)]
pub(crate) struct Scheduler {
    shared: OnceLock<Arc<Shared>>,
}

pub(crate) struct Shared {
    /// Processes that were woken by code outside of the workers.
    injector: Injector<Runnable>,
    handles: Box<[WorkerHandle]>,
    sleepers: AtomicUsize,
    /// Set while the watchdog looks for deferred wake-ups, see [`Shared::assist`].
    is_watched: AtomicBool,
    /// The number of workers that were not dropped.
    workers: AtomicUsize,
    hooks: Box<dyn Hooks>,
    /// Set while a worker polls the network instead of going to sleep.
    is_network_polled: AtomicBool,
    /// Set when the workers must end.
    is_stopping: AtomicBool,
    /// Set when the last worker was dropped.
    is_stopped: Mutex<bool>,
    /// Wakes the watchdog when `is_stopped` or `is_watched` is set.
    watchdog_signal: Condvar,
}

/// Connects the workers with their [`System`](crate::System).
pub(crate) trait Hooks: Send + Sync {
    /// Sends the queued signals to other nodes.
    fn flush(&self);
    /// Delivers signals that have arrived from other nodes, if some are likely to have.
    fn poll(&self) -> Polled;
    /// Delivers signals that have arrived from other nodes.
    fn poll_while_busy(&self);
    /// Drops the sleeping processes. Called when the last worker is dropped.
    fn abandon(&self);
}

/// The part of a worker that other threads access.
struct WorkerHandle {
    stealer: Stealer<Runnable>,
    waker: AtomicWaker,
    asleep: AtomicBool,
    /// Another worker found work for this one and will wake it.
    is_wake_deferred: AtomicBool,
    /// The process whose turn the worker runs, and the number of that turn.
    serial: AtomicU64,
    turn: AtomicU64,
}

/// Identifies a turn of a worker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct WorkerTurn {
    /// The serial of the process; 0 between turns.
    pub(crate) process_serial: u64,
    /// Counts the worker's turns.
    pub(crate) turn: u64,
}

/// The part of a worker that only its own thread accesses, while the worker runs.
struct WorkerQueue {
    shared: Arc<Shared>,
    queue: Queue<Runnable>,
    /// How many of the processes that were queued last are brief.
    brief: Cell<usize>,
}

struct Worker {
    shared: Arc<Shared>,
    index: usize,
    worker_queue: Option<WorkerQueue>,
    lifo_slot: Option<Runnable>,
    turns: u32,
    /// Set when the injector must be checked first, because it was not checked for a while.
    is_injector_due: bool,
}

/// Selects when the signals that a process has queued for another node are sent.
pub(crate) enum Flush {
    /// The sender sends them now.
    Now,
    /// The worker sends them later.
    Later,
    /// The worker sends them, and the sender should yield to it because much is queued.
    Yield,
}

/// What a worker runs before it looks into its queue.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RunsFirst {
    Nothing,
    /// Only brief processes.
    Brief,
    Others,
}

/// What an idle worker found.
enum IdleSearch {
    Runnable(Runnable),
    /// Nothing yet, and it is time to yield to tokio's other tasks.
    Yield,
    Nothing,
}

thread_local! {
    static WORKER_QUEUE: RefCell<Option<WorkerQueue>> = const { RefCell::new(None) };
    /// The worker's LIFO slot. Separate from the queue because most processes go through it.
    static LIFO_SLOT: Cell<Option<Runnable>> = const { Cell::new(None) };
    /// When the first unflushed signal for another node was queued. Also set after signals were received, because a
    /// reply to them may be queued.
    static UNFLUSHED_SINCE: Cell<Option<Instant>> = const { Cell::new(None) };
    /// The size of the unflushed signals.
    static UNFLUSHED_BYTES: Cell<usize> = const { Cell::new(0) };
    /// Identifies the scheduler whose worker runs on this thread. Compared, never dereferenced.
    static CURRENT_POOL: Cell<*const Shared> = const { Cell::new(ptr::null()) };
    /// Identifies the scheduler whose worker ran on this thread last, which shows that the thread belongs to that
    /// scheduler's runtime. Compared, never dereferenced.
    static LAST_POOL: Cell<*const Shared> = const { Cell::new(ptr::null()) };
    /// Until when tasks on this thread run no turns for their calls.
    static NO_CALLER_RUNS_BEFORE: Cell<Instant> = const { Cell::new(Instant { nanos: 0 }) };
}

impl Scheduler {
    pub(crate) fn is_started(&self) -> bool {
        self.shared.get().is_some()
    }

    /// Returns whether this thread runs one of the scheduler's workers.
    fn runs_here(&self) -> bool {
        self.shared.get().is_some_and(|shared| ptr::eq(Arc::as_ptr(shared), CURRENT_POOL.get()))
    }

    /// Records that `bytes` were queued for another node. Returns when to flush them.
    pub(crate) fn note_unflushed_bytes(&self, bytes: usize) -> Flush {
        if !self.runs_here() {
            return Flush::Now;
        }
        note_unflushed();
        let bytes = UNFLUSHED_BYTES.get().saturating_add(bytes);
        UNFLUSHED_BYTES.set(bytes);
        if bytes < UNFLUSHED_BYTES_MAX { Flush::Later } else { Flush::Yield }
    }

    /// Starts the workers unless they run already. `watch` receives the workers' shared state.
    pub(crate) fn start(&self, watch: impl FnOnce(Arc<Shared>), hooks: impl Hooks + 'static) {
        self.shared.get_or_init(|| {
            let shared = start(Box::new(hooks));
            watch(Arc::clone(&shared));
            shared
        });
    }

    /// Makes the workers end, and the watchdog with them. No process may be left.
    pub(crate) fn stop(&self) {
        let Some(shared) = self.shared.get() else { return };
        shared.is_stopping.store(true, Ordering::Release);
        // A worker registers its waker before it reads the flag.
        for handle in &shared.handles {
            handle.waker.wake();
        }
    }
}

impl Drop for Scheduler {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Records that the worker has queued signals for other nodes.
#[inline]
fn note_unflushed() {
    if UNFLUSHED_SINCE.get().is_none() {
        UNFLUSHED_SINCE.set(Some(tiebeam_world::now()));
    }
}

/// Schedules a process that was woken.
#[inline]
pub(crate) fn schedule(process: Runnable) {
    if !runs_on_this_worker(&process) {
        return push_injector(process);
    }
    // Waking another worker for a single process doesn't pay off.
    if let Some(displaced) = LIFO_SLOT.take() {
        let are_brief = is_brief(process.process()) && current::with(|running| running.is_some_and(is_brief));
        push_local(displaced, if are_brief { RunsFirst::Brief } else { RunsFirst::Others });
    }
    LIFO_SLOT.set(Some(process));
}

/// Schedules a process that a call has woken. If the caller is a task of tokio on a thread of the workers, runs the
/// turn at once instead: the task would only wait, and passing the process to a worker takes several times as long as a
/// short handler.
#[inline]
pub(crate) fn run_for_caller(process: Runnable, now: Instant, cx: &mut Context<'_>) {
    // Within a worker, the LIFO slot does the same for less.
    if CURRENT_POOL.get().is_null() && !LAST_POOL.get().is_null() && now >= NO_CALLER_RUNS_BEFORE.get() {
        run_on_task(process, now, cx);
    } else {
        schedule(process);
    }
}

fn run_on_task(process: Runnable, now: Instant, cx: &mut Context<'_>) {
    let shared =
        process.process().scheduler().shared.get().filter(|shared| ptr::eq(Arc::as_ptr(shared), LAST_POOL.get()));
    let Some(shared) = shared.cloned() else { return schedule(process) };

    // A task whose calls are all answered at once would never yield, so each call counts against its cooperative
    // budget. Tasks that belong to an actor always use the workers.
    let has_budget = std::pin::pin!(tokio::task::consume_budget()).poll(cx).is_ready();
    if !has_budget || current::with(|running| running.is_some()) || !shared.join() {
        return schedule(process);
    }

    if catch_unwind(AssertUnwindSafe(|| process.run_turn())).is_err() {
        tracing::error!("a panic in the runtime ended a process");
    }
    shared.leave();

    let ended = tiebeam_world::now();
    let took = ended.since(now);
    if took > BRIEF_TURN_MAX {
        // The task may have more calls to make, whose handlers could compute on other cores.
        NO_CALLER_RUNS_BEFORE.set(ended + took * SLOW_TURN_PAUSE);
    }
}

/// Schedules a process again, behind all others.
pub(crate) fn reschedule(process: Runnable) {
    if !runs_on_this_worker(&process) {
        return push_injector(process);
    }
    let next = LIFO_SLOT.take();
    let runs_first = match &next {
        None => RunsFirst::Nothing,
        Some(next) if is_brief(next.process()) => RunsFirst::Brief,
        Some(_) => RunsFirst::Others,
    };
    LIFO_SLOT.set(next);
    push_local(process, runs_first);
}

fn is_brief(process: &dyn Process) -> bool {
    process.flags().is_brief.load(Ordering::Relaxed)
}

/// Returns whether this thread runs a worker of the process's system.
#[inline]
fn runs_on_this_worker(process: &Runnable) -> bool {
    process.process().scheduler().runs_here()
}

/// Appends a process to the worker's queue. Wakes another worker if processes would wait here for long.
fn push_local(process: Runnable, runs_first: RunsFirst) {
    WORKER_QUEUE.with_borrow(|worker| {
        let worker = worker.as_ref().expect("the thread runs a worker");
        let brief = if is_brief(process.process()) { worker.brief.get() + 1 } else { 0 };
        worker.brief.set(brief);
        worker.queue.push(process);
        let waiting = worker.queue.len();
        let are_brief = runs_first != RunsFirst::Others && brief >= waiting;
        if !are_brief && (runs_first != RunsFirst::Nothing || waiting > 1) {
            worker.shared.wake_one();
        }
    });
}

/// Leaves a process to any worker of its system.
#[cold]
fn push_injector(process: Runnable) {
    let shared = process.process().scheduler().shared.get().cloned();
    let Some(shared) = shared else { return };
    // Without workers the runtime has shut down, and the process may already be dropped.
    if shared.workers.load(Ordering::Acquire) > 0 {
        shared.injector.push(process);
        shared.wake_one();
    }
}

fn start(hooks: Box<dyn Hooks>) -> Arc<Shared> {
    let count = tiebeam_world::shards::main_runtime().metrics().num_workers().max(1);
    let queues: Vec<Queue<Runnable>> = (0..count).map(|_| Queue::new_fifo()).collect();

    let handle = |queue: &Queue<Runnable>| WorkerHandle {
        stealer: queue.stealer(),
        waker: AtomicWaker::new(),
        asleep: AtomicBool::new(false),
        is_wake_deferred: AtomicBool::new(false),
        serial: AtomicU64::new(0),
        turn: AtomicU64::new(0),
    };
    let shared = Arc::new(Shared {
        injector: Injector::new(),
        handles: queues.iter().map(handle).collect(),
        sleepers: AtomicUsize::new(0),
        is_watched: AtomicBool::new(false),
        workers: AtomicUsize::new(count),
        hooks,
        is_network_polled: AtomicBool::new(false),
        is_stopping: AtomicBool::new(false),
        is_stopped: Mutex::new(false),
        watchdog_signal: Condvar::new(),
    });

    for (index, queue) in queues.into_iter().enumerate() {
        let worker_queue = Some(WorkerQueue { shared: Arc::clone(&shared), queue, brief: Cell::new(0) });
        // Exempt from tokio's cooperative budget, which is meant for a single task. Once it is used up, every process
        // on this worker would find all tokio resources pending until the worker's next poll. Each turn has a
        // `TurnBudget` instead.
        let worker = tokio::task::unconstrained(Worker {
            shared: Arc::clone(&shared),
            index,
            worker_queue,
            lifo_slot: None,
            turns: 0,
            is_injector_due: false,
        });
        drop(tiebeam_world::spawn("actor.worker", worker));
    }
    shared
}

impl Shared {
    pub(crate) fn workers(&self) -> usize {
        self.handles.len()
    }

    /// Returns which turn a worker runs.
    pub(crate) fn turn_of(&self, worker: usize) -> WorkerTurn {
        let handle = &self.handles[worker];
        let process_serial = handle.serial.load(Ordering::Relaxed);
        WorkerTurn { process_serial, turn: handle.turn.load(Ordering::Relaxed) }
    }

    /// Blocks the thread for `timeout`, or until the last worker is dropped. Returns whether workers remain. Until then
    /// performs the wake-ups that a worker has deferred and can't perform, because its handler computes.
    pub(crate) fn assist(&self, timeout: Duration) -> bool {
        let end = tiebeam_world::now() + timeout;
        let mut idle_checks = 0;
        let mut stopped = lock(&self.is_stopped);

        while !*stopped {
            let left = end.since(tiebeam_world::now());
            if left.is_zero() {
                return true;
            }

            if !self.is_watched.load(Ordering::Acquire) {
                let keeps_waiting = |stopped: &mut bool| !*stopped && !self.is_watched.load(Ordering::Acquire);
                let waited = self.watchdog_signal.wait_timeout_while(stopped, left, keeps_waiting);
                (stopped, _) = waited.unwrap_or_else(PoisonError::into_inner);
                continue;
            }

            let pause = left.min(ASSIST_PAUSE);
            let waited = self.watchdog_signal.wait_timeout_while(stopped, pause, |stopped| !*stopped);
            (stopped, _) = waited.unwrap_or_else(PoisonError::into_inner);

            idle_checks = if self.wake_deferred() { 0 } else { idle_checks + 1 };
            if idle_checks == ASSIST_CHECKS {
                idle_checks = 0;
                // A wake-up may have been deferred just before, when this thread still counted as watching. `wake_one`
                // marks the worker first and looks at `is_watched` second, so one of the two sees the other.
                self.is_watched.store(false, Ordering::SeqCst);
                self.wake_deferred();
            }
        }
        false
    }

    fn wake_one(&self) {
        // A worker first marks itself as asleep and then looks for work again. Here the work is queued first, and
        // sleepers are looked up second. So one of the two sees the other.
        fence(Ordering::SeqCst);
        if self.sleepers.load(Ordering::Relaxed) == 0 {
            return;
        }

        let Some(handle) = self.handles.iter().find(|handle| self.end_sleep(handle)) else { return };
        if !ptr::eq(CURRENT_POOL.get(), self) {
            return handle.waker.wake();
        }

        // Tokio runs a task on the thread that woke it, even if others are idle. So this worker wakes the other one
        // only when it yields. If a handler computes for long before that, the watchdog wakes it.
        handle.is_wake_deferred.store(true, Ordering::SeqCst);
        if !self.is_watched.load(Ordering::SeqCst) && !self.is_watched.swap(true, Ordering::AcqRel) {
            // With the lock, so that the watchdog can't miss it.
            drop(lock(&self.is_stopped));
            self.watchdog_signal.notify_all();
        }
    }

    /// Wakes the workers whose wake-up was deferred. Returns whether there were any.
    fn wake_deferred(&self) -> bool {
        let is_deferred = |handle: &&WorkerHandle| {
            handle.is_wake_deferred.load(Ordering::SeqCst) && handle.is_wake_deferred.swap(false, Ordering::AcqRel)
        };
        self.handles.iter().filter(is_deferred).inspect(|handle| handle.waker.wake()).count() > 0
    }

    /// Counts the caller as a worker, so that no process is dropped while the caller runs one. Returns `false` if no
    /// workers remain.
    fn join(&self) -> bool {
        let joined = |workers: usize| (workers > 0).then_some(workers + 1);
        self.workers.try_update(Ordering::AcqRel, Ordering::Acquire, joined).is_ok()
    }

    /// Ends a worker. The last one drops the processes.
    fn leave(&self) {
        if self.workers.fetch_sub(1, Ordering::AcqRel) == 1 {
            while retry(|| self.injector.steal()).is_some() {}
            self.hooks.abandon();
            *lock(&self.is_stopped) = true;
            self.watchdog_signal.notify_all();
        }
    }

    /// Marks a worker as awake. Returns whether it was asleep.
    fn end_sleep(&self, handle: &WorkerHandle) -> bool {
        let slept = handle.asleep.load(Ordering::Relaxed) && handle.asleep.swap(false, Ordering::AcqRel);
        if slept {
            self.sleepers.fetch_sub(1, Ordering::AcqRel);
        }
        slept
    }
}

impl WorkerQueue {
    /// Returns the next process to run.
    fn next_runnable(&self, index: usize, lifo_turns: &mut u32, is_injector_due: bool) -> Option<Runnable> {
        if is_injector_due && let Steal::Success(process) = self.shared.injector.steal() {
            return Some(process);
        }
        if *lifo_turns < LIFO_TURNS_MAX
            && let Some(process) = LIFO_SLOT.take()
        {
            *lifo_turns += 1;
            return Some(process);
        }
        *lifo_turns = 0;
        self.queue.pop().or_else(|| LIFO_SLOT.take()).or_else(|| self.steal(index))
    }

    fn steal(&self, index: usize) -> Option<Runnable> {
        // The stolen processes may not be brief.
        self.brief.set(0);
        let others = self.shared.handles.iter().enumerate().filter(|(i, _)| *i != index);
        std::iter::once_with(|| retry(|| self.shared.injector.steal_batch_and_pop(&self.queue)))
            .chain(others.map(|(_, handle)| retry(|| handle.stealer.steal_batch_and_pop(&self.queue))))
            .flatten()
            .next()
    }
}

/// Yields to tokio's other tasks. A plain wake-up would make another thread of tokio steal this worker; `yield_now`
/// wakes it after tokio has polled its sockets and timers.
fn yield_to_tokio(cx: &mut Context<'_>) {
    let _ = std::pin::pin!(tokio::task::yield_now()).poll(cx);
}

/// Yields to the other processes that are ready.
pub(crate) async fn yield_now() {
    let mut yielded = false;
    std::future::poll_fn(|cx| {
        if std::mem::replace(&mut yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

fn retry(steal: impl Fn() -> Steal<Runnable>) -> Option<Runnable> {
    loop {
        match steal() {
            Steal::Success(process) => return Some(process),
            Steal::Empty => return None,
            Steal::Retry => {}
        }
    }
}

impl Future for Worker {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let outer_queue = WORKER_QUEUE.replace(self.worker_queue.take());
        let outer_lifo_slot = LIFO_SLOT.replace(self.lifo_slot.take());
        let outer_pool = CURRENT_POOL.replace(Arc::as_ptr(&self.shared));
        LAST_POOL.set(Arc::as_ptr(&self.shared));

        self.work(cx);
        self.shared.wake_deferred();

        self.worker_queue = WORKER_QUEUE.replace(outer_queue);
        self.lifo_slot = LIFO_SLOT.replace(outer_lifo_slot);
        CURRENT_POOL.set(outer_pool);

        if self.shared.is_stopping.load(Ordering::Acquire) { Poll::Ready(()) } else { Poll::Pending }
    }
}

impl Worker {
    /// Runs processes until none is ready or the time is up. In both cases the worker will be woken again.
    fn work(&mut self, cx: &mut Context<'_>) {
        let started = tiebeam_world::now();
        let mut lifo_turns = 0;
        let mut turns = 0;
        let budget = TurnBudget::enter();
        // Tokio's other tasks have run since, and may have woken processes.
        self.is_injector_due = true;

        loop {
            let is_time_up = || tiebeam_world::now().since(started) > TURN_TIME_MAX;
            let process = match self.next_runnable(&mut lifo_turns) {
                Some(process) => process,
                None => match self.poll_network(&mut lifo_turns, is_time_up) {
                    IdleSearch::Runnable(process) => process,
                    IdleSearch::Yield => return yield_to_tokio(cx),
                    IdleSearch::Nothing => match self.sleep(cx, &mut lifo_turns) {
                        Some(process) => process,
                        None => return,
                    },
                },
            };

            budget.refill();
            // A process catches the panics of its actor. This catches faults of the runtime itself, so that the other
            // processes survive them.
            let handle = &self.shared.handles[self.index];
            handle.turn.store(u64::from(self.turns), Ordering::Relaxed);
            handle.serial.store(process.process().serial(), Ordering::Relaxed);
            if catch_unwind(AssertUnwindSafe(|| process.run_turn())).is_err() {
                tracing::error!("a panic in the runtime ended a process");
            }
            self.shared.handles[self.index].serial.store(0, Ordering::Relaxed);
            turns += 1;

            let is_buffer_full = UNFLUSHED_BYTES.get() >= UNFLUSHED_BYTES_MAX;
            if is_buffer_full
                || UNFLUSHED_SINCE.get().is_some_and(|since| tiebeam_world::now().since(since) > FLUSH_DELAY_MAX)
            {
                self.flush();
                tiebeam_world::yield_thread_if_due();
                // Other nodes must not wait until this worker is idle.
                self.shared.hooks.poll_while_busy();
                note_unflushed();
                self.is_injector_due = true;
            }

            if turns >= TURNS_MAX || (turns % TURNS_PER_CLOCK_CHECK == 0 && is_time_up()) {
                self.flush();
                return yield_to_tokio(cx);
            }
        }
    }

    #[inline]
    fn next_runnable(&mut self, lifo_turns: &mut u32) -> Option<Runnable> {
        self.turns = self.turns.wrapping_add(1);
        let is_injector_due =
            std::mem::take(&mut self.is_injector_due) || self.turns.is_multiple_of(TURNS_PER_INJECTOR);
        if *lifo_turns < LIFO_TURNS_MAX
            && !is_injector_due
            && let Some(process) = LIFO_SLOT.take()
        {
            *lifo_turns += 1;
            return Some(process);
        }
        WORKER_QUEUE.with(|worker| worker.borrow().as_ref()?.next_runnable(self.index, lifo_turns, is_injector_due))
    }

    /// Flushes, and then polls the network while signals are likely to arrive. A reply that is in flight arrives
    /// sooner than the thread could be woken, as BEAM's schedulers assume too (`+sbwt`). Only one worker polls at a
    /// time.
    fn poll_network(&mut self, lifo_turns: &mut u32, is_time_up: impl Fn() -> bool) -> IdleSearch {
        self.flush();
        let shared = Arc::clone(&self.shared);
        if shared.is_network_polled.swap(true, Ordering::Acquire) {
            return IdleSearch::Nothing;
        }

        let found = loop {
            let polled = shared.hooks.poll();
            if polled == Polled::Arrived {
                note_unflushed();
            }
            if let Some(process) = self.next_runnable(lifo_turns) {
                break IdleSearch::Runnable(process);
            }
            self.flush();
            if polled == Polled::Quiet {
                break IdleSearch::Nothing;
            }
            if is_time_up() {
                break IdleSearch::Yield;
            }
            std::hint::spin_loop();
        };

        shared.is_network_polled.store(false, Ordering::Release);
        found
    }

    /// Sends the queued signals to other nodes, if there are any.
    #[inline]
    fn flush(&self) {
        if UNFLUSHED_SINCE.take().is_some() {
            UNFLUSHED_BYTES.set(0);
            self.shared.hooks.flush();
        }
    }

    /// Goes to sleep unless work has arrived meanwhile.
    fn sleep(&mut self, cx: &Context<'_>, lifo_turns: &mut u32) -> Option<Runnable> {
        let shared = Arc::clone(&self.shared);
        let handle = &shared.handles[self.index];
        handle.waker.register(cx.waker());
        if !handle.asleep.swap(true, Ordering::AcqRel) {
            shared.sleepers.fetch_add(1, Ordering::AcqRel);
        }
        fence(Ordering::SeqCst);
        let found = self.next_runnable(lifo_turns);
        if found.is_some() {
            shared.end_sleep(handle);
        }
        found
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let Some(WorkerQueue { shared, queue, .. }) = self.worker_queue.take() else { return };
        while queue.pop().is_some() {}
        shared.leave();
    }
}
