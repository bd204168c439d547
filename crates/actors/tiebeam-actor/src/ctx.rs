//! The handle through which an actor acts on its own process. Methods of [`Ctx`] that return an [`Addr`](crate::Addr),
//! an [`Alias`](crate::Alias) or a [`Starter`](crate::Starter) are defined beside those types.

use std::fmt;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use tiebeam_world::Task;

use crate::actor::Dispatch;
use crate::message::CastMessage;
use crate::process::Process;
use crate::raw::actor_cell::ActorCell;
use crate::raw::current;
use crate::raw::envelope::Envelope;
use crate::raw::mailbox::Queue;
use crate::relations::Relations;
use crate::signal::Signal;
use crate::timers::Timers;
use crate::{Actor, ChildStatus, ExitKind, ExitReason, Info, Pid, Ref, System};

/// How many tasks one actor may run at once. An actor that starts more leaks them, and panics.
pub const TASKS_MAX: usize = 4096;

/// How many timers one actor may have at once. An actor that starts more leaks them, and panics.
pub const TIMERS_MAX: usize = 65_536;

/// Identifies a timer of one actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TimerId(u64);

/// Gives an actor access to its own process: to links, monitors, timers, tasks and child actors.
pub struct Ctx<A: Actor> {
    cell: Arc<ActorCell<A>>,
    stop: Option<Box<ExitReason>>,
    extras: Option<Box<CtxExtras<A>>>,
}

/// Fields that few actors need.
pub(crate) struct CtxExtras<A: Actor> {
    tasks: Vec<Task<()>>,
    timers: Timers,
    /// The timer of [`Ctx::set_timeout`].
    timeout: Option<u64>,
    /// Messages of [`Ctx::continue_with`]; handled before all other messages.
    continuations: Queue<Envelope<A>>,
    /// Set by [`Ctx::hibernate`].
    wants_hibernation: bool,
}

impl<A: Actor> Default for CtxExtras<A> {
    fn default() -> Self {
        Self {
            tasks: Vec::new(),
            timers: Timers::default(),
            timeout: None,
            continuations: Queue::default(),
            wants_hibernation: false,
        }
    }
}

impl<A: Actor> Ctx<A> {
    pub(crate) const fn new(cell: Arc<ActorCell<A>>) -> Self {
        Self { cell, stop: None, extras: None }
    }

    /// Returns the actor's pid.
    #[must_use]
    pub fn pid(&self) -> Pid {
        self.cell.pid()
    }

    /// Returns the system that the actor runs in.
    #[must_use]
    pub fn system(&self) -> &System {
        &self.cell.system
    }

    /// Links this actor to `pid`. When one of the two ends, the other receives an exit signal.
    ///
    /// Two processes share at most one link; linking twice changes nothing. If the process does not exist, this actor
    /// receives an exit signal with [`ExitReason::NoProc`].
    pub fn link(&mut self, pid: Pid) {
        if pid != self.pid() && self.relate_to(pid, |relations| relations.links.link(pid)) {
            self.system().send(pid, Signal::Link { from: self.pid() });
        }
    }

    /// Removes the link to `pid`. Exit signals of the link have no effect from now on. An
    /// [`Info::Exit`](crate::Info::Exit) that already waits to be handled is still delivered.
    pub fn unlink(&mut self, pid: Pid) {
        if let Some(Some(id)) = self.cell.with_existing_relations(|relations| relations.links.unlink(pid)) {
            self.system().send(pid, Signal::Unlink { from: self.pid(), id });
        }
    }

    /// Monitors `pid` and returns the monitor. When the process ends, this actor receives one
    /// [`Info::Down`](crate::Info::Down); at once if the process has already ended. Each call creates an independent
    /// monitor.
    pub fn monitor(&mut self, pid: Pid) -> Ref {
        let monitor = self.system().next_ref();
        self.relate_to(pid, |relations| relations.monitors.insert(monitor, pid));
        self.system().send(pid, Signal::Monitor { from: self.pid(), monitor });
        monitor
    }

    /// Removes a monitor. Its [`Info::Down`](crate::Info::Down) is not delivered any more, even if it already waits to
    /// be handled.
    pub fn demonitor(&mut self, monitor: Ref) {
        let watched = self.cell.with_existing_relations(|relations| {
            relations.downs.remove(&monitor);
            relations.monitors.remove(&monitor)
        });
        if let Some(Some(pid)) = watched {
            self.system().send(pid, Signal::Demonitor { from: self.pid(), monitor });
        }
    }

    /// Makes exit signals arrive as [`Info::Exit`](crate::Info::Exit) from now on, except for a kill. An exit of the
    /// parent still ends the actor, after [`Actor::terminate`].
    pub fn trap_exit(&mut self) {
        self.cell.with_relations(|relations| relations.traps_exit = true);
    }

    /// Makes exit signals end the actor again.
    pub fn untrap_exit(&mut self) {
        self.cell.with_existing_relations(|relations| relations.traps_exit = false);
    }

    /// Sends an exit signal, as [`System::exit`] does.
    pub fn exit(&self, pid: Pid, reason: ExitReason) {
        self.system().send(pid, Signal::Exit { from: self.pid(), reason, kind: ExitKind::Sent });
    }

    /// Ends this actor with `reason` after the current handler returns. [`Actor::terminate`] runs first; waiting
    /// messages are not handled. If called several times, the first reason counts.
    pub fn stop(&mut self, reason: ExitReason) {
        self.stop.get_or_insert_with(|| Box::new(reason));
    }

    /// Delivers [`Info::Timer`](crate::Info::Timer) with `tag` to this actor after `delay`, behind the messages that
    /// wait then. An actor's timers fire in the order of their deadlines, and end with the actor. A timer without
    /// a delay fires at once, so an actor that always starts another one keeps a core busy.
    ///
    /// # Panics
    /// If the actor already has 65,536 timers.
    pub fn send_after(&mut self, delay: Duration, tag: u64) -> TimerId {
        let process = self.process();
        let pid = self.pid();
        let extras = self.extras.get_or_insert_default();
        assert!(extras.timers.len() < TIMERS_MAX, "actor {pid} has reached its limit of {TIMERS_MAX} timers");
        TimerId(extras.timers.start(process, delay, tag))
    }

    /// Delivers [`Info::Timeout`](crate::Info::Timeout) to this actor if nothing arrives for `delay` after the current
    /// handler returns: no message, exit, `Down` or other timer. Applies once; call it again in each handler that needs
    /// it.
    pub fn set_timeout(&mut self, delay: Duration) {
        let TimerId(id) = self.send_after(delay, 0);
        let extras = self.extras.get_or_insert_default();
        if let Some(previous) = extras.timeout.replace(id) {
            extras.timers.remove(previous);
        }
    }

    /// Handles `message` right after the current handler or `init`, before all waiting messages. Signals still take
    /// effect first. Several messages are handled in the order of their calls.
    pub fn continue_with<M, Mode>(&mut self, message: M)
    where
        A: Dispatch<M, Mode>,
        M: Send + 'static,
        Mode: 'static,
    {
        self.extras
            .get_or_insert_default()
            .continuations
            .push(Envelope::system(CastMessage::<A, M, Mode>::new(message)).in_current_span());
    }

    /// Tells the scheduler whether the actor's handlers take less time than another core needs to take over, which is
    /// about a microsecond. While only such actors run on a core, the scheduler wakes no other core to help them.
    /// Actors that exchange many small messages are faster this way.
    pub fn set_brief(&mut self, is_brief: bool) {
        self.cell.flags.is_brief.store(is_brief, Ordering::Relaxed);
    }

    /// Requests a call of [`Actor::hibernate`] as soon as no message waits.
    pub fn hibernate(&mut self) {
        self.extras.get_or_insert_default().wants_hibernation = true;
    }

    /// Cancels a timer. Its [`Info::Timer`](crate::Info::Timer) is not delivered, even if it already waits to be
    /// handled. Returns whether the timer was still pending.
    pub fn cancel_timer(&mut self, timer: TimerId) -> bool {
        self.extras.as_mut().is_some_and(|extras| extras.timers.remove(timer.0))
    }

    /// Runs `work` concurrently with the actor's handlers, and cancels it when the actor ends. To return a result, let
    /// it cast a message to [`Ctx::addr`].
    ///
    /// Other actors learn of this actor's end only after `work` is dropped, if `work` reaches an await point within a
    /// second. A panic in `work` sends the actor an exit signal.
    ///
    /// # Panics
    /// If the actor already runs 4,096 tasks.
    pub fn spawn_task(&mut self, work: impl Future<Output = ()> + Send + 'static) {
        let process = self.process();
        let pid = self.pid();
        let tasks = &mut self.extras.get_or_insert_default().tasks;
        if tasks.len() >= TASKS_MAX || tasks.len() == tasks.capacity() {
            tasks.retain(|task| !task.is_finished());
        }
        assert!(tasks.len() < TASKS_MAX, "actor {pid} has reached its limit of {TASKS_MAX} tasks");
        let scope = Arc::clone(&process);
        let linked = async move {
            if let Err(panic) = AssertUnwindSafe(work).catch_unwind().await {
                let reason = ExitReason::panicked(panic);
                let _ = process.signal(Signal::Exit { from: pid, reason, kind: ExitKind::Sent });
            }
        };
        tasks.push(tiebeam_world::spawn("actor.task", current::scope(scope, linked)));
    }

    pub(crate) const fn cell(&self) -> &Arc<ActorCell<A>> {
        &self.cell
    }

    pub(crate) fn process(&self) -> Arc<dyn Process> {
        Arc::<ActorCell<A>>::clone(&self.cell)
    }

    pub(crate) fn stop_reason(&self) -> Option<&ExitReason> {
        self.stop.as_deref()
    }

    pub(crate) const fn is_stopping(&self) -> bool {
        self.stop.is_some()
    }

    pub(crate) fn take_stop_reason(&mut self) -> Option<ExitReason> {
        self.stop.take().map(|reason| *reason)
    }

    /// Returns the notification of a timer that fired; `None` if the timer was cancelled.
    pub(crate) fn timer_fired(&mut self, id: u64, tag: u64) -> Option<Info> {
        let extras = self.extras.as_mut()?;
        if !extras.timers.remove(id) {
            return None;
        }
        Some(if extras.timeout.take_if(|timeout| *timeout == id).is_some() { Info::Timeout } else { Info::Timer(tag) })
    }

    /// Cancels the timeout of [`Ctx::set_timeout`] unless `next` is that timeout.
    pub(crate) fn cancel_timeout_unless(&mut self, next: &Envelope<A>) {
        let Some(extras) = &mut self.extras else { return };
        if !extras.timeout.is_some_and(|timeout| next.is_timer(timeout))
            && let Some(timeout) = extras.timeout.take()
        {
            extras.timers.remove(timeout);
        }
    }

    pub(crate) const fn has_extras(&self) -> bool {
        self.extras.is_some()
    }

    pub(crate) fn next_continuation(&mut self) -> Option<Envelope<A>> {
        self.extras.as_mut()?.continuations.next()
    }

    /// Returns whether the actor asked to hibernate, and clears the request.
    pub(crate) fn take_hibernation_request(&mut self) -> bool {
        self.extras.as_mut().is_some_and(|extras| std::mem::take(&mut extras.wants_hibernation))
    }

    pub(crate) fn publish_children(&self, children: Vec<ChildStatus>) {
        self.cell.with_relations(|relations| relations.children = children);
    }

    /// Stops timers and tasks. Returns a future that waits until the tasks are dropped, if there are any.
    pub(crate) fn stop_tasks(&mut self) -> Option<impl Future<Output = ()> + Send + use<A>> {
        let extras = self.extras.as_mut()?;
        extras.timers.clear();
        for task in &extras.tasks {
            task.abort();
        }
        let tasks = std::mem::take(&mut extras.tasks);
        (!tasks.is_empty()).then_some(async move {
            for task in tasks {
                let _ = task.await;
            }
        })
    }

    pub(crate) const fn take_extras(&mut self) -> Option<Box<CtxExtras<A>>> {
        self.extras.take()
    }

    /// Updates the relations to `pid`. Sets `has_remote_relations` first, so that a connection that is lost meanwhile
    /// is reported to this process.
    pub(crate) fn relate_to<T>(&self, pid: Pid, change: impl FnOnce(&mut Relations) -> T) -> T {
        if !self.system().is_local(pid) {
            self.cell.flags().has_remote_relations.store(true, Ordering::SeqCst);
        }
        self.cell.with_relations(change)
    }
}

impl<A: Actor> fmt::Debug for Ctx<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ctx").field("pid", &self.pid()).finish_non_exhaustive()
    }
}
