//! Congestion control: limits the bytes in flight to what keeps the path busy, and a little more.
//!
//! A window that grows until packets are lost fills every buffer on the path, and delays all later packets. So there
//! is a second limit besides CUBIC, which reacts to loss: the [`DelayWindow`], which reacts to delay. It steps aside
//! where it can't keep the buffers empty.

mod delay_window;

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use quinn_proto::RttEstimator;
use quinn_proto::congestion::{Controller, ControllerFactory, ControllerMetrics, CubicConfig};

use self::delay_window::{DelayWindow, Limit, Mode};

/// The bit of all streams that aren't lanes.
pub(super) const STREAMS: u64 = 1 << 63;

/// Creates the congestion controllers of an endpoint's connections.
#[derive(Debug, Default)]
pub(crate) struct Congestion {
    cubic: Arc<CubicConfig>,
}

impl ControllerFactory for Congestion {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        let loss = Arc::clone(&self.cubic).build(now, mtu);
        let delay = DelayWindow::new(now, mtu);
        Box::new(Window { loss, delay, mtu, signals: Arc::default() })
    }
}

/// Limits a connection to the smaller of two windows.
struct Window {
    loss: Box<dyn Controller>,
    delay: DelayWindow,
    mtu: u16,
    signals: Arc<WindowSignals>,
}

/// The signals between a connection and its window, with the window's clones.
#[derive(Debug, Default)]
pub(super) struct WindowSignals {
    is_lifted: AtomicBool,
    was_read: AtomicBool,
    /// Whether the limit was lifted for a packet, and the peer has acknowledged nothing since.
    is_exceeded: AtomicBool,
    /// The senders since the last round trip, one bit each.
    senders: AtomicU64,
}

impl WindowSignals {
    /// Returns the signals of a controller. When the peer's address changes, quinn creates another controller, which
    /// doesn't get these signals.
    pub(super) fn of(controller: &dyn Controller) -> Arc<Self> {
        controller.clone_box().into_any().downcast::<Window>().map(|window| window.signals).unwrap_or_default()
    }

    /// Removes the limit, for a packet that can't wait for acknowledgements. A closing connection gets none, so a full
    /// window would delay its close frame until quinn has forgotten the connection.
    pub(super) fn lift(&self) {
        self.is_lifted.store(true, Ordering::Relaxed);
    }

    /// Applies the limit again.
    pub(super) fn restore(&self) {
        self.is_lifted.store(false, Ordering::Relaxed);
        self.is_exceeded.store(true, Ordering::Relaxed);
    }

    /// Returns whether the peer has acknowledged nothing since the limit was last lifted.
    pub(super) fn is_exceeded(&self) -> bool {
        self.is_exceeded.load(Ordering::Relaxed)
    }

    /// Returns whether the window was read since the last call. quinn reads it only for a packet that it wants to send.
    pub(super) fn take_was_read(&self) -> bool {
        self.was_read.swap(false, Ordering::Relaxed)
    }

    /// Records that `senders` have data in flight.
    pub(super) fn sent(&self, senders: u64) {
        // The connection is locked by every caller.
        self.senders.store(self.senders.load(Ordering::Relaxed) | senders, Ordering::Relaxed);
    }
}

impl Window {
    fn on_new_mode(&mut self, now: Instant, before: Mode) {
        let bytes = self.delay.last_limit();
        if self.delay.mode() == Mode::Competing {
            tracing::debug!(bytes, "another flow fills the path's buffers, so only losses limit the window");
            // CUBIC's window is from another time, or has stayed small. This begins like a new flow of TCP.
            let mut cubic = CubicConfig::default();
            cubic.initial_window(bytes.min(self.loss.window()));
            self.loss = Arc::new(cubic).build(now, self.mtu);
        } else if before == Mode::Competing {
            tracing::debug!(bytes, "no other flow fills the path's buffers, so delay limits the window again");
        } else {
            tracing::debug!(bytes, "the path is short or has been full, so delay limits the window from now on");
        }
    }
}

impl Controller for Window {
    fn on_sent(&mut self, now: Instant, bytes: u64, last_packet_number: u64) {
        self.loss.on_sent(now, bytes, last_packet_number);
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, rtt: &RttEstimator) {
        self.signals.is_exceeded.store(false, Ordering::Relaxed);

        let limit = if app_limited {
            Limit::NoData
        } else if self.loss.window() <= self.delay.window() {
            Limit::LossWindow
        } else {
            Limit::DelayWindow
        };
        // A window that isn't used must not grow: it would permit a burst that was never tested.
        self.loss.on_ack(now, sent, bytes, limit != Limit::LossWindow, rtt);

        if self.delay.ends_round(sent) && self.signals.senders.swap(0, Ordering::Relaxed).count_ones() > 1 {
            self.delay.share(now);
        }

        let before = self.delay.mode();
        self.delay.on_ack(now, sent, bytes, limit);
        if self.delay.mode() != before {
            self.on_new_mode(now, before);
        }
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, app_limited: bool, largest_packet_num_acked: Option<u64>) {
        self.loss.on_end_acks(now, in_flight, app_limited, largest_packet_num_acked);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent_congestion: bool, lost_bytes: u64) {
        self.loss.on_congestion_event(now, sent, is_persistent_congestion, lost_bytes);
    }

    fn on_mtu_update(&mut self, new_mtu: u16) {
        self.mtu = new_mtu;
        self.loss.on_mtu_update(new_mtu);
        self.delay.set_mtu(new_mtu);
    }

    fn window(&self) -> u64 {
        self.signals.was_read.store(true, Ordering::Relaxed);
        if self.signals.is_lifted.load(Ordering::Relaxed) {
            return u64::MAX;
        }
        self.loss.window().min(self.delay.window())
    }

    fn metrics(&self) -> ControllerMetrics {
        let mut metrics = self.loss.metrics();
        metrics.congestion_window = self.window();
        metrics
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        let loss = self.loss.clone_box();
        let delay = self.delay.clone();
        Box::new(Self { loss, delay, mtu: self.mtu, signals: Arc::clone(&self.signals) })
    }

    fn initial_window(&self) -> u64 {
        self.loss.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}
