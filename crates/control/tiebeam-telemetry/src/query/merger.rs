use std::time::Duration;

use tiebeam_api::{Aggregation, MetricFunction, MetricResult, MetricSeries, MetricView, UnansweredNode};

use super::error::QueryError;
use super::partial::{NodeAnswer, Partial};
use super::plan::{NODE_LABEL, Plan};

/// The metrics that several nodes report for the whole cluster. Their sum over the nodes would count each thing once
/// for each replica.
const CLUSTER_WIDE: [&str; 17] = [
    "tiebeam_backup_last_failed",
    "tiebeam_backup_last_success_timestamp_seconds",
    "tiebeam_backup_overdue",
    "tiebeam_backup_running",
    "tiebeam_cluster_epoch",
    "tiebeam_cluster_members",
    "tiebeam_cluster_version",
    "tiebeam_cluster_voters",
    "tiebeam_health_groups",
    "tiebeam_health_unread_records",
    "tiebeam_kv_bytes",
    "tiebeam_kv_keys",
    "tiebeam_kv_leases",
    "tiebeam_kv_revision",
    "tiebeam_log_applied_entries",
    "tiebeam_log_term",
    "tiebeam_topics_group_lag_records",
];

/// The most nodes that a warning names.
const NAMED_NODES_MAX: usize = 5;

/// Combines the answers of nodes to a query.
#[derive(Debug)]
pub(crate) struct Merger<'a> {
    plan: &'a Plan,
    merged: Option<Partial>,
    unanswered: Vec<UnansweredNode>,
    /// The nodes whose samples don't reach back far enough, with how far they do.
    short: Vec<(String, Duration)>,
}

impl<'a> Merger<'a> {
    pub(crate) const fn new(plan: &'a Plan) -> Self {
        Self { plan, merged: None, unanswered: Vec::new(), short: Vec::new() }
    }

    pub(crate) fn add_unanswered(&mut self, node: UnansweredNode) {
        self.unanswered.push(node);
    }

    pub(crate) fn add(&mut self, node: String, NodeAnswer { covered, partial }: NodeAnswer) -> Result<(), QueryError> {
        if let Some(reason) = partial.as_ref().and_then(|partial| self.conflict(partial)) {
            self.add_unanswered(UnansweredNode { node, reason });
            return Ok(());
        }
        if covered < self.plan.reach() {
            self.short.push((node, covered));
        }

        let how = match self.plan.query.aggregation {
            Aggregation::Sum if self.is_cluster_wide() => Aggregation::Max,
            how => how,
        };
        match (&mut self.merged, partial) {
            (Some(merged), Some(Partial { metric, bounds, groups })) => {
                // A node without series doesn't know the bounds.
                if merged.metric.series == 0 {
                    merged.bounds = bounds;
                }
                merge_views(&mut merged.metric, metric);
                for (group, points) in groups {
                    merged.add(group, points, how)?;
                }
            }
            (merged @ None, partial) => *merged = partial,
            (Some(_), None) => {}
        }
        Ok(())
    }

    /// Returns the result of a query that was asked at `now_ms`. `similar` proposes a name for an unknown metric.
    pub(crate) fn finish(
        self,
        now_ms: i64,
        similar: impl FnOnce() -> Option<String>,
    ) -> Result<MetricResult, QueryError> {
        let cluster_wide = self.is_cluster_wide();
        let Self { plan, merged, mut unanswered, mut short } = self;
        unanswered.sort_by(|a, b| a.node.cmp(&b.node));
        short.sort();

        let Some(Partial { metric, bounds, groups }) = merged else {
            return Err(QueryError::UnknownMetric { name: plan.query.name.clone(), similar: similar(), unanswered });
        };
        // A node that is missing, or a series that is, may have the label.
        if unanswered.is_empty() && metric.series > 0 && metric.dropped_series == 0 {
            check_labels(plan, &metric)?;
        }

        let value = |point: Option<Vec<f64>>| match plan.query.function {
            MetricFunction::Percentile(percent) if plan.adds_buckets() => {
                tiebeam_metrics::quantile(&bounds, &point?, percent / 100.0)
            }
            _ => point?.first().copied(),
        };
        let series = groups.into_iter().map(|(group, points)| MetricSeries {
            labels: plan.query.by.iter().cloned().zip(group).collect(),
            values: points.into_iter().map(value).collect(),
        });

        let mut warnings = warnings(&metric, &short);
        let mut result = MetricResult::new(metric, plan.ages().map(|age| now_ms - age.as_millis() as i64).collect());
        result.series = series.filter(|series| series.values.iter().any(Option::is_some)).collect();

        if let MetricFunction::Percentile(_) = plan.query.function
            && let Some(bound) = bounds.last()
            && result.series.iter().any(|series| series.values.contains(&Some(*bound)))
        {
            warnings.push(format!("the buckets end at {bound}, so a percentile of {bound} may be much higher"));
        }

        result.cluster_wide = cluster_wide;
        result.unanswered = unanswered;
        result.warnings = warnings;
        Ok(result)
    }

    /// Returns why an answer can't be combined with those before, as two programs may use one name differently.
    fn conflict(&self, new: &Partial) -> Option<String> {
        let merged = self.merged.as_ref()?;
        if merged.metric.kind != new.metric.kind {
            return Some(format!(
                "its metric is a {}, but that of other nodes is a {}",
                new.metric.kind, merged.metric.kind
            ));
        }
        let differs = merged.bounds != new.bounds && merged.metric.series.min(new.metric.series) > 0;
        differs.then(|| "its histogram has other buckets than that of other nodes".to_owned())
    }

    fn is_cluster_wide(&self) -> bool {
        CLUSTER_WIDE.contains(&self.plan.query.name.as_str())
    }
}

/// Adds another node's view of a metric to `view`.
pub(crate) fn merge_views(view: &mut MetricView, other: MetricView) {
    view.series = view.series.saturating_add(other.series);
    view.dropped_series = view.dropped_series.saturating_add(other.dropped_series);
    view.labels.extend(other.labels);
    view.labels.sort();
    view.labels.dedup();
}

/// Refuses a label that no series has. It is most likely misspelt, and would select all series or none.
fn check_labels(plan: &Plan, metric: &MetricView) -> Result<(), QueryError> {
    let known: Vec<&str> =
        metric.labels.iter().map(String::as_str).filter(|label| *label != NODE_LABEL).chain([NODE_LABEL]).collect();
    let mut used = plan.query.matchers.iter().map(|matcher| &matcher.label).chain(&plan.query.by);
    used.find(|label| !known.contains(&label.as_str())).map_or(Ok(()), |label| {
        Err(QueryError::Invalid(format!("metric {} has no label {label:?}; it has {}", metric.name, known.join(", "))))
    })
}

fn warnings(metric: &MetricView, short: &[(String, Duration)]) -> Vec<String> {
    let mut warnings = Vec::new();
    if !short.is_empty() {
        let named =
            short.iter().take(NAMED_NODES_MAX).map(|(node, covered)| format!("{} s on {node}", covered.as_secs()));
        let more = (short.len() > NAMED_NODES_MAX).then(|| format!("and {} more nodes", short.len() - NAMED_NODES_MAX));
        warnings.push(format!("samples reach back only {}", named.chain(more).collect::<Vec<_>>().join(", ")));
    }
    if metric.dropped_series > 0 {
        warnings.push(format!("{} series are missing; hint: raise metrics.bytes_max", metric.dropped_series));
    }
    warnings
}

#[cfg(test)]
mod tests {
    /// Fails if a metric is renamed, and its sum then counts each replica.
    #[test]
    fn cluster_wide_metrics_exist() {
        let page = concat!(env!("CARGO_WORKSPACE_DIR"), "docs/reference/metrics.md");
        let page = std::fs::read_to_string(page).unwrap();
        let rows: Vec<_> = page.lines().filter_map(|line| line.strip_prefix("| `")?.split(['`', '{']).next()).collect();
        for name in super::CLUSTER_WIDE {
            assert!(rows.contains(&name), "{name}");
        }
    }
}
