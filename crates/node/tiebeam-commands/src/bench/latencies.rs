//! Counts latencies in bounded memory.

use std::collections::BTreeMap;
use std::time::Duration;

/// The number of requests with each latency, in microseconds with three significant digits.
#[derive(Debug, Default)]
pub(super) struct Latencies(BTreeMap<u64, u64>);

impl Latencies {
    pub(super) fn add(&mut self, latency: Duration, requests: u64) {
        let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX).max(1);
        let step = 10_u64.pow(micros.ilog10().saturating_sub(2));
        *self.0.entry(micros.div_ceil(step).saturating_mul(step)).or_default() += requests;
    }

    fn count(&self) -> u64 {
        self.0.values().sum()
    }

    /// Returns the milliseconds that so many of a thousand requests don't exceed; none if there is no request.
    pub(super) fn within_ms(&self, per_thousand: u64) -> Option<f64> {
        let wanted = (self.count() * per_thousand).div_ceil(1_000);
        let mut seen = 0;
        let (micros, _) = self.0.iter().find(|(_, count)| {
            seen += **count;
            seen >= wanted
        })?;
        Some(*micros as f64 / 1e3)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_rounded_up_to_three_digits() {
        let mut latencies = Latencies::default();
        assert_eq!(latencies.within_ms(500), None);
        (1..=2_000).for_each(|number| latencies.add(Duration::from_micros(number * 7), 1));
        assert_eq!(latencies.count(), 2_000);
        let found = [1, 500, 990, 999, 1_000].map(|per_thousand| latencies.within_ms(per_thousand).unwrap());
        assert_eq!(found, [0.014, 7.0, 13.9, 14.0, 14.0]);
    }
}
