use std::time::Duration;

use regex_lite::{Regex, RegexBuilder};
use tiebeam_api::{Aggregation, LabelMatcher, MatchOperator, MetricFunction, MetricQuery};
use tiebeam_metrics::Labels;

use super::error::QueryError;
use crate::section::RETENTION_MS_MAX;

/// The label with the name of the node. A series' own label of that name comes first.
pub(crate) const NODE_LABEL: &str = "node";

/// The most steps of a range. More are refused.
const STEPS_MAX: u128 = 1_000;

/// The number of steps of a range, unless the query names a step.
const STEPS_DEFAULT: u128 = 60;

/// The window of a query without a range.
const WINDOW_DEFAULT: Duration = Duration::from_secs(60);

/// The most conditions of a query, and the most labels by which it groups. More are refused.
const LABELS_MAX: usize = 32;

/// The largest compiled regular expression, in bytes. A larger one is refused.
const REGEX_BYTES_MAX: usize = 256 * 1024;

/// A checked query.
#[derive(Debug)]
pub(crate) struct Plan {
    /// The query. It has a step if it has a range, so that nodes with different intervals compute the same points.
    pub(crate) query: MetricQuery,
    pub(crate) window: Duration,
    steps: u32,
    /// The regular expression of each condition that has one.
    patterns: Vec<Option<Regex>>,
}

impl Plan {
    /// Checks a query for samples that are `interval` apart.
    pub(crate) fn new(mut query: MetricQuery, interval: Duration) -> Result<Self, QueryError> {
        check(&query, interval)?;
        if query.step.is_none() && !query.range.is_zero() {
            let intervals = query.range.as_nanos().div_ceil(STEPS_DEFAULT * interval.as_nanos());
            query.step = Some(interval * u32::try_from(intervals).unwrap_or(u32::MAX));
        }
        let steps = query.step.map_or(0, |step| query.range.as_nanos() / step.as_nanos());
        if steps > STEPS_MAX {
            let reason = format!("the range has {steps} steps, and the limit is {STEPS_MAX}; hint: take a longer step");
            return Err(QueryError::Invalid(reason));
        }
        let patterns = query.matchers.iter().map(pattern).collect::<Result<_, _>>()?;
        let window = query.window.or(query.step).unwrap_or(WINDOW_DEFAULT);
        Ok(Self { query, window, steps: steps as u32, patterns })
    }

    /// Returns the age of each point, the oldest first.
    pub(crate) fn ages(&self) -> impl ExactSizeIterator<Item = Duration> {
        (0..self.steps + 1).rev().map(|steps| self.query.ago + self.query.step.unwrap_or_default() * steps)
    }

    /// Returns how far back a node's samples must reach for a complete answer.
    pub(crate) fn reach(&self) -> Duration {
        let window = if self.query.function == MetricFunction::Value { Duration::ZERO } else { self.window };
        self.query.ago + self.query.range.max(window)
    }

    /// Returns whether points consist of buckets until all nodes have answered. Percentiles themselves can't be added.
    pub(crate) fn adds_buckets(&self) -> bool {
        matches!(self.query.function, MetricFunction::Percentile(_)) && self.query.aggregation == Aggregation::Sum
    }

    /// Returns the group of a series of `node`; none if the series doesn't meet the conditions.
    pub(crate) fn group(&self, labels: &Labels, node: &str) -> Option<Vec<String>> {
        let value = |label: &str| labels.get(label).unwrap_or(if label == NODE_LABEL { node } else { "" });
        let meets = |(matcher, pattern): (&LabelMatcher, &Option<Regex>)| {
            let value = value(&matcher.label);
            let matches = pattern.as_ref().map_or_else(|| value == matcher.value, |pattern| pattern.is_match(value));
            matches == matches!(matcher.operator, MatchOperator::Equal | MatchOperator::Matches)
        };
        let is_selected = self.query.matchers.iter().zip(&self.patterns).all(meets);
        is_selected.then(|| self.query.by.iter().map(|label| value(label).to_owned()).collect())
    }
}

fn check(query: &MetricQuery, interval: Duration) -> Result<(), QueryError> {
    let invalid = |reason: String| Err(QueryError::Invalid(reason));

    let durations =
        [("range", Some(query.range)), ("end", Some(query.ago)), ("step", query.step), ("window", query.window)];
    let retention_max = Some(Duration::from_millis(RETENTION_MS_MAX));
    if let Some((name, _)) = durations.iter().find(|(_, duration)| *duration > retention_max) {
        return invalid(format!("the {name} reaches back more than a week, and no node keeps samples that long"));
    }
    if query.matchers.len().max(query.by.len()) > LABELS_MAX {
        return invalid(format!("a query takes at most {LABELS_MAX} conditions, and groups by at most as many labels"));
    }

    match (query.function, query.step, query.window) {
        (MetricFunction::Percentile(percent), ..) if !(0.0..=100.0).contains(&percent) => {
            invalid(format!("the percentile is {percent}, expected 0 to 100"))
        }
        (MetricFunction::Value, _, Some(_)) => {
            invalid("a window needs the function rate, increase or a percentile".into())
        }
        (_, Some(_), _) if query.range.is_zero() => invalid("a step needs a range".into()),
        (_, Some(step), _) if step < interval => {
            invalid(format!("the step is {step:?}, but samples are {interval:?} apart; hint: take a longer step"))
        }
        _ => Ok(()),
    }
}

fn pattern(matcher: &LabelMatcher) -> Result<Option<Regex>, QueryError> {
    if matches!(matcher.operator, MatchOperator::Equal | MatchOperator::NotEqual) {
        return Ok(None);
    }
    let compile = |text: &str| RegexBuilder::new(text).dot_matches_new_line(true).size_limit(REGEX_BYTES_MAX).build();
    // Compiled alone first, since a stray parenthesis would be valid within the anchors.
    let anchored = compile(&matcher.value).and_then(|_| compile(&format!("^(?:{})$", matcher.value)));
    anchored.map(Some).map_err(|error| QueryError::Invalid(format!("condition {matcher} can't be used: {error}")))
}
