//! The state, the counts and the last error of each bridge on this node.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam_api::bridge::{BridgeFailure, BridgeState};
use tiebeam_bridge::{Counts, Progress};
use tiebeam_metrics::Scrape;
use tiebeam_wire::Instant;
use tiebeam_world::{lock, now};

/// The length at which an error is cut, in bytes.
const ERROR_BYTES_MAX: usize = 1_024;

/// The failures in a row that open the circuit breaker.
pub(crate) const FAILURES_MAX: u32 = 5;

/// A connected run that has lasted this long ends a series of failures, if it has nothing to copy.
const STABLE_AFTER: Duration = Duration::from_secs(10);

/// What a node reports about one bridge, in JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Snapshot {
    pub(crate) version: u64,
    pub(crate) state: BridgeState,
    pub(crate) lag: Option<u64>,
    pub(crate) copied: u64,
    pub(crate) skipped: u64,
    pub(crate) dead_letters: u64,
    pub(crate) failures: u64,
    pub(crate) last_error: Option<BridgeFailure>,
}

/// The work of this node for one version of a bridge.
#[derive(Debug)]
pub(crate) struct Activity {
    version: u64,
    pub(crate) progress: Progress,
    failures: Mutex<Failures>,
}

#[derive(Debug, Default)]
struct Failures {
    total: u64,
    in_a_row: u32,
    last: Option<BridgeFailure>,
    /// When the present run began, and how many records were done by then.
    run: Option<(Instant, u64)>,
}

/// The activities of this node by the names of their bridges. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Activities(Arc<Mutex<BTreeMap<String, Arc<Activity>>>>);

/// Lists an activity until it is dropped.
pub(crate) struct Listed<'a>(&'a Activities, &'a str);

const fn done(counts: &Counts) -> u64 {
    counts.copied + counts.skipped + counts.dead_letters
}

fn is_idle(counts: &Counts) -> bool {
    counts.is_connected && counts.lags.values().all(|lag| *lag == 0)
}

impl Failures {
    /// Ends the series of failures if the present run works. To connect isn't enough, since each write may fail.
    fn review(&mut self, counts: &Counts) {
        let is_stable = |began: Instant| is_idle(counts) && now().since(began) >= STABLE_AFTER;
        if self.run.is_some_and(|(began, before)| done(counts) > before || is_stable(began)) {
            self.in_a_row = 0;
        }
    }
}

impl Activity {
    pub(crate) fn new(version: u64) -> Self {
        Self { version, progress: Progress::default(), failures: Mutex::default() }
    }

    pub(crate) fn begin_run(&self) {
        lock(&self.failures).run = Some((now(), done(&self.progress.counts())));
    }

    /// Ends a run with `error`, and returns the number of failures in a row.
    pub(crate) fn fail(&self, node: &str, at_ms: i64, error: &str) -> u32 {
        let mut failures = lock(&self.failures);
        failures.review(&self.progress.counts());
        self.progress.disconnected();

        failures.total += 1;
        failures.in_a_row += 1;
        failures.run = None;

        let failure = failures.last.insert(BridgeFailure::default());
        failure.at_ms = at_ms;
        failure.node = node.to_owned();
        error[..error.floor_char_boundary(ERROR_BYTES_MAX)].clone_into(&mut failure.error);
        failures.in_a_row
    }

    fn snapshot(&self) -> Snapshot {
        let counts = self.progress.counts();
        let mut failures = lock(&self.failures);
        failures.review(&counts);

        let state = match failures.in_a_row {
            FAILURES_MAX.. => BridgeState::Failing,
            0 if counts.is_connected => BridgeState::Running,
            0 => BridgeState::Starting,
            _ if is_idle(&counts) => BridgeState::Running,
            _ => BridgeState::Retrying,
        };

        // Without a connection nobody knows how many records the other system has.
        let lag = counts.is_connected.then(|| counts.lags.values().sum());
        let Counts { copied, skipped, dead_letters, .. } = counts;
        let last_error = failures.last.clone();
        let failures = failures.total;
        Snapshot { version: self.version, state, lag, copied, skipped, dead_letters, failures, last_error }
    }
}

impl Activities {
    pub(crate) fn list<'a>(&'a self, name: &'a str, activity: Arc<Activity>) -> Listed<'a> {
        lock(&self.0).insert(name.to_owned(), activity);
        Listed(self, name)
    }

    pub(crate) fn snapshots(&self) -> BTreeMap<String, Snapshot> {
        lock(&self.0).iter().map(|(name, activity)| (name.clone(), activity.snapshot())).collect()
    }

    pub(crate) fn measure(&self, scrape: &mut Scrape) {
        let all = self.snapshots();
        let each = |value: fn(&Snapshot) -> Option<u64>| {
            all.iter().filter_map(move |(name, snapshot)| Some(([name], value(snapshot)?)))
        };

        let mut counters = |name, help, value| scrape.counters(name, help, ["bridge"], each(value));
        counters("tiebeam_bridge_copied_records_total", "Records copied on this node.", |bridge| Some(bridge.copied));
        counters("tiebeam_bridge_skipped_records_total", "Duplicates and looping records left out.", |bridge| {
            Some(bridge.skipped)
        });
        counters("tiebeam_bridge_dead_letters_total", "Records that the bridge can't copy.", |bridge| {
            Some(bridge.dead_letters)
        });
        counters("tiebeam_bridge_failures_total", "Failed runs of the bridge.", |bridge| Some(bridge.failures));

        let mut gauges = |name, help, value| scrape.gauges(name, help, ["bridge"], each(value));
        gauges("tiebeam_bridge_up", "1 if the bridge runs, 0 while it connects or fails.", |bridge| {
            Some((bridge.state == BridgeState::Running).into())
        });
        gauges("tiebeam_bridge_lag_records", "Records that wait in the source, while connected.", |bridge| bridge.lag);
    }
}

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        lock(&self.0.0).remove(self.1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bridge_that_connects_and_fails_each_write_opens_the_breaker_until_it_copies() {
        let activity = Activity::new(3);
        let connect = || {
            activity.begin_run();
            activity.progress.connected();
            activity.snapshot().state
        };
        assert_eq!(activity.snapshot().state, BridgeState::Starting);
        for count in 1..=FAILURES_MAX {
            assert_eq!(connect(), BridgeState::Running);
            assert_eq!(activity.fail("edge-1", 5, "refused"), count);
        }
        assert_eq!(connect(), BridgeState::Failing);
        activity.progress.copied(2);
        let golden = concat!(
            r#"{"version":3,"state":"running","lag":0,"copied":2,"skipped":0,"dead_letters":0,"failures":5,"#,
            r#""last_error":{"at_ms":5,"node":"edge-1","error":"refused"}}"#
        );
        assert_eq!(serde_json::to_string(&activity.snapshot()).unwrap(), golden);
        assert_eq!(activity.fail("edge-1", 6, "broken"), 1);
        assert_eq!(activity.snapshot().state, BridgeState::Retrying);
        // Records wait, and the other system takes the connection but none of them.
        activity.progress.set_lag("orders", Some(13));
        assert_eq!(connect(), BridgeState::Retrying);
    }
}
