//! The processes of a node, their names, and the connection to other nodes. Methods of [`System`] that return an
//! [`Addr`](crate::Addr) or a [`Starter`](crate::Starter) are defined beside those types.

mod backpressure;
mod crash_log;
mod introspect;
mod metrics;
mod names;
mod offers;
mod owner;
mod pending_calls;
mod processes;
pub(crate) mod remote;
mod runtime_calls;
mod supervision;

use std::any::Any;
use std::fmt;
use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering, fence};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use tiebeam_wire::{Incarnation, NodeId};
use tokio::sync::Semaphore;

pub(crate) use backpressure::RemoteRoom;
pub use crash_log::Crash;
pub use crash_log::Incident;
pub use introspect::{ProcessInfo, ProcessTree, Rank};
pub(crate) use offers::Offered;
pub use supervision::{Load, Supervised};
use tiebeam_world::{ReadMostly, lock, undo};

use crate::loss_log::LossLog;
use crate::mismatches::Mismatches;
use crate::process::Process;
use crate::raw::{current, oneshot};
use crate::scheduler::{self, Scheduler};
use crate::signal::Signal;
use crate::{CallError, ExitKind, ExitReason, Pid, Polled, Ref, RegisterError, Router, watchdog};
use backpressure::Backpressure;
use crash_log::CrashLog;
use crash_log::IncidentObserver;
use names::Names;
use offers::Offers;
use owner::Owner;
use pending_calls::PendingCalls;
use processes::Processes;

/// Configures the limits of a [`System`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SystemConfig {
    /// The largest number of running processes. Further starts fail. Default 1,048,576, as in BEAM.
    pub processes_max: u32,
    /// The default limit of waiting messages per actor. When it is reached, the actor's [`Overflow`](crate::Overflow)
    /// policy applies. Default 1,024.
    pub mailbox_messages_max: u32,
    /// The largest number of pending calls to other nodes. Further calls fail with [`CallError::Overloaded`]. Default
    /// 65,536.
    pub remote_calls_max: u32,
    /// The largest number of closures of [`System::blocking`] that run at once. Further ones wait. Default 64.
    pub blocking_max: u32,
    /// How long a handler may compute without awaiting before a warning is logged. Default 1 s.
    pub handler_stuck: Duration,
}

impl Default for SystemConfig {
    fn default() -> Self {
        Self {
            processes_max: 1 << 20,
            mailbox_messages_max: 1024,
            remote_calls_max: 65_536,
            blocking_max: 64,
            handler_stuck: Duration::from_secs(1),
        }
    }
}

/// Starts, finds and inspects the processes of one node. Clones refer to the same system.
///
/// ```
/// # use tiebeam_actor::{Agent, ExitReason, System};
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let system = System::local();
/// let counter = system.spawn::<Agent<u64>>(0).await?;
/// system.register("counter", counter.pid())?;
/// system.exit(counter.pid(), ExitReason::Shutdown);
/// assert_eq!(system.wait(counter.pid()).await, ExitReason::Shutdown);
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct System {
    inner: Arc<Inner>,
}

struct Inner {
    root: Pid,
    config: SystemConfig,
    serials: AtomicU64,
    refs: AtomicU64,
    crashes: AtomicU64,
    restarts: AtomicU64,
    processes: Processes,
    names: Mutex<Names>,
    router: ReadMostly<Option<Arc<dyn Router>>>,
    calls: PendingCalls,
    mismatches: Mismatches,
    backpressure: Backpressure,
    offers: Offers,
    scheduler: Scheduler,
    blocking: Arc<Semaphore>,
    loss_log: LossLog,
    crash_log: CrashLog,
    incident_observer: IncidentObserver,
    owner: Owner,
}

impl System {
    /// Creates the system of a node, with the default [`SystemConfig`]. No two systems in a cluster may have the same
    /// node and incarnation, because their pids would refer to each other's actors.
    #[must_use]
    pub fn new(node: NodeId, incarnation: Incarnation) -> Self {
        Self::with_config(node, incarnation, SystemConfig::default())
    }

    /// Creates a system for the actors of this process alone, which is part of no cluster. Pids of two such systems
    /// differ.
    #[must_use]
    pub fn local() -> Self {
        static CREATED: AtomicU64 = AtomicU64::new(0);
        Self::new(NodeId(1), Incarnation(CREATED.fetch_add(1, Ordering::Relaxed) + 1))
    }

    /// Creates the system of a node with the given limits.
    #[must_use]
    pub fn with_config(node: NodeId, incarnation: Incarnation, config: SystemConfig) -> Self {
        let inner = Inner {
            blocking: Arc::new(Semaphore::new(config.blocking_max.max(1) as usize)),
            root: Pid { node, incarnation, serial: 0 },
            config,
            serials: AtomicU64::new(1),
            refs: AtomicU64::new(1),
            crashes: AtomicU64::new(0),
            restarts: AtomicU64::new(0),
            processes: Processes::default(),
            names: Mutex::default(),
            router: ReadMostly::default(),
            calls: PendingCalls::default(),
            mismatches: Mismatches::default(),
            backpressure: Backpressure::default(),
            offers: Offers::default(),
            scheduler: Scheduler::default(),
            loss_log: LossLog::default(),
            crash_log: CrashLog::default(),
            incident_observer: IncidentObserver::new(),
            owner: Owner::default(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Sends an exit signal. [`ExitReason::Kill`] ends any actor. Other reasons except [`ExitReason::Normal`] end an
    /// actor unless it traps exits. Does nothing if the process doesn't exist.
    pub fn exit(&self, pid: Pid, reason: ExitReason) {
        let from = self.sender();
        self.send(pid, Signal::Exit { from, reason, kind: ExitKind::Sent });
    }

    /// Waits until a process of this node has ended, its names are free and its state is dropped. Returns the exit
    /// reason; [`ExitReason::NoProc`] at once if the process doesn't exist.
    ///
    /// For code outside of actors. Actors use [`Ctx::monitor`](crate::Ctx::monitor).
    pub fn wait(&self, pid: Pid) -> impl Future<Output = ExitReason> + Send + use<> {
        let (waiter, ended) = oneshot::channel();
        self.send(pid, Signal::Wait(waiter));
        async move {
            let reason = ended.await.unwrap_or(ExitReason::NoProc);
            if reason == ExitReason::NoProc {
                tiebeam_world::consume_budget().await;
            }
            reason
        }
    }

    /// Registers a process of this node under a name. A process can have several names. They are free again when it
    /// ends.
    ///
    /// # Errors
    /// [`RegisterError::Taken`] if another process has the name, [`RegisterError::NoProc`] if the process has ended.
    pub fn register(&self, name: impl Into<String>, pid: Pid) -> Result<(), RegisterError> {
        let process = self.process(pid).ok_or(RegisterError::NoProc { pid })?;
        let mut names = self.names();
        // Under the lock. An ending process first records its exit reason, and then frees its names if `has_name` is
        // set. So either this call sees the reason, or the process sees the flag.
        process.flags().has_name.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
        if process.exit_reason().is_some() {
            return Err(RegisterError::NoProc { pid });
        }
        let name = name.into();
        names.register(name.clone(), pid)?;
        drop(names);

        undo::record("local name", || {
            let system = self.clone();
            async move {
                if system.whereis(&name) == Some(pid) {
                    system.unregister(&name);
                }
            }
        });
        Ok(())
    }

    /// Removes a name. Returns the process that had it.
    pub fn unregister(&self, name: &str) -> Option<Pid> {
        self.names().unregister(name)
    }

    /// Returns the process that has the name on this node.
    #[must_use]
    pub fn whereis(&self, name: &str) -> Option<Pid> {
        self.names().whereis(name)
    }

    /// Returns the node that this system belongs to.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.inner.root.node
    }

    /// Returns the incarnation of the node, which identifies its current start.
    #[must_use]
    pub fn incarnation(&self) -> Incarnation {
        self.inner.root.incarnation
    }

    /// Returns whether the process runs on this node.
    #[must_use]
    pub fn is_alive(&self, pid: Pid) -> bool {
        self.process(pid).is_some_and(|process| process.exit_reason().is_none())
    }

    /// Returns the sender of messages that this code sends: the actor whose handler runs, or a pid with serial 0
    /// outside of actors.
    #[must_use]
    pub fn sender(&self) -> Pid {
        // A message to another node must carry its true sender. Lanes are chosen by sender and receiver, so a result
        // that a worker sends under another pid could be overtaken by the worker's `Down`.
        let root = self.inner.root;
        let pid = current::with(|process| process.map_or(root, Process::pid));
        if (pid.node, pid.incarnation) == (root.node, root.incarnation) { pid } else { root }
    }

    pub(crate) fn root(&self) -> Pid {
        self.inner.root
    }

    pub(crate) fn config(&self) -> &SystemConfig {
        &self.inner.config
    }

    pub(crate) fn is_local(&self, pid: Pid) -> bool {
        pid.node == self.inner.root.node
    }

    pub(crate) fn next_pid(&self) -> Pid {
        Pid { serial: self.inner.serials.fetch_add(1, Ordering::Relaxed), ..self.inner.root }
    }

    pub(crate) fn next_ref(&self) -> Ref {
        let Pid { node, incarnation, .. } = self.inner.root;
        Ref { node, incarnation, serial: self.inner.refs.fetch_add(1, Ordering::Relaxed) }
    }

    pub(crate) fn process(&self, pid: Pid) -> Option<Arc<dyn Process>> {
        // A pid from an earlier start of this node refers to no process. Its serial may belong to another process now.
        if (pid.node, pid.incarnation) != (self.inner.root.node, self.inner.root.incarnation) {
            return None;
        }
        self.inner.processes.get(pid.serial)
    }

    /// Starts the scheduler's workers unless they run already.
    #[inline]
    pub(crate) fn start_workers(&self) {
        // Weak references, because the workers outlive the last handle and must not keep the system alive.
        let start = || {
            let inner = Arc::downgrade(&self.inner);
            let found = Arc::downgrade(&self.inner);
            let stuck_after = self.inner.config.handler_stuck;
            let watch = move |shared| {
                watchdog::start(shared, stuck_after, move |serial| found.upgrade()?.processes.get(serial));
            };
            self.inner.scheduler.start(watch, Hooks(inner));
        };
        if !self.inner.scheduler.is_started() {
            start();
        }
    }

    /// Ends the workers and the watchdog thread as soon as no process is left. Later starts fail. Until then processes
    /// run and start as before.
    #[doc(hidden)]
    pub fn close_when_empty(&self) {
        self.inner.processes.begin_closing();
        self.close_if_due();
    }

    /// Runs a closure that blocks or computes for a long time on a separate thread, and waits for its result. At most
    /// [`SystemConfig::blocking_max`] closures run at once; further ones wait. A closure that has started runs to its
    /// end and counts towards the limit, also if the returned future is dropped.
    ///
    /// # Errors
    /// [`ExitReason::Panic`] if the closure panicked.
    pub async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ExitReason> {
        let permit = Arc::clone(&self.inner.blocking).acquire_owned().await.expect("the semaphore is never closed");
        let work = move || {
            let _permit = permit;
            work()
        };
        tiebeam_world::blocking(work).await.map_err(|error| match error {
            tiebeam_world::TaskError::Panicked(text) => ExitReason::Panic(text),
            tiebeam_world::TaskError::Aborted => ExitReason::Killed,
        })
    }

    pub(crate) fn loss_log(&self) -> &LossLog {
        &self.inner.loss_log
    }

    pub(crate) fn scheduler(&self) -> &Scheduler {
        &self.inner.scheduler
    }

    /// Adds a process to the process table.
    ///
    /// # Errors
    /// The reason to report to the starter, if the table is full or closed.
    pub(crate) fn insert_process(&self, process: Arc<dyn Process>) -> Result<(), ExitReason> {
        let limit = self.inner.config.processes_max;
        if self.inner.processes.add(process.pid().serial, process, limit) {
            return Ok(());
        }
        if self.inner.processes.is_closed() || self.inner.processes.is_refusing() {
            return Err(ExitReason::Other("node has stopped".to_owned()));
        }
        // The refused process was counted for a moment, in which the last one may have ended.
        self.close_if_due();
        Err(ExitReason::Other(format!("node has reached its limit of {limit} processes")))
    }

    pub(crate) fn remove_process(&self, pid: Pid) {
        self.inner.processes.remove(pid.serial);
        self.close_if_due();
    }

    fn close_if_due(&self) {
        if self.inner.processes.close_if_due() {
            self.inner.scheduler.stop();
        }
    }

    pub(crate) fn release_names(&self, pid: Pid) {
        self.names().free(pid);
    }

    /// Sends a signal to a process on any node. If it can't be delivered, the sender is notified as the kind of signal
    /// requires.
    pub(crate) fn send(&self, to: Pid, signal: Signal) {
        if !self.is_local(to) {
            return self.send_remote(to, signal);
        }
        let undelivered = match self.process(to) {
            Some(process) => process.signal(signal).err(),
            None => Some(signal),
        };
        if let Some(signal) = undelivered {
            self.bounce(to, signal, ExitReason::NoProc);
        }
    }

    /// Notifies the sender of a signal that `to` could not be reached.
    pub(crate) fn bounce(&self, to: Pid, signal: Signal, reason: ExitReason) {
        match signal {
            Signal::Link { from } => self.send(from, Signal::Exit { from: to, reason, kind: ExitKind::Broken }),
            Signal::Unlink { from, id } => self.send(from, Signal::UnlinkAck { from: to, id }),
            Signal::Monitor { from, monitor } => self.send(from, Signal::Down { from: to, monitor, reason }),
            Signal::Wait(waiter) => waiter.send(reason),
            Signal::Unanswered(refuse) => refuse(CallError::NoProc),
            Signal::Inspect(_)
            | Signal::UnlinkAck { .. }
            | Signal::Exit { .. }
            | Signal::Demonitor { .. }
            | Signal::Down { .. }
            | Signal::Timer { .. }
            | Signal::NodeDown { .. }
            | Signal::Stop { .. } => {}
        }
    }

    fn names(&self) -> MutexGuard<'_, Names> {
        lock(&self.inner.names)
    }
}

/// Connects the scheduler's workers with the system.
struct Hooks(Weak<Inner>);

impl scheduler::Hooks for Hooks {
    fn flush(&self) {
        self.with_router(|router| router.flush());
    }

    fn poll(&self) -> Polled {
        self.with_router(|router| router.poll()).unwrap_or(Polled::Quiet)
    }

    fn poll_while_busy(&self) {
        self.with_router(|router| router.look());
    }

    fn abandon(&self) {
        let Some(inner) = self.0.upgrade() else { return };
        // Breaks the reference cycle: each process refers to the system, and the system to its processes.
        for process in inner.processes.take_all() {
            process.abandon();
        }
        // The router may refer to the system too.
        drop(inner.router.write().take());
    }
}

impl Hooks {
    fn with_router<T>(&self, work: impl FnOnce(&dyn Router) -> T) -> Option<T> {
        // Cloned, because the signals that the router delivers may be answered at once, which locks the router again.
        let router = self.0.upgrade()?.router.read().clone();
        router.map(|router| work(&*router))
    }
}

impl fmt::Debug for System {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Pid { node, incarnation, .. } = self.inner.root;
        write!(f, "System({node}.{incarnation})")
    }
}

/// Kills all processes of a system, as the end of its program would. Later starts fail, so no supervisor restarts a child.
pub fn kill_all(system: &System) {
    system.inner.processes.refuse_all();

    // Children go first: one that traps exits would run its `terminate` at the death of its parent.
    for process in system.inner.processes.all().iter().rev() {
        system.exit(process.pid(), ExitReason::Kill);
    }
    system.close_when_empty();
}

/// Makes `owner` the owner of a system for as long as the returned reference lives. Only the first call has an effect.
#[must_use]
pub fn set_owner<T: Any + Send + Sync>(system: &System, owner: T) -> Arc<T> {
    let owner = Arc::new(owner);
    system.inner.owner.set(&owner);
    owner
}

/// Returns the owner of a system, if it has one of type `T` that still lives.
#[must_use]
pub fn owner_of<T: Any + Send + Sync>(system: &System) -> Option<Arc<T>> {
    system.inner.owner.get()
}
