//! Evaluates all rules after each sample of the node's metrics.

use std::path::Path;
use std::sync::{Arc, Mutex};

use tiebeam_api::{AlertList, AlertView};
use tiebeam_events::EventRecorder;
use tiebeam_storage::disk::Disk;
use tiebeam_wire::Instant;
use tiebeam_world::lock;

use super::expression::Metrics as _;
use super::firing_file::FiringFile;
use super::rule::{Ranges, Rule};
use super::sampled::{Recent, Sampled};
use super::tracker::{Now, Tracker};
use crate::samples::Samples;

/// The alerts of this node. Cheap to clone. They outlast a restart of the child that evaluates.
#[derive(Clone, Debug)]
pub(super) struct Evaluator {
    node: Arc<str>,
    pub(super) samples: Samples,
    events: EventRecorder,
    tracker: Arc<Mutex<Tracker>>,
    /// An evaluation holds this lock, since it outlives a child that is killed.
    file: Arc<Mutex<Option<FiringFile>>>,
}

impl Evaluator {
    pub(super) fn new(node: Arc<str>, samples: Samples, events: EventRecorder) -> Self {
        Self { tracker: Arc::new(Mutex::new(Tracker::new(&node))), file: Arc::default(), node, samples, events }
    }

    /// Continues the firing alerts in `dir`, and saves them there from now on.
    pub(super) fn restore(&self, disk: Arc<dyn Disk>, dir: &Path, now: Instant) {
        let (file, alerts) = FiringFile::open(disk, dir);
        lock(&self.tracker).restore(alerts, now);
        *lock(&self.file) = Some(file);
    }

    /// Returns all firing alerts in order of rule.
    pub(super) fn firing(&self) -> Vec<AlertView> {
        lock(&self.tracker).firing().cloned().collect()
    }

    /// Returns the name of each rule that has a warning, and that warning.
    pub(super) fn warnings(&self) -> Vec<(String, String)> {
        lock(&self.tracker).warnings().collect()
    }

    pub(super) fn ranges(&self) -> Ranges {
        self.samples.interval()..=self.samples.retention()
    }

    pub(super) fn list(&self) -> AlertList {
        lock(&self.tracker).list()
    }

    /// Returns the metrics in a rule's condition of which the node has no series.
    pub(super) fn absent_metrics(&self, rule: &Rule) -> Vec<String> {
        let selectors = rule.condition.iter().flat_map(|condition| condition.selectors());
        let mut metrics: Vec<_> = selectors.map(|(selector, _)| selector.metric.clone()).collect();
        metrics.sort();
        metrics.dedup();
        metrics.retain(|metric| self.metrics().newest(metric).is_empty());
        metrics
    }

    /// Returns whether a rule's condition doesn't hold for the last samples, whatever its longer ranges still contain.
    pub(super) fn has_subsided(&self, rule: &Rule) -> bool {
        let Ok(condition) = &rule.condition else { return false };
        condition.evaluate(&Recent(self.metrics())).is_ok_and(|series| series.is_empty())
    }

    /// Evaluates the rules, and records the changes of their alerts. A rule may read thousands of series.
    pub(super) fn evaluate(&self, mut rules: Vec<Rule>, now: Now) {
        let mut file = lock(&self.file);
        rules.retain(|rule| !rule.view.disabled);
        let mut events = lock(&self.tracker).retain(|name| rules.iter().any(|rule| rule.view.name == name));
        for Rule { view, condition } in rules {
            let result = condition.and_then(|condition| Ok(condition.evaluate(&self.metrics())?));
            events.extend(lock(&self.tracker).update(&view, result, now));
        }
        let has_changed = !events.is_empty();
        // The events come first: after a crash in between, a repeated notification is better than a missing one.
        for event in events {
            self.events.record_system(event);
        }
        if let Some(file) = file.as_mut().filter(|file| has_changed || file.is_outdated) {
            file.save(&self.firing());
        }
    }

    fn metrics(&self) -> Sampled<'_> {
        Sampled { node: &self.node, samples: &self.samples }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use tiebeam_api::AlertRule;
    use tiebeam_metrics::{Histogram, Scrape};
    use tiebeam_storage::fault::MemDisk;

    use super::*;
    use crate::alerts::tracker::RESTORED_WAIT;
    use crate::section::MetricsSection;

    /// Starts a node on `disk` at second 0. Returns a function that samples `load` at a second, and returns the events.
    fn start(disk: &MemDisk) -> impl Fn(u64, Option<u64>) -> Vec<String> + use<> {
        let evaluator =
            Evaluator::new("core-1".into(), Samples::new(&MetricsSection::default()), EventRecorder::default());
        evaluator.restore(Arc::new(disk.clone()), "/data".as_ref(), Instant::default());
        move |second, load| {
            let mut scrape = Scrape::default();
            load.into_iter().for_each(|load| scrape.gauge("load", "", load));
            let now = Now { instant: Instant::default() + Duration::from_secs(second), wall_ms: 5 };
            evaluator.samples.add(scrape.into_families(), now.instant);
            evaluator.evaluate(vec![Rule::new("Busy", Some(AlertRule::new("load > 1")), &evaluator.ranges())], now);
            evaluator.events.drain().into_iter().map(|event| event.kind).collect()
        }
    }

    fn disk() -> MemDisk {
        let disk = MemDisk::new();
        disk.create_dir("/data".as_ref()).unwrap();
        disk
    }

    #[test]
    fn alert_fires_once_and_is_resolved_once_across_restarts() {
        let disk = disk();
        assert_eq!(start(&disk)(0, Some(2)), ["alert.firing"]);
        let golden = r#"[{"rule":"Busy","node":"core-1","labels":{},"firing":true,"since_ms":5,"value":2.0,"summary":"Busy","todo":""}]"#;
        assert_eq!(disk.contents("/data/alerts.json").unwrap(), golden.as_bytes());

        // The metric appears only after the first sample.
        let lasting = start(&disk.crash(1));
        assert!(lasting(0, None).is_empty() && lasting(10, Some(3)).is_empty());
        assert_eq!(lasting(20, Some(0)), ["alert.resolved"]);

        let disk = disk.crash(2);
        let ended = start(&disk);
        assert!(ended(RESTORED_WAIT.as_secs() - 1, Some(0)).is_empty());
        assert_eq!(ended(RESTORED_WAIT.as_secs(), Some(0)), ["alert.resolved"]);
        assert!(start(&disk.crash(3))(RESTORED_WAIT.as_secs(), Some(0)).is_empty());
    }

    #[test]
    fn damaged_file_and_full_disk_do_not_stop_alerts() {
        let disk = disk();
        disk.put("/data/alerts.json", b"[{");
        disk.limit_bytes(0);
        let sample = start(&disk);
        assert_eq!(sample(0, Some(2)), ["alert.firing"]);
        disk.limit_bytes(u64::MAX);
        assert!(sample(10, Some(2)).is_empty());
        assert!(start(&disk.crash(1))(0, Some(2)).is_empty(), "the alert was saved once there was room");
    }

    /// Runs the built-in rules for an hour of samples, with faults from minute 10 to minute 30.
    #[test]
    fn built_in_rules_report_latency_errors_resources_and_crashes() {
        let evaluator =
            Evaluator::new("core-1".into(), Samples::new(&MetricsSection::default()), EventRecorder::default());
        let commits = Histogram::seconds();
        let mut crashes = 0_u64;
        let mut errors = 0_u64;
        let mut firing = BTreeMap::new();
        for step in 0..360_u64 {
            let is_faulty = (60..180).contains(&step);
            commits.record(if is_faulty { 2.0 } else { 0.002 });
            crashes += u64::from(is_faulty || step % 30 == 0);
            errors += if is_faulty { 25 } else { 1 };
            let mut scrape = Scrape::default();
            scrape.histogram("tiebeam_log_commit_seconds", "", &commits);
            scrape.counter("tiebeam_actor_crashes_total", "", crashes);
            scrape.counters("tiebeam_admin_responses_total", "", ["status"], [(["2xx"], 75 * step), (["5xx"], errors)]);
            scrape.gauges("tiebeam_resources_alarm", "", ["resource"], [(["memory"], u64::from(is_faulty))]);
            let now = Now { instant: Instant::default() + Duration::from_secs(10 * step), wall_ms: 0 };
            evaluator.samples.add(scrape.into_families(), now.instant);
            evaluator.evaluate(Rule::all(&BTreeMap::new(), &evaluator.ranges()), now);
            let alerts = evaluator.list().alerts.into_iter().filter(|alert| alert.firing);
            firing.insert(step, alerts.map(|alert| alert.summary).collect::<Vec<_>>());
        }
        assert!(firing.range(..66).chain(firing.range(210..)).all(|(_, alerts)| alerts.is_empty()), "{firing:?}");
        let expected = [
            "30 actors have crashed on core-1 within five minutes",
            "One of a hundred writes that core-1 leads takes 2.485s",
            "25% of the HTTP requests to core-1 fail with a status of 500 or above",
            "Node core-1 is low on memory",
        ];
        assert_eq!(firing[&170], expected);
        assert_eq!(evaluator.list(), AlertList::default());
        let events = evaluator.events.drain();
        for rule in ["TiebeamActorsCrashing", "TiebeamCommitsSlow", "TiebeamHttpErrors", "TiebeamResourceLow"] {
            let of_rule = events.iter().filter(|event| event.correlation.as_deref() == Some(rule));
            assert_eq!(of_rule.map(|event| &event.kind).collect::<Vec<_>>(), ["alert.firing", "alert.resolved"]);
        }
        assert_eq!(events.len(), 8);
    }

    #[test]
    fn rate_subsides_three_samples_after_its_cause_while_its_alert_still_fires() {
        let evaluator =
            Evaluator::new("core-1".into(), Samples::new(&MetricsSection::default()), EventRecorder::default());
        let rule = || Rule::new("TiebeamActorsCrashing", None, &evaluator.ranges());
        for step in 0..40_u64 {
            let mut scrape = Scrape::default();
            scrape.counter("tiebeam_actor_crashes_total", "", step.min(30));
            let now = Now { instant: Instant::default() + Duration::from_secs(10 * step), wall_ms: 0 };
            evaluator.samples.add(scrape.into_families(), now.instant);
            evaluator.evaluate(vec![rule()], now);
            if step == 30 || step >= 33 {
                assert_eq!((evaluator.firing().len(), evaluator.has_subsided(&rule())), (1, step > 30), "{step}");
            }
        }
    }
}
