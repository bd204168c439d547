use std::collections::BTreeMap;
use std::time::Duration;

use metrics::{Gauge, gauge};
use tiebeam_resilience::{CodelQueue, Popped};
use tiebeam_wire::Instant;
use tokio::sync::oneshot;

use super::{PoolConfig, PoolManager, Rescale, Worker};
use crate::{Actor, Addr, Pid};

/// The workers of a pool and the callers that wait for them. No caller waits while a worker is idle.
pub(super) struct PoolState<W: Actor> {
    config: PoolConfig,
    /// Pids by worker number. A restarted worker keeps its number.
    workers: BTreeMap<u32, Pid>,
    /// The worker that was returned last is at the end and is used first. So surplus workers stay idle and collect at
    /// the front.
    idle: Vec<IdleWorker<W>>,
    waiting: CodelQueue<oneshot::Sender<Worker<W>>>,
    manager: Option<Addr<PoolManager<W>>>,
    /// Set while a [`Rescale`] message to the manager is pending.
    is_notified: bool,
    gauges: Option<[Gauge; 3]>,
}

/// A worker that serves no caller.
pub(super) struct IdleWorker<W: Actor> {
    pub(super) number: u32,
    pub(super) addr: Addr<W>,
    pub(super) since: Instant,
}

impl<W: Actor> PoolState<W> {
    pub(super) fn new(config: PoolConfig) -> Self {
        let workers = BTreeMap::new();
        let idle = Vec::new();
        let waiting = CodelQueue::new(config.waiting);
        Self { config, workers, idle, waiting, manager: None, is_notified: false, gauges: None }
    }

    /// Registers the manager when the pool starts or restarts, and removes workers that have ended since.
    pub(super) fn attach_manager(&mut self, name: &str, manager: Addr<PoolManager<W>>, is_alive: impl Fn(Pid) -> bool) {
        self.workers.retain(|_, pid| is_alive(*pid));
        self.idle.retain(|idle| is_alive(idle.addr.pid()));
        self.manager = Some(manager);
        self.is_notified = false;
        let pool_gauge = |metric: &'static str| gauge!(metric, "pool" => name.to_owned());
        self.gauges = Some(["tiebeam_pool_workers", "tiebeam_pool_free", "tiebeam_pool_waiting"].map(pool_gauge));
        self.update_gauges();
    }

    /// Takes an idle worker.
    pub(super) fn take_idle(&mut self, is_alive: impl Fn(Pid) -> bool) -> Option<IdleWorker<W>> {
        // Skip workers that have just crashed and were not replaced yet.
        let idle = std::iter::from_fn(|| self.idle.pop()).find(|idle| is_alive(idle.addr.pid()));
        self.update_gauges();
        idle
    }

    /// Adds a caller to the queue, unless the queue is full.
    pub(super) fn enqueue_waiter(&mut self, now: Instant) -> Option<oneshot::Receiver<Worker<W>>> {
        let (waiter, receiver) = oneshot::channel();
        if let Err(waiter) = self.waiting.push(now, waiter) {
            // Callers that gave up still occupy slots in the queue.
            self.waiting.retain(|waiter| !waiter.is_closed());
            self.waiting.push(now, waiter).ok()?;
        }
        if self.workers() < self.config.max && !self.is_notified {
            // Without a manager the pool isn't running. The manager checks the queue when it starts.
            self.is_notified = self.manager.as_ref().is_some_and(|manager| manager.try_cast(Rescale).is_ok());
        }
        self.update_gauges();
        Some(receiver)
    }

    /// Records the pid of a started worker.
    pub(super) fn started(&mut self, number: u32, pid: Pid) {
        self.workers.insert(number, pid);
        self.idle.retain(|idle| idle.number != number);
    }

    /// Returns the caller that gets this worker, if one waits and the worker still belongs to the pool.
    pub(super) fn next_waiter(&mut self, now: Instant, idle: &IdleWorker<W>) -> Option<oneshot::Sender<Worker<W>>> {
        if !self.owns(idle) {
            return None;
        }
        // Dropping the senders refuses their callers.
        let Popped { item, dropped: _ } = self.waiting.pop(now);
        item
    }

    /// Adds a worker to the idle ones.
    pub(super) fn add_idle(&mut self, idle: IdleWorker<W>) {
        if self.owns(&idle) {
            self.idle.push(idle);
        }
        self.update_gauges();
    }

    /// Returns the number of the next worker to start, if another one is needed.
    pub(super) fn next_missing(&mut self) -> Option<u32> {
        self.is_notified = false;
        let is_wanted = !self.waiting.is_empty() && self.workers() < self.config.max;
        is_wanted.then(|| (0..).find(|number| !self.workers.contains_key(number))).flatten()
    }

    /// Removes the worker that has been idle for too long and returns its number. The manager stops it and then calls
    /// [`stopped`](Self::stopped).
    pub(super) fn take_surplus(&mut self, now: Instant) -> Option<u32> {
        let is_due = !self.idle.is_empty() && self.next_surplus_in(now)? == Duration::ZERO;
        is_due.then(|| self.idle.remove(0).number)
    }

    /// Removes a worker that was stopped.
    pub(super) fn stopped(&mut self, number: u32) {
        self.workers.remove(&number);
        // The worker may have crashed and restarted before it was stopped.
        self.idle.retain(|idle| idle.number != number);
        self.update_gauges();
    }

    /// Returns how long until a worker may have been idle for too long; `None` if the pool has its smallest size.
    pub(super) fn next_surplus_in(&self, now: Instant) -> Option<Duration> {
        let idle_for = self.idle.first().map_or(Duration::ZERO, |idle| now.since(idle.since));
        (self.workers() > self.config.min).then(|| self.config.idle_max.saturating_sub(idle_for))
    }

    pub(super) fn workers(&self) -> u32 {
        u32::try_from(self.workers.len()).unwrap_or(u32::MAX)
    }

    fn owns(&self, idle: &IdleWorker<W>) -> bool {
        self.workers.get(&idle.number) == Some(&idle.addr.pid())
    }

    fn update_gauges(&self) {
        if let Some([workers, idle, waiting]) = &self.gauges {
            workers.set(self.workers());
            idle.set(self.idle.len() as f64);
            waiting.set(self.waiting.len() as f64);
        }
    }
}
