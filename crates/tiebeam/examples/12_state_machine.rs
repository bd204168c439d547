//! State machines: the state determines how an event is handled. Events can be postponed until the state changes.
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use std::future::IntoFuture;
use std::time::Duration;

use tiebeam::state_machine::{Entry, Event, Machine, StateMachine, Timeout, Transition};
use tiebeam::{Ctx, ExitReason, System};

/// A telephone line that dials when it has a message to transmit. These fields are shared by all states.
struct Line {
    timeout: Duration,
    sent: u64,
}

#[derive(Clone, Debug, PartialEq)]
enum State {
    Down,
    Dialling,
    Up,
    /// Nobody answered. Until the timeout, calls fail at once.
    Backoff,
}

enum Message {
    Transmit(&'static str),
    Answered,
}

type TransmitResult = Result<String, &'static str>;

impl StateMachine for Line {
    type Args = Duration;
    type State = State;
    type Message = Message;
    type Reply = TransmitResult;
    /// Names timeouts that continue across state changes. This machine has none.
    type Timer = ();

    async fn init(timeout: Duration, _: &mut Ctx<Machine<Self>>) -> Result<(Self, State), ExitReason> {
        Ok((Self { timeout, sent: 0 }, State::Down))
    }

    /// Runs after each change of the state, so it sets up the new state, for example its timeout.
    async fn enter(&mut self, old: &State, new: &State, _: &mut Ctx<Machine<Self>>) -> Entry<Self> {
        println!("  {old:?} -> {new:?}");
        match new {
            // This timeout is cancelled when the state changes.
            State::Dialling | State::Backoff => Entry::new().timeout(Timeout::State, self.timeout),
            State::Down | State::Up => Entry::new(),
        }
    }

    async fn handle(&mut self, state: &State, event: Event<Self>, _: &mut Ctx<Machine<Self>>) -> Transition<Self> {
        match (state, event) {
            // Postponed events are handled again after the next change of the state, oldest first.
            (State::Down, event @ Event::Message(Message::Transmit(_), _)) => {
                Transition::next_state(State::Dialling).postpone(event)
            }
            (State::Dialling, event @ Event::Message(Message::Transmit(_), _)) => {
                Transition::keep_state().postpone(event)
            }

            // Dialling ends with an answer, or with the timeout.
            (State::Dialling, Event::Message(Message::Answered, _)) => Transition::next_state(State::Up),
            (State::Dialling, Event::Timeout(Timeout::State)) => Transition::next_state(State::Backoff),

            // A message is sent at once while the line is up, and refused while it backs off.
            (State::Up, Event::Message(Message::Transmit(text), reply_to)) => {
                self.sent += 1;
                Transition::keep_state().reply(reply_to, Ok(format!("{text} ({})", self.sent)))
            }
            (State::Backoff, Event::Message(Message::Transmit(_), reply_to)) => {
                Transition::keep_state().reply(reply_to, Err("nobody answers"))
            }
            (State::Backoff, Event::Timeout(Timeout::State)) => Transition::next_state(State::Down),

            // Other events change nothing.
            (_, Event::Message(Message::Answered, _) | Event::Timeout(_) | Event::Internal(_) | Event::Info(_)) => {
                Transition::keep_state()
            }
        }
    }
}

#[tokio::main]
pub(crate) async fn main() -> tiebeam::Result<()> {
    let system = System::local();

    // A state machine is an actor: it is spawned, called, cast to and supervised like any other.
    let line = system.spawn::<Machine<Line>>(Duration::from_secs(5)).await?;

    // The other side answers once both messages wait for the line.
    let answer = async {
        // `status` is not an event, so it doesn't cancel a timeout.
        while line.status().await?.postponed < 2 {
            tokio::task::yield_now().await;
        }
        println!("dialling: {:?}", line.status().await?);
        line.cast(Message::Answered).await;
        tiebeam::Result::<()>::Ok(())
    };

    let (hello, world, answered) = futures::join!(
        line.call(Message::Transmit("hello")).into_future(),
        line.call(Message::Transmit("world")).into_future(),
        answer,
    );
    answered?;

    let replies = (hello?.map_err(tiebeam::Error::new)?, world?.map_err(tiebeam::Error::new)?);
    println!("both waited for the line, and kept their order: {replies:?}");
    assert_eq!(replies, ("hello (1)".to_owned(), "world (2)".to_owned()));

    // Nobody answers on this line. After the timeout the state changes, and the postponed call fails.
    let line = system.spawn::<Machine<Line>>(Duration::from_millis(10)).await?;
    let refused = line.call(Message::Transmit("anybody?")).await?;
    println!("on a dead line: {refused:?}");
    assert_eq!(refused, Err("nobody answers"));
    line.stop(ExitReason::Normal).await?;
    Ok(())
}
