use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::node::{Request, millis, parse};
use crate::{Actor, Addr, ExitReason, Pid, Ref};

/// Identifies a timer of one actor. It can be part of the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TimerId(u64);

/// Gives an actor access to its own process. All that it sets up stays through upgrades.
///
/// The actor crashes if it links to, monitors or signals one that its deployment doesn't grant.
pub struct Ctx<A>(PhantomData<fn() -> A>);

impl<A> Ctx<A> {
    pub(crate) const fn new() -> Self {
        Self(PhantomData)
    }

    /// Returns the actor's pid.
    #[must_use]
    pub fn pid(&self) -> Pid {
        Request::Pid.ask()
    }

    /// Returns the actor's own address.
    #[must_use]
    pub fn addr(&self) -> Addr<A> {
        Addr::new(self.pid())
    }

    /// Starts an actor of this module, and waits until its `init` returns. It ends with the instance at the latest.
    ///
    /// # Errors
    /// Why it didn't start.
    pub async fn spawn<B: Actor<Args: Serialize>>(&self, args: B::Args) -> Result<Addr<B>, ExitReason> {
        start(&Request::Spawn { actor: B::NAME, link: false }, &args)
    }

    /// Starts an actor as [`Ctx::spawn`] does, linked to this one.
    ///
    /// # Errors
    /// Why it didn't start.
    pub async fn spawn_link<B: Actor<Args: Serialize>>(&self, args: B::Args) -> Result<Addr<B>, ExitReason> {
        start(&Request::Spawn { actor: B::NAME, link: true }, &args)
    }

    /// Links this actor to `pid`. When one of the two ends, the other receives an exit signal.
    pub fn link(&mut self, pid: Pid) {
        Request::Link(pid).tell();
    }

    /// Removes the link to `pid`.
    pub fn unlink(&mut self, pid: Pid) {
        Request::Unlink(pid).tell();
    }

    /// Monitors `pid`. When it ends, this actor receives one [`Info::Down`](crate::Info::Down).
    pub fn monitor(&mut self, pid: Pid) -> Ref {
        Request::Monitor(pid).ask()
    }

    /// Removes a monitor.
    pub fn demonitor(&mut self, monitor: Ref) {
        Request::Demonitor(monitor).tell();
    }

    /// Makes exit signals arrive as [`Info::Exit`](crate::Info::Exit), except for a kill and for those of the parent.
    pub fn trap_exit(&mut self) {
        Request::TrapExit(true).tell();
    }

    /// Makes exit signals end the actor again.
    pub fn untrap_exit(&mut self) {
        Request::TrapExit(false).tell();
    }

    /// Sends an exit signal.
    pub fn exit(&self, pid: Pid, reason: ExitReason) {
        Request::Exit { pid, reason: &reason }.tell();
    }

    /// Ends this actor after the current handler. A reason other than `Normal` or `Shutdown` counts as a crash.
    pub fn stop(&mut self, reason: ExitReason) {
        Request::Stop(&reason).tell();
    }

    /// Delivers [`Info::Timer`](crate::Info::Timer) with `tag` after `delay`.
    pub fn send_after(&mut self, delay: Duration, tag: u64) -> TimerId {
        Request::SendAfter { ms: millis(delay), tag }.ask()
    }

    /// Cancels a timer. Returns whether it was still pending.
    pub fn cancel_timer(&mut self, timer: TimerId) -> bool {
        Request::CancelTimer(timer.0).ask()
    }

    /// Delivers [`Info::Timeout`](crate::Info::Timeout) if nothing arrives for `delay`. It applies once.
    pub fn set_timeout(&mut self, delay: Duration) {
        Request::SetTimeout(millis(delay)).tell();
    }
}

fn start<B>(request: &Request<'_>, args: &impl Serialize) -> Result<Addr<B>, ExitReason> {
    request.try_ask(&serde_json::to_vec(args).map_err(ExitReason::other)?).map(|pid| parse(&pid))
}

impl<A> fmt::Debug for Ctx<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Ctx")
    }
}
