//! Credits that bound the number of messages in a mailbox.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use tokio::sync::Notify;

use crate::{CallError, Overflow};

/// Set in `waiting` when the mailbox accepts no more messages.
const CLOSED: u32 = 1 << 31;

/// How many casts from other nodes may wait beyond the limit. Their senders wait as soon as they know that the mailbox
/// is full; this many may be in flight until then.
const IN_FLIGHT_MAX: u32 = 65_536;

/// After how many further losses an actor is reported again.
const LOSSES_PER_WARNING: u64 = 4_096;

/// The largest number of credits that a process collects before it returns them.
const RETURN_BATCH_MAX: u32 = 64;

/// The credits of one mailbox. Signals and replies need none.
pub(crate) struct Credits {
    /// The number of waiting messages, and the bit [`CLOSED`].
    waiting: AtomicU32,
    limit: u32,
    /// The number of senders that wait for room.
    waiting_senders: AtomicU32,
    overflow: Overflow,
    /// Created when the mailbox is full for the first time.
    full: OnceLock<Box<FullMailbox>>,
}

/// State that a mailbox needs only once it has been full.
#[derive(Default)]
struct FullMailbox {
    room: Notify,
    refused: AtomicU64,
    dropped: AtomicU64,
    /// Set while other nodes believe that the mailbox is full.
    is_reported: AtomicBool,
}

/// The decision about a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// The message has a credit.
    Granted,
    /// The sender must wait for room.
    Wait,
    /// There is no room, and the sender gets an error.
    Refused,
    /// There is no room, and the message is dropped silently.
    Dropped,
    /// There is no room, and the policy is to kill the actor.
    Stop,
}

/// The reason why no credit was granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoCredit {
    Full,
    Closed,
}

impl From<NoCredit> for CallError {
    fn from(no_credit: NoCredit) -> Self {
        match no_credit {
            NoCredit::Full => Self::Overloaded,
            NoCredit::Closed => Self::NoProc,
        }
    }
}

impl Credits {
    /// Allows `limit` waiting messages.
    pub(crate) const fn new(limit: u32, overflow: Overflow) -> Self {
        let limit = if limit < CLOSED { limit } else { CLOSED - 1 };
        Self { waiting: AtomicU32::new(0), limit, waiting_senders: AtomicU32::new(0), overflow, full: OnceLock::new() }
    }

    /// Takes a credit for one message.
    #[inline]
    pub(crate) fn try_take(&self) -> Result<(), NoCredit> {
        self.take_if_below(self.limit)
    }

    /// Takes a credit for one message, or applies the overflow policy.
    ///
    /// # Errors
    /// [`CallError::NoProc`] if the mailbox is closed.
    pub(crate) fn admit(&self) -> Result<Admission, CallError> {
        let admission = match (self.try_take(), self.overflow) {
            (Ok(()), _) => return Ok(Admission::Granted),
            (Err(NoCredit::Closed), _) => return Err(CallError::NoProc),
            (Err(NoCredit::Full), Overflow::Block) => return Ok(Admission::Wait),
            (Err(NoCredit::Full), Overflow::Fail) => Admission::Refused,
            (Err(NoCredit::Full), Overflow::DropNewest) => Admission::Dropped,
            (Err(NoCredit::Full), Overflow::DropOldest) => match self.take_up_to_twice() {
                Ok(()) => return Ok(Admission::Granted),
                Err(NoCredit::Closed) => return Err(CallError::NoProc),
                Err(NoCredit::Full) => Admission::Dropped,
            },
            (Err(NoCredit::Full), Overflow::Stop) => Admission::Stop,
        };

        match admission {
            Admission::Dropped => self.count_dropped(),
            _ => self.count_refused(),
        }
        Ok(admission)
    }

    pub(crate) fn count_refused(&self) {
        self.full().refused.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count_dropped(&self) {
        self.full().dropped.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns how many messages were refused and how many were dropped.
    pub(crate) fn refused_and_dropped(&self) -> (u64, u64) {
        let full = self.full.get();
        full.map_or((0, 0), |full| (full.refused.load(Ordering::Relaxed), full.dropped.load(Ordering::Relaxed)))
    }

    /// Returns whether the oldest message must be dropped. `unreturned` credits were not returned yet.
    pub(crate) fn exceeds_limit(&self, unreturned: u32) -> bool {
        self.overflow == Overflow::DropOldest && self.waiting().saturating_sub(unreturned) > self.limit
    }

    fn full(&self) -> &FullMailbox {
        self.full.get_or_init(Box::default)
    }

    /// Takes a credit above the limit, for a message that an actor sends to itself.
    pub(crate) fn take_beyond_limit(&self) -> Result<(), NoCredit> {
        self.take_if_below(CLOSED - 1)
    }

    /// Takes a credit for a cast that another node sent before it knew that the mailbox is full.
    pub(crate) fn take_for_in_flight(&self) -> Result<(), NoCredit> {
        self.take_if_below(self.limit.saturating_add(IN_FLIGHT_MAX))
    }

    /// Returns whether the latest loss is worth a warning: the first one, and then one of many.
    pub(crate) fn should_report_loss(&self) -> bool {
        let (refused, dropped) = self.refused_and_dropped();
        (refused + dropped) % LOSSES_PER_WARNING == 1
    }

    /// Takes a credit if fewer than twice the allowed number of messages wait.
    pub(crate) fn take_up_to_twice(&self) -> Result<(), NoCredit> {
        self.take_if_below(self.limit.saturating_mul(2))
    }

    /// Records that the mailbox was reported as full to other nodes.
    pub(crate) fn set_reported_full(&self) {
        self.full().is_reported.store(true, Ordering::SeqCst);
    }

    /// Returns `true` once when other nodes must be notified that the mailbox has room or is closed. Call it after each
    /// change of either condition, so that the later of two concurrent changes sees both.
    #[inline]
    pub(crate) fn take_room_report(&self) -> bool {
        let Some(full) = self.full.get() else { return false };
        if !full.is_reported.load(Ordering::SeqCst) {
            return false;
        }
        let waiting = self.waiting.load(Ordering::SeqCst);
        let has_room = waiting & CLOSED != 0 || waiting <= self.limit / 2;
        has_room && full.is_reported.swap(false, Ordering::SeqCst)
    }

    /// Takes a credit, and waits until one is available. Cancel safe.
    pub(crate) async fn take(&self) -> Result<(), NoCredit> {
        struct WaitingGuard<'a>(&'a AtomicU32);
        impl Drop for WaitingGuard<'_> {
            fn drop(&mut self) {
                self.0.fetch_sub(1, Ordering::Relaxed);
            }
        }

        loop {
            match self.try_take() {
                Err(NoCredit::Full) => {}
                result => return result,
            }

            let mut notified = std::pin::pin!(self.full().room.notified());
            notified.as_mut().enable();
            // `return_credits` returns credits first and reads `waiting_senders` second. This increments
            // `waiting_senders` first and tries for a credit second. All four are sequentially consistent, so one side
            // sees the other.
            self.waiting_senders.fetch_add(1, Ordering::SeqCst);
            let _guard = WaitingGuard(&self.waiting_senders);
            match self.try_take() {
                Err(NoCredit::Full) => notified.await,
                result => return result,
            }
        }
    }

    /// Returns how many credits to collect before returning them. Batching avoids an update per message of the atomic
    /// that senders write to; batches are small enough that senders see room long before the mailbox is empty.
    #[inline]
    pub(crate) fn return_batch(&self) -> u32 {
        (self.limit / 8).clamp(1, RETURN_BATCH_MAX)
    }

    /// Returns the credits of messages that were taken from the mailbox. Wakes waiting senders once half of the mailbox
    /// is free, so that each can send many messages before it waits again.
    pub(crate) fn return_credits(&self, count: u32) {
        let before = self.waiting.fetch_sub(count, Ordering::SeqCst) & !CLOSED;
        let waiting_senders = self.waiting_senders.load(Ordering::SeqCst);
        let after = before - count;
        let half = self.limit / 2;
        if waiting_senders == 0 || after > half {
            return;
        }
        let Some(full) = self.full.get() else { return };
        // Senders that still find no credit keep waiting, and are woken by a later return.
        let due = if before > half { self.limit - after } else { count };
        for _ in 0..waiting_senders.min(due) {
            full.room.notify_one();
        }
    }

    /// Closes the mailbox: grants no more credits and wakes all waiting senders.
    pub(crate) fn close(&self) {
        self.waiting.fetch_or(CLOSED, Ordering::SeqCst);
        if self.waiting_senders.load(Ordering::SeqCst) > 0
            && let Some(full) = self.full.get()
        {
            full.room.notify_waiters();
        }
    }

    /// Returns the number of waiting messages.
    pub(crate) fn waiting(&self) -> u32 {
        self.waiting.load(Ordering::Relaxed) & !CLOSED
    }

    #[inline]
    fn take_if_below(&self, limit: u32) -> Result<(), NoCredit> {
        let take = |waiting: u32| (waiting < limit).then(|| waiting + 1);
        match self.waiting.try_update(Ordering::SeqCst, Ordering::SeqCst, take) {
            Ok(_) => Ok(()),
            Err(waiting) if waiting & CLOSED != 0 => Err(NoCredit::Closed),
            Err(_) => Err(NoCredit::Full),
        }
    }
}
