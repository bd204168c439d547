use super::*;

/// Simulates a path with one buffer and a sender that always has data, one round trip at a time.
struct Path {
    length: Duration,
    bytes_per_s: u64,
    now: Instant,
    /// What another flow keeps in flight.
    foreign_bytes: u64,
    /// Stands in for CUBIC: it doubles while it is the limit, up to `loss_window_max`.
    loss_window: u64,
    loss_window_max: u64,
}

impl Path {
    const fn bandwidth_delay_product(&self) -> u64 {
        self.bytes_per_s * self.length.as_millis() as u64 / 1000
    }

    /// Returns how much waits in the buffer of this path at the window's equilibrium.
    fn expected_queue(&self) -> u64 {
        QUEUE_BYTES + if self.length >= LONG_PATH { self.bandwidth_delay_product() / 4 } else { 0 }
    }

    /// Returns the window of a connection that has made its handshake.
    fn connect(&mut self) -> DelayWindow {
        let mut delay = DelayWindow::new(self.now, 1_452);
        delay.on_ack(self.now + self.length, self.now, 1_200, Limit::NoData);
        self.now += self.length;
        delay
    }

    /// Sends a full window, and returns its size.
    fn send(&mut self, delay: &mut DelayWindow) -> u64 {
        let window = delay.window().min(self.loss_window);
        let limit = if window == self.loss_window { Limit::LossWindow } else { Limit::DelayWindow };
        if limit == Limit::LossWindow {
            self.loss_window = (2 * window).min(self.loss_window_max);
        }

        let sent = self.now;
        let transfer = Duration::from_secs_f64((window + self.foreign_bytes) as f64 / self.bytes_per_s as f64);
        self.now += self.length.max(transfer);
        delay.on_ack(self.now, sent, window, limit);
        window
    }

    /// Sends a full window, and returns how much of it waited in the buffer.
    fn round(&mut self, delay: &mut DelayWindow) -> u64 {
        self.send(delay).saturating_sub(self.bandwidth_delay_product())
    }

    /// Sends for `time`, and returns the share of the path that the sender got.
    fn share_during(&mut self, delay: &mut DelayWindow, time: Duration) -> f64 {
        let began = self.now;
        let mut bytes = 0;
        while self.now < began + time {
            bytes += self.send(delay);
        }
        bytes as f64 / (self.now - began).as_secs_f64() / self.bytes_per_s as f64
    }
}

fn path(length_ms: u64, bytes_per_s: u64) -> Path {
    Path {
        length: Duration::from_millis(length_ms),
        bytes_per_s,
        now: tiebeam_world::std_now(),
        foreign_bytes: 0,
        loss_window: 12_000,
        loss_window_max: u64::MAX,
    }
}

fn is_near(bytes: u64, wanted: u64) -> bool {
    (wanted * 3 / 4..=wanted * 5 / 4).contains(&bytes)
}

/// A window that only grew would fill any buffer, and a constant one would leave a long path idle.
#[test]
fn window_fills_the_path_but_not_its_buffer() {
    for (length_ms, bytes_per_s) in [(1, 10_000_000), (1, 1_000_000_000), (20, 125_000_000), (100, 125_000_000)] {
        let mut path = path(length_ms, bytes_per_s);
        let mut delay = path.connect();
        let rounds: Vec<_> = (0..400).map(|_| path.round(&mut delay)).collect();

        let last = *rounds.iter().rfind(|waited| **waited > 0).unwrap();
        assert!(is_near(last, path.expected_queue()), "{length_ms} ms, {bytes_per_s} B/s: {last} wait");

        // On a long path, the last doubling of the start overshoots for one round.
        let bound = path.expected_queue() + QUEUE_BYTES + path.bandwidth_delay_product() / 16;
        let too_full = rounds.into_iter().filter(|waited| *waited >= bound).count();
        assert!(too_full <= usize::from(path.length >= LONG_PATH), "{length_ms} ms, {bytes_per_s} B/s: {too_full}");
    }
}

#[test]
fn long_path_is_filled_within_a_second() {
    let mut path = path(80, 24_000_000);
    let mut delay = path.connect();
    path.share_during(&mut delay, Duration::from_secs(1));

    assert!(path.share_during(&mut delay, Duration::from_secs(1)) > 0.9);
}

/// A ping beside a bulk transfer waits for everything in the buffer.
#[test]
fn less_data_is_queued_while_several_senders_use_the_path() {
    let mut path = path(1, 125_000_000);
    let mut delay = path.connect();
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
    let mut delay = path.connect();
    (0..400).for_each(|_| _ = path.round(&mut delay));
    assert!(is_near(delay.window(), 400_000 + QUEUE_BYTES), "{} alone", delay.window());

    delay.share(path.now);
    assert!(is_near(delay.window(), 40_000), "{} beside another", delay.window());
}

/// A minimum from a shorter path would otherwise limit the window for ever.
#[test]
fn window_adapts_to_a_path_that_became_longer() {
    let mut path = Path { loss_window_max: 16_000_000, ..path(10, 125_000_000) };
    let mut delay = path.connect();
    path.share_during(&mut delay, Duration::from_secs(2));

    path.length = Duration::from_millis(50);
    assert!(path.share_during(&mut delay, Duration::from_secs(2)) > 0.7, "the old minimum must not starve it");

    path.share_during(&mut delay, BASE_AGE_MAX * 2);
    let waits = (0..3).map(|_| path.round(&mut delay)).max().unwrap();
    assert!(is_near(waits, path.expected_queue()), "{waits} wait");
}

/// The other flow keeps as much in flight as losses allow this one, so half of the path is fair.
#[test]
fn sender_gets_its_share_beside_a_flow_that_fills_the_buffer_and_empties_it_afterwards() {
    for (length_ms, bytes_per_s, buffer_ms) in [(1, 6_000_000, 60), (40, 12_000_000, 80), (10, 125_000_000, 30)] {
        let half = bytes_per_s * (length_ms + buffer_ms) / 2_000;
        let mut path = Path { loss_window_max: half, ..path(length_ms, bytes_per_s) };
        let mut delay = path.connect();
        path.share_during(&mut delay, Duration::from_secs(1));

        path.foreign_bytes = half;
        let share = path.share_during(&mut delay, Duration::from_secs(30));
        assert!(share > 0.4, "{length_ms} ms, {bytes_per_s} B/s: {share}");

        path.foreign_bytes = 0;
        // The other flow's queue may have been taken for the length of the path.
        path.share_during(&mut delay, BASE_AGE_MAX + Duration::from_secs(3));
        let waits = (0..3).map(|_| path.round(&mut delay)).max().unwrap();
        assert!(is_near(waits, path.expected_queue()), "{length_ms} ms, {bytes_per_s} B/s: {waits} wait");
    }
}

/// Its own `QUEUE_BYTES` take 60 ms there, like the queue of another flow.
#[test]
fn sender_alone_on_a_slow_link_does_not_take_its_own_queue_for_that_of_another_flow() {
    for length_ms in [1, 30] {
        let mut path = path(length_ms, 400_000);
        let mut delay = path.connect();
        for _ in 0..400 {
            path.round(&mut delay);
            assert_ne!(delay.mode(), Mode::Competing, "{length_ms} ms");
        }
    }
}

/// A node that only answers pings must not gain permission for a burst that was never tested.
#[test]
fn unused_window_does_not_grow() {
    let mut now = tiebeam_world::std_now();
    let mut delay = DelayWindow::new(now, 1_452);
    for _ in 0..1000 {
        let sent = now;
        now += Duration::from_millis(1);
        delay.on_ack(now, sent, 100, Limit::NoData);
    }
    assert_eq!(delay.window(), QUEUE_BYTES);
}
