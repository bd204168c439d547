//! A pool of workers, each of which serves one caller at a time: for database connections, for external programs, and
//! for other workers that are expensive to start.
//!
//! ```
//! # use std::time::Duration;
//! # use tiebeam_actor::pool::{Pool, PoolConfig, PoolError};
//! # use tiebeam_actor::{Agent, Supervisor, SupervisorSpec, System, agent::Apply};
//! # async fn example(system: System) -> Result<(), PoolError> {
//! # let second = Duration::from_secs(1);
//! let config = PoolConfig { min: 2, max: 10, ..PoolConfig::default() };
//! let pool = Pool::<Agent<u64>>::new(&system, "counters", config, || 0);
//! let tree = SupervisorSpec::one_for_one().child(pool.child_spec());
//! // Once the tree has started, for one message:
//! let before = pool.call(Apply::new(std::mem::take), second).await?;
//! // Or for several messages, with no other caller in between:
//! let worker = pool.check_out(second).await?;
//! worker.update(|count| *count += 1).await?;
//! worker.update(|count| *count *= 2).await?;
//! # Ok(())
//! # }
//! ```
//!
//! - **Exclusive use.** A worker returns to the pool when its [`Worker`] guard is dropped and the worker has handled
//!   all messages that the caller sent. So no caller sees the effects of another one's unfinished messages, even after
//!   a timeout.
//! - **Elastic size.** If callers wait, the pool starts another worker, up to the largest size. It stops workers that
//!   were idle for a while, down to the smallest size.
//! - **Supervision.** Workers are children of a supervisor, which restarts them when they crash.
//! - **Bounded waiting.** The queue has a limit, each caller has a timeout, and callers are served in order. With a
//!   [target](PoolConfig::waiting) for the waiting time, an overloaded pool refuses some callers early instead of
//!   serving all of them too late.
//!
//! A worker is available once its `init` returns. A worker that must connect to a remote service should do so after
//! that, with [`Ctx::continue_with`](crate::Ctx::continue_with), so that it doesn't delay the start of the pool.
//!
//! Further reading: poolboy for Erlang; `DBConnection` of Elixir, whose queue has a target, too.

mod manager;
mod state;

use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tiebeam_world::lock;

pub use manager::PoolManager;
pub use tiebeam_resilience::CodelConfig;

use self::manager::Rescale;
use self::state::{IdleWorker, PoolState};
use crate::actor::Dispatch;
use crate::{Actor, Addr, CallError, ChildSpec, ExitReason, Pid, Starter, SupervisorSpec, System};

/// Former name of [`PoolManager`].
#[doc(hidden)]
#[deprecated(note = "use `PoolManager`")]
pub type Keeper<W> = PoolManager<W>;

/// The largest number of workers of a pool.
pub const WORKERS_MAX: u32 = 1_000;

/// Configures the size of a pool and its queue of callers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PoolConfig {
    /// The smallest number of workers. Default 1.
    pub min: u32,
    /// The largest number of workers, up to [`WORKERS_MAX`]. Default 16.
    pub max: u32,
    /// How long a worker above the smallest number may be idle before it is stopped. Default 60 s.
    pub idle_max: Duration,
    /// Limits the queue of waiting callers; further callers are refused. With a target, if all callers wait longer than
    /// the target for a whole interval, some are refused until they don't. Default 1,024 callers and no target.
    pub waiting: CodelConfig,
}

impl Default for PoolConfig {
    fn default() -> Self {
        let waiting = CodelConfig { target: Duration::MAX, interval: Duration::from_secs(1), items_max: 1_024 };
        Self { min: 1, max: 16, idle_max: Duration::from_secs(60), waiting }
    }
}

/// Explains why a pool provided no worker, or why a worker did not reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PoolError {
    /// Too many callers wait, or all wait for too long. The message was not sent.
    #[error("too many callers wait for a worker")]
    Overloaded,
    /// No worker became available in time. The message was not sent.
    #[error("no worker became available within {0:?}")]
    Timeout(Duration),
    /// The worker did not reply.
    #[error(transparent)]
    Call(#[from] CallError),
}

impl PoolError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Call(error) => error.is_retryable(),
            Self::Overloaded | Self::Timeout(_) => true,
        }
    }

    /// Returns whether the operation may have taken effect, completely or in part.
    #[must_use]
    pub const fn may_have_been_done(&self) -> bool {
        match self {
            Self::Call(error) => error.may_have_been_done(),
            _ => false,
        }
    }
}

/// A pool of workers of type `W`. Start its supervisor once, with [`child_spec`](Self::child_spec). Clones refer to the
/// same pool.
pub struct Pool<W: Actor> {
    shared: Arc<Shared<W>>,
}

struct Shared<W: Actor> {
    system: System,
    name: String,
    config: PoolConfig,
    args: Box<dyn Fn() -> W::Args + Send + Sync>,
    state: Mutex<PoolState<W>>,
}

/// Gives exclusive use of a worker until it is dropped. Dereferences to the worker's address.
pub struct Worker<W: Actor> {
    pool: Pool<W>,
    number: u32,
    /// `Some` until the worker is returned.
    addr: Option<Addr<W>>,
}

impl<W: Actor> Pool<W> {
    /// Creates a pool. It provides workers once its supervisor runs. `args` creates the arguments of each worker.
    /// `name` labels the pool's metrics.
    ///
    /// # Panics
    /// Unless `min <= max`, and `max` is from 1 to [`WORKERS_MAX`].
    #[must_use]
    pub fn new(
        system: &System,
        name: impl Into<String>,
        config: PoolConfig,
        args: impl Fn() -> W::Args + Send + Sync + 'static,
    ) -> Self {
        let PoolConfig { min, max, .. } = config;
        assert!(
            min <= max && (1..=WORKERS_MAX).contains(&max),
            "pool sizes must satisfy min <= max and 1 <= max <= {WORKERS_MAX}, but min is {min} and max is {max}"
        );
        let name = name.into();
        let state = Mutex::new(PoolState::new(config));
        Self { shared: Arc::new(Shared { system: system.clone(), name, config, args: Box::new(args), state }) }
    }

    /// Describes the pool's supervisor as a child of another supervisor. The id is the name of the pool.
    #[must_use]
    pub fn child_spec(&self) -> ChildSpec {
        ChildSpec::supervisor(self.shared.name.as_str(), self.spec())
    }

    /// Describes the pool's supervisor. Its strategy is one-for-one, and its restart intensity grows with the number of
    /// workers.
    #[must_use]
    pub fn spec(&self) -> SupervisorSpec {
        let PoolConfig { min, max, .. } = self.shared.config;
        let spec = SupervisorSpec::one_for_one().intensity(3 * max, Duration::from_secs(5));
        let spec = (0..min).fold(spec, |spec, number| spec.child(self.worker_spec(number)));
        let pool = self.clone();
        spec.child(ChildSpec::new("manager", move |starter| {
            let supervisor = starter.parent().expect("a supervisor is the parent of its children");
            let supervisor = starter.system().addr(supervisor);
            starter.spawn::<PoolManager<W>>((pool.clone(), supervisor))
        }))
    }

    /// Waits up to `timeout` for a worker. Cancel safe, but a cancelled caller loses its place in the queue.
    ///
    /// # Errors
    /// [`PoolError::Overloaded`] and [`PoolError::Timeout`].
    pub async fn check_out(&self, timeout: Duration) -> Result<Worker<W>, PoolError> {
        tiebeam_world::consume_budget().await;
        let waiter = {
            let mut state = self.state();
            if let Some(idle) = state.take_idle(|pid| self.shared.system.is_alive(pid)) {
                return Ok(self.lend(idle));
            }
            state.enqueue_waiter(tiebeam_world::now()).ok_or(PoolError::Overloaded)?
        };
        match tiebeam_world::timeout(timeout, waiter).await {
            Ok(Ok(worker)) => Ok(worker),
            Ok(Err(_)) => Err(PoolError::Overloaded),
            Err(_) => Err(PoolError::Timeout(timeout)),
        }
    }

    /// Sends a message to a worker and returns its reply. `timeout` limits the waiting for a worker and for the reply
    /// together.
    ///
    /// # Errors
    /// [`PoolError`]. After [`PoolError::Call`] the worker may have handled the message, as the inner error says.
    pub async fn call<M, Mode>(&self, message: M, timeout: Duration) -> Result<W::Answer, PoolError>
    where
        W: Dispatch<M, Mode>,
        M: Send + 'static,
        Mode: 'static,
    {
        let deadline = tiebeam_world::now() + timeout;
        let worker = self.check_out(timeout).await?;
        let left = deadline.since(tiebeam_world::now());
        Ok(worker.addr().call(message).timeout(left).await?)
    }

    /// Returns the number of workers.
    #[must_use]
    pub fn workers(&self) -> u32 {
        self.state().workers()
    }

    fn worker_spec(&self, number: u32) -> ChildSpec {
        let pool = self.clone();
        let time_to_stop = Arc::new(Mutex::new(None));
        let shared = Arc::clone(&time_to_stop);
        ChildSpec::new(number.to_string(), move |starter| pool.clone().start(starter, number, Arc::clone(&shared)))
            .stopping_within(time_to_stop)
    }

    async fn start(
        self,
        starter: Starter,
        number: u32,
        time_to_stop: Arc<Mutex<Option<Duration>>>,
    ) -> Result<Pid, ExitReason> {
        let args = (self.shared.args)();
        *lock(&time_to_stop) = W::time_to_stop(&args);
        let addr = starter.spawn::<W>(args).await?;
        let pid = addr.pid();
        self.state().started(number, pid);
        self.return_worker(number, addr);
        Ok(pid)
    }

    fn lend(&self, IdleWorker { number, addr, .. }: IdleWorker<W>) -> Worker<W> {
        Worker { pool: self.clone(), number, addr: Some(addr) }
    }

    /// Gives an available worker to the caller that waits longest, or adds it to the idle workers.
    fn return_worker(&self, number: u32, addr: Addr<W>) {
        let mut idle = IdleWorker { number, addr, since: tiebeam_world::now() };
        let mut state = self.state();
        while let Some(waiter) = state.next_waiter(idle.since, &idle) {
            match waiter.send(self.lend(idle)) {
                Ok(()) => return,
                // The caller has given up. Take the address out, so that dropping the guard doesn't return the worker
                // again.
                Err(mut worker) => {
                    let Some(addr) = worker.addr.take() else { return };
                    idle = IdleWorker { number, addr, since: tiebeam_world::now() };
                }
            }
        }
        state.add_idle(idle);
    }

    fn state(&self) -> MutexGuard<'_, PoolState<W>> {
        lock(&self.shared.state)
    }
}

impl<W: Actor> Worker<W> {
    /// Returns the worker's address. Don't use it after the guard is dropped, when the worker serves other callers.
    #[must_use]
    pub fn addr(&self) -> &Addr<W> {
        self.addr.as_ref().expect("the address is set until the worker is returned")
    }
}

impl<W: Actor> Deref for Worker<W> {
    type Target = Addr<W>;

    fn deref(&self) -> &Addr<W> {
        self.addr()
    }
}

impl<W: Actor> Drop for Worker<W> {
    fn drop(&mut self) {
        if let Some(addr) = self.addr.take() {
            let pool = self.pool.clone();
            let number = self.number;
            let worker = addr.clone();
            // Runs after all messages that the caller sent. If the worker has crashed, its replacement joins the pool
            // by itself.
            addr.run_after_queued(move || pool.return_worker(number, worker));
        }
    }
}

impl<W: Actor> Clone for Pool<W> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared) }
    }
}

impl<W: Actor> fmt::Debug for Pool<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool")
            .field("name", &self.shared.name)
            .field("workers", &self.workers())
            .finish_non_exhaustive()
    }
}

impl<W: Actor> fmt::Debug for Worker<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Worker").field("pool", &self.pool.shared.name).field("addr", &self.addr).finish_non_exhaustive()
    }
}
