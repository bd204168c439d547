//! Computes how fast totals grow, from one rendering of a page to the next.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_wire::Instant;
use tiebeam_world::lock;

/// The shortest time over which a rate is computed. Over a shorter one, rates fluctuate.
const PERIOD_MIN: Duration = Duration::from_secs(2);

/// The longest time over which a rate is computed. Over a longer one, a rate says nothing about the present.
const PERIOD_MAX: Duration = Duration::from_secs(30);

/// The totals of the last rendering. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rates(Arc<Mutex<Option<Sample>>>);

#[derive(Debug)]
struct Sample {
    at: Instant,
    totals: BTreeMap<String, u64>,
    /// The growth per second of each total before `at`; none for the first sample.
    rates: Option<BTreeMap<String, u64>>,
}

impl Rates {
    /// Returns by how much each total grows in a second; none until totals from two moments are known.
    pub(crate) fn update(&self, totals: BTreeMap<String, u64>, now: Instant) -> Option<BTreeMap<String, u64>> {
        let mut last = lock(&self.0);
        let period = last.as_ref().map(|last| now.since(last.at)).filter(|period| *period <= PERIOD_MAX);
        let rates = match (&*last, period) {
            (Some(last), Some(period)) if period < PERIOD_MIN => return last.rates.clone(),
            (Some(last), Some(period)) => Some(rates(&last.totals, &totals, period)),
            _ => None,
        };
        *last = Some(Sample { at: now, totals, rates: rates.clone() });
        rates
    }
}

fn rates(before: &BTreeMap<String, u64>, now: &BTreeMap<String, u64>, period: Duration) -> BTreeMap<String, u64> {
    let rate = |(name, total): (&String, &u64)| {
        let grown = total.saturating_sub(*before.get(name)?);
        let rate = u128::from(grown) * 1_000 / period.as_millis().max(1);
        Some((name.clone(), u64::try_from(rate).unwrap_or(u64::MAX)))
    };
    now.iter().filter_map(rate).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails if a rate covers the wrong period, or if a stale one is shown as current.
    #[test]
    fn rates_cover_the_time_since_the_last_sample() {
        let (rates, start) = (Rates::default(), tiebeam_world::now());
        let update = |seconds: u64, total: u64| {
            let totals = [("orders".to_owned(), total)].into();
            rates.update(totals, start + Duration::from_secs(seconds)).map(|rates| rates["orders"])
        };
        assert_eq!(update(0, 1_000), None);
        assert_eq!(update(1, 1_500), None, "too soon");
        assert_eq!(update(4, 3_000), Some(500));
        assert_eq!(update(5, 9_000), Some(500), "the last rate is shown for a while");
        assert_eq!(update(100, 9_000), None, "the last sample is too old");
    }
}
