//! Remembers the last minutes of the cluster, for charts and rates.
//!
//! Each page that asks the nodes adds a sample. A core of a small cluster also asks while nobody looks, so its charts
//! are filled when a page is opened. A large cluster doesn't, since each core would read the state of all replicas.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_admin::Source;
use tiebeam_admin::samples::SampleStore;
use tiebeam_api::ProblemKind;
use tiebeam_wire::Instant;
use tiebeam_world::lock;

use crate::report::{OpenRecordsSource, Report};
use crate::sample::{CLUSTER, Counters, Recorder, Sample, labels};

/// How long samples are kept.
pub(crate) const WINDOW: Duration = Duration::from_secs(600);

/// The shortest time between two samples.
pub const INTERVAL: Duration = Duration::from_secs(5);

/// The longest time over which a rate is computed. After a longer pause, charts have a gap.
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(30);

/// The most nodes of a cluster that is sampled while nobody looks. Beyond that, charts are recorded only while a page
/// is open.
const UNWATCHED_NODES_MAX: usize = 12;

/// The most replicas of a cluster that is sampled while nobody looks. Beyond that, charts are recorded only while a
/// page is open.
const UNWATCHED_REPLICAS_MAX: usize = 1_000;

/// The figure that counts the Raft groups with any problem.
pub(crate) const UNHEALTHY_GROUPS: &str = "unhealthy_groups";

/// The figure that counts the Raft groups without a leader.
pub(crate) const OFFLINE_GROUPS: &str = "offline_groups";

/// The samples of the last minutes. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct History(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    recorders: Vec<Recorder>,
    open_records: Option<Arc<dyn OpenRecordsSource>>,
    store: SampleStore,
    /// When the newest sample was taken.
    sampled: Option<Instant>,
    /// The counters of the newest sample.
    counters: Counters,
    /// The rates of the newest sample, by the name of the counter and the object.
    rates: BTreeMap<&'static str, Arc<BTreeMap<String, f64>>>,
    is_large: bool,
}

impl History {
    /// Makes an empty history of the health of Raft groups, and of the figures that `recorders` write.
    #[must_use]
    pub fn new(recorders: Vec<Recorder>) -> Self {
        Self(Arc::new(Mutex::new(State { recorders, ..State::default() })))
    }

    /// Lets [`Self::report`] ask `source` too.
    pub(crate) fn with_open_records(self, source: Option<Arc<dyn OpenRecordsSource>>) -> Self {
        lock(&self.0).open_records = source;
        self
    }

    /// Returns the values of a figure of the whole cluster, each with its age at the newest sample, the oldest first.
    #[must_use]
    pub fn points(&self, name: &str) -> Vec<(Duration, f64)> {
        self.values([(name, CLUSTER)]).into_iter().filter_map(|(age, [value])| Some((age, value?))).collect()
    }

    /// Returns the age of each sample at the newest one, the oldest first, with the values that some figures had in it.
    /// Each figure is given by its name and its object.
    #[must_use]
    pub fn values<const N: usize>(&self, figures: [(&str, &str); N]) -> Vec<(Duration, [Option<f64>; N])> {
        let state = lock(&self.0);
        let mut samples = state.store.values(figures.map(|(name, object)| (name, labels(object))));
        // The store keeps one older sample, and all of them during a pause.
        samples.retain(|(at, _)| state.sampled.is_some_and(|sampled| sampled.since(*at) <= WINDOW));

        let Some(&(newest, _)) = samples.last() else { return Vec::new() };
        samples.into_iter().map(|(at, values)| (newest.since(at), values)).collect()
    }

    /// Returns the growth per second of a counter, by object; empty until there are two recent samples.
    #[must_use]
    pub fn rates(&self, counter: &str) -> Arc<BTreeMap<String, f64>> {
        lock(&self.0).rates.get(counter).cloned().unwrap_or_default()
    }

    /// Adds a sample of `report`, which was asked for at `at`, if one is due.
    pub fn add(&self, report: &Report, at: Instant) {
        let mut state = lock(&self.0);
        let period = state.sampled.map(|sampled| at.since(sampled));
        if period.is_some_and(|period| period < INTERVAL) {
            return;
        }

        let replicas: usize = report.health.groups.iter().map(|group| group.replicas.len()).sum();
        state.is_large = report.view.members.len() > UNWATCHED_NODES_MAX || replicas > UNWATCHED_REPLICAS_MAX;

        let counters = std::mem::take(&mut state.counters);
        let before = period.filter(|period| *period <= PAUSE_MAX).map(|period| (counters, period));
        let mut sample = Sample::after(before);
        record_groups(report, &mut sample);
        for record in &state.recorders {
            record(report, &mut sample);
        }

        if let Some(families) = sample.families() {
            state.store.add(families, at, WINDOW);
        }
        state.sampled = Some(at);
        state.counters = sample.counters;
        state.rates = sample.rates.into_iter().map(|(name, rates)| (name, Arc::new(rates))).collect();
    }

    /// Asks the nodes, and adds a sample if one is due.
    pub(crate) async fn report(&self, source: &dyn Source) -> Report {
        let at = tiebeam_world::now();
        let mut report = Report::of(source).await;
        let open_records = lock(&self.0).open_records.clone();
        if let Some(open_records) = open_records {
            report.open_records = open_records.open_records(&report.view).await;
        }

        self.add(&report, at);
        report
    }

    /// Takes samples while the cluster is small. Never ends.
    pub(crate) async fn run(self, source: Arc<dyn Source>) {
        // An edge would open connections to all other edges.
        let is_core = source.status().role == "core";
        loop {
            tiebeam_world::sleep(INTERVAL).await;
            if is_core && !self.is_large() {
                self.report(&*source).await;
            }
        }
    }

    fn is_large(&self) -> bool {
        lock(&self.0).is_large
    }
}

fn record_groups(report: &Report, sample: &mut Sample) {
    let groups = &report.health.groups;
    let unhealthy = groups.iter().filter(|group| !group.conditions.is_empty()).count();
    let offline = groups.iter().filter(|group| group.is(ProblemKind::Offline)).count();

    sample.set(UNHEALTHY_GROUPS, CLUSTER, unhealthy as f64);
    sample.set(OFFLINE_GROUPS, CLUSTER, offline as f64);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::examples::degraded;

    #[test]
    fn large_cluster_is_sampled_only_for_pages() {
        let history = History::default();
        let start = tiebeam_world::now();
        history.add(&degraded(1_001), start);
        assert!(history.is_large());
        history.add(&degraded(3), start + INTERVAL);
        assert!(!history.is_large());
        assert_eq!(history.points(OFFLINE_GROUPS), [(Duration::ZERO, 1.0)]);
    }
}
