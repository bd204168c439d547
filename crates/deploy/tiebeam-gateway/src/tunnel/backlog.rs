//! Keeps the bytes that are under way on the lane of the tunnels near to what the path carries.
//!
//! QUIC accepts 4 MiB of a lane before it has sent them, and a short request would wait behind all of that: for
//! seconds on a slow link. So the receiver reports what has arrived, and tunnels wait their turn before the lane.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use tokio::sync::Notify;

/// The bytes that may be in flight beyond twice the congestion window.
const QUEUED_BYTES_MAX: usize = 128 * 1024;

/// How many bytes arrive between two reports. It must be less than a sender may have under way.
const REPORT_BYTES: usize = 64 * 1024;

/// Counts the bytes of both directions of one connection.
#[derive(Debug)]
pub(super) struct Backlog {
    /// False if the peer is of an earlier release, which knows no reports, and after the connection has ended.
    has_reports: AtomicBool,
    /// The bytes that this node has sent, and the peer hasn't reported yet.
    under_way: AtomicUsize,
    /// The bytes that have arrived here since the last report.
    unreported: AtomicUsize,
    changed: Notify,
}

impl Backlog {
    pub(super) const fn new(has_reports: bool) -> Self {
        Self {
            has_reports: AtomicBool::new(has_reports),
            under_way: AtomicUsize::new(0),
            unreported: AtomicUsize::new(0),
            changed: Notify::const_new(),
        }
    }

    pub(super) fn on_sent(&self, bytes: usize) {
        self.under_way.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Counts a message that has arrived. Returns the bytes to report, if it is time for that.
    pub(super) fn on_arrived(&self, bytes: usize) -> Option<u32> {
        let is_due = self.unreported.fetch_add(bytes, Ordering::Relaxed) + bytes >= REPORT_BYTES;
        let has_reports = self.has_reports.load(Ordering::Relaxed);
        (is_due && has_reports).then(|| self.unreported.swap(0, Ordering::Relaxed) as u32)
    }

    pub(super) fn on_report(&self, bytes: u32) {
        let subtract = |under_way: usize| Some(under_way.saturating_sub(bytes as usize));
        let _ = self.under_way.try_update(Ordering::Relaxed, Ordering::Relaxed, subtract);
        self.changed.notify_waiters();
    }

    /// Lets all senders go on, so that they learn that the connection has ended.
    pub(super) fn end(&self) {
        self.has_reports.store(false, Ordering::Relaxed);
        self.changed.notify_waiters();
    }

    /// Returns whether a sender must wait, on a path that carries `path_bytes` in a round trip.
    pub(super) fn is_full(&self, path_bytes: u64) -> bool {
        let excess = self.under_way.load(Ordering::Relaxed).saturating_sub(QUEUED_BYTES_MAX);
        excess as u64 > path_bytes.saturating_mul(2) && self.has_reports.load(Ordering::Relaxed)
    }

    pub(super) async fn wait_for_room(&self, path_bytes: impl Fn() -> u64) {
        loop {
            let changed = self.changed.notified();
            if !self.is_full(path_bytes()) {
                return;
            }
            changed.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn sender_waits_for_a_report_or_for_the_end_of_the_connection() {
        let backlog = Backlog::new(true);
        let has_room = || backlog.wait_for_room(|| 100_000).now_or_never().is_some();
        backlog.on_sent(400_000);
        assert!(!has_room());

        backlog.on_report(100_000);
        assert!(has_room());

        backlog.on_sent(100_000);
        backlog.end();
        assert!(has_room());
        assert!(!backlog.is_full(u64::MAX), "a closing connection has no limit");
    }

    #[test]
    fn peer_of_an_earlier_release_gets_no_report_and_need_send_none() {
        let backlog = Backlog::new(false);
        backlog.on_sent(10_000_000);

        assert!(!backlog.is_full(0));
        assert_eq!(backlog.on_arrived(10_000_000), None);
    }
}
