use std::fmt;
use std::future::Future;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::FutureExt;
use futures::future::BoxFuture;

use super::{Recipient, Target, remote};
use crate::CallError;
use crate::actor::Dispatch;
use crate::credits::Admission;
use crate::message::CastMessage;
use crate::raw::actor_cell::ActorCell;
use crate::raw::envelope::Envelope;
use crate::system::RemoteRoom;

/// Sends a message when awaited. Waits while the mailbox is full, and for another node until there is room for the next
/// message.
///
/// Dropping it before it completes sends nothing, except while it waits for room in the queue to another node: then the
/// message was already sent.
pub struct Cast<'a, A: Dispatch<M, Mode>, M: Send + 'static, Mode: 'static> {
    to: Recipient<'a, A>,
    /// `Some` until the first poll.
    message: Option<M>,
    /// The rest of the work, if the message can't be sent at once.
    waiting_for_room: Option<BoxFuture<'static, Result<(), CallError>>>,
    mode: PhantomData<fn() -> Mode>,
}

// Pinned parts are boxed, and the message is only moved through, so nothing here is pinned structurally.
impl<A: Dispatch<M, Mode>, M: Send + 'static, Mode: 'static> Unpin for Cast<'_, A, M, Mode> {}

impl<'a, A: Dispatch<M, Mode>, M: Send + 'static, Mode: 'static> Cast<'a, A, M, Mode> {
    pub(super) const fn new(to: Recipient<'a, A>, message: M) -> Self {
        Self { to, message: Some(message), waiting_for_room: None, mode: PhantomData }
    }

    /// Counts a dropped message against the sender's budget. A full mailbox makes senders yield, but an ended actor has
    /// no mailbox.
    #[cold]
    fn poll_dropped(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let polled = tiebeam_world::poll_budget(cx);
        if polled.is_pending() {
            self.waiting_for_room = Some(Box::pin(std::future::ready(Ok(()))));
        }
        polled
    }

    /// Sends the message if there is room. Otherwise returns a future that does it.
    #[cold]
    fn begin(&self, message: M) -> Result<Option<BoxFuture<'static, Result<(), CallError>>>, CallError> {
        let cell = match self.to.target()? {
            Target::Local(cell) => cell,
            Target::Remote(system, node, to) if system.room_at(node, &to) != RemoteRoom::Available => {
                return Ok(Some(Box::pin(async move {
                    system.wait_for_room_at(node, &to).await;
                    if let Some(room) = remote::cast::<A, M>(&system, node, to, &message)? {
                        room.await;
                    }
                    Ok(())
                })));
            }
            Target::Remote(system, node, to) => {
                let room = remote::cast::<A, M>(&system, node, to, &message)?;
                return Ok(room.map(|room| -> BoxFuture<'static, _> { Box::pin(room.map(Ok)) }));
            }
            Target::Encoded(receiver) => return receiver.cast::<A, M>(&message).map(Some),
        };

        match cell.admit()? {
            Admission::Granted => {}
            // An actor that waited for room in its own mailbox would deadlock.
            Admission::Wait if cell.system.sender() == cell.pid() => cell.credits.take_beyond_limit()?,
            Admission::Wait => {
                return Ok(Some(Box::pin(async move {
                    cell.credits.take().await?;
                    push::<A, M, Mode>(&cell, message)
                })));
            }
            Admission::Refused | Admission::Dropped | Admission::Stop => return Err(CallError::Overloaded),
        }
        push::<A, M, Mode>(&cell, message).map(|()| None)
    }
}

impl<A: Dispatch<M, Mode>, M: Send + 'static, Mode: 'static> Future for Cast<'_, A, M, Mode> {
    type Output = ();

    #[inline]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let sent = match (self.message.take(), self.to.local_cell()) {
            (Some(message), Some(cell)) if cell.credits.try_take().is_ok() => push::<A, M, Mode>(cell, message),
            (Some(message), _) => match self.begin(message) {
                Ok(Some(waiting_for_room)) => {
                    self.waiting_for_room = Some(waiting_for_room);
                    return self.poll(cx);
                }
                Ok(None) => Ok(()),
                Err(error) => Err(error),
            },
            (None, _) => {
                let waiting_for_room = self.waiting_for_room.as_mut().expect("a cast is polled only until it is sent");
                std::task::ready!(waiting_for_room.as_mut().poll(cx))
            }
        };

        if let Err(error) = sent {
            tracing::trace!(to = ?self.to, message = std::any::type_name::<M>(), %error, "cast dropped");
            return self.poll_dropped(cx);
        }
        Poll::Ready(())
    }
}

/// Sends a message without waiting.
pub(super) fn try_cast<A, M, Mode>(to: Recipient<'_, A>, message: M) -> Result<(), CallError>
where
    A: Dispatch<M, Mode>,
    M: Send + 'static,
    Mode: 'static,
{
    match to.target()? {
        Target::Local(cell) => cell.admit_now(|| Envelope::message(CastMessage::<A, M, Mode>::new(message))),
        Target::Remote(system, node, to) => match system.room_at(node, &to) {
            RemoteRoom::Full(_) => Err(CallError::Overloaded),
            RemoteRoom::Available | RemoteRoom::Unknown => remote::cast::<A, M>(&system, node, to, &message).map(drop),
        },
        Target::Encoded(receiver) => receiver.try_cast::<A, M>(&message),
    }
}

#[inline]
fn push<A, M, Mode>(cell: &Arc<ActorCell<A>>, message: M) -> Result<(), CallError>
where
    A: Dispatch<M, Mode>,
    M: Send + 'static,
    Mode: 'static,
{
    let envelope = Envelope::message(CastMessage::<A, M, Mode>::new(message)).in_current_span();
    cell.push(envelope).map_err(|_| CallError::NoProc)
}

impl<A: Dispatch<M, Mode>, M: Send + 'static, Mode: 'static> fmt::Debug for Cast<'_, A, M, Mode> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cast")
            .field("to", &self.to)
            .field("message", &std::any::type_name::<M>())
            .finish_non_exhaustive()
    }
}
