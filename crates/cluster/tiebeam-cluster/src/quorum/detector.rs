//! Derives the quorum status from whether a majority is reached at each moment. Does no IO.

use std::time::Duration;

use tiebeam_wire::Instant;

use super::state::{QuorumConfig, QuorumStatus, SplitStrategy};

/// The current status, and when it may change.
#[derive(Clone, Copy, Debug)]
pub(super) struct QuorumDetector {
    strategy: SplitStrategy,
    cut_off_after: Duration,
    back_after: Duration,
    status: QuorumStatus,
    /// Since when the observations contradict the status.
    changed_since: Option<Instant>,
}

impl QuorumDetector {
    pub(super) const fn new(config: &QuorumConfig) -> Self {
        let QuorumConfig { strategy, cut_off_after, back_after } = *config;
        let status = match strategy {
            SplitStrategy::Majority => QuorumStatus::Unknown,
            SplitStrategy::None => QuorumStatus::Majority,
        };
        Self { strategy, cut_off_after, back_after, status, changed_since: None }
    }

    /// Records whether a majority is reached now.
    pub(super) fn observe(&mut self, now: Instant, is_majority: bool) {
        if self.strategy == SplitStrategy::None {
            return;
        }

        match self.status {
            QuorumStatus::Unknown if is_majority => self.status = QuorumStatus::Majority,
            QuorumStatus::Majority if !is_majority => {
                let since = *self.changed_since.get_or_insert(now);
                if since + self.cut_off_after <= now {
                    self.status = QuorumStatus::CutOff { since };
                    self.changed_since = None;
                }
            }
            QuorumStatus::CutOff { .. } if is_majority => {
                let since = *self.changed_since.get_or_insert(now);
                if since + self.back_after <= now {
                    self.status = QuorumStatus::Majority;
                    self.changed_since = None;
                }
            }
            QuorumStatus::Unknown | QuorumStatus::Majority | QuorumStatus::CutOff { .. } => self.changed_since = None,
        }
    }

    pub(super) const fn status(&self) -> QuorumStatus {
        self.status
    }

    /// Returns when [`QuorumDetector::observe`] must next be called if nothing else happens.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let after = if self.status == QuorumStatus::Majority { self.cut_off_after } else { self.back_after };
        self.changed_since.map(|since| since + after)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant { nanos: ms * 1_000_000 }
    }

    fn config() -> QuorumConfig {
        let cut_off_after = Duration::from_millis(1_000);
        let back_after = Duration::from_millis(500);
        QuorumConfig { strategy: SplitStrategy::Majority, cut_off_after, back_after }
    }

    /// Records whether a majority is reached at each time, and returns the status after each.
    fn statuses_after(config: QuorumConfig, moments: &[(u64, bool)]) -> Vec<String> {
        let mut detector = QuorumDetector::new(&config);
        let mut statuses = vec![format!("{:?}", detector.status())];
        for (ms, is_majority) in moments {
            detector.observe(at(*ms), *is_majority);
            let line = match detector.status() {
                QuorumStatus::CutOff { since } => format!("{ms} cut off since {}", since.nanos / 1_000_000),
                other => format!("{ms} {other:?}"),
            };
            let due = detector.deadline().map(|due| format!(", due {}", due.nanos / 1_000_000)).unwrap_or_default();
            statuses.push(line + &due);
        }
        statuses
    }

    #[test]
    fn fresh_node_is_unknown_until_it_reaches_a_majority_once() {
        let statuses = statuses_after(config(), &[(0, false), (9_000, false), (9_001, true), (9_002, false)]);
        let expected = ["Unknown", "0 Unknown", "9000 Unknown", "9001 Majority", "9002 Majority, due 10002"];
        assert_eq!(statuses, expected);
    }

    #[test]
    fn lasting_loss_of_the_majority_is_dated_from_its_start() {
        let statuses = statuses_after(
            config(),
            &[(0, true), (100, false), (1_099, false), (1_100, false), (1_200, true), (1_700, true)],
        );
        let expected = [
            "Unknown",
            "0 Majority",
            "100 Majority, due 1100",
            "1099 Majority, due 1100",
            "1100 cut off since 100",
            "1200 cut off since 100, due 1700",
            "1700 Majority",
        ];
        assert_eq!(statuses, expected);
    }

    /// Without these delays, short packet loss would stop services, and single packets would start them.
    #[test]
    fn flapping_does_not_change_the_status() {
        let flaps: Vec<(u64, bool)> = (0..20).map(|n| (n * 400, n % 2 == 0)).collect();
        assert!(statuses_after(config(), &flaps)[1..].iter().all(|line| line.contains("Majority")));
        let mut cut_off = vec![(0, true), (10, false), (1_010, false)];
        cut_off.extend((0..20).map(|n| (2_000 + n * 400, n % 2 == 0)));
        assert!(statuses_after(config(), &cut_off)[3..].iter().all(|line| line.contains("cut off since 10")));
    }

    #[test]
    fn node_without_a_split_strategy_is_never_cut_off() {
        let config = QuorumConfig { strategy: SplitStrategy::None, ..config() };
        assert_eq!(
            statuses_after(config, &[(0, false), (90_000, false)]),
            ["Majority", "0 Majority", "90000 Majority"]
        );
    }
}
