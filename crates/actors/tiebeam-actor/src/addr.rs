//! Addresses of actors on this node and on others. Dropping an address does not stop the actor.

mod call;
mod cast;
mod encoded;
mod remote;

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_wire::{Incarnation, NodeId};
use tokio::sync::oneshot;

pub use call::{Call, CallFuture};
pub use cast::Cast;

use crate::actor::Dispatch;
use crate::process::Process;
use crate::raw::actor_cell::ActorCell;
use crate::signal::Signal;
use crate::{Actor, CallError, Ctx, Dest, ExitReason, Pid, Ref, System};

/// How long a call waits for its reply by default, as in OTP.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Addresses one actor until that actor ends. A restarted actor has a new address.
pub struct Addr<A: Actor>(AddrInner<A>);

enum AddrInner<A: Actor> {
    /// The actor was found on this node.
    Local(Arc<ActorCell<A>>),
    /// The actor is on another node, has ended, or is not an `A`.
    Unresolved(System, Pid),
    /// The actor was found on this node. It has another type, and decodes its messages itself.
    Encoded(encoded::Receiver),
}

/// Addresses the actor that is registered under a name on a node. The name is looked up for each message.
pub struct NamedAddr<A: Actor> {
    system: System,
    node: NodeId,
    name: String,
    actor: PhantomData<fn() -> A>,
}

/// The address that a message was sent to.
enum Recipient<'a, A: Actor> {
    Addr(&'a Addr<A>),
    Named(&'a NamedAddr<A>),
}

/// The resolved destination of a message.
enum Target<A: Actor> {
    Local(Arc<ActorCell<A>>),
    Remote(System, NodeId, Dest),
    /// An actor of this node that has another type, and decodes its messages itself.
    Encoded(encoded::Receiver),
}

impl<A: Actor> Addr<A> {
    pub(crate) const fn of(cell: Arc<ActorCell<A>>) -> Self {
        Self(AddrInner::Local(cell))
    }

    pub(crate) fn new(system: System, pid: Pid) -> Self {
        Self(match local_target(&system, pid) {
            Ok(Target::Local(cell)) => AddrInner::Local(cell),
            Ok(Target::Encoded(receiver)) => AddrInner::Encoded(receiver),
            Ok(Target::Remote(..)) | Err(_) => AddrInner::Unresolved(system, pid),
        })
    }

    /// Returns the actor's pid.
    #[must_use]
    pub fn pid(&self) -> Pid {
        match &self.0 {
            AddrInner::Local(cell) => cell.pid(),
            AddrInner::Unresolved(_, pid) => *pid,
            AddrInner::Encoded(receiver) => receiver.process.pid(),
        }
    }

    /// Returns whether the actor belongs to the node of this address's system.
    #[must_use]
    pub fn is_local(&self) -> bool {
        self.system().is_local(self.pid())
    }

    /// Calls the actor. Await the returned [`Call`] for the reply; [`Call::timeout`] changes the default timeout of 5
    /// s.
    ///
    /// A message to another node must be in the actor's [`MessageTable`](crate::MessageTable).
    #[must_use = "a call does nothing until it is awaited"]
    pub fn call<M, Mode>(&self, message: M) -> Call<'_, A, M, Mode>
    where
        A: Dispatch<M, Mode>,
        M: Send + 'static,
        Mode: 'static,
    {
        Call::new(Recipient::Addr(self), message)
    }

    /// Sends a message that expects no reply. Await the returned [`Cast`], which waits while the mailbox is full.
    ///
    /// For an actor on another node it also waits, after sending, while much data is queued for the network. Delivery
    /// is not confirmed: if the actor has ended, the message is dropped.
    #[must_use = "a cast does nothing until it is awaited"]
    pub fn cast<M, Mode>(&self, message: M) -> Cast<'_, A, M, Mode>
    where
        A: Dispatch<M, Mode>,
        M: Send + 'static,
        Mode: 'static,
    {
        Cast::new(Recipient::Addr(self), message)
    }

    /// Sends a message without waiting.
    ///
    /// # Errors
    /// [`CallError::Overloaded`] if the mailbox is full, and [`CallError::NoProc`]. For another node also
    /// [`CallError::NoConnection`] and [`CallError::Incompatible`]. `Ok` does not mean that the message will be
    /// handled.
    pub fn try_cast<M, Mode>(&self, message: M) -> Result<(), CallError>
    where
        A: Dispatch<M, Mode>,
        M: Send + 'static,
        Mode: 'static,
    {
        cast::try_cast(Recipient::Addr(self), message)
    }

    /// Asks the actor to end with `reason` after its waiting messages, and waits until it has ended: until
    /// [`terminate`](Actor::terminate) has run, the state is dropped and the names are free. Returns the reason with
    /// which it ended.
    ///
    /// # Errors
    /// [`CallError::NoProc`] if the actor had already ended. For another node [`CallError::NoConnection`] if the
    /// connection is lost before the actor has ended, and [`CallError::Incompatible`] if the node's version can't stop
    /// actors for other nodes.
    pub async fn stop(&self, reason: ExitReason) -> Result<ExitReason, CallError> {
        tiebeam_world::consume_budget().await;
        if !self.is_local() {
            return self.system().stop_remote(self.pid().node, Dest::Pid(self.pid()), &reason).await;
        }
        let process = self.system().process(self.pid()).ok_or(CallError::NoProc)?;
        let ended = self.system().wait(self.pid());
        process.signal(Signal::Stop { reason }).map_err(|_| CallError::NoProc)?;
        Ok(ended.await)
    }

    /// Returns the actor's cell if the actor runs on this node, or ran there.
    pub(crate) const fn local_cell(&self) -> Option<&Arc<ActorCell<A>>> {
        match &self.0 {
            AddrInner::Local(cell) => Some(cell),
            AddrInner::Unresolved(..) | AddrInner::Encoded(_) => None,
        }
    }

    fn system(&self) -> &System {
        match &self.0 {
            AddrInner::Local(cell) => &cell.system,
            AddrInner::Unresolved(system, _) => system,
            AddrInner::Encoded(receiver) => &receiver.system,
        }
    }

    fn target(&self) -> Result<Target<A>, CallError> {
        match &self.0 {
            AddrInner::Local(cell) => Ok(Target::Local(Arc::clone(cell))),
            AddrInner::Encoded(receiver) => Ok(Target::Encoded(receiver.clone())),
            AddrInner::Unresolved(system, pid) if system.is_local(*pid) => local_target(system, *pid),
            AddrInner::Unresolved(system, pid) => Ok(Target::Remote(system.clone(), pid.node, Dest::Pid(*pid))),
        }
    }
}

impl<A: Actor> NamedAddr<A> {
    pub(crate) const fn new(system: System, node: NodeId, name: String) -> Self {
        Self { system, node, name, actor: PhantomData }
    }

    /// Returns the name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the node on which the name is registered.
    pub(crate) const fn node(&self) -> NodeId {
        self.node
    }

    /// Looks up the process that has the name now. The caller must know that it is an `A`, as with [`System::addr`].
    ///
    /// # Errors
    /// [`CallError::NoProc`] if no process has the name. For another node also [`CallError::NoConnection`], and
    /// [`CallError::Overloaded`] if too many calls are pending.
    pub async fn whereis(&self) -> Result<Addr<A>, CallError> {
        tiebeam_world::consume_budget().await;
        let (sender, found) = oneshot::channel();
        self.system.find(self.node, &self.name, move |holder| drop(sender.send(holder)));
        let holder = found.await.unwrap_or(Err(CallError::NoConnection))?;
        Ok(self.system.addr(holder))
    }

    /// Asks the actor that has the name to end, as [`Addr::stop`] does.
    ///
    /// # Errors
    /// As [`Addr::stop`].
    pub async fn stop(&self, reason: ExitReason) -> Result<ExitReason, CallError> {
        if self.node == self.system.node() {
            return self.whereis().await?.stop(reason).await;
        }
        tiebeam_world::consume_budget().await;
        self.system.stop_remote(self.node, Dest::Name(self.name.clone()), &reason).await
    }

    /// Calls the actor that has the name, as [`Addr::call`] does.
    #[must_use = "a call does nothing until it is awaited"]
    pub fn call<M, Mode>(&self, message: M) -> Call<'_, A, M, Mode>
    where
        A: Dispatch<M, Mode>,
        M: Send + 'static,
        Mode: 'static,
    {
        Call::new(Recipient::Named(self), message)
    }

    /// Sends a message to the actor that has the name, as [`Addr::cast`] does. For an actor on another node, messages
    /// sent by name and messages sent by pid are not ordered among each other.
    #[must_use = "a cast does nothing until it is awaited"]
    pub fn cast<M, Mode>(&self, message: M) -> Cast<'_, A, M, Mode>
    where
        A: Dispatch<M, Mode>,
        M: Send + 'static,
        Mode: 'static,
    {
        Cast::new(Recipient::Named(self), message)
    }

    /// Sends a message to the actor that has the name without waiting, as [`Addr::try_cast`] does.
    ///
    /// # Errors
    /// As [`Addr::try_cast`].
    pub fn try_cast<M, Mode>(&self, message: M) -> Result<(), CallError>
    where
        A: Dispatch<M, Mode>,
        M: Send + 'static,
        Mode: 'static,
    {
        cast::try_cast(Recipient::Named(self), message)
    }

    fn target(&self) -> Result<Target<A>, CallError> {
        if self.node != self.system.node() {
            return Ok(Target::Remote(self.system.clone(), self.node, Dest::Name(self.name.clone())));
        }
        let pid = self.system.whereis(&self.name).ok_or(CallError::NoProc)?;
        local_target(&self.system, pid)
    }
}

impl System {
    /// Returns the address of `pid` as an actor of type `A`, on this node or another one. The process is not checked:
    /// if it doesn't exist, calls fail with [`CallError::NoProc`], and if it is not an `A`, with
    /// [`CallError::Incompatible`].
    #[must_use]
    pub fn addr<A: Actor>(&self, pid: Pid) -> Addr<A> {
        Addr::new(self.clone(), pid)
    }

    /// Returns an address that looks up the name on `node` for each message.
    #[must_use]
    pub fn named<A: Actor>(&self, node: NodeId, name: impl Into<String>) -> NamedAddr<A> {
        NamedAddr::new(self.clone(), node, name.into())
    }
}

impl<A: Actor> Ctx<A> {
    /// Returns the actor's own address, for example to let a task cast its result to the actor.
    #[must_use]
    pub fn addr(&self) -> Addr<A> {
        Addr::of(Arc::clone(self.cell()))
    }

    /// Monitors the process that is registered under a name now, as [`Ctx::monitor`] does. The monitor stays with that
    /// process even if the name moves to another one.
    ///
    /// If no process has the name, [`Info::Down`](crate::Info::Down) arrives with [`ExitReason::NoProc`] and a pid
    /// whose serial is 0.
    pub fn monitor_named<B: Actor>(&mut self, named: &NamedAddr<B>) -> Ref {
        let monitor = self.system().next_ref();
        let nobody = Pid { node: named.node(), incarnation: Incarnation(0), serial: 0 };
        self.relate_to(nobody, |relations| relations.monitors.insert(monitor, nobody));
        let system = self.system().clone();
        let watcher = self.process();
        self.system().find(named.node(), named.name(), move |found| {
            let reason = match found {
                Ok(pid) => return system.monitor_named_process(&*watcher, monitor, pid),
                Err(CallError::NoProc) => ExitReason::NoProc,
                Err(CallError::NoConnection) => ExitReason::NoConnection,
                Err(error) => ExitReason::other(error),
            };
            system.send(watcher.pid(), Signal::Down { from: nobody, monitor, reason });
        });
        monitor
    }
}

impl<A: Actor> Recipient<'_, A> {
    /// Returns the actor's cell if no lookup is needed.
    const fn local_cell(&self) -> Option<&Arc<ActorCell<A>>> {
        match self {
            Self::Addr(addr) => addr.local_cell(),
            Self::Named(_) => None,
        }
    }

    fn target(&self) -> Result<Target<A>, CallError> {
        match self {
            Self::Addr(addr) => addr.target(),
            Self::Named(named) => named.target(),
        }
    }
}

fn local_target<A: Actor>(system: &System, pid: Pid) -> Result<Target<A>, CallError> {
    let process = system.process(pid).ok_or(CallError::NoProc)?;
    let encoded = || encoded::Receiver::of(system, &process).map(Target::Encoded);
    downcast(Arc::clone(&process)).map(Target::Local).or_else(encoded).ok_or(CallError::Incompatible)
}

fn downcast<A: Actor>(process: Arc<dyn Process>) -> Option<Arc<ActorCell<A>>> {
    process.as_any().downcast().ok()
}

impl<A: Actor> Clone for Addr<A> {
    fn clone(&self) -> Self {
        Self(match &self.0 {
            AddrInner::Local(cell) => AddrInner::Local(Arc::clone(cell)),
            AddrInner::Unresolved(system, pid) => AddrInner::Unresolved(system.clone(), *pid),
            AddrInner::Encoded(receiver) => AddrInner::Encoded(receiver.clone()),
        })
    }
}

impl<A: Actor> PartialEq for Addr<A> {
    fn eq(&self, other: &Self) -> bool {
        self.pid() == other.pid()
    }
}

impl<A: Actor> Eq for Addr<A> {}

impl<A: Actor> From<Addr<A>> for Pid {
    fn from(addr: Addr<A>) -> Self {
        addr.pid()
    }
}

impl<A: Actor> fmt::Debug for Addr<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Addr({})", self.pid())
    }
}

impl<A: Actor> Clone for NamedAddr<A> {
    fn clone(&self) -> Self {
        Self { system: self.system.clone(), node: self.node, name: self.name.clone(), actor: PhantomData }
    }
}

impl<A: Actor> fmt::Debug for NamedAddr<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Named({:?} on {})", self.name, self.node)
    }
}

impl<A: Actor> fmt::Debug for Recipient<'_, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Addr(addr) => addr.fmt(f),
            Self::Named(named) => named.fmt(f),
        }
    }
}
