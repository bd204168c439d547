//! Limits the bandwidth of a link. Datagrams wait in its buffer, together with the packets of competing TCP flows.
//!
//! The flows cause no events of their own: before a datagram enters the buffer, they send all that was due until then.

use std::num::NonZeroU64;

const MS: u64 = 1_000_000;
/// The size of a competing flow's packets.
const PACKET_BYTES: u64 = 1500;
/// The window with which a competing flow begins (RFC 6928).
const INITIAL_WINDOW_BYTES: u64 = 10 * PACKET_BYTES;
/// The smallest window of a competing flow (RFC 5681).
const WINDOW_BYTES_MIN: u64 = 2 * PACKET_BYTES;

/// The bandwidth, the buffer and the competing traffic of one direction of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bottleneck {
    /// The bandwidth, in thousands of bytes a second.
    pub kb_per_s: NonZeroU64,
    /// The size of the buffer: a datagram that would wait longer than this for its turn is dropped.
    pub buffer_ms: u32,
    /// The number of TCP flows that always have something to send on the link.
    pub competing_flows: u8,
}

impl Bottleneck {
    fn transmission_nanos(self, bytes: u64) -> u64 {
        (bytes * MS).div_ceil(self.kb_per_s.get())
    }
}

/// One direction of a link with a [`Bottleneck`]. All times are nanoseconds.
#[derive(Debug)]
pub(super) struct SharedLink {
    buffer: Buffer,
    flows: Vec<Flow>,
}

impl SharedLink {
    /// Creates an idle link whose competing flows begin at `now`.
    pub(super) fn new(bottleneck: Bottleneck, now: u64) -> Self {
        let flow = Flow { window_bytes: INITIAL_WINDOW_BYTES, sends_at: now, recovers_until: now };
        Self {
            buffer: Buffer { bottleneck, empty_at: now },
            flows: vec![flow; usize::from(bottleneck.competing_flows)],
        }
    }

    /// Returns when a datagram has been transmitted, or `None` if the buffer is full. `round_trip` is that of the link
    /// with an empty buffer.
    pub(super) fn transmit(&mut self, now: u64, bytes: u64, round_trip: u64) -> Option<u64> {
        while let Some(flow) = self.flows.iter_mut().filter(|flow| flow.sends_at < now).min_by_key(|flow| flow.sends_at)
        {
            flow.send(&mut self.buffer, round_trip);
        }
        self.buffer.accept(now, bytes)
    }
}

#[derive(Debug)]
struct Buffer {
    bottleneck: Bottleneck,
    /// When all accepted packets have been transmitted.
    empty_at: u64,
}

impl Buffer {
    const fn wait(&self, now: u64) -> u64 {
        self.empty_at.saturating_sub(now)
    }

    /// Returns when the packet has been transmitted, or `None` if it is dropped.
    fn accept(&mut self, now: u64, bytes: u64) -> Option<u64> {
        let wait = self.wait(now);
        if wait > u64::from(self.bottleneck.buffer_ms) * MS {
            return None;
        }
        self.empty_at = now + wait + self.bottleneck.transmission_nanos(bytes);
        Some(self.empty_at)
    }
}

/// A paced TCP Reno flow. Its window grows by a packet in each round trip, and halves after a loss.
#[derive(Clone, Copy, Debug)]
struct Flow {
    window_bytes: u64,
    sends_at: u64,
    /// The losses of one round trip halve the window only once.
    recovers_until: u64,
}

impl Flow {
    fn send(&mut self, buffer: &mut Buffer, idle_round_trip: u64) {
        let now = self.sends_at;
        let round_trip = idle_round_trip + buffer.wait(now) + buffer.bottleneck.transmission_nanos(PACKET_BYTES);
        // A real sender notices a loss only a round trip later, and keeps the buffer full until then.
        let is_recovering = now < self.recovers_until;
        let paced_bytes = if is_recovering { 2 * self.window_bytes } else { self.window_bytes };
        self.sends_at += (round_trip * PACKET_BYTES).div_ceil(paced_bytes);

        let is_accepted = buffer.accept(now, PACKET_BYTES).is_some();
        if is_recovering {
            return;
        }
        if is_accepted {
            self.window_bytes += (PACKET_BYTES * PACKET_BYTES).div_ceil(self.window_bytes);
        } else {
            self.window_bytes = (self.window_bytes / 2).max(WINDOW_BYTES_MIN);
            self.recovers_until = now + round_trip;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND_TRIP: u64 = 10 * MS;

    /// Returns a link that takes a millisecond for 1,000 bytes.
    fn link(buffer_ms: u32, competing_flows: u8) -> SharedLink {
        SharedLink::new(Bottleneck { kb_per_s: NonZeroU64::new(1000).unwrap(), buffer_ms, competing_flows }, 0)
    }

    /// Sends a byte in each millisecond of five seconds, after the flows have settled. Returns how many milliseconds
    /// each one waited.
    fn waits_ms(mut link: SharedLink) -> Vec<Option<u64>> {
        (5_000..10_000).map(|ms| link.transmit(ms * MS, 1, ROUND_TRIP).map(|at| at / MS - ms)).collect()
    }

    #[test]
    fn burst_leaves_at_the_bandwidth_and_loses_what_the_buffer_cannot_hold() {
        let mut link = link(2, 0);
        let burst = [(); 5].map(|()| link.transmit(0, 1000, ROUND_TRIP));
        assert_eq!(burst, [Some(MS), Some(2 * MS), Some(3 * MS), None, None]);
        assert_eq!(link.transmit(MS, 1000, ROUND_TRIP), Some(4 * MS));
    }

    #[test]
    fn idle_time_is_not_saved_for_a_later_burst() {
        let mut link = link(2, 0);
        assert_eq!(link.transmit(100 * MS, 1000, ROUND_TRIP), Some(101 * MS));
        assert_eq!(link.transmit(100 * MS, 500, ROUND_TRIP), Some(101 * MS + MS / 2));
    }

    #[test]
    fn small_datagrams_do_not_wait_without_a_competing_flow() {
        assert_eq!(waits_ms(link(40, 0)), [Some(0); 5_000]);
    }

    #[test]
    fn competing_flow_fills_the_buffer_and_backs_off_after_a_loss() {
        let waits = waits_ms(link(40, 1));
        let lost = waits.iter().filter(|wait| wait.is_none()).count();
        let shortest = *waits.iter().flatten().min().unwrap();
        let longest = *waits.iter().flatten().max().unwrap();

        assert!((1..500).contains(&lost), "{lost} of 5,000 are lost");
        assert!((5..25).contains(&shortest), "the shortest wait is {shortest} ms");
        assert!((39..=40).contains(&longest), "the longest wait is {longest} ms");
    }

    #[test]
    fn competing_flow_leaves_room_for_a_steady_sender() {
        let mut link = link(40, 1);
        let passed = (0..5_000).filter_map(|turn| link.transmit(turn * 2 * MS, 1000, ROUND_TRIP)).count();
        assert!((4_500..5_000).contains(&passed), "{passed} of 5,000 have passed");
    }
}
