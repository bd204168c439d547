//! The types through which code uses a protocol.

use std::fmt;
use std::future::{Future, IntoFuture};
use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_actor::{Actor, Addr, CALL_TIMEOUT, CallError, MessageTable, NamedAddr, Pid};

/// A cast through a protocol. Completes when the message was accepted.
pub type BoxCast<'a> = Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

type ReplyFuture<R> = Pin<Box<dyn Future<Output = Result<R, CallError>> + Send>>;

type Start<R> = Box<dyn FnOnce(Duration) -> ReplyFuture<R> + Send>;

/// The address of a server of a protocol: an actor of any type, or a mock in a test.
///
/// Its type is written as `AddrOf<dyn Ledger>`, with a trait marked [`#[protocol]`](macro@crate::protocol). Create it
/// from an [`Addr`] or a [`NamedAddr`] by [`From`]. It is cheap to clone, and dereferences to the trait.
pub struct AddrOf<P: ?Sized> {
    server: Arc<P>,
    pid: Option<Pid>,
}

impl<P: ?Sized> AddrOf<P> {
    /// Creates an address of any value that implements the trait. Mainly for tests.
    #[must_use]
    pub const fn new(server: Arc<P>) -> Self {
        Self { server, pid: None }
    }

    /// Returns the actor's pid, for links and monitors. `None` for the address of a name or of a mock.
    #[must_use]
    pub const fn pid(&self) -> Option<Pid> {
        self.pid
    }
}

impl<P: ?Sized> Clone for AddrOf<P> {
    fn clone(&self) -> Self {
        Self { server: Arc::clone(&self.server), pid: self.pid }
    }
}

impl<P: ?Sized> Deref for AddrOf<P> {
    type Target = P;

    fn deref(&self) -> &P {
        &self.server
    }
}

impl<P: ?Sized> fmt::Debug for AddrOf<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("AddrOf");
        debug.field("protocol", &std::any::type_name::<P>()).field("pid", &self.pid).finish()
    }
}

impl<A: Actor, P: ?Sized> From<Addr<A>> for AddrOf<P>
where
    Addr<A>: Serves<P>,
{
    fn from(addr: Addr<A>) -> Self {
        let pid = Some(addr.pid());
        Self { server: addr.serve(), pid }
    }
}

impl<A: Actor, P: ?Sized> From<NamedAddr<A>> for AddrOf<P>
where
    NamedAddr<A>: Serves<P>,
{
    fn from(named: NamedAddr<A>) -> Self {
        Self::new(named.serve())
    }
}

/// A call through a protocol. It is sent when it is awaited.
///
/// Unlike a [`Call`](crate::Call), it doesn't depend on the type of the actor, which costs an allocation, and doesn't
/// borrow the address.
pub struct BoxCall<R> {
    start: Start<R>,
    timeout: Duration,
}

impl<R: Send + 'static> BoxCall<R> {
    /// Creates a call from a closure that receives the timeout.
    pub fn new<F>(start: impl FnOnce(Duration) -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<R, CallError>> + Send + 'static,
    {
        Self { start: Box::new(|timeout| Box::pin(start(timeout))), timeout: CALL_TIMEOUT }
    }

    /// Creates a call that has already been answered. For mocks.
    pub fn ready(answer: Result<R, CallError>) -> Self {
        Self::new(|_| std::future::ready(answer))
    }

    /// Limits the time for the whole call, including the wait for room in the mailbox. Default 5 s.
    #[must_use = "a call does nothing until it is awaited"]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }
}

impl<R: Send + 'static> IntoFuture for BoxCall<R> {
    type Output = Result<R, CallError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        (self.start)(self.timeout)
    }
}

impl<R> fmt::Debug for BoxCall<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BoxCall").field("timeout", &self.timeout).finish_non_exhaustive()
    }
}

/// Implemented for the addresses of actors that serve the protocol `P`.
#[diagnostic::on_unimplemented(
    message = "the actor of `{Self}` does not serve `{P}`",
    note = "write `#[tiebeam::protocol] impl .. for ..` with all of the protocol's methods"
)]
pub trait Serves<P: ?Sized>: Sized {
    /// Erases the type of the actor.
    fn serve(self) -> Arc<P>;
}

/// Maps a method of a protocol, identified by the hash of its name, to its message type.
///
/// The code that serves a protocol knows only the trait. This trait leads it to the message types, in whichever module
/// they are.
#[diagnostic::on_unimplemented(message = "`{Self}` has no such method", label = "not in the protocol")]
pub trait MessageOf<const METHOD: u64> {
    /// The struct that the macro generates for the arguments of the method.
    type Message: Send + 'static;
}

/// Adds the tagged messages of a protocol to the table of an actor that serves it.
#[diagnostic::on_unimplemented(message = "actor `{A}` does not serve `{Self}`")]
pub trait Entries<A: Actor> {
    /// Adds the messages to `table`.
    fn add_to(table: MessageTable<A>) -> MessageTable<A>;
}

/// Polls a cast once and drops it if it would have to wait.
///
/// # Errors
/// [`CallError::Overloaded`] if the cast would have to wait.
pub fn try_now(mut cast: BoxCast<'_>) -> Result<(), CallError> {
    // A cast also yields when the caller's budget is used up, which must not look like a full mailbox.
    let _budget = tiebeam_world::TurnBudget::enter();
    let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
    match cast.as_mut().poll(&mut cx) {
        std::task::Poll::Ready(()) => Ok(()),
        std::task::Poll::Pending => Err(CallError::Overloaded),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn cast_that_only_spends_budget_is_never_overloaded() {
        for _ in 0..1_000 {
            assert_eq!(try_now(Box::pin(tiebeam_world::consume_budget())), Ok(()));
        }
    }
}
