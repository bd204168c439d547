//! Reports schedules in events and metrics.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use serde_json::json;
use tiebeam_api::schedule::{RunOutcome, ScheduleRun};
use tiebeam_events::{Event, EventRecorder};
use tiebeam_metrics::Scrape;
use tiebeam_subsystem::{Context, EventAggregator, Occurrence};
use tiebeam_world::lock;

/// A run has started its workflow.
///
/// Gathered data: `schedules`, `instance`.
const RUN_STARTED_EVENT: &str = "schedule.run-started";

/// A policy or a pause has left out one run, or several at once.
///
/// Gathered data: `schedules`, `instance`, `reason`; `runs`: their number.
const RUN_SKIPPED_EVENT: &str = "schedule.run-skipped";

/// The start of a run was refused.
///
/// Gathered data: `schedules`, `instance`, `reason`, `runs`.
const RUN_FAILED_EVENT: &str = "schedule.run-failed";

const OUTCOMES: [RunOutcome; 3] = [RunOutcome::Started, RunOutcome::Skipped, RunOutcome::Failed];

/// Reports the changes that this node has stored. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Reporter {
    events: EventRecorder,
    aggregator: EventAggregator,
    figures: Arc<Mutex<Figures>>,
}

#[derive(Debug, Default)]
struct Figures {
    /// The number of runs of each schedule with each of [`OUTCOMES`].
    runs: BTreeMap<String, [u64; OUTCOMES.len()]>,
    /// By how much the scheduler is behind, in milliseconds; none unless it runs on this node.
    lag_ms: Option<u64>,
}

impl Reporter {
    pub(crate) fn new(context: &Context) -> Self {
        Self { events: context.events.clone(), aggregator: context.aggregator.clone(), figures: Arc::default() }
    }

    /// Records that a user has changed a schedule.
    pub(crate) fn changed(&self, kind: &str, schedule: &str, by: &str) {
        self.events.record_system(Event::new(kind).data(&json!({ "schedule": schedule, "by": by })));
    }

    /// Records an outcome. Only the node with the scheduler counts it, since no other one notices deletions.
    pub(crate) fn outcome(&self, schedule: &str, run: &ScheduleRun) {
        let (kind, column) = match run.outcome {
            RunOutcome::Started => (RUN_STARTED_EVENT, 0),
            RunOutcome::Skipped => (RUN_SKIPPED_EVENT, 1),
            _ => (RUN_FAILED_EVENT, 2),
        };
        let mut details = json!({ "instance": run.id });
        if let Some(reason) = &run.reason {
            details["reason"] = json!(reason);
            details["runs"] = json!(run.count);
        }
        if run.outcome == RunOutcome::Failed {
            tracing::warn!(schedule, instance = run.id, reason = run.reason, "run of a schedule can't be started");
        } else {
            tracing::debug!(schedule, instance = run.id, outcome = ?run.outcome, reason = run.reason, "run decided");
        }

        self.aggregator.add(Occurrence::new(kind, "schedules", schedule).in_series(schedule), details);
        let mut figures = lock(&self.figures);
        if figures.lag_ms.is_some() {
            figures.runs.entry(schedule.to_owned()).or_default()[column] += run.count;
        }
    }

    pub(crate) fn set_lag(&self, lag_ms: u64) {
        lock(&self.figures).lag_ms = Some(lag_ms);
    }

    /// Makes the counters of a schedule exist, since Prometheus sees no increase in a series that begins at 1.
    pub(crate) fn register(&self, schedule: &str) {
        lock(&self.figures).runs.entry(schedule.to_owned()).or_default();
    }

    /// Removes the metrics of a schedule that was deleted.
    pub(crate) fn forget(&self, schedule: &str) {
        lock(&self.figures).runs.remove(schedule);
    }

    /// Removes all metrics, when the scheduler ends on this node.
    pub(crate) fn clear(&self) {
        *lock(&self.figures) = Figures::default();
    }

    pub(crate) fn measure(&self, scrape: &mut Scrape) {
        let figures = lock(&self.figures);
        let help = "1 on the core that runs the schedules, while there are any.";
        scrape.gauge("tiebeam_scheduler_active", help, u32::from(figures.lag_ms.is_some()));
        let help = "Age of the oldest work on a schedule that this core hasn't done yet.";
        scrape.gauge("tiebeam_scheduler_lag_seconds", help, figures.lag_ms.unwrap_or(0) / 1_000);
        let rows = figures.runs.iter().flat_map(|(schedule, counts)| {
            OUTCOMES.iter().zip(counts).map(|(outcome, count)| ([schedule.clone(), outcome.to_string()], *count))
        });
        let help = "Runs that this core has `started` or `skipped`, or that `failed` to start.";
        scrape.counters("tiebeam_scheduler_runs_total", help, ["schedule", "outcome"], rows);
    }
}
