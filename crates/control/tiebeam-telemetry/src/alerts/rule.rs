//! Combines the built-in rules with the settings, and checks rules.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use serde::Deserialize as _;
use serde_json::Value;
use tiebeam_api::{AlertRule, AlertRuleOrigin, AlertRuleView};

use super::expression::{self, EvaluateError, Expression, Labels, ParseError};
use super::summary::{self, TemplateError};

/// The path of all settings of alerts.
pub(super) const SETTINGS: &str = "tiebeam/alerts";
/// The setting `NAME` below this path is an [`AlertRule`].
pub(super) const RULES: &str = "tiebeam/alerts/rules";
/// The setting `NAME` below this path is `true` if the rule is disabled.
pub(super) const DISABLED: &str = "tiebeam/alerts/disabled";

/// The largest number of alert rules that users add or change.
pub const RULES_MAX: usize = 500;
/// The longest name, in bytes. A longer one is refused.
const NAME_BYTES_MAX: usize = 100;
/// The longest condition, summary and advice, in bytes. A longer one is refused.
const TEXT_BYTES_MAX: usize = 2_000;

static BUILT_IN: LazyLock<BTreeMap<String, AlertRule>> =
    LazyLock::new(|| toml::from_str(include_str!("built_in.toml")).expect("a test reads the same text"));

/// The ranges over which a node's samples can tell an increase: from their interval to their retention.
pub(super) type Ranges = RangeInclusive<Duration>;

/// Why a rule can't be evaluated.
#[derive(Debug, thiserror::Error)]
pub(super) enum RuleError {
    #[error("a name has 1 to {max} letters, digits, hyphens and underscores", max = NAME_BYTES_MAX)]
    InvalidName,
    #[error("{field} has more than {max} bytes", max = TEXT_BYTES_MAX)]
    TooLong { field: &'static str },
    #[error("in summary, {0}")]
    Summary(TemplateError),
    #[error("in expr, {0}")]
    Condition(ParseError),
    #[error(
        "in expr, the range of {range:?} is not between metrics.interval_ms ({interval:?}) and \
         metrics.retention_ms ({retention:?})"
    )]
    Range { range: Duration, interval: Duration, retention: Duration },
    #[error("it has no expr, and no built-in rule has its name")]
    NoCondition,
    #[error("there are more than {max} rules", max = RULES_MAX)]
    TooMany,
    #[error("its setting is not a rule: {0}")]
    Unreadable(serde_json::Error),
    #[error(transparent)]
    Evaluation(#[from] EvaluateError),
}

/// A rule as it applies to this node.
#[derive(Debug)]
pub(super) struct Rule {
    pub(super) view: AlertRuleView,
    /// The parsed condition, or why the rule can't be evaluated.
    pub(super) condition: Result<Expression, RuleError>,
}

impl Rule {
    /// Keeps new alerts pending if the rule reads only the list of problems, which is the same on all voters. An alert
    /// that fires goes on, so the node that has announced it also announces its end.
    pub(super) fn leave_to_another_voter(&mut self) {
        let selectors = self.condition.iter().flat_map(|condition| condition.selectors());
        let mut metrics: Vec<_> = selectors.map(|(selector, _)| selector.metric.as_str()).collect();
        metrics.dedup();
        if metrics == ["tiebeam_problems"] {
            self.view.for_ms = u64::MAX;
        }
    }

    /// Lays `stored` over the built-in rule of the same name, if there is one.
    pub(super) fn new(name: &str, stored: Option<AlertRule>, ranges: &Ranges) -> Self {
        let mut view = AlertRuleView::default();
        view.origin = match (is_built_in(name), &stored) {
            (true, None) => AlertRuleOrigin::BuiltIn,
            (true, Some(_)) => AlertRuleOrigin::Changed,
            (false, _) => AlertRuleOrigin::User,
        };

        let mut rule = stored.unwrap_or_default();
        let built_in = BUILT_IN.get(name).cloned().unwrap_or_default();
        rule.expr = rule.expr.or(built_in.expr);
        rule.summary = rule.summary.or(built_in.summary);
        let condition = check_name(name)
            .and_then(|()| check(&rule, ranges))
            .and_then(|parsed| parsed.ok_or(RuleError::NoCondition));

        view.name = name.to_owned();
        view.expr = rule.expr.unwrap_or_default();
        view.for_ms = rule.for_ms.or(built_in.for_ms).unwrap_or_default();
        view.summary = rule.summary.unwrap_or_else(|| name.to_owned());
        view.todo = rule.todo.or(built_in.todo).unwrap_or_default();
        Self { view, condition }
    }

    /// Returns all rules in order of name. `settings` are those below [`SETTINGS`], by their paths.
    pub(super) fn all(settings: &BTreeMap<String, Arc<Value>>, ranges: &Ranges) -> Vec<Self> {
        let mut rules: BTreeMap<&str, Self> =
            BUILT_IN.keys().map(|name| (name.as_str(), Self::new(name, None, ranges))).collect();
        let stored = settings.iter().filter_map(|(path, value)| Some((name_in(path)?, value)));
        for (index, (name, value)) in stored.enumerate() {
            let unusable = |why| Self { condition: Err(why), ..Self::new(name, Some(AlertRule::default()), ranges) };
            let rule = match AlertRule::deserialize(&**value) {
                // Concurrent changes of settings, and writes of their keys, can exceed this limit.
                _ if index >= RULES_MAX => unusable(RuleError::TooMany),
                Ok(rule) => Self::new(name, Some(rule), ranges),
                Err(error) => unusable(RuleError::Unreadable(error)),
            };
            rules.insert(name, rule);
        }
        for (name, rule) in &mut rules {
            rule.view.disabled = settings.get(&format!("{DISABLED}/{name}")).is_some_and(|value| **value == true);
        }
        rules.into_values().collect()
    }
}

fn name_in(path: &str) -> Option<&str> {
    path.strip_prefix(RULES)?.strip_prefix('/')
}

pub(super) fn is_built_in(name: &str) -> bool {
    BUILT_IN.contains_key(name)
}

pub(super) fn check_name(name: &str) -> Result<(), RuleError> {
    let is_legal = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-'));
    if is_legal && (1..=NAME_BYTES_MAX).contains(&name.len()) {
        return Ok(());
    }
    Err(RuleError::InvalidName)
}

/// Checks the fields that a rule has, and returns its condition.
pub(super) fn check(rule: &AlertRule, ranges: &Ranges) -> Result<Option<Expression>, RuleError> {
    for (field, text) in [("expr", &rule.expr), ("summary", &rule.summary), ("todo", &rule.todo)] {
        if text.as_ref().is_some_and(|text| text.len() > TEXT_BYTES_MAX) {
            return Err(RuleError::TooLong { field });
        }
    }

    let template = rule.summary.as_deref().unwrap_or_default();
    summary::render(template, &Labels::new(), 0.0, "").map_err(RuleError::Summary)?;

    let Some(text) = &rule.expr else { return Ok(None) };
    let condition = expression::parse(text).map_err(RuleError::Condition)?;
    let unusable = condition.selectors().iter().filter_map(|(_, range)| *range).find(|range| !ranges.contains(range));
    if let Some(range) = unusable {
        return Err(RuleError::Range { range, interval: *ranges.start(), retention: *ranges.end() });
    }
    Ok(Some(condition))
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::json;

    use super::*;

    pub(crate) const RANGES: Ranges = Duration::from_secs(10)..=Duration::from_secs(3600);

    fn rules(settings: impl IntoIterator<Item = (String, Value)>) -> BTreeMap<String, Rule> {
        let settings = settings.into_iter().map(|(path, value)| (format!("{SETTINGS}/{path}"), Arc::new(value)));
        Rule::all(&settings.collect(), &RANGES).into_iter().map(|rule| (rule.view.name.clone(), rule)).collect()
    }

    /// Fails if a rule of `alerts.yml` is neither built in nor marked, or if the two differ in any field.
    #[test]
    fn built_in_rules_are_those_for_prometheus() {
        let path = concat!(env!("CARGO_WORKSPACE_DIR"), "docs/operations/alerts.yml");
        let file = std::fs::read_to_string(path).unwrap();
        let mut built_in = rules([]);
        for text in file.split("- alert: ").skip(1).filter(|text| !text.contains("# Only in Prometheus: ")) {
            let name = text.lines().next().unwrap();
            let Rule { view, condition } = built_in.remove(name).unwrap_or_else(|| panic!("{name} is not built in"));
            condition.unwrap_or_else(|error| panic!("{name}: {error}"));
            let field = |key| text.lines().find_map(|line| line.trim().strip_prefix(key)).unwrap_or_default();
            let duration = match view.for_ms / 60_000 {
                0 => String::new(),
                minutes if minutes % 60 == 0 => format!("{}h", minutes / 60),
                minutes => format!("{minutes}m"),
            };
            let in_file = [field("expr: "), field("for: "), field("summary: ").trim_matches('"'), field("todo: ")];
            assert_eq!([view.expr, duration, view.summary, view.todo], in_file);
        }
        assert_eq!(built_in.keys().next(), None, "alerts.yml lacks this rule");
    }

    #[test]
    fn settings_add_change_and_disable_rules() {
        let rules = rules([
            ("rules/TiebeamCutOff".to_owned(), json!({ "for_ms": 5 })),
            ("rules/Own".to_owned(), json!({ "expr": "orders > 1" })),
            ("disabled/TiebeamDiskFull".to_owned(), json!(true)),
        ]);
        let shown = |name: &str| {
            let Rule { view, condition } = &rules[name];
            (view.origin, view.expr.as_str(), view.for_ms, view.disabled, condition.is_ok())
        };
        assert_eq!(shown("TiebeamCutOff"), (AlertRuleOrigin::Changed, "tiebeam_cluster_majority == 0", 5, false, true));
        assert_eq!(shown("Own"), (AlertRuleOrigin::User, "orders > 1", 0, false, true));
        assert_eq!(shown("TiebeamDiskFull"), (AlertRuleOrigin::BuiltIn, "tiebeam_storage_full == 1", 0, true, true));
    }

    #[test]
    fn unusable_rules_have_a_reason() {
        for (name, value, reason) in [
            ("A", json!({ "for_ms": 5 }), "it has no expr"),
            ("A", json!({ "expr": "a", "for": "5m" }), "unknown field `for`"),
            ("A", json!({ "expr": "rate(a[2h])" }), "the range of 7200s is not between"),
            ("A", json!({ "expr": "rate(a[9s])" }), "the range of 9s is not between"),
            ("A", json!({ "expr": "a", "summary": "{{ b }}" }), "in summary, \"b\" is not supported"),
            ("A", json!({ "expr": "a".repeat(TEXT_BYTES_MAX + 1) }), "expr has more than 2000 bytes"),
            ("A/B", json!({ "expr": "a" }), "a name has 1 to 100"),
        ] {
            let rules = rules([(format!("rules/{name}"), value)]);
            let error = rules[name].condition.as_ref().unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn rules_beyond_the_limit_are_reported() {
        let expr = "a".repeat(TEXT_BYTES_MAX);
        let rules = rules((0..=RULES_MAX).map(|index| (format!("rules/R{index:04}"), json!({ "expr": expr }))));
        let unusable: Vec<_> = rules.iter().filter(|(_, rule)| rule.condition.is_err()).map(|(name, _)| name).collect();
        assert_eq!(unusable, ["R0500"]);
    }

    #[test]
    fn only_rules_about_the_list_of_problems_are_left_to_another_voter() {
        let mut rules = Rule::all(&BTreeMap::new(), &RANGES);
        rules.iter_mut().for_each(Rule::leave_to_another_voter);
        rules.retain(|rule| rule.view.for_ms == u64::MAX);
        let names: Vec<_> = rules.iter().map(|rule| rule.view.name.as_str()).collect();
        assert_eq!(names, ["TiebeamCriticalProblem", "TiebeamUnknownState", "TiebeamWarning"]);
    }
}
