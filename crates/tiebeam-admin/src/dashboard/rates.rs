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
pub(crate) struct Rates(Arc<Mutex<Option<Seen>>>);

#[derive(Debug)]
struct Seen {
    at: Instant,
    totals: BTreeMap<String, u64>,
    /// What each total grew by in a second before `at`; none at first.
    rates: Option<BTreeMap<String, u64>>,
}

impl Rates {
    /// Returns by how much each total grows in a second; none until totals from two moments are known.
    pub(super) fn update(&self, totals: BTreeMap<String, u64>, now: Instant) -> Option<BTreeMap<String, u64>> {
        let mut seen = lock(&self.0);
        let period = seen.as_ref().map(|seen| now.since(seen.at)).filter(|period| *period <= PERIOD_MAX);
        let rates = match (&*seen, period) {
            (Some(seen), Some(period)) if period < PERIOD_MIN => return seen.rates.clone(),
            (Some(seen), Some(period)) => Some(rates(&seen.totals, &totals, period)),
            _ => None,
        };
        *seen = Some(Seen { at: now, totals, rates: rates.clone() });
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

    /// Fails if a rate is that of another period, or if an old one is shown as if it were of now.
    #[test]
    fn rates_are_those_since_the_last_look() {
        let (rates, start) = (Rates::default(), tiebeam_world::now());
        let update = |seconds: u64, total: u64| {
            let totals = [("orders".to_owned(), total)].into();
            rates.update(totals, start + Duration::from_secs(seconds)).map(|rates| rates["orders"])
        };
        assert_eq!(update(0, 1_000), None);
        assert_eq!(update(1, 1_500), None, "too soon");
        assert_eq!(update(4, 3_000), Some(500));
        assert_eq!(update(5, 9_000), Some(500), "the last rate is shown for a while");
        assert_eq!(update(100, 9_000), None, "nobody has looked for long");
    }
}
