//! Congestion control: limits the bytes in flight to what keeps the path busy, and a little more.
//!
//! A window that grows until packets are lost fills every buffer on the path, and delays all later packets. So there
//! is a second limit besides CUBIC, which reacts to loss. It reacts to delay, like FAST TCP (Jin, Wei and Low, "FAST
//! TCP: Motivation, Architecture, Algorithms, Performance", 2004). Once per round trip, `w = w * base / rtt +
//! QUEUE_BYTES`, where `base` is the round rtt time of an empty path. It converges to a window of which `QUEUE_BYTES`
//! wait in buffers, whatever the capacity of the path.
//!
//! While less than half of that waits, the window grows by `QUEUE_BYTES` per round trip, or by a sixteenth if that is
//! more, because a long path takes long enough to fill.
//!
//! A flow that fills buffers gets a larger share of a common path than this one, which still gets its `QUEUE_BYTES`
//! per round trip.
//!
//! While several senders use a connection, only half as much may wait, because it delays the others.
//!
//! On a very short path the delay arises in the threads at both ends, and a window of a few datagrams makes them wake
//! each other all the time. So a single sender takes the path to be at least `SHORT_PATH` long.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use quinn_proto::RttEstimator;
use quinn_proto::congestion::{Controller, ControllerFactory, ControllerMetrics, CubicConfig};

/// Creates the congestion controllers of an endpoint's connections.
#[derive(Debug, Default)]
pub(crate) struct Congestion {
    cubic: Arc<CubicConfig>,
}

impl ControllerFactory for Congestion {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        let loss = Arc::clone(&self.cubic).build(now, mtu);
        let delay = DelayWindow::new(now);
        Box::new(Window { loss, delay, signals: Arc::default() })
    }
}

/// Limits a connection to the smaller of two windows.
struct Window {
    loss: Box<dyn Controller>,
    delay: DelayWindow,
    signals: Arc<WindowSignals>,
}

/// The signals from a connection to its window and the window's clones.
#[derive(Debug, Default)]
pub(super) struct WindowSignals {
    is_lifted: AtomicBool,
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
    }

    /// Records that `senders` have data in flight.
    pub(super) fn sent(&self, senders: u64) {
        // The connection is locked by every caller.
        self.senders.store(self.senders.load(Ordering::Relaxed) | senders, Ordering::Relaxed);
    }
}

impl Controller for Window {
    fn on_sent(&mut self, now: Instant, bytes: u64, last_packet_number: u64) {
        self.loss.on_sent(now, bytes, last_packet_number);
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, rtt: &RttEstimator) {
        // A window that isn't used must not grow: it would permit a burst that was never tested.
        let is_limit = self.loss.window() <= self.delay.window();
        self.loss.on_ack(now, sent, bytes, app_limited || !is_limit, rtt);
        if self.delay.ends_round(sent) && self.signals.senders.swap(0, Ordering::Relaxed).count_ones() > 1 {
            self.delay.share(now);
        }
        self.delay.on_ack(now, sent, app_limited || is_limit);
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, app_limited: bool, largest_packet_num_acked: Option<u64>) {
        self.loss.on_end_acks(now, in_flight, app_limited, largest_packet_num_acked);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent_congestion: bool, lost_bytes: u64) {
        self.loss.on_congestion_event(now, sent, is_persistent_congestion, lost_bytes);
    }

    fn on_mtu_update(&mut self, new_mtu: u16) {
        self.loss.on_mtu_update(new_mtu);
    }

    fn window(&self) -> u64 {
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
        Box::new(Self { loss, delay, signals: Arc::clone(&self.signals) })
    }

    fn initial_window(&self) -> u64 {
        self.loss.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

/// Computes the window from the delay. Does no IO.
#[derive(Clone, Debug)]
struct DelayWindow {
    bytes: u64,
    /// The shortest known round trip time, and when it was measured.
    base: Duration,
    base_at: Instant,
    /// When this round began. It ends when a packet that was sent since then is acknowledged.
    round_at: Instant,
    /// The shortest round trip time of this round.
    rtt: Duration,
    /// Whether the window is reduced in this round to let the buffers run empty, so that the round trip time shows the
    /// length of the path.
    is_probe: bool,
    /// When several senders last had data in flight.
    shared_at: Option<Instant>,
}

impl DelayWindow {
    const fn new(now: Instant) -> Self {
        Self {
            bytes: QUEUE_BYTES,
            base: Duration::MAX,
            base_at: now,
            round_at: now,
            rtt: Duration::MAX,
            is_probe: false,
            shared_at: None,
        }
    }

    fn window(&self) -> u64 {
        if self.is_probe { BYTES_MIN } else { self.bytes.max(BYTES_MIN) }
    }

    /// Returns how much may wait in the buffers of the path.
    fn queue_bytes(&self, now: Instant) -> u64 {
        let is_shared = self.shared_at.is_some_and(|at| now.saturating_duration_since(at) < SHARED_FOR);
        if is_shared { QUEUE_BYTES / 2 } else { QUEUE_BYTES }
    }

    /// Returns the round trip time for which the window is sized.
    fn path_time(&self, now: Instant) -> Duration {
        let is_alone = self.shared_at.is_none_or(|at| now.saturating_duration_since(at) >= ALONE_AFTER);
        if is_alone { self.base.max(SHORT_PATH) } else { self.base }
    }

    /// Records that several senders have data in flight, and takes back at once what a single one may add.
    fn share(&mut self, now: Instant) {
        let path_time = self.path_time(now);
        if self.base < path_time {
            self.bytes = (self.bytes as f64 * self.base.div_duration_f64(path_time)) as u64;
        }
        self.shared_at = Some(now);
    }

    /// Handles an acknowledgement. `is_unused` means that less than this window was in flight.
    fn on_ack(&mut self, now: Instant, sent: Instant, is_unused: bool) {
        let rtt = now.saturating_duration_since(sent);
        self.rtt = self.rtt.min(rtt);
        if rtt <= self.base {
            self.base = rtt;
            self.base_at = now;
        }
        if self.ends_round(sent) {
            self.end_round(now, is_unused);
        }
    }

    /// Returns whether the acknowledgement of a packet from `sent` ends the round.
    fn ends_round(&self, sent: Instant) -> bool {
        sent >= self.round_at
    }

    fn end_round(&mut self, now: Instant, is_unused: bool) {
        if self.is_probe {
            self.base = self.rtt;
            self.base_at = now;
            self.is_probe = false;
        } else if now.saturating_duration_since(self.base_at) > BASE_AGE_MAX {
            self.is_probe = true;
        } else if !is_unused {
            let ratio = self.path_time(now).as_secs_f64() / self.rtt.as_secs_f64().max(f64::MIN_POSITIVE);
            let carried = (self.bytes as f64 * ratio) as u64;
            let queue_bytes = self.queue_bytes(now);
            self.bytes = if self.bytes.saturating_sub(carried) < queue_bytes / 2 {
                self.bytes + queue_bytes.max(self.bytes / 16)
            } else {
                // Adjust the window only halfway, because the effect is visible one round later.
                u64::midpoint(self.bytes, carried + queue_bytes)
            }
            .min(BYTES_MAX);
        }

        self.round_at = now;
        self.rtt = Duration::MAX;
    }
}

/// The bit of all streams that aren't lanes.
pub(super) const STREAMS: u64 = 1 << 63;
/// How much may wait in the buffers of a path while there is one sender.
const QUEUE_BYTES: u64 = 24 * 1024;
/// How long several senders are assumed after they were observed.
const SHARED_FOR: Duration = Duration::from_millis(100);
/// The shortest round trip time that a single sender assumes. The first message of another one waits about so long.
const SHORT_PATH: Duration = Duration::from_micros(400);
/// How long after the last other sender it assumes that again. Gossip must not keep it from that.
const ALONE_AFTER: Duration = Duration::from_millis(10);
/// The minimum of the window, which is also its size while buffers run empty: two of the largest datagrams, because
/// the acknowledgement of a single one is delayed.
const BYTES_MIN: u64 = 20 * 1024;
/// Enough for a gigabit path around the world.
const BYTES_MAX: u64 = 32 * 1024 * 1024;
/// When the shortest round trip time is older than this, the path may have become longer.
const BASE_AGE_MAX: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates a path with one buffer and a sender that always has data, one round trip at a time.
    struct Path {
        length: Duration,
        bytes_per_s: u64,
        now: Instant,
    }

    impl Path {
        const fn bandwidth_delay_product(&self) -> u64 {
            self.bytes_per_s * self.length.as_millis() as u64 / 1000
        }

        /// Sends a full window, and returns how much of it waited in the buffer.
        fn round(&mut self, delay: &mut DelayWindow) -> u64 {
            let window = delay.window();
            let sent = self.now;
            self.now += self.length.max(Duration::from_secs_f64(window as f64 / self.bytes_per_s as f64));
            delay.on_ack(self.now, sent, false);
            window.saturating_sub(self.bandwidth_delay_product())
        }
    }

    fn path(length_ms: u64, bytes_per_s: u64) -> Path {
        Path { length: Duration::from_millis(length_ms), bytes_per_s, now: tiebeam_world::std_now() }
    }

    fn is_near(bytes: u64, wanted: u64) -> bool {
        (wanted * 3 / 4..=wanted * 5 / 4).contains(&bytes)
    }

    /// A window that only grew would fill any buffer, and a constant one would leave a long path idle.
    #[test]
    fn window_fills_the_path_but_not_its_buffer() {
        for (length_ms, bytes_per_s) in [(1, 10_000_000), (1, 1_000_000_000), (20, 125_000_000), (100, 125_000_000)] {
            let mut path = path(length_ms, bytes_per_s);
            let mut delay = DelayWindow::new(path.now);
            // Handshakes start like this.
            delay.on_ack(path.now + path.length, path.now, true);
            let rounds: Vec<_> = (0..400).map(|_| path.round(&mut delay)).collect();
            let last = *rounds.iter().rfind(|waited| **waited > 0).unwrap();
            assert!(is_near(last, QUEUE_BYTES), "{length_ms} ms, {bytes_per_s} B/s: {last} wait");
            let most = rounds.into_iter().max().unwrap();
            assert!(
                most < 2 * QUEUE_BYTES + path.bandwidth_delay_product() / 16,
                "{length_ms} ms, {bytes_per_s} B/s: {most} waited"
            );
        }
    }

    /// A ping beside a bulk transfer waits for everything in the buffer.
    #[test]
    fn less_data_is_queued_while_several_senders_use_the_path() {
        let mut path = path(1, 125_000_000);
        let mut delay = DelayWindow::new(path.now);
        delay.on_ack(path.now + path.length, path.now, true);
        let mut waits = |is_shared: bool| {
            let waited = (0..400).map(|_| {
                if is_shared {
                    delay.shared_at = Some(path.now);
                }
                path.round(&mut delay)
            });
            waited.last().unwrap_or_default()
        };
        let [alone, shared, alone_again] = [false, true, false].map(&mut waits);
        assert!(is_near(alone, QUEUE_BYTES), "{alone} wait");
        assert!(is_near(shared, QUEUE_BYTES / 2), "{shared} wait beside others");
        assert!(is_near(alone_again, QUEUE_BYTES), "{alone_again} wait once the others are gone");
    }

    #[test]
    fn single_sender_on_a_short_path_has_a_larger_window_until_another_one_sends() {
        let mut path = Path { length: Duration::from_micros(40), ..path(0, 1_000_000_000) };
        let mut delay = DelayWindow::new(path.now);
        (0..400).for_each(|_| _ = path.round(&mut delay));
        assert!(is_near(delay.window(), 400_000 + QUEUE_BYTES), "{} alone", delay.window());
        delay.share(path.now);
        assert!(is_near(delay.window(), 40_000), "{} beside another", delay.window());
    }

    /// A minimum from a shorter path would otherwise limit the window for ever.
    #[test]
    fn window_adapts_to_a_path_that_became_longer() {
        let mut path = path(10, 125_000_000);
        let mut delay = DelayWindow::new(path.now);
        for _ in 0..200 {
            path.round(&mut delay);
        }
        path.length = Duration::from_millis(50);
        let until = path.now + BASE_AGE_MAX * 2;
        while path.now < until || delay.is_probe {
            path.round(&mut delay);
        }
        let waits = path.round(&mut delay);
        assert!(is_near(waits, QUEUE_BYTES), "{waits} wait");
    }

    /// A node that only answers pings must not gain permission for a burst that was never tested.
    #[test]
    fn unused_window_does_not_grow() {
        let mut now = tiebeam_world::std_now();
        let mut delay = DelayWindow::new(now);
        for _ in 0..1000 {
            let sent = now;
            now += Duration::from_millis(1);
            delay.on_ack(now, sent, true);
        }
        assert_eq!(delay.window(), QUEUE_BYTES);
    }
}
