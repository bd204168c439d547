//! State machines that can postpone events, with timeouts that are tied to a state or to the next event.
//!
//! - Users implement [`StateMachine`]: its states, its messages, and a [`Transition`] for each event.
//! - [`Machine`] is the actor that runs it. Start, supervise and call it like any other actor.
//!
//! The rules are those of `gen_statem`, and the tests compare both. After each event, the machine does the following,
//! in this order:
//!
//! 1. It changes the state. If the new state differs, it cancels [`Timeout::State`] and calls [`StateMachine::enter`].
//! 2. It cancels [`Timeout::Event`], whatever the event was.
//! 3. If the state has changed, it puts all postponed events back in front of the waiting ones, the oldest first.
//! 4. It puts the events that the transition inserts in front of those.
//! 5. It sets timeouts. Timeouts of zero fire after all events above, in the order in which they were set.
//!
//! It reads the mailbox only when none of these events is left.
//!
//! ```
//! # use tiebeam_actor as tiebeam;
//! use std::time::Duration;
//! use tiebeam::state_machine::{Event, Machine, StateMachine, Timeout, Transition};
//! use tiebeam::{Ctx, ExitReason};
//!
//! /// Turns on when it is pressed, and off after a minute.
//! struct Light;
//!
//! #[derive(Clone, Debug, PartialEq)]
//! enum State { Off, On }
//!
//! enum Message { Press, AwaitOff }
//!
//! impl StateMachine for Light {
//!     type Args = ();
//!     type State = State;
//!     type Message = Message;
//!     type Reply = ();
//!     type Timer = ();
//!
//!     async fn init((): (), _: &mut Ctx<Machine<Self>>) -> Result<(Self, State), ExitReason> {
//!         Ok((Self, State::Off))
//!     }
//!
//!     async fn handle(&mut self, state: &State, event: Event<Self>, _: &mut Ctx<Machine<Self>>) -> Transition<Self> {
//!         match (state, event) {
//!             (_, Event::Message(Message::Press, _)) => {
//!                 Transition::next_state(State::On).timeout(Timeout::State, Duration::from_secs(60))
//!             }
//!             (State::On, event @ Event::Message(Message::AwaitOff, _)) => Transition::keep_state().postpone(event),
//!             (State::Off, Event::Message(Message::AwaitOff, reply_to)) => {
//!                 Transition::keep_state().reply(reply_to, ())
//!             }
//!             (_, Event::Timeout(_)) => Transition::next_state(State::Off),
//!             (_, Event::Internal(_) | Event::Info(_)) => Transition::keep_state(),
//!         }
//!     }
//! }
//! ```
//!
//! Differences from `gen_statem`: calls and casts are the same event, as for every [`Deferred`](crate::Deferred)
//! message; timeouts have a name but no content; the start waits until the first state is entered. Absolute times,
//! updates of a running timeout and changes of the module are not supported.
//!
//! Further reading: "gen_statem Behaviour" in OTP's design principles, `gen_statem.erl`.

mod engine;
mod machine;
mod transition;

use std::fmt;
use std::future::{Future, ready};

pub use machine::{Machine, MachineStatus};
pub use transition::{Entry, Timeout, Transition};

use crate::{Ctx, ExitReason, Info, ReplyTo};

/// Defines a state machine. `Self` holds the data that all states share.
pub trait StateMachine: Sized + Send + 'static {
    /// The arguments of [`init`](Self::init).
    type Args: Send + 'static;
    /// The states. Values that compare equal are the same state, so data that changes within a state belongs into
    /// `Self`.
    type State: Clone + PartialEq + fmt::Debug + Send + Sync + 'static;
    /// The messages that the machine receives, or inserts itself.
    type Message: Send + 'static;
    /// The reply to a call.
    type Reply: Send + 'static;
    /// The names of timeouts that are not tied to a state or an event; `()` if one is enough.
    type Timer: Clone + Ord + fmt::Debug + Send + Sync + 'static;

    /// The largest number of events that are postponed or inserted and not yet handled. The machine panics when it
    /// exceeds it, because it postpones events that it never handles.
    const EVENTS_MAX: u32 = 4096;

    /// Creates the data and the first state, in the new process. Afterwards [`enter`](Self::enter) is called with that
    /// state as both the old and the new one.
    fn init(
        args: Self::Args,
        ctx: &mut Ctx<Machine<Self>>,
    ) -> impl Future<Output = Result<(Self, Self::State), ExitReason>> + Send;

    /// Handles one event in `state`.
    fn handle(
        &mut self,
        state: &Self::State,
        event: Event<Self>,
        ctx: &mut Ctx<Machine<Self>>,
    ) -> impl Future<Output = Transition<Self>> + Send;

    /// Called when the state changes from `old` to `new`, or is [repeated](Transition::repeat_state), before `new`
    /// handles an event. The timeouts that it sets override those of the transition. The default does nothing.
    fn enter(
        &mut self,
        old: &Self::State,
        new: &Self::State,
        ctx: &mut Ctx<Machine<Self>>,
    ) -> impl Future<Output = Entry<Self>> + Send {
        let _ = (old, new, ctx);
        ready(Entry::new())
    }

    /// Cleans up, under the same conditions as [`Actor::terminate`](crate::Actor::terminate).
    fn terminate(
        &mut self,
        reason: &ExitReason,
        state: &Self::State,
        ctx: &mut Ctx<Machine<Self>>,
    ) -> impl Future<Output = ()> + Send {
        let _ = (reason, state, ctx);
        ready(())
    }
}

/// An event that a state machine handles.
pub enum Event<M: StateMachine> {
    /// A call or a cast. Reply through the [`ReplyTo`] at any time, or with [`Transition::reply`], or postpone the
    /// event. For a cast, the reply is discarded.
    Message(M::Message, ReplyTo<M::Reply>),
    /// An event that the machine inserted.
    Internal(M::Message),
    /// A timeout fired.
    Timeout(Timeout<M::Timer>),
    /// An exit, a `Down`, or a timer of [`Ctx::send_after`].
    Info(Info),
}

impl<M: StateMachine> From<Timeout<M::Timer>> for Event<M> {
    fn from(timeout: Timeout<M::Timer>) -> Self {
        Self::Timeout(timeout)
    }
}

impl<M: StateMachine> fmt::Debug for Event<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Message(..) => f.write_str("Message"),
            Self::Internal(_) => f.write_str("Internal"),
            Self::Timeout(timeout) => f.debug_tuple("Timeout").field(timeout).finish(),
            Self::Info(info) => f.debug_tuple("Info").field(info).finish(),
        }
    }
}
