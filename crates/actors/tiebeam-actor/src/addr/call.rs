use std::fmt;
use std::future::IntoFuture;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_wire::Instant;

use super::{CALL_TIMEOUT, Recipient, Target, remote};
use crate::actor::Dispatch;
use crate::credits::Admission;
use crate::message::CallMessage;
use crate::raw::actor_cell::ActorCell;
use crate::raw::current;
use crate::raw::envelope::{Envelope, EnvelopeKind};
use crate::raw::oneshot::{Receiver, channel};
use crate::raw::runnable::Runnable;
use crate::{CallError, ReplyTo, scheduler};

/// Calls an actor when awaited, and returns the reply or a [`CallError`].
///
/// Dropping the future abandons the call. The reply is discarded, and if the actor has not begun to handle the message,
/// it never will.
pub struct Call<'a, A: Dispatch<M, Mode>, M: Send + 'static, Mode: 'static> {
    to: Recipient<'a, A>,
    message: M,
    timeout: Duration,
    mode: PhantomData<fn() -> Mode>,
}

impl<'a, A: Dispatch<M, Mode>, M: Send + 'static, Mode: 'static> Call<'a, A, M, Mode> {
    pub(super) const fn new(to: Recipient<'a, A>, message: M) -> Self {
        Self { to, message, timeout: CALL_TIMEOUT, mode: PhantomData }
    }

    /// Waits at most `timeout`, for room in the mailbox and for the reply together.
    #[must_use = "a call does nothing until it is awaited"]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }
}

/// Awaits the reply of a [`Call`].
pub struct CallFuture<'a, A: Dispatch<M, Mode>, M: Send + 'static, Mode: 'static> {
    state: State<'a, A, M, Mode>,
}

enum State<'a, A: Dispatch<M, Mode>, M: Send + 'static, Mode: 'static> {
    New(Call<'a, A, M, Mode>),
    /// The mailbox is full.
    WaitingForRoom(BoxFuture<'static, Result<Waiting<A::Answer>, CallError>>),
    Waiting(Waiting<A::Answer>),
    Remote(BoxFuture<'static, Result<A::Answer, CallError>>),
    /// The call has failed, perhaps without waiting. It counts against the caller's budget before it returns the error.
    Failed(CallError),
    Done,
}

/// A message that is in the mailbox and has no reply yet.
struct Waiting<R> {
    answer: Receiver<Result<R, CallError>>,
    /// When the call was made. The first poll follows at once, and uses this instead of reading the clock.
    now: Option<Instant>,
    deadline: Instant,
    /// Wakes the caller at the deadline, if the caller is not an actor with a timer for all of its calls.
    sleep: Option<BoxFuture<'static, ()>>,
}

// Pinned parts are boxed, and the message is only moved through, so nothing here is pinned structurally.
impl<A: Dispatch<M, Mode>, M: Send + 'static, Mode: 'static> Unpin for CallFuture<'_, A, M, Mode> {}

impl<A: Dispatch<M, Mode>, M: Send + 'static, Mode: 'static> Future for CallFuture<'_, A, M, Mode> {
    type Output = Result<A::Answer, CallError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        loop {
            let polled = match &mut self.state {
                State::New(_) => {
                    let State::New(call) = std::mem::replace(&mut self.state, State::Done) else { unreachable!() };
                    match call.begin(cx) {
                        Ok(state) => self.state = state,
                        Err(error) => self.state = State::Failed(error),
                    }
                    continue;
                }
                State::WaitingForRoom(waiting_for_room) => {
                    match std::task::ready!(waiting_for_room.as_mut().poll(cx)) {
                        Ok(waiting) => {
                            self.state = State::Waiting(waiting);
                            continue;
                        }
                        Err(error) => Poll::Ready(Err(error)),
                    }
                }
                State::Waiting(waiting) => waiting.poll(cx),
                State::Remote(answer) => answer.as_mut().poll(cx),
                State::Failed(_) => {
                    std::task::ready!(tiebeam_world::poll_budget(cx));
                    let State::Failed(error) = std::mem::replace(&mut self.state, State::Done) else { unreachable!() };
                    return Poll::Ready(Err(error));
                }
                State::Done => panic!("a call was polled after it completed"),
            };

            match std::task::ready!(polled) {
                Ok(answer) => {
                    self.state = State::Done;
                    return Poll::Ready(Ok(answer));
                }
                Err(error) => self.state = State::Failed(error),
            }
        }
    }
}

impl<'a, A: Dispatch<M, Mode>, M: Send + 'static, Mode: 'static> Call<'a, A, M, Mode> {
    #[inline]
    fn begin(self, cx: &mut Context<'_>) -> Result<State<'a, A, M, Mode>, CallError> {
        let now = tiebeam_world::now();
        let deadline = now + self.timeout;
        match self.to.local_cell() {
            Some(cell) if cell.credits.try_take().is_ok() => {
                let (waiting, process) = enqueue::<A, M, Mode>(cell, self.message, now, deadline)?;
                if let Some(process) = process {
                    scheduler::run_for_caller(process, now, cx);
                }
                Ok(State::Waiting(waiting))
            }
            _ => self.begin_slow(now, deadline),
        }
    }

    #[cold]
    fn begin_slow(self, now: Instant, deadline: Instant) -> Result<State<'a, A, M, Mode>, CallError> {
        let Self { to, message, timeout, .. } = self;
        Ok(match to.target()? {
            Target::Local(cell) => match cell.admit()? {
                Admission::Granted => {
                    State::Waiting(enqueue_and_schedule::<A, M, Mode>(&cell, message, now, deadline)?)
                }
                Admission::Wait => State::WaitingForRoom(Box::pin(async move {
                    let credit = tiebeam_world::timeout(timeout, cell.credits.take()).await;
                    // The message was never sent, so this is `Overloaded` and not `Timeout`: the caller may retry.
                    credit.map_err(|_| CallError::Overloaded)??;
                    enqueue_and_schedule::<A, M, Mode>(&cell, message, tiebeam_world::now(), deadline)
                })),
                Admission::Refused | Admission::Dropped | Admission::Stop => return Err(CallError::Overloaded),
            },
            Target::Remote(system, node, to) => State::Remote(Box::pin(async move {
                remote::call::<A, M, A::Answer>(&system, node, to, message, deadline).await
            })),
            Target::Encoded(receiver) => State::Remote(receiver.call::<A, M, A::Answer>(&message, timeout)?),
        })
    }
}

/// Pushes a message for which a credit was taken into the mailbox, and schedules the actor if necessary.
fn enqueue_and_schedule<A, M, Mode>(
    cell: &Arc<ActorCell<A>>,
    message: M,
    now: Instant,
    deadline: Instant,
) -> Result<Waiting<A::Answer>, CallError>
where
    A: Dispatch<M, Mode>,
    M: Send + 'static,
    Mode: 'static,
{
    let (waiting, process) = enqueue::<A, M, Mode>(cell, message, now, deadline)?;
    if let Some(process) = process {
        scheduler::schedule(process);
    }
    Ok(waiting)
}

/// Pushes a message for which a credit was taken into the mailbox. Returns the actor's process if the caller must
/// schedule it.
fn enqueue<A, M, Mode>(
    cell: &Arc<ActorCell<A>>,
    message: M,
    now: Instant,
    deadline: Instant,
) -> Result<(Waiting<A::Answer>, Option<Runnable>), CallError>
where
    A: Dispatch<M, Mode>,
    M: Send + 'static,
    Mode: 'static,
{
    let (caller, answer) = channel();
    let message = CallMessage::<A, M, Mode> { message, reply_to: ReplyTo::local(caller) };
    let envelope = Envelope::message(message).in_current_span();
    // A turn on the caller's thread would handle the messages of other senders within the caller's span, too.
    let pushed = match envelope.kind() {
        EnvelopeKind::InSpan => cell.push(envelope).map(|()| None),
        _ => cell.push_unscheduled(envelope),
    };
    match pushed {
        Ok(process) => Ok((Waiting { answer, now: Some(now), deadline, sleep: None }, process)),
        Err(unsent) => {
            // Drop the receiver first, so that the returned message finds no caller to report a failure to.
            drop(answer);
            drop(unsent);
            Err(CallError::NoProc)
        }
    }
}

impl<R> Waiting<R> {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<R, CallError>> {
        if let Poll::Ready(answer) = Pin::new(&mut self.answer).poll(cx) {
            return Poll::Ready(answer.unwrap_or(Err(CallError::NoProc)));
        }
        if let Some(sleep) = &mut self.sleep {
            return sleep.as_mut().poll(cx).map(|()| Err(CallError::Timeout));
        }
        let now = self.now.take().unwrap_or_else(tiebeam_world::now);
        if now >= self.deadline {
            return Poll::Ready(Err(CallError::Timeout));
        }
        if current::wake_before(now, self.deadline, cx) {
            return Poll::Pending;
        }
        let sleep = self.sleep.insert(Box::pin(tiebeam_world::sleep_until(self.deadline)));
        sleep.as_mut().poll(cx).map(|()| Err(CallError::Timeout))
    }
}

impl<'a, A: Dispatch<M, Mode>, M: Send + 'static, Mode: 'static> IntoFuture for Call<'a, A, M, Mode> {
    type Output = Result<A::Answer, CallError>;
    type IntoFuture = CallFuture<'a, A, M, Mode>;

    fn into_future(self) -> CallFuture<'a, A, M, Mode> {
        CallFuture { state: State::New(self) }
    }
}

impl<A: Dispatch<M, Mode>, M: Send + 'static, Mode: 'static> fmt::Debug for CallFuture<'_, A, M, Mode> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CallFuture").field("message", &std::any::type_name::<M>()).finish_non_exhaustive()
    }
}

impl<A: Dispatch<M, Mode>, M: Send + 'static, Mode: 'static> fmt::Debug for Call<'_, A, M, Mode> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call").field("message", &std::any::type_name::<M>()).finish_non_exhaustive()
    }
}
