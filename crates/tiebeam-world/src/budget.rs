//! Makes operations that finish at once yield now and then, so that a loop over them doesn't occupy its thread.
//!
//! A task spends tokio's cooperative budget. The workers of actors are exempt from that, and give each turn of a
//! process a [`TurnBudget`] instead.

use std::cell::Cell;
use std::marker::PhantomData;
use std::task::{Context, Poll};

/// How many operations a turn may finish without yielding. Tokio allows a task as many.
const OPERATIONS_MAX: u8 = 128;

/// How many operations are then refused. More than one, so that all branches of a `select!` yield. Not all, because a
/// handler that blocks on a future polls it again within the same turn.
const REFUSALS_MAX: u8 = 32;

thread_local! {
    /// The operations and refusals of the current turn; `None` outside of the workers.
    static SPENT: Cell<Option<u8>> = const { Cell::new(None) };
}

/// Replaces tokio's budget on this thread until it is dropped.
#[derive(Debug)]
pub struct TurnBudget {
    previous: Option<u8>,
    not_send: PhantomData<*const ()>,
}

impl TurnBudget {
    /// Starts with a full budget.
    #[must_use]
    pub fn enter() -> Self {
        Self { previous: SPENT.replace(Some(0)), not_send: PhantomData }
    }

    /// Fills the budget for the next turn.
    #[inline]
    pub fn refill(&self) {
        SPENT.set(Some(0));
    }
}

impl Drop for TurnBudget {
    fn drop(&mut self) {
        SPENT.set(self.previous);
    }
}

/// Counts one operation against the budget of the current task or turn, and yields if that is used up. Cancel safe.
///
/// An operation that can finish without waiting, with an error too, must await this. Otherwise a caller that repeats it
/// can't be aborted, and no timer of its thread fires.
pub fn consume_budget() -> impl Future<Output = ()> + Send {
    std::future::poll_fn(poll_budget)
}

/// As [`consume_budget`], for futures that are written by hand.
pub fn poll_budget(cx: &mut Context<'_>) -> Poll<()> {
    let Some(spent) = SPENT.get() else {
        return tokio::task::coop::poll_proceed(cx).map(|proceed| proceed.made_progress());
    };
    SPENT.set(Some((spent + 1) % (OPERATIONS_MAX + REFUSALS_MAX)));
    if spent < OPERATIONS_MAX {
        return Poll::Ready(());
    }
    cx.waker().wake_by_ref();
    Poll::Pending
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn operations_until_yield() -> usize {
        (0..1_000).take_while(|_| consume_budget().now_or_never().is_some()).count()
    }

    #[test]
    fn each_turn_has_its_own_budget() {
        let budget = TurnBudget::enter();
        assert_eq!([operations_until_yield(), operations_until_yield()], [128, 0]);
        budget.refill();
        assert_eq!(operations_until_yield(), 128);
        drop(budget);
        assert_eq!(operations_until_yield(), 1_000);
    }

    #[test]
    fn future_that_is_polled_again_within_its_turn_continues() {
        let _budget = TurnBudget::enter();
        operations_until_yield();
        assert!((0..REFUSALS_MAX).any(|_| consume_budget().now_or_never().is_some()));
    }
}
