use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::metric::UnansweredNode;

/// A rule that each node evaluates over its own metrics.
///
/// Under the name of a built-in rule, the fields that are left out keep their built-in values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AlertRule {
    /// The condition in a subset of PromQL, such as `rate(orders_failed_total[5m]) > 1`. Each series of its result is
    /// an alert.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expr: Option<String>,
    /// How long the condition must hold before the alert fires, in milliseconds. Default: 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub for_ms: Option<u64>,
    /// The problem in a sentence, which may contain `{{ $value }}` and `{{ $labels.NAME }}`. Default: the rule's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<String>,
    /// Advice for the operator. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub todo: Option<String>,
}

impl AlertRule {
    /// Creates a rule that fires as soon as `expr` has a result.
    #[must_use]
    pub fn new(expr: impl Into<String>) -> Self {
        Self { expr: Some(expr.into()), ..Self::default() }
    }
}

/// The origin of an alert rule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum AlertRuleOrigin {
    /// The rule is built in.
    BuiltIn,
    /// The rule is built in, and a user has changed it.
    Changed,
    /// A user has added the rule.
    #[default]
    User,
}

impl fmt::Display for AlertRuleOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::BuiltIn => "built in",
            Self::Changed => "changed",
            Self::User => "user",
        })
    }
}

/// An alert rule as it applies to one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AlertRuleView {
    /// The name by which the rule is changed, disabled or deleted: 1 to 100 letters, digits, `-` and `_`.
    pub name: String,
    /// Whether the rule is built in, built in and changed, or added by a user.
    pub origin: AlertRuleOrigin,
    /// The condition in a subset of PromQL. Each series of its result is an alert.
    pub expr: String,
    /// How long the condition must hold, in milliseconds.
    pub for_ms: u64,
    /// The template of its alerts' summaries.
    pub summary: String,
    /// Advice for the operator.
    pub todo: String,
    /// Whether it is disabled.
    pub disabled: bool,
    /// Why it can't be evaluated; none if it can.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The metrics in its condition of which the node has no series now. They may be misspelled.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub absent_metrics: Vec<String>,
}

/// A series for which the condition of a rule holds on a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AlertView {
    /// The name of the rule.
    pub rule: String,
    /// The name of the node.
    pub node: String,
    /// The labels of the series.
    pub labels: BTreeMap<String, String>,
    /// Whether the condition has held for as long as the rule requires. Until then the alert is pending.
    pub firing: bool,
    /// Since when the condition holds, in milliseconds since 1970.
    pub since_ms: i64,
    /// The newest value of the series; none if it isn't a finite number.
    pub value: Option<f64>,
    /// The problem in a sentence.
    pub summary: String,
    /// Advice for the operator.
    pub todo: String,
}

/// The alerts of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AlertList {
    /// The alerts, the firing ones first, then in order of rule and node.
    pub alerts: Vec<AlertView>,
    /// A sentence for each rule that a node can't evaluate, or that has more alerts than the node keeps.
    pub warnings: Vec<String>,
    /// The nodes that didn't answer, and whose alerts are missing.
    pub unanswered: Vec<UnansweredNode>,
}
