//! The actors that run a stage's code.

mod batch_consumer;
mod delivery;
mod processor;
mod producer;

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_actor::{Actor, ChildSpec, Ctx, ExitReason, Handler, Info, TimerId};
use tiebeam_wire::Instant;
use tokio::sync::Notify;

pub(crate) use batch_consumer::{BatchConsumerWork, Collected};
pub(crate) use delivery::DeliveryCache;
pub(crate) use processor::{Pause, ProcessorWork};
pub(crate) use producer::ProducerWork;

use crate::BoxError;
use crate::inlet::Inlet;
use crate::outlet::Outlet;
use crate::rate::Rate;
use crate::stats::{BusyTime, Counters, Queues, TurnDuration};
use crate::wake::Wake;

/// How many deliveries a worker handles before other actors get their turn.
const ROUNDS_PER_TURN: usize = 8;

/// How often a worker looks for work before other messages to its actor get their turn.
const TURNS_MAX: usize = 64;

/// Code that runs when there may be something to do.
pub(crate) trait Work: Send + 'static {
    /// Does a limited amount of work.
    ///
    /// # Errors
    /// After an error the worker is restarted.
    fn turn(&mut self) -> impl Future<Output = Result<Turn, BoxError>> + Send;

    /// Records how long the latest turns took.
    fn set_turn_duration(&mut self, duration: TurnDuration) {
        let _ = duration;
    }

    /// Returns when there will be something to do without a notification.
    fn wake_at(&self) -> Option<Instant> {
        None
    }
}

/// The result of [`Work::turn`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Turn {
    /// There is more to do.
    Busy,
    /// There is nothing to do before the next notification.
    Idle,
    /// There will never be anything to do again.
    Finished,
}

/// The state that a worker shares with its pipeline. It survives restarts of the worker.
pub(crate) struct Ports<I, O> {
    pub(crate) wake: Arc<Wake>,
    pub(crate) inlet: Arc<Inlet<I>>,
    /// Stays without subscribers in a consumer.
    pub(crate) outlet: Arc<Outlet<O>>,
    pub(crate) has_output: bool,
    pub(crate) counters: Arc<Counters>,
    pub(crate) draining: Arc<Draining>,
    pub(crate) failure_policy: Arc<FailurePolicy<I>>,
    /// How fast all workers of a producer together may emit.
    pub(crate) rate: Option<Rate>,
}

type OnFailed<I> = Arc<dyn Fn(&I, &str) + Send + Sync>;

/// What happens to events that can't be handled.
pub(crate) struct FailurePolicy<I> {
    pub(crate) attempts_max: u32,
    /// The pause after the first attempt. Doubles with each attempt.
    pub(crate) pause: Duration,
    pub(crate) on_failed: Option<OnFailed<I>>,
}

/// Signals producers to end.
#[derive(Debug, Default)]
pub(crate) struct Draining {
    has_begun: AtomicBool,
    begun: Notify,
}

/// The work of any stage, so that the code of [`Worker`] is compiled only once.
trait AnyWork: Send {
    /// Works until there is nothing to do, or until other messages get their turn. Allocates once for all turns.
    fn run<'a>(&'a mut self, state: &'a mut WorkerState, ctx: &'a mut Ctx<Worker>) -> BoxFuture<'a, ()>;
}

struct Worker {
    work: Box<dyn AnyWork>,
    state: WorkerState,
}

struct WorkerState {
    wake: Arc<Wake>,
    counters: Arc<Counters>,
    busy: BusyTime,
    /// Set while [`Work::wake_at`] lies ahead.
    timer: Option<TimerId>,
}

type CreateWork = Arc<dyn Fn() -> Box<dyn AnyWork> + Send + Sync>;

struct WorkerArgs {
    create: CreateWork,
    wake: Arc<Wake>,
    counters: Arc<Counters>,
}

/// Lets a worker look for work.
struct Run;

/// Describes a worker with the process name `name`. `create` is called for each start.
pub(crate) fn child<W: Work>(
    id: String,
    name: String,
    shared: (Arc<Wake>, Arc<Counters>),
    create: impl Fn() -> W + Send + Sync + 'static,
) -> ChildSpec {
    child_of_any_work(id, name, shared, Arc::new(move || Box::new(create())))
}

fn child_of_any_work(
    id: String,
    name: String,
    (wake, counters): (Arc<Wake>, Arc<Counters>),
    create: CreateWork,
) -> ChildSpec {
    let spec = ChildSpec::new(id, move |starter| {
        let args = WorkerArgs { create: Arc::clone(&create), wake: Arc::clone(&wake), counters: Arc::clone(&counters) };
        starter.named(name.clone()).spawn::<Worker>(args)
    });
    spec.transient().significant()
}

impl Actor for Worker {
    type Args = WorkerArgs;

    async fn init(args: WorkerArgs, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        let work = (args.create)();
        Counters::add(&args.counters.starts, 1);
        let addr = ctx.addr();
        // A full mailbox holds a notification already, and an actor that has ended needs none.
        args.wake.attach(move || drop(addr.try_cast(Run)));
        let state = WorkerState { wake: args.wake, counters: args.counters, busy: BusyTime::default(), timer: None };
        Ok(Self { work, state })
    }

    async fn info(&mut self, info: Info, _: &mut Ctx<Self>) {
        if matches!(info, Info::Timer(_)) {
            self.state.timer = None;
            self.state.wake.wake();
        }
    }
}

impl Handler<Run> for Worker {
    type Reply = ();

    async fn handle(&mut self, Run: Run, ctx: &mut Ctx<Self>) {
        self.work.run(&mut self.state, ctx).await;
    }
}

impl<W: Work> AnyWork for W {
    fn run<'a>(&'a mut self, state: &'a mut WorkerState, ctx: &'a mut Ctx<Worker>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            for _ in 0..TURNS_MAX {
                state.wake.begin();
                let begun = state.busy.begin(&state.counters);
                let turn = self.turn().await;
                if let Some(duration) = state.busy.end(begun, &state.counters) {
                    self.set_turn_duration(duration);
                    ctx.set_brief(duration == TurnDuration::Brief);
                }

                match turn {
                    Ok(Turn::Busy) => break,
                    Ok(Turn::Idle) => {
                        // Let the neighbours run: they often have something for this worker at once, and then no
                        // message is needed.
                        if !state.wake.is_notified() {
                            yield_once().await;
                        }
                        if !state.wake.is_notified() && state.wake.try_idle() {
                            return state.set_timer(self.wake_at(), ctx);
                        }
                    }
                    Ok(Turn::Finished) => {
                        tracing::debug!(pid = %ctx.pid(), "worker of a pipeline has finished");
                        Counters::add(&state.counters.finished, 1);
                        return ctx.stop(ExitReason::Normal);
                    }
                    Err(error) => return ctx.stop(ExitReason::Other(error.to_string())),
                }
            }

            // Other messages get their turn before the worker continues.
            state.wake.notify();
        })
    }
}

impl WorkerState {
    fn set_timer(&mut self, wake_at: Option<Instant>, ctx: &mut Ctx<Worker>) {
        if let Some(at) = wake_at {
            let timer = ctx.send_after(at.since(tiebeam_world::now()), 0);
            if let Some(former) = self.timer.replace(timer) {
                ctx.cancel_timer(former);
            }
        }
    }
}

/// Lets other actors run before this one continues.
fn yield_once() -> impl Future<Output = ()> {
    let mut has_yielded = false;
    std::future::poll_fn(move |cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
}

impl Draining {
    pub(crate) fn begin(&self) {
        self.has_begun.store(true, Ordering::Release);
        self.begun.notify_waiters();
    }

    pub(crate) fn has_begun(&self) -> bool {
        self.has_begun.load(Ordering::Acquire)
    }

    /// Runs `work` until draining begins. Returns `None` if it was dropped for that.
    async fn interrupt<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = std::pin::pin!(work);
        if self.has_begun() {
            return None;
        }
        // Most producers have something at once.
        if let Poll::Ready(output) = futures::poll!(work.as_mut()) {
            return Some(output);
        }
        // Notices `notify_waiters` from its creation on, so nothing is missed after the check.
        let begun = std::pin::pin!(self.begun.notified());
        if self.has_begun() {
            return None;
        }
        match futures::future::select(work, begun).await {
            futures::future::Either::Left((output, _)) => Some(output),
            futures::future::Either::Right(_) => None,
        }
    }
}

impl<I: Send + Sync + 'static, O: Send + Sync + 'static> Queues for Ports<I, O> {
    fn waiting(&self) -> usize {
        self.inlet.queue().waiting()
    }

    fn buffered_and_wanted(&self) -> (usize, usize) {
        if self.has_output { (self.outlet.waiting(), self.outlet.wanted()) } else { (0, 0) }
    }

    fn ask(&self, events: usize) {
        self.inlet.ask(events);
    }

    fn cancel(&self) {
        self.inlet.cancel_all();
    }

    fn drain(&self) {
        self.draining.begin();
        self.wake.wake();
    }
}

impl<I, O> fmt::Debug for Ports<I, O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ports").field("inlet", &self.inlet).field("outlet", &self.outlet).finish_non_exhaustive()
    }
}
