//! The part of an answer that one node sends.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam_api::{Aggregation, MetricView};

use super::error::QueryError;

/// The most values of an answer: its series times their points. More are refused.
const VALUES_MAX: usize = 100_000;

/// For each point of a series one number, or the counts of all buckets.
pub(crate) type Points = Vec<Option<Vec<f64>>>;

/// A node's answer to a query.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct NodeAnswer {
    /// How far back the node's samples reach.
    pub(crate) covered: Duration,
    /// None if the node doesn't have the metric.
    pub(crate) partial: Option<Partial>,
}

/// The combined series of one or more nodes.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Partial {
    pub(super) metric: MetricView,
    pub(super) bounds: Vec<f64>,
    /// By the values of the labels by which the query groups.
    #[serde(with = "pairs")]
    pub(super) groups: BTreeMap<Vec<String>, Points>,
}

impl Partial {
    pub(crate) const fn new(metric: MetricView, bounds: Vec<f64>) -> Self {
        Self { metric, bounds, groups: BTreeMap::new() }
    }

    /// Combines a series with the others of its group.
    pub(crate) fn add(&mut self, group: Vec<String>, points: Points, how: Aggregation) -> Result<(), QueryError> {
        let Some(combined) = self.groups.get_mut(&group) else { return self.insert(group, points) };
        let combine = match how {
            Aggregation::Sum => |a, b| a + b,
            Aggregation::Max => f64::max,
            Aggregation::Min => f64::min,
        };
        for (combined, point) in combined.iter_mut().zip(points) {
            match (combined, point) {
                (Some(combined), Some(point)) => combined.iter_mut().zip(point).for_each(|(a, b)| *a = combine(*a, b)),
                (combined @ None, point) => *combined = point,
                (Some(_), None) => {}
            }
        }
        Ok(())
    }

    fn insert(&mut self, group: Vec<String>, points: Points) -> Result<(), QueryError> {
        if points.iter().all(Option::is_none) {
            return Ok(());
        }
        if (self.groups.len() + 1) * points.len() > VALUES_MAX {
            return Err(QueryError::Invalid(format!(
                "the answer would have more than {VALUES_MAX} values; hint: add a condition, group by fewer labels, or \
                 take a longer step"
            )));
        }
        self.groups.insert(group, points);
        Ok(())
    }
}

/// Writes the groups as a list, since the keys of JSON are texts.
mod pairs {
    use serde::{Deserialize, Deserializer, Serializer};

    use super::{BTreeMap, Points};

    type Groups = BTreeMap<Vec<String>, Points>;

    pub(super) fn serialize<S: Serializer>(groups: &Groups, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(groups)
    }

    pub(super) fn deserialize<'a, D: Deserializer<'a>>(deserializer: D) -> Result<Groups, D::Error> {
        Vec::deserialize(deserializer).map(Groups::from_iter)
    }
}
