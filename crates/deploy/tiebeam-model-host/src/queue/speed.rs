//! Estimates how long an engine takes, from its last batches.

use std::time::Duration;

/// Seconds for each unit of cost. All are 0 before the first batch.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Speed {
    mean: f64,
    deviation: f64,
    /// Follows a faster batch at once, and slower ones gradually.
    best: f64,
    pub(super) samples: u64,
}

impl Speed {
    /// Adds a sample, with the weights of TCP's estimate of the round-trip time (RFC 6298).
    pub(super) fn record(&mut self, cost: u64, time: Duration) {
        let sample = time.as_secs_f64() / cost.max(1) as f64;
        self.samples += 1;
        if self.samples == 1 {
            self.mean = sample;
            self.best = sample;
        }
        self.deviation += ((sample - self.mean).abs() - self.deviation) / 4.0;
        self.mean += (sample - self.mean) / 8.0;
        self.best = sample.min(self.best + (sample - self.best) / 16.0);
    }

    /// Returns a time that work of this cost seldom exceeds.
    pub(super) fn cautious(&self, cost: u64) -> Duration {
        Duration::from_secs_f64(self.cautious_rate() * cost as f64)
    }

    /// Returns a time that such work seldom beats.
    pub(super) fn best(&self, cost: u64) -> Duration {
        Duration::from_secs_f64(self.best * cost as f64)
    }

    /// Returns the cost of the work that seldom takes longer than `time`.
    pub(super) fn cost_within(&self, time: Duration) -> u64 {
        (time.as_secs_f64() / self.cautious_rate()) as u64
    }

    fn cautious_rate(&self) -> f64 {
        self.mean * 1.15 + self.deviation
    }
}
