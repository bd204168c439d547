//! Computes a window from the delay of packets. Does no IO.
//!
//! The window follows FAST TCP (Jin, Wei and Low, "FAST TCP: Motivation, Architecture, Algorithms, Performance",
//! 2004). Once per round trip, `w = w * path_time / rtt + QUEUE_BYTES`, where `path_time` is about the round trip time
//! of the empty path. It converges to a window of which `QUEUE_BYTES` wait in buffers, whatever the capacity of the
//! path. While several senders use a connection, only half as much may wait, because it delays the others.
//!
//! Three kinds of paths need more than that:
//!
//! - **On a very short path** the delay arises in the threads at both ends, and a window of a few datagrams makes them
//!   wake each other all the time. So a single sender takes the path to be at least `SHORT_PATH` long.
//! - **On a long path** jitter alone would look like a queue, so packets may wait for a quarter of its length. And
//!   there is no limit until they do, so that the first transfer starts as fast as one of TCP.
//! - **Beside a flow that fills buffers**, yielding shortens nobody's wait, and leaves only `QUEUE_BYTES` per round
//!   trip. So while packets wait, a *probe* now and then takes this connection's own data out of the buffers. If they
//!   still wait, there is no limit until a later probe finds the buffers empty. Copa's competitive mode is similar
//!   (Arun and Balakrishnan, "Copa: Practical Delay-Based Congestion Control for the Internet", 2018).

#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

/// How much may wait in the buffers of a path while there is one sender.
const QUEUE_BYTES: u64 = 24 * 1024;
/// How long several senders are assumed after they were observed.
const SHARED_FOR: Duration = Duration::from_millis(100);
/// The shortest round trip time that a single sender assumes. The first message of another one waits about so long.
const SHORT_PATH: Duration = Duration::from_micros(400);
/// How long after the last other sender it assumes that again. Gossip must not keep it from that.
const ALONE_AFTER: Duration = Duration::from_millis(10);
/// The round trip time from which on a path is long.
const LONG_PATH: Duration = Duration::from_millis(2);
/// The minimum of the window, which is also its size while buffers run empty: two of the largest datagrams, because
/// the acknowledgement of a single one is delayed.
const BYTES_MIN: u64 = 20 * 1024;
/// Enough for a gigabit path around the world.
const BYTES_MAX: u64 = 32 * 1024 * 1024;
/// When the shortest round trip time is older than this, the path may have become longer.
const BASE_AGE_MAX: Duration = Duration::from_secs(10);
/// The shortest wait that is attributed to another flow. Busy threads cause shorter ones.
const FOREIGN_WAIT_MIN: Duration = Duration::from_millis(2);
/// The round trips between probes while the window limits the connection. Such a probe costs next to nothing.
const ROUNDS_BETWEEN_PROBES: u32 = 6;
/// The same beside another flow, where a probe costs most of a round trip's data.
const ROUNDS_BETWEEN_COMPETING_PROBES: u32 = 20;

#[derive(Clone, Debug)]
pub(super) struct DelayWindow {
    mode: Mode,
    bytes: u64,
    /// The shortest known round trip time, and when it was measured.
    base: Duration,
    base_at: Instant,
    round: Round,
    /// Reduces the window in this round.
    probe: Option<Probe>,
    rounds_until_probe: u32,
    /// When several senders last had data in flight.
    shared_at: Option<Instant>,
    datagram_bytes: u64,
}

/// Whether the window limits the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// No, because the path is long, and hasn't been full yet.
    Starting,
    Limiting,
    /// No, because another flow fills the buffers.
    Competing,
}

/// What keeps a connection from sending more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Limit {
    NoData,
    LossWindow,
    DelayWindow,
}

/// A round trip. It ends when a packet that was sent since its beginning is acknowledged.
#[derive(Clone, Copy, Debug)]
struct Round {
    began: Instant,
    shortest_rtt: Duration,
    acknowledged_bytes: u64,
}

#[derive(Clone, Copy, Debug)]
enum Probe {
    /// Lets the buffers run empty, so that the round trip time shows the length of the path.
    Length,
    /// Finds out whose data makes packets wait, with a window that the path carries without a queue. A round trip
    /// takes at most `own_rtt` then, unless another flow fills the buffers.
    Queue { bytes: u64, own_rtt: Duration },
}

impl Round {
    const fn new(began: Instant) -> Self {
        Self { began, shortest_rtt: Duration::MAX, acknowledged_bytes: 0 }
    }

    /// Returns how much arrives in `time`, at the rate of this round.
    fn delivered_in(&self, time: Duration, now: Instant) -> u64 {
        let length = now.saturating_duration_since(self.began).max(Duration::from_nanos(1));
        (self.acknowledged_bytes as f64 * time.div_duration_f64(length)) as u64
    }
}

impl DelayWindow {
    pub(super) fn new(now: Instant, mtu: u16) -> Self {
        Self {
            mode: Mode::Starting,
            bytes: QUEUE_BYTES,
            base: Duration::MAX,
            base_at: now,
            round: Round::new(now),
            probe: None,
            rounds_until_probe: 0,
            shared_at: None,
            datagram_bytes: u64::from(mtu),
        }
    }

    pub(super) fn window(&self) -> u64 {
        match (self.probe, self.mode) {
            (Some(Probe::Length), _) => BYTES_MIN,
            (Some(Probe::Queue { bytes, .. }), _) => bytes,
            (None, Mode::Limiting) => self.bytes.max(BYTES_MIN),
            (None, Mode::Starting | Mode::Competing) => BYTES_MAX,
        }
    }

    pub(super) const fn mode(&self) -> Mode {
        self.mode
    }

    /// Returns the size that the window had when it last limited the connection.
    pub(super) fn last_limit(&self) -> u64 {
        self.bytes.max(BYTES_MIN)
    }

    pub(super) fn set_mtu(&mut self, mtu: u16) {
        self.datagram_bytes = u64::from(mtu);
    }

    /// Records that several senders have data in flight, and takes back at once what a single one may add.
    pub(super) fn share(&mut self, now: Instant) {
        let alone = self.path_time(now);
        self.shared_at = Some(now);

        let shared = self.path_time(now);
        if shared < alone {
            self.bytes = (self.bytes as f64 * shared.div_duration_f64(alone)) as u64;
        }
    }

    /// Handles the acknowledgement of a packet.
    pub(super) fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, limit: Limit) {
        let rtt = now.saturating_duration_since(sent);
        self.round.shortest_rtt = self.round.shortest_rtt.min(rtt);
        self.round.acknowledged_bytes += bytes;
        if rtt < self.base {
            self.base = rtt;
            self.base_at = now;
        }

        if self.ends_round(sent) {
            self.end_round(now, limit);
            self.round = Round::new(now);
        }
    }

    /// Returns whether the acknowledgement of a packet from `sent` ends the round.
    pub(super) fn ends_round(&self, sent: Instant) -> bool {
        sent >= self.round.began
    }

    fn end_round(&mut self, now: Instant, limit: Limit) {
        self.rounds_until_probe = self.rounds_until_probe.saturating_sub(1);
        if self.mode == Mode::Starting && self.base < LONG_PATH {
            self.mode = Mode::Limiting;
        }

        match self.probe.take() {
            Some(Probe::Length) => {
                self.base = self.round.shortest_rtt;
                self.base_at = now;
            }
            Some(Probe::Queue { own_rtt, .. }) => self.judge_queue(own_rtt),
            None if now.saturating_duration_since(self.base_at) > BASE_AGE_MAX => self.probe = Some(Probe::Length),
            // A window that isn't used must not grow: it would permit a burst that was never tested.
            None if limit == Limit::NoData => {}
            None => {
                self.resize(now, limit);
                self.probe_if_packets_wait(now);
            }
        }
    }

    fn resize(&mut self, now: Instant, limit: Limit) {
        let path_time = self.path_time(now);
        let queue_bytes = self.queue_bytes(now);
        let rtt = self.round.shortest_rtt;

        if self.mode != Mode::Limiting {
            // This is the size with which the window takes over.
            self.bytes = self.round.delivered_in(path_time, now) + queue_bytes;
            if self.mode == Mode::Starting && rtt > path_time {
                self.mode = Mode::Limiting;
            }
        } else if limit == Limit::DelayWindow {
            let ratio = path_time.as_secs_f64() / rtt.as_secs_f64().max(f64::MIN_POSITIVE);
            let carried = (self.bytes as f64 * ratio) as u64;
            // Adjust the window only halfway, because the effect is visible one round later.
            let halfway = u64::midpoint(self.bytes, carried.saturating_add(queue_bytes));

            self.bytes = if self.bytes.saturating_sub(carried) >= queue_bytes / 2 {
                halfway
            } else if self.base >= LONG_PATH {
                halfway.max(self.bytes + queue_bytes)
            } else {
                self.bytes + queue_bytes.max(self.bytes / 16)
            };
        }

        self.bytes = self.bytes.min(BYTES_MAX);
    }

    fn probe_if_packets_wait(&mut self, now: Instant) {
        let rtt = self.round.shortest_rtt;
        if self.rounds_until_probe > 0 || rtt <= self.path_time(now) + FOREIGN_WAIT_MIN {
            return;
        }

        // Room for two whole datagrams, so that they are acknowledged at once. On a slow link even these have to wait.
        let bytes_min = 3 * self.datagram_bytes;
        let bytes_per_rtt = self.round.delivered_in(rtt, now).max(bytes_min);
        let own_rtt = self.base + rtt.mul_f64(bytes_min as f64 / bytes_per_rtt as f64);

        let bytes = self.round.delivered_in(self.base, now) * 7 / 8;
        self.probe = Some(Probe::Queue { bytes: bytes.max(bytes_min), own_rtt });
    }

    fn judge_queue(&mut self, own_rtt: Duration) {
        if self.round.shortest_rtt > own_rtt + FOREIGN_WAIT_MIN {
            self.mode = Mode::Competing;
            self.rounds_until_probe = ROUNDS_BETWEEN_COMPETING_PROBES;
        } else {
            self.mode = Mode::Limiting;
            self.rounds_until_probe = ROUNDS_BETWEEN_PROBES;
        }
    }

    /// Returns how much may wait in the buffers of the path.
    fn queue_bytes(&self, now: Instant) -> u64 {
        let is_shared = self.shared_at.is_some_and(|at| now.saturating_duration_since(at) < SHARED_FOR);
        if is_shared { QUEUE_BYTES / 2 } else { QUEUE_BYTES }
    }

    /// Returns the round trip time for which the window is sized.
    fn path_time(&self, now: Instant) -> Duration {
        let is_alone = self.shared_at.is_none_or(|at| now.saturating_duration_since(at) >= ALONE_AFTER);
        if self.base >= LONG_PATH {
            self.base.saturating_add(self.base / 4)
        } else if is_alone {
            self.base.max(SHORT_PATH)
        } else {
            self.base
        }
    }
}
