use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::actor::Dispatch;
use crate::message::{AliasMessage, CastMessage};
use crate::raw::actor_cell::ActorCell;
use crate::raw::envelope::Envelope;
use crate::{Actor, Addr, CallError, Ctx};

/// A second address of an actor, which the actor can deactivate. Messages sent through a deactivated alias are dropped,
/// including those that already wait.
///
/// Use it for replies that may come too late (EEP 53), and for senders whose messages have priority (EEP 76). It works
/// only on the actor's own node.
pub struct Alias<A: Actor> {
    cell: Arc<ActorCell<A>>,
    active: Arc<AtomicBool>,
    is_priority: bool,
}

impl<A: Actor> Alias<A> {
    fn new(cell: Arc<ActorCell<A>>, is_priority: bool) -> Self {
        Self { cell, active: Arc::new(AtomicBool::new(true)), is_priority }
    }

    /// Sends a message without waiting. Messages that one sender sends through the same alias keep their order.
    /// Messages sent through a priority alias overtake all others.
    ///
    /// # Errors
    /// [`CallError::NoProc`] if the actor has ended or the alias is deactivated; [`CallError::Overloaded`] as
    /// [`Addr::try_cast`].
    pub fn try_cast<M, Mode>(&self, message: M) -> Result<(), CallError>
    where
        A: Dispatch<M, Mode>,
        M: Send + 'static,
        Mode: 'static,
    {
        if !self.is_active() {
            return Err(CallError::NoProc);
        }
        let message =
            AliasMessage { message: CastMessage::<A, M, Mode>::new(message), active: Arc::clone(&self.active) };
        self.cell.admit_now(|| if self.is_priority { Envelope::priority(message) } else { Envelope::message(message) })
    }

    /// Deactivates the alias and all its clones. Returns whether it was active.
    pub fn deactivate(&self) -> bool {
        self.active.swap(false, Ordering::AcqRel)
    }

    /// Returns whether the alias still accepts messages.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.active.load(Ordering::Acquire)
    }

    /// Returns the actor's address, which can't be deactivated.
    #[must_use]
    pub fn addr(&self) -> Addr<A> {
        Addr::of(Arc::clone(&self.cell))
    }
}

impl<A: Actor> Ctx<A> {
    /// Returns a second address of this actor, which the actor can deactivate.
    #[must_use]
    pub fn alias(&self) -> Alias<A> {
        Alias::new(Arc::clone(self.cell()), false)
    }

    /// Returns a second address of this actor, which the actor can deactivate and whose messages are handled before all
    /// others. Give it only to senders that send few messages.
    ///
    /// Messages sent through the alias keep their order among each other, but overtake messages that the same sender
    /// sent through other addresses.
    #[must_use]
    pub fn priority_alias(&self) -> Alias<A> {
        Alias::new(Arc::clone(self.cell()), true)
    }
}

impl<A: Actor> Clone for Alias<A> {
    fn clone(&self) -> Self {
        Self { cell: Arc::clone(&self.cell), active: Arc::clone(&self.active), is_priority: self.is_priority }
    }
}

impl<A: Actor> fmt::Debug for Alias<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Alias")
            .field("pid", &self.cell.pid())
            .field("active", &self.is_active())
            .field("urgent", &self.is_priority)
            .finish()
    }
}
