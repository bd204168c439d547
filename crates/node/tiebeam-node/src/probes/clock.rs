//! Finds the time of the majority of the voters, and warns if this node's clock differs.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tiebeam_metrics::Scrape;
use tiebeam_wire::{ClusterVersion, Instant, NodeId};
use tiebeam_world::{CLOCK_SKEW_MAX, ClusterClock, lock};

use super::Outcome;

/// While voters are missing, the clocks of a majority must lie within this many milliseconds. Otherwise nobody can tell
/// which of them is wrong.
const SPREAD_MS_MAX: i64 = 60_000;

/// How long a node that has started waits for silent voters, if it has a quorum only with older programs.
const PATIENCE: Duration = Duration::from_secs(10);

/// The result of one comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// Too few voters answered.
    NoMajority,
    /// Enough voters answered, but their clocks are far apart.
    Contradictory,
    /// The majority's time is this many milliseconds ahead of this node's clock.
    Ahead(i64),
}

impl Verdict {
    fn is_alarming(self) -> bool {
        match self {
            Self::NoMajority => false,
            Self::Contradictory => true,
            Self::Ahead(ms) => Duration::from_millis(ms.unsigned_abs()) > CLOCK_SKEW_MAX,
        }
    }
}

/// Sets the node's [`ClusterClock`] from the answers to probes.
pub(super) struct ClockCheck {
    clock: ClusterClock,
    started: Instant,
    /// The last verdict of a majority.
    last: Mutex<Verdict>,
    /// Whether the cluster's clock follows this node's wall clock.
    trusts_own: AtomicBool,
}

impl ClockCheck {
    pub(super) fn new(clock: ClusterClock) -> Self {
        clock.set_pending();
        let last = Mutex::new(Verdict::NoMajority);
        let trusts_own = AtomicBool::new(false);
        Self { clock, started: tiebeam_world::now(), last, trusts_own }
    }

    /// Follows this node's wall clock until there is another one to compare with.
    pub(super) fn trust_own(&self) {
        self.trusts_own.store(true, Ordering::Relaxed);
        self.clock.trust_own();
    }

    /// Takes the majority's time from a voter that knows it, unless this node knows it too.
    pub(super) fn adopt_if_unverified(&self, outcome: &Outcome) {
        // During an upgrade, the first new program trusts its own clock, which nobody has compared.
        let is_upgraded = matches!(outcome, Outcome::Answered { answer, .. } if answer.version >= ClusterVersion::V3);
        if let (true, None, Some(agreed_ms)) = (is_upgraded, self.clock.verified_now_ms(), outcome.agreed_ms()) {
            self.clock.set_agreed(agreed_ms);
        }
    }

    /// Takes the outcomes of probing all voters. Without a result, the time that was last agreed on keeps running.
    pub(super) fn compare(&self, me: NodeId, outcomes: &BTreeMap<NodeId, Outcome>) {
        // Read once, so that it cancels out of the agreed time.
        let own_ms = tiebeam_world::wall_clock_ms();
        // A node that hasn't read the layout yet may know only the founder, which follows the cores that joined it.
        let is_only_other = outcomes.len() == 1 && !outcomes.contains_key(&me);
        let time_ms = if is_only_other { Outcome::agreed_ms } else { Outcome::wall_clock_ms };
        let ahead_ms: Vec<i64> = outcomes.values().filter_map(time_ms).map(|ms| ms.saturating_sub(own_ms)).collect();

        // Older programs can't tell their time, so they abstain.
        let older = outcomes.values().filter(|outcome| matches!(outcome, Outcome::Unsupported)).count();
        let mut voters = outcomes.len() - older;

        let is_verified = self.clock.verified_now_ms().is_some();
        let has_quorum = ahead_ms.len() + older > outcomes.len() / 2;
        let is_overdue = !is_verified && tiebeam_world::now().since(self.started) >= PATIENCE;
        // With their help the cluster has a quorum and must work, even if the voters that are down never return.
        if is_overdue && older > 0 && has_quorum {
            voters = ahead_ms.len();
        }

        let is_alone = !outcomes.is_empty() && (voters == 0 || voters == 1 && outcomes.contains_key(&me));
        if !is_alone && self.trusts_own.swap(false, Ordering::Relaxed) {
            // Go on by the monotonic clock until a majority agrees, so that a jump of the wall clock has no effect.
            self.clock.set_agreed(own_ms);
        }

        let verdict = if is_alone { Verdict::Ahead(0) } else { majority_time(ahead_ms, voters) };
        if has_quorum && !is_verified && !matches!(verdict, Verdict::Ahead(_)) {
            // No better time is to be had, and a cluster with a quorum must take records and start workflows.
            self.clock.set_unverified();
        }

        match verdict {
            Verdict::NoMajority => return,
            Verdict::Contradictory => {}
            Verdict::Ahead(_) if is_alone => self.trust_own(),
            Verdict::Ahead(ms) => self.clock.set_agreed(own_ms.saturating_add(ms)),
        }

        let before = std::mem::replace(&mut *lock(&self.last), verdict);
        if verdict.is_alarming() != before.is_alarming() || before == Verdict::Contradictory && verdict != before {
            log(verdict);
        }
    }

    pub(super) fn measure(&self, scrape: &mut Scrape) {
        let now_ms = self.clock.verified_now_ms();
        let help = "1 if this node knows the time of a majority of the voters. If not, it deletes nothing by age and fires no timers.";
        scrape.gauge("tiebeam_cluster_clock_verified", help, u32::from(now_ms.is_some()));
        let skew_ms = match *lock(&self.last) {
            Verdict::Ahead(ms) => -ms,
            Verdict::NoMajority | Verdict::Contradictory => 0,
        };
        let help = "How far this node's clock is ahead of the time of a majority of the voters.";
        scrape.gauge("tiebeam_cluster_clock_skew_seconds", help, skew_ms as f64 / 1000.0);
    }
}

fn log(verdict: Verdict) {
    match verdict {
        Verdict::Ahead(ms) if verdict.is_alarming() => tracing::warn!(
            ahead_seconds = -ms / 1000,
            "this node's clock disagrees with the majority of the cores; timers and retention use the majority's time; \
             hint: synchronise the clock"
        ),
        Verdict::Contradictory => tracing::warn!(
            "clocks of the reachable cores contradict each other; timers and retention use the last agreed time, or \
             wait if there is none; hint: synchronise the clocks"
        ),
        Verdict::Ahead(_) | Verdict::NoMajority => tracing::info!("this node's clock agrees with the majority again"),
    }
}

/// Returns the latest time that the clocks of a majority of the `voters` have reached. `ahead_ms` has an element for
/// each voter that answered.
fn majority_time(mut ahead_ms: Vec<i64>, voters: usize) -> Verdict {
    let majority = voters / 2 + 1;
    ahead_ms.sort_unstable_by(|a, b| b.cmp(a));
    // With all answers of three or more voters, a minority of wrong clocks can't move the median.
    if voters >= 3 && ahead_ms.len() == voters {
        return Verdict::Ahead(ahead_ms[majority - 1]);
    }
    if ahead_ms.len() < majority {
        return Verdict::NoMajority;
    }
    let close =
        ahead_ms.windows(majority).find(|clocks| clocks[0].saturating_sub(clocks[majority - 1]) <= SPREAD_MS_MAX);
    close.map_or(Verdict::Contradictory, |clocks| Verdict::Ahead(clocks[majority - 1]))
}

#[cfg(test)]
mod tests {
    use tiebeam_cluster::probe::ProbeAnswer;

    use super::*;

    const DAY: i64 = 24 * 60 * 60 * 1000;

    /// Returns the answer of a node whose clock is `ahead_ms` ahead of this node's.
    fn at(ahead_ms: i64) -> Outcome {
        let wall_clock_ms = tiebeam_world::wall_clock_ms() + ahead_ms;
        let version = ClusterVersion::V3;
        let answer = ProbeAnswer { wall_clock_ms, version, supported: version, is_founding: false, agreed_ms: None };
        Outcome::Answered { answer, read_at: tiebeam_world::now() }
    }

    /// Returns the answer of a node at `version` whose own clock is a week ahead, and which has agreed on a time that is
    /// `agreed_ahead_ms` ahead of this node's.
    fn verified(version: ClusterVersion, agreed_ahead_ms: i64) -> Outcome {
        let Outcome::Answered { answer, read_at } = at(7 * DAY) else { unreachable!() };
        let agreed_ms = Some(tiebeam_world::wall_clock_ms() + agreed_ahead_ms);
        Outcome::Answered { answer: ProbeAnswer { version, agreed_ms, ..answer }, read_at }
    }

    #[test]
    fn time_of_a_voter_is_adopted_only_after_an_upgrade_and_only_once() {
        let clock = ClusterClock::default();
        let check = ClockCheck::new(clock.clone());
        let days_ahead = |outcome| {
            check.adopt_if_unverified(&outcome);
            clock.verified_now_ms().map(|now_ms| (now_ms - tiebeam_world::wall_clock_ms() + DAY / 2) / DAY)
        };
        assert_eq!(days_ahead(verified(ClusterVersion::V2, 7 * DAY)), None);
        assert_eq!(days_ahead(verified(ClusterVersion::V3, DAY)), Some(1));
        assert_eq!(days_ahead(verified(ClusterVersion::V3, 2 * DAY)), Some(1));
    }

    #[test]
    fn node_that_knows_only_the_founder_takes_its_agreed_time_and_not_its_clock() {
        let clock = ClusterClock::default();
        ClockCheck::new(clock.clone()).compare(NodeId(4), &[(NodeId(1), verified(ClusterVersion::V3, DAY))].into());
        assert_eq!((clock.now_ms() - tiebeam_world::wall_clock_ms() + DAY / 2) / DAY, 1);
    }

    /// On paused time the wall clock stands still while the monotonic one advances, as if it had been set back.
    #[tokio::test(start_paused = true)]
    async fn own_clock_that_is_set_during_a_round_does_not_move_the_agreed_time() {
        let clock = ClusterClock::default();
        let check = ClockCheck::new(clock.clone());
        let outcomes = [at(0), at(0), Outcome::Silent];
        tiebeam_world::sleep(Duration::from_hours(24)).await;
        check.compare(NodeId(1), &(1..).map(NodeId).zip(outcomes).collect());
        assert_eq!((clock.now_ms() - tiebeam_world::wall_clock_ms() + DAY / 2) / DAY, 1);
    }

    #[tokio::test(start_paused = true)]
    async fn only_voter_stops_following_its_wall_clock_when_another_voter_joins() {
        for other in [Outcome::Silent, at(10 * DAY)] {
            let clock = ClusterClock::default();
            let check = ClockCheck::new(clock.clone());
            check.compare(NodeId(1), &[(NodeId(1), at(0))].into());
            check.compare(NodeId(1), &[(NodeId(1), at(0)), (NodeId(2), other)].into());
            tiebeam_world::sleep(Duration::from_hours(24)).await;
            assert_eq!((clock.now_ms() - tiebeam_world::wall_clock_ms() + DAY / 2) / DAY, 1, "{other:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn timestamps_wait_for_a_quorum_but_not_for_its_agreement() {
        for other in [at(10 * DAY), Outcome::Unsupported] {
            let clock = ClusterClock::default();
            let check = ClockCheck::new(clock.clone());
            check.compare(NodeId(1), &(1..).map(NodeId).zip([at(0), Outcome::Silent, Outcome::Silent]).collect());
            assert_eq!(clock.timestamp_ms(Duration::from_secs(1)).await, None);
            check.compare(NodeId(1), &(1..).map(NodeId).zip([at(0), other, Outcome::Silent]).collect());
            assert!(clock.timestamp_ms(Duration::ZERO).await.is_some(), "{other:?}");
            assert_eq!(clock.verified_now_ms(), None, "{other:?}");
        }
    }

    #[test]
    fn minority_of_wrong_clocks_never_decides() {
        for (ahead_ms, voters, verdict) in [
            (vec![0, 5, 10 * DAY], 3, Verdict::Ahead(5)),
            (vec![0, 5, -10 * DAY], 3, Verdict::Ahead(0)),
            (vec![0, -DAY, -DAY + 3], 3, Verdict::Ahead(-DAY + 3)),
            (vec![0, 4_000], 3, Verdict::Ahead(0)),
            (vec![0, DAY], 3, Verdict::Contradictory),
            (vec![0, -DAY], 2, Verdict::Contradictory),
            (vec![0], 3, Verdict::NoMajority),
            (vec![DAY, 2, 1, 0], 5, Verdict::Ahead(0)),
            (vec![DAY, DAY, 1, 0], 5, Verdict::Contradictory),
        ] {
            assert_eq!(majority_time(ahead_ms.clone(), voters), verdict, "{ahead_ms:?} of {voters}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn quorum_with_an_older_program_does_not_wait_for_ever_for_a_core_that_is_down() {
        let clock = ClusterClock::default();
        let outcomes = [at(0), Outcome::Unsupported, Outcome::Silent];
        let check = ClockCheck::new(clock.clone());
        let outcomes = (1..).map(NodeId).zip(outcomes).collect();
        check.compare(NodeId(1), &outcomes);
        assert_eq!(clock.verified_now_ms(), None);
        tiebeam_world::sleep(PATIENCE).await;
        check.compare(NodeId(1), &outcomes);
        assert!(clock.verified_now_ms().is_some());
    }

    #[test]
    fn node_that_is_ten_days_ahead_decides_nothing_until_it_has_the_time_of_the_others() {
        let clock = ClusterClock::default();
        let check = ClockCheck::new(clock.clone());
        let days_behind = |outcomes: [Outcome; 3]| {
            check.compare(NodeId(1), &(1..).map(NodeId).zip(outcomes).collect());
            clock.verified_now_ms().map(|now_ms| (tiebeam_world::wall_clock_ms() - now_ms + DAY / 2) / DAY)
        };
        assert_eq!(days_behind([at(0), Outcome::Silent, Outcome::Silent]), None);
        assert_eq!(days_behind([at(0), at(-10 * DAY), Outcome::Silent]), None);
        assert_eq!(days_behind([at(0), at(-10 * DAY), Outcome::Unsupported]), None);
        assert_eq!(days_behind([at(0), at(-10 * DAY), at(-10 * DAY)]), Some(10));
        assert_eq!(days_behind([at(0), Outcome::Silent, Outcome::Silent]), Some(10));
    }
}
