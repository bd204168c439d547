use std::future::Future;
use std::time::Duration;

use crate::{Ctx, ExitReason, MessageTable, Pid, Ref, ReplyTo};

/// Notifies an actor of an event that is not a message: an exit, a `Down` or a timer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Info {
    /// A monitored process has ended. Each monitor delivers this exactly once.
    Down {
        /// The monitor, as [`Ctx::monitor`] returned it.
        monitor: Ref,
        /// The process that ended.
        pid: Pid,
        /// Why it ended. [`ExitReason::NoProc`] if it had ended before the monitor reached it.
        reason: ExitReason,
    },
    /// An exit signal arrived, and the actor traps exits.
    Exit {
        /// The linked process that ended, or the process that sent the exit signal.
        from: Pid,
        /// Why it ended, or the reason that the sender chose.
        reason: ExitReason,
    },
    /// A timer of [`Ctx::send_after`] fired. Holds the timer's tag.
    Timer(u64),
    /// Nothing arrived within the time set by [`Ctx::set_timeout`].
    Timeout,
}

/// Defines the state and the behaviour of a process, which handles one message at a time.
///
/// A process runs until it is stopped. Dropping every [`Addr`](crate::Addr) does not stop it.
///
/// ```
/// # use tiebeam_actor as tiebeam;
/// use tiebeam::{Actor, Ctx, ExitReason, Handler, System};
///
/// struct Counter(u64);
///
/// struct Add(u64);
///
/// impl Actor for Counter {
///     type Args = u64;
///
///     async fn init(start: u64, _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
///         Ok(Self(start))
///     }
/// }
///
/// impl Handler<Add> for Counter {
///     type Reply = u64;
///
///     async fn handle(&mut self, Add(n): Add, _: &mut Ctx<Self>) -> u64 {
///         self.0 += n;
///         self.0
///     }
/// }
///
/// async fn count(system: &System) -> Result<(), Box<dyn std::error::Error>> {
///     let counter = system.spawn::<Counter>(40).await?;
///     assert_eq!(counter.call(Add(2)).await?, 42);
///     Ok(())
/// }
/// ```
pub trait Actor: Sized + Send + 'static {
    /// The arguments of [`Actor::init`].
    type Args: Send + 'static;

    /// Creates the state, in the new process, while the starter waits.
    ///
    /// An error or a panic is the result of the start and is reported only there. Return [`ExitReason::Ignore`] if the
    /// actor is not needed. Leave slow work that the starter need not wait for to [`Ctx::continue_with`].
    fn init(args: Self::Args, ctx: &mut Ctx<Self>) -> impl Future<Output = Result<Self, ExitReason>> + Send;

    /// Handles an exit, a `Down` or a timer. The default ignores it.
    fn info(&mut self, info: Info, ctx: &mut Ctx<Self>) -> impl Future<Output = ()> + Send {
        let _ = (info, ctx);
        std::future::ready(())
    }

    /// Cleans up before an orderly end: after [`Ctx::stop`], after [`Addr::stop`](crate::Addr::stop), or, if the actor
    /// traps exits, after the exit of its parent.
    ///
    /// Not called after a panic, because the state can't be trusted, nor after an exit signal that the actor doesn't
    /// trap, nor after a kill. Put cleanup that must always happen into `Drop`.
    fn terminate(&mut self, reason: &ExitReason, ctx: &mut Ctx<Self>) -> impl Future<Output = ()> + Send {
        let _ = (reason, ctx);
        std::future::ready(())
    }

    /// Returns how long an actor with these arguments may take to stop, if it knows that.
    ///
    /// A [`Pool`](crate::Pool) and [`ChildSpec::actor`](crate::ChildSpec::actor) give it that time, if it is more than
    /// their 5 s.
    #[must_use]
    fn time_to_stop(args: &Self::Args) -> Option<Duration> {
        let _ = args;
        None
    }

    /// Frees memory that can be rebuilt. Called after [`Ctx::hibernate`], once no message waits.
    fn hibernate(&mut self) {}

    /// Describes the state for people, in crash reports and in [`System::status_text`](crate::System::status_text).
    ///
    /// Also called after a panic, so it must not rely on the state's invariants. Text beyond 4,096 bytes is cut. The
    /// default is no description.
    fn format_status(&self) -> Option<String> {
        None
    }

    /// Lists the messages that other nodes may send. The default is an empty table: only actors of the same node can
    /// send messages.
    #[must_use]
    fn table() -> MessageTable<Self> {
        MessageTable::new()
    }
}

/// Handles messages of type `M` and replies when the handler returns.
///
/// The handler may await. Meanwhile the actor handles no other message, but exit signals still take effect: they drop
/// the handler's future at its current await point.
pub trait Handler<M: Send + 'static>: Actor {
    /// The reply; `()` for messages that are only cast.
    type Reply: Send + 'static;

    /// Handles one message.
    fn handle(&mut self, message: M, ctx: &mut Ctx<Self>) -> impl Future<Output = Self::Reply> + Send;
}

/// Handles messages of type `M` and replies at any later time, through the [`ReplyTo`] that comes with each message.
///
/// Use it to collect requests and answer them together. For each message type an actor implements either this trait or
/// [`Handler`]. Callers see no difference.
pub trait Deferred<M: Send + 'static>: Actor {
    /// The value that the caller gets once the handler, or whoever it passes the reply path to, sends it.
    type Reply: Send + 'static;

    /// Handles one message. Keep `reply_to` to reply later. If it is dropped without a reply, the call fails with
    /// [`CallError::Unanswered`](crate::CallError::Unanswered).
    fn handle_call(
        &mut self,
        message: M,
        reply_to: ReplyTo<Self::Reply>,
        ctx: &mut Ctx<Self>,
    ) -> impl Future<Output = ()> + Send;
}

/// Marks messages whose reply is the return value of [`Handler::handle`].
#[derive(Debug)]
pub enum ImmediateReply {}

/// Marks messages whose reply is sent through a [`ReplyTo`], as [`Deferred`] does.
#[derive(Debug)]
pub enum DeferredReply {}

/// Unifies [`Handler`] and [`Deferred`], so that [`Addr::call`](crate::Addr::call) accepts messages of either. The
/// compiler infers `Mode`. Every handler implements this trait; users don't implement it.
pub trait Dispatch<M: Send + 'static, Mode: 'static>: Actor {
    /// The value that a caller gets: the `Reply` of the handler's own trait.
    type Answer: Send + 'static;

    /// Handles one message and sends its reply.
    fn dispatch(
        &mut self,
        message: M,
        reply_to: ReplyTo<Self::Answer>,
        ctx: &mut Ctx<Self>,
    ) -> impl Future<Output = ()> + Send;

    /// Handles one message that expects no reply.
    fn dispatch_cast(&mut self, message: M, ctx: &mut Ctx<Self>) -> impl Future<Output = ()> + Send;
}

impl<A: Handler<M>, M: Send + 'static> Dispatch<M, ImmediateReply> for A {
    type Answer = A::Reply;

    async fn dispatch(&mut self, message: M, reply_to: ReplyTo<A::Reply>, ctx: &mut Ctx<Self>) {
        let reply = self.handle(message, ctx).await;
        reply_to.send(reply);
    }

    async fn dispatch_cast(&mut self, message: M, ctx: &mut Ctx<Self>) {
        self.handle(message, ctx).await;
    }
}

impl<A: Deferred<M>, M: Send + 'static> Dispatch<M, DeferredReply> for A {
    type Answer = A::Reply;

    async fn dispatch(&mut self, message: M, reply_to: ReplyTo<A::Reply>, ctx: &mut Ctx<Self>) {
        self.handle_call(message, reply_to.with_callee(ctx.process()), ctx).await;
    }

    fn dispatch_cast(&mut self, message: M, ctx: &mut Ctx<Self>) -> impl Future<Output = ()> + Send {
        self.handle_call(message, ReplyTo::without_caller(), ctx)
    }
}
