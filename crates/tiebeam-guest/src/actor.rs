//! The traits that `#[actor]` implements.

use std::error::Error;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{Ctx, ExitReason, Info, MessageTable, ReplyTo, State};

/// The state and the behaviour of an actor, which handles one message at a time.
pub trait Actor: Sized + 'static {
    /// The name by which newer code finds the actor: that of its type.
    const NAME: &'static str;

    /// The version of its state.
    const VERSION: u32;

    /// The arguments of [`Actor::init`].
    type Args;

    /// Creates the state. It doesn't run again after an upgrade.
    fn init(args: Self::Args, ctx: &mut Ctx<Self>) -> impl Future<Output = Result<Self, ExitReason>>;

    /// Handles an exit, a `Down` or a timer.
    fn info(&mut self, _: Info, _: &mut Ctx<Self>) -> impl Future<Output = ()> {
        std::future::ready(())
    }

    /// Cleans up before an orderly end.
    fn terminate(&mut self, _: &ExitReason, _: &mut Ctx<Self>) -> impl Future<Output = ()> {
        std::future::ready(())
    }

    /// Lists its messages.
    fn table() -> MessageTable<Self>;

    /// Reads the state of a lower version. By default it is read like one of this version.
    ///
    /// # Errors
    /// The reason why the upgrade must fail.
    fn migrate(_version: u32, state: State) -> Result<Self, String>
    where
        Self: DeserializeOwned,
    {
        state.read()
    }

    /// Writes the state for a lower version. With `None`, that gets the state as it is.
    fn downgrade(&self, _version: u32) -> Option<Result<State, String>> {
        None
    }
}

/// Handles messages of type `M`, and replies when the handler returns.
pub trait Handler<M>: Actor {
    /// The value that the caller gets. It is encoded, because it leaves the module.
    type Reply: Serialize + DeserializeOwned;

    /// Handles one message.
    fn handle(&mut self, message: M, ctx: &mut Ctx<Self>) -> impl Future<Output = Self::Reply>;
}

/// Handles messages of type `M`, and replies at any later time.
pub trait Deferred<M>: Actor {
    /// The value that the caller gets once it is sent through the [`ReplyTo`].
    type Reply: Serialize + DeserializeOwned;

    /// Handles one message.
    fn handle_call(
        &mut self,
        message: M,
        reply_to: ReplyTo<Self::Reply>,
        ctx: &mut Ctx<Self>,
    ) -> impl Future<Output = ()>;
}

/// Marks the messages of a [`Handler`].
#[derive(Debug)]
pub enum ImmediateReply {}

/// Marks the messages of a [`Deferred`].
#[derive(Debug)]
pub enum DeferredReply {}

/// Names the reply of either kind of handler. The compiler infers `Mode`.
pub trait Dispatch<M, Mode>: Actor {
    /// The value that a caller gets: the `Reply` of [`Handler`] or of [`Deferred`].
    type Answer: Serialize + DeserializeOwned;
}

impl<A: Handler<M>, M> Dispatch<M, ImmediateReply> for A {
    type Answer = A::Reply;
}

impl<A: Deferred<M>, M> Dispatch<M, DeferredReply> for A {
    type Answer = A::Reply;
}

/// An error that `init` may return.
pub trait InitError {
    /// Returns an [`ExitReason`] as it is, and any other error as text.
    fn into_reason(self) -> ExitReason;
}

impl<E: Into<Box<dyn Error>>> InitError for E {
    fn into_reason(self) -> ExitReason {
        self.into().downcast().map_or_else(ExitReason::other, |reason| *reason)
    }
}

/// Runs a handler. One that stays pending runs into its time limit.
pub(crate) fn run<T>(handler: impl Future<Output = T>) -> T {
    let mut handler = pin!(handler);
    let mut cx = Context::from_waker(Waker::noop());
    loop {
        if let Poll::Ready(output) = handler.as_mut().poll(&mut cx) {
            return output;
        }
    }
}
