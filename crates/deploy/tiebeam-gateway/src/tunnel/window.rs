//! The receiver's side of a tunnel's flow control. Does no IO.
//!
//! Credit can't be taken back. So a window shrinks only while it is read, by granting less than was read.

use std::sync::Arc;
use std::time::Duration;

use tiebeam_wire::Instant;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The window with which each direction begins. Both nodes assume it, so it is part of the format. The sender waits
/// while it is full.
pub(super) const WINDOW_BYTES_MIN: u32 = 64 * 1024;

/// What a window gains before a body arrives. The rest of the window covers the head and the overhead of messages. This
/// applies while half of the node's limit on growth is unused.
const INITIAL_GROWTH_BYTES: u32 = 1024 * 1024;

/// The largest window. It permits 100 MB/s at a round trip of 40 ms. The sender waits while it is full.
const WINDOW_BYTES_MAX: u32 = 4 * 1024 * 1024;

/// The most by which all windows of a node grow together. Beyond that, streams get smaller windows.
pub(super) const GROWTH_BYTES_MAX: usize = 64 * 1024 * 1024;

/// A window holds at most one in so many bytes of the budget that the others leave, so that later ones can grow too.
const BUDGET_SHARES: usize = 8;

/// How often the reader grants credit per window. Until a grant, the sender can't replace the bytes that were read.
const GRANTS_PER_WINDOW: u32 = 8;

/// A window shrinks if reading all of it would take longer. It would only hold memory, or fill the queue of a link.
const READING_TIME_MAX: Duration = Duration::from_secs(1);

/// Counts the bytes that the sender may send. A sender with any credit may send one more message of any size.
#[derive(Debug)]
pub(super) struct Window {
    size: u32,
    /// The bytes that have arrived, and for which no new credit was granted yet.
    used: usize,
    /// How many of them were read.
    read: usize,
    granted_at: Option<Instant>,
    /// Whether the reader has waited for a message since the window last tried to grow.
    has_reader_waited: bool,
    /// The size beyond [`WINDOW_BYTES_MIN`], which is taken from the node's budget.
    growth: Option<OwnedSemaphorePermit>,
}

impl Window {
    pub(super) const fn new() -> Self {
        Self { size: WINDOW_BYTES_MIN, used: 0, read: 0, granted_at: None, has_reader_waited: false, growth: None }
    }

    /// Enlarges a new window for a body that is about to begin. Returns the sender's new credit, if there is any.
    ///
    /// A body that never comes keeps that credit. So half of `budget` is left to the windows that are read.
    pub(super) fn expect_body(&mut self, budget: &Arc<Semaphore>) -> Option<u32> {
        let has_room = budget.available_permits() >= GROWTH_BYTES_MAX / 2 + INITIAL_GROWTH_BYTES as usize;
        (has_room && self.try_grow(INITIAL_GROWTH_BYTES, budget)).then_some(INITIAL_GROWTH_BYTES)
    }

    /// Counts a message that arrives. Returns whether its sender had credit.
    pub(super) const fn admit(&mut self, bytes: usize) -> bool {
        let had_credit = self.used < self.size as usize;
        self.used += bytes;
        had_credit
    }

    /// Notes that the reader has found no message.
    pub(super) const fn note_waiting_reader(&mut self) {
        self.has_reader_waited = true;
    }

    /// Counts a message that was read. Returns whether it is time for [`Window::grant`].
    pub(super) fn consume(&mut self, bytes: usize) -> bool {
        self.read += bytes;
        self.read >= (self.size / GRANTS_PER_WINDOW).max(WINDOW_BYTES_MIN / 2) as usize
    }

    /// Adjusts the size, and returns the sender's new credit.
    pub(super) fn grant(&mut self, now: Instant, budget: &Arc<Semaphore>) -> u32 {
        let read = std::mem::take(&mut self.read);
        self.used -= read;
        let read = u32::try_from(read).expect("a part of a window and one frame are below 4 GiB");

        let before = self.size;
        let wanted = self.wanted_size(read, now).min(self.fair_size(budget));
        if wanted > before {
            self.try_grow(wanted - before, budget);
        } else {
            // Some credit always follows, because the sender's timeouts take it as a sign of life.
            self.shrink((before - wanted).min(read / 2));
        }

        read + self.size - before
    }

    /// Returns the size that suits a reader that has `read` so many bytes since the last grant.
    fn wanted_size(&mut self, read: u32, now: Instant) -> u32 {
        let Some(granted_at) = self.granted_at.replace(now) else { return self.size };
        if now.since(granted_at) > READING_TIME_MAX * read / self.size {
            return WINDOW_BYTES_MIN;
        }

        // A reader that always finds a message gains nothing from a larger window.
        if std::mem::take(&mut self.has_reader_waited) { WINDOW_BYTES_MAX.min(2 * self.size) } else { self.size }
    }

    /// Returns the largest size that is within this window's share of `budget`.
    fn fair_size(&self, budget: &Semaphore) -> u32 {
        let left_by_others = budget.available_permits() + (self.size - WINDOW_BYTES_MIN) as usize;
        WINDOW_BYTES_MIN + (left_by_others / BUDGET_SHARES) as u32
    }

    /// Returns whether `budget` had the bytes.
    fn try_grow(&mut self, bytes: u32, budget: &Arc<Semaphore>) -> bool {
        let Ok(permit) = Arc::clone(budget).try_acquire_many_owned(bytes) else { return false };
        match &mut self.growth {
            Some(growth) => growth.merge(permit),
            None => self.growth = Some(permit),
        }
        self.size += bytes;
        true
    }

    fn shrink(&mut self, bytes: u32) {
        if let Some(growth) = &mut self.growth {
            drop(growth.split(bytes as usize));
            self.size -= bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const KIB: usize = 1024;
    const MIB: usize = 1024 * KIB;
    const PIECE_BYTES: usize = 16 * KIB;
    const MESSAGE_BYTES: usize = PIECE_BYTES + 64;
    const ROUND_TRIP: Duration = Duration::from_millis(40);

    /// A window, and a sender that uses all its credit.
    struct Transfer {
        window: Window,
        budget: Arc<Semaphore>,
        credit: isize,
        inbox: VecDeque<usize>,
        now: Instant,
    }

    impl Transfer {
        fn new(budget: &Arc<Semaphore>) -> Self {
            Self {
                window: Window::new(),
                budget: Arc::clone(budget),
                credit: WINDOW_BYTES_MIN as isize,
                inbox: VecDeque::new(),
                now: Instant::default(),
            }
        }

        fn expecting_body(budget: &Arc<Semaphore>) -> Self {
            let mut transfer = Self::new(budget);
            transfer.credit += transfer.window.expect_body(budget).unwrap_or(0) as isize;
            transfer
        }

        /// Sends as many pieces as the credit permits, but at most `pieces_max`. Returns their number.
        fn send(&mut self, pieces_max: usize) -> usize {
            let mut pieces = 0;
            while self.credit > 0 && pieces < pieces_max {
                assert!(self.window.admit(MESSAGE_BYTES), "the sender had credit");
                self.credit -= MESSAGE_BYTES as isize;
                self.inbox.push_back(MESSAGE_BYTES);
                pieces += 1;
            }
            assert!(self.credit > 0 || !self.window.admit(0), "both ends count the same credit");
            pieces
        }

        fn read_piece(&mut self) {
            if self.window.consume(self.inbox.pop_front().unwrap()) {
                let credit = self.window.grant(self.now, &self.budget);
                assert!(credit > 0);
                self.credit += credit as isize;
            }
        }

        /// Returns the round trips of a body whose reader takes all that arrives at once.
        fn round_trips(&mut self, bytes: usize) -> u32 {
            let mut pieces = bytes / PIECE_BYTES;
            let mut round_trips = 0;
            while pieces > 0 {
                self.window.note_waiting_reader();
                self.now = self.now + ROUND_TRIP;
                round_trips += 1;

                let sent = self.send(pieces);
                assert!(sent > 0, "the sender waits for ever");
                (0..sent).for_each(|_| self.read_piece());
                pieces -= sent;
            }
            round_trips
        }

        /// Reads one piece each `interval`, which is slower than the link.
        fn read_slowly(&mut self, bytes: usize, interval: Duration) {
            for _ in 0..bytes / PIECE_BYTES {
                self.send(usize::MAX);
                self.now = self.now + interval;
                self.read_piece();
            }
        }
    }

    fn budget() -> Arc<Semaphore> {
        Arc::new(Semaphore::new(GROWTH_BYTES_MAX))
    }

    #[test]
    fn body_of_one_mebibyte_takes_one_round_trip_and_one_of_sixteen_takes_six() {
        let round_trips = |bytes| Transfer::expecting_body(&budget()).round_trips(bytes);
        assert_eq!([256 * KIB, MIB, 16 * MIB].map(round_trips), [1, 1, 6]);
    }

    #[test]
    fn window_grows_only_for_a_fast_reader_and_within_the_budget() {
        let budget = budget();
        let mut slow = Transfer::new(&budget);
        slow.read_slowly(16 * MIB, Duration::from_millis(10));
        assert_eq!(slow.window.size, WINDOW_BYTES_MIN);

        let mut fast = Transfer::new(&budget);
        fast.round_trips(16 * MIB);
        assert_eq!(fast.window.size, WINDOW_BYTES_MAX);
        drop(fast);
        assert_eq!(budget.available_permits(), GROWTH_BYTES_MAX);

        let mut without_budget = Transfer::expecting_body(&Arc::new(Semaphore::new(0)));
        without_budget.round_trips(16 * MIB);
        assert_eq!(without_budget.window.size, WINDOW_BYTES_MIN);
    }

    #[test]
    fn window_does_not_grow_for_a_slow_sender() {
        let mut transfer = Transfer::new(&budget());
        for _ in 0..1000 {
            transfer.now = transfer.now + Duration::from_secs(1);
            transfer.round_trips(PIECE_BYTES);
        }
        assert_eq!(transfer.window.size, WINDOW_BYTES_MIN);
    }

    #[test]
    fn reader_that_becomes_slow_returns_its_growth() {
        let budget = budget();
        let mut transfer = Transfer::expecting_body(&budget);
        transfer.round_trips(16 * MIB);
        transfer.read_slowly(9 * MIB, Duration::from_secs(1));
        assert_eq!(transfer.window.size, WINDOW_BYTES_MIN);
        assert_eq!(budget.available_permits(), GROWTH_BYTES_MAX);
    }

    #[test]
    fn idle_tunnels_leave_half_of_the_budget_to_those_that_are_read() {
        let budget = budget();
        let _idle: Vec<_> = (0..5000).map(|_| Transfer::expecting_body(&budget)).collect();
        assert_eq!(budget.available_permits(), GROWTH_BYTES_MAX / 2);

        let mut transfer = Transfer::expecting_body(&budget);
        transfer.round_trips(16 * MIB);
        assert_eq!(transfer.window.size, WINDOW_BYTES_MAX);
    }

    #[test]
    fn many_fast_readers_share_the_budget_evenly() {
        let budget = budget();
        let mut transfers: Vec<_> = (0..57).map(|_| Transfer::expecting_body(&budget)).collect();
        for _ in 0..20 {
            for transfer in &mut transfers {
                transfer.round_trips(8 * MIB);
            }
        }

        let growths: Vec<_> = transfers.iter().map(|each| (each.window.size - WINDOW_BYTES_MIN) as usize).collect();
        assert_eq!(growths.iter().sum::<usize>() + budget.available_permits(), GROWTH_BYTES_MAX);
        assert!(growths.iter().all(|growth| growth.abs_diff(MIB) < MIB / 4), "{growths:?}");
    }
}
