//! Remembers the last minutes of the cluster, for charts and rates.
//!
//! Each page that asks the nodes adds a sample. A core of a small cluster also asks while nobody looks, so its charts
//! are filled when a page is opened. A large cluster doesn't, since each core would read the state of all replicas.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_admin::Source;
use tiebeam_api::{ClusterView, ProblemKind};
use tiebeam_wire::Instant;
use tiebeam_world::lock;

use crate::report::{Report, is_hidden_topic, lags};

/// How long samples are kept.
pub(crate) const WINDOW: Duration = Duration::from_secs(600);

/// The shortest time between two samples.
const INTERVAL: Duration = Duration::from_secs(5);

/// The longest time over which a rate is computed. After a longer pause, charts have a gap.
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(30);

/// The number of topics that a past sample remembers: the busiest ones.
const TOPICS_MAX: usize = 50;

/// The most nodes of a cluster that is sampled while nobody looks.
const UNWATCHED_NODES_MAX: usize = 12;

/// The most replicas of a cluster that is sampled while nobody looks.
const UNWATCHED_REPLICAS_MAX: usize = 1_000;

/// The samples of the last minutes. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct History(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    totals: Option<Totals>,
    samples: VecDeque<Arc<Sample>>,
    /// The records per second of all topics in the newest sample.
    rates: Arc<BTreeMap<String, f64>>,
    is_large: bool,
}

/// Counters by partition. Sums would jump whenever a leader doesn't report.
#[derive(Debug)]
struct Totals {
    at: Instant,
    records: BTreeMap<String, BTreeMap<u32, u64>>,
    workflows: BTreeMap<u32, u64>,
}

/// The cluster at one moment, with its rates since the sample before.
#[derive(Debug)]
pub(crate) struct Sample {
    pub(crate) at: Instant,
    /// All topics together.
    pub(crate) traffic: Traffic,
    /// Workflows that were started, per second.
    pub(crate) workflow_rate: f64,
    /// Raft groups with any problem.
    pub(crate) unhealthy_groups: usize,
    pub(crate) offline_groups: usize,
    /// The busiest of the topics that have new records or lag.
    topics: Vec<(String, Traffic)>,
}

/// The writes to a topic, and how far its consumers are behind.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Traffic {
    /// New records per second.
    pub(crate) rate: f64,
    /// The sum of the lags of all consumer groups.
    pub(crate) lag: u64,
}

impl Sample {
    /// Returns the traffic of a topic; none if it may have been left out.
    pub(crate) fn topic(&self, name: &str) -> Option<Traffic> {
        let found = self.topics.iter().find(|(topic, _)| topic == name).map(|(_, traffic)| *traffic);
        found.or_else(|| (self.topics.len() < TOPICS_MAX).then(Traffic::default))
    }
}

impl History {
    /// Asks the nodes, and adds a sample if one is due.
    pub(crate) async fn report(&self, source: &dyn Source) -> Report {
        let at = tiebeam_world::now();
        let report = Report::of(source).await;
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

    /// Returns the samples, the oldest first.
    pub(crate) fn samples(&self) -> Vec<Arc<Sample>> {
        lock(&self.0).samples.iter().cloned().collect()
    }

    /// Returns the new records per second of each topic; empty until there are two recent samples.
    pub(crate) fn rates(&self) -> Arc<BTreeMap<String, f64>> {
        Arc::clone(&lock(&self.0).rates)
    }

    fn is_large(&self) -> bool {
        lock(&self.0).is_large
    }

    pub(crate) fn add(&self, report: &Report, at: Instant) {
        let mut state = lock(&self.0);
        if state.totals.as_ref().is_some_and(|last| at.since(last.at) < INTERVAL) {
            return;
        }
        let replicas: usize = report.health.groups.iter().map(|group| group.replicas.len()).sum();
        state.is_large = report.view.members.len() > UNWATCHED_NODES_MAX || replicas > UNWATCHED_REPLICAS_MAX;
        state.samples.retain(|sample| at.since(sample.at) <= WINDOW);
        let totals = Totals::new(&report.view, at);
        let mut rates = BTreeMap::new();
        if let Some(last) = state.totals.take().filter(|last| at.since(last.at) <= PAUSE_MAX) {
            let period = at.since(last.at);
            for (topic, now) in &totals.records {
                let found = last.records.get(topic).and_then(|before| rate(before, now, period));
                rates.extend(found.map(|rate| (topic.clone(), rate)));
            }
            let workflow_rate = rate(&last.workflows, &totals.workflows, period).unwrap_or(0.0);
            state.samples.push_back(Arc::new(sample(report, at, &rates, workflow_rate)));
        }
        state.totals = Some(totals);
        state.rates = Arc::new(rates);
    }
}

impl Totals {
    fn new(view: &ClusterView, at: Instant) -> Self {
        let mut totals = Self { at, records: BTreeMap::new(), workflows: BTreeMap::new() };
        for topic in view.partitions().chunk_by(|a, b| a.topic == b.topic) {
            let ends = topic.iter().map(|status| (status.partition, status.end_offset));
            totals.records.insert(topic[0].topic.clone(), ends.collect());
        }
        let statuses = view.members.iter().filter_map(|member| member.status.as_ref());
        for partition in statuses.flat_map(|status| &status.workflows) {
            let started = totals.workflows.entry(partition.partition).or_default();
            *started = partition.counts.started.max(*started);
        }
        totals
    }
}

/// Returns the growth per second of the partitions that were reported both times; none if there is no such partition.
fn rate(before: &BTreeMap<u32, u64>, now: &BTreeMap<u32, u64>, period: Duration) -> Option<f64> {
    let grown = now.iter().filter_map(|(partition, total)| Some(total.saturating_sub(*before.get(partition)?)));
    grown.reduce(u64::saturating_add).map(|grown| grown as f64 / period.as_secs_f64())
}

fn sample(report: &Report, at: Instant, rates: &BTreeMap<String, f64>, workflow_rate: f64) -> Sample {
    let mut total = Traffic::default();
    let mut topics = Vec::new();
    for partitions in report.view.partitions().chunk_by(|a, b| a.topic == b.topic) {
        let topic = &partitions[0].topic;
        if is_hidden_topic(topic) {
            continue;
        }
        let traffic = Traffic { rate: rates.get(topic).copied().unwrap_or(0.0), lag: lags(partitions).values().sum() };
        total = Traffic { rate: total.rate + traffic.rate, lag: total.lag + traffic.lag };
        if traffic != Traffic::default() {
            topics.push((topic, traffic));
        }
    }
    topics.sort_by_key(|(_, traffic)| Reverse((traffic.rate.ceil() as u64, traffic.lag)));
    let groups = &report.health.groups;
    Sample {
        at,
        traffic: total,
        workflow_rate,
        unhealthy_groups: groups.iter().filter(|group| !group.conditions.is_empty()).count(),
        offline_groups: groups.iter().filter(|group| group.is(ProblemKind::Offline)).count(),
        topics: topics.into_iter().take(TOPICS_MAX).map(|(topic, traffic)| (topic.clone(), traffic)).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::examples::{core, degraded, partition, view};

    /// Returns a report of partitions, each with its topic, its number and its end.
    fn report(partitions: &[(&str, u32, u64)]) -> Report {
        let led = partitions.iter().map(|(topic, number, end)| partition(topic, *number, *end, &[]));
        Report::new(view(&[core(1, Some((Vec::new(), led.collect())))]), &[])
    }

    /// Fails if a rate covers the wrong period, or if a stale one is shown as current.
    #[test]
    fn rates_cover_the_time_since_the_last_sample() {
        let history = History::default();
        let start = tiebeam_world::now();
        let update = |seconds: u64, total: u64| {
            history.add(&report(&[("orders", 0, total)]), start + Duration::from_secs(seconds));
            history.rates().get("orders").copied()
        };
        assert_eq!(update(0, 1_000), None);
        assert_eq!(update(1, 1_500), None, "too soon");
        assert_eq!(update(8, 5_000), Some(500.0));
        assert_eq!(update(9, 9_000), Some(500.0), "the last rate is shown for a while");
        assert_eq!(update(100, 9_000), None, "the last sample is too old");
    }

    #[test]
    fn partition_that_comes_back_is_no_burst_of_records() {
        let history = History::default();
        let start = tiebeam_world::now();
        history.add(&report(&[("t", 0, 100), ("t", 1, 9_000)]), start);
        history.add(&report(&[("t", 0, 110)]), start + INTERVAL);
        history.add(&report(&[("t", 0, 120), ("t", 1, 9_000)]), start + INTERVAL * 2);
        let rates: Vec<_> = history.samples().iter().map(|sample| sample.traffic.rate).collect();
        assert_eq!(rates, [2.0, 2.0]);
    }

    #[test]
    fn only_the_last_minutes_and_the_busiest_topics_are_kept() {
        let history = History::default();
        let start = tiebeam_world::now();
        let names: Vec<_> = (0..60).map(|number| format!("t{number}")).collect();
        for round in 0..200 {
            let ends = (1..).zip(&names).map(|(speed, name)| (name.as_str(), 0, 5 * speed * u64::from(round)));
            history.add(&report(&ends.collect::<Vec<_>>()), start + INTERVAL * round);
        }
        let samples = history.samples();
        assert_eq!((samples.len(), samples[0].topics.len()), (121, TOPICS_MAX));
        assert_eq!(samples[0].topic("t59"), Some(Traffic { rate: 60.0, lag: 0 }));
        assert_eq!(samples[0].topic("t0"), None, "a topic that was left out isn't shown as idle");
        assert_eq!(history.rates().get("t0"), Some(&1.0));
    }

    #[test]
    fn large_cluster_is_sampled_only_for_pages() {
        let history = History::default();
        let start = tiebeam_world::now();
        history.add(&degraded(1_001), start);
        assert!(history.is_large());
        history.add(&degraded(3), start + INTERVAL);
        assert!(!history.is_large());
        assert_eq!(history.samples()[0].offline_groups, 1);
    }
}
