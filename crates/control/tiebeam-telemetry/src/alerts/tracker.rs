//! Follows the alerts of one node from pending to firing to resolved, without IO or a clock.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use serde_json::json;
use tiebeam_api::{AlertList, AlertRuleView, AlertView};
use tiebeam_events::Event;
use tiebeam_wire::Instant;

use super::expression::{Labels, Series};
use super::summary;

/// The condition of a rule has held on this node for the rule's duration.
///
/// Data: `rule`, `summary`, `todo`, `count`, and up to ten `alerts` with `labels`, `value` and `since_ms`.
const ALERT_FIRING_EVENT: &str = "alert.firing";

/// The condition of a rule no longer holds, or the rule was disabled or deleted.
///
/// Data: as for `alert.firing`.
const ALERT_RESOLVED_EVENT: &str = "alert.resolved";

/// The largest number of alerts of one rule on one node. A warning gives the number of all.
const RULE_ALERTS_MAX: usize = 100;
/// The largest number of alerts that one node lists. A warning gives the number of all.
const LISTED_ALERTS_MAX: usize = 1_000;
/// The largest number of alerts that one event describes.
const EVENT_ALERTS_MAX: usize = 10;

/// How long an alert of the node's last run waits for its condition to hold again. A node that has just started lacks
/// some metrics, and has no history for rates.
pub(super) const RESTORED_WAIT: Duration = Duration::from_secs(60);

/// The time of an evaluation. Durations use `instant`, so that setting the wall clock neither fires nor delays alerts.
#[derive(Clone, Copy, Debug)]
pub(super) struct Now {
    pub(super) instant: Instant,
    pub(super) wall_ms: i64,
}

#[derive(Debug)]
pub(super) struct Tracker {
    node: String,
    rules: BTreeMap<String, RuleState>,
}

#[derive(Debug, Default)]
struct RuleState {
    alerts: BTreeMap<Labels, (Phase, AlertView)>,
    warning: Option<String>,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    Pending {
        since: Instant,
    },
    Firing,
    /// The alert fired in the node's last run, and its condition hasn't held in this one yet.
    Restored {
        until: Instant,
    },
}

impl Tracker {
    pub(super) fn new(node: &str) -> Self {
        Self { node: node.to_owned(), rules: BTreeMap::new() }
    }

    /// Continues the alerts that fired when the node's last run ended.
    pub(super) fn restore(&mut self, alerts: Vec<AlertView>, now: Instant) {
        for alert in alerts {
            let state = self.rules.entry(alert.rule.clone()).or_default();
            state.alerts.insert(alert.labels.clone(), (Phase::Restored { until: now + RESTORED_WAIT }, alert));
        }
    }

    /// Takes the result of a rule, and returns at most one event for resolved alerts and one for those that began to
    /// fire. After an error the rule's alerts stay as they are, since nothing shows that their cause is gone.
    pub(super) fn update(
        &mut self,
        rule: &AlertRuleView,
        result: Result<Series, impl Display>,
        now: Now,
    ) -> Vec<Event> {
        let state = self.rules.entry(rule.name.clone()).or_default();
        let values: BTreeMap<Labels, f64> = match result {
            Ok(series) => series.into_iter().collect(),
            Err(error) => {
                state.warning = Some(format!("can't be evaluated: {error}"));
                return Vec::new();
            }
        };
        state.warning = (values.len() > RULE_ALERTS_MAX)
            .then(|| format!("holds for {} series, of which {RULE_ALERTS_MAX} are alerts", values.len()));

        let ended = state.alerts.extract_if(.., |labels, (phase, _)| {
            !values.contains_key(labels) && !matches!(phase, Phase::Restored { until } if now.instant < *until)
        });
        let resolved: Vec<_> = ended.map(|(_, (_, alert))| alert).filter(|alert| alert.firing).collect();

        let mut fired = Vec::new();
        for (labels, value) in values {
            if state.alerts.len() >= RULE_ALERTS_MAX && !state.alerts.contains_key(&labels) {
                continue;
            }

            let (phase, alert) = state.alerts.entry(labels).or_insert_with_key(|labels| {
                let mut alert = AlertView::default();
                alert.rule = rule.name.clone();
                alert.node = self.node.clone();
                alert.labels = labels.clone();
                alert.since_ms = now.wall_ms;
                (Phase::Pending { since: now.instant }, alert)
            });
            alert.value = value.is_finite().then_some(value);
            alert.summary = summary::render(&rule.summary, &alert.labels, value, &self.node).unwrap_or_default();
            alert.todo.clone_from(&rule.todo);

            if let Phase::Pending { since } = *phase {
                if now.instant.since(since) < Duration::from_millis(rule.for_ms) {
                    continue;
                }
                alert.firing = true;
                fired.push(alert.clone());
            }
            *phase = Phase::Firing;
        }

        event(ALERT_RESOLVED_EVENT, &resolved).into_iter().chain(event(ALERT_FIRING_EVENT, &fired)).collect()
    }

    /// Forgets the rules that no longer apply, and returns the events that resolve their alerts.
    pub(super) fn retain(&mut self, applies: impl Fn(&str) -> bool) -> Vec<Event> {
        let resolve = |(_, state): (String, RuleState)| {
            let firing: Vec<_> = state.alerts.into_values().map(|(_, alert)| alert).filter(|a| a.firing).collect();
            event(ALERT_RESOLVED_EVENT, &firing)
        };
        self.rules.extract_if(.., |name, _| !applies(name)).filter_map(resolve).collect()
    }

    pub(super) fn firing(&self) -> impl Iterator<Item = &AlertView> {
        self.rules.values().flat_map(|state| state.alerts.values()).map(|(_, alert)| alert).filter(|alert| alert.firing)
    }

    /// Returns the name of each rule that has a warning, and that warning.
    pub(super) fn warnings(&self) -> impl Iterator<Item = (String, String)> {
        self.rules.iter().filter_map(|(name, state)| {
            Some((name.clone(), format!("on {}, rule {name} {}", self.node, state.warning.as_ref()?)))
        })
    }

    pub(super) fn list(&self) -> AlertList {
        let mut list = AlertList::default();
        let node = &self.node;
        for state in self.rules.values() {
            list.alerts.extend(state.alerts.values().map(|(_, alert)| alert.clone()));
        }
        list.warnings.extend(self.warnings().map(|(_, warning)| warning));
        if list.alerts.len() > LISTED_ALERTS_MAX {
            list.warnings.push(format!("{node} has {} alerts, and lists {LISTED_ALERTS_MAX}", list.alerts.len()));
            list.alerts.sort_by_key(|alert| !alert.firing);
            list.alerts.truncate(LISTED_ALERTS_MAX);
        }
        list
    }
}

/// Describes alerts of one rule in one event, so that a fault of many partitions causes no flood.
fn event(kind: &str, alerts: &[AlertView]) -> Option<Event> {
    let AlertView { rule, summary, todo, .. } = alerts.first()?;
    let describe =
        |alert: &AlertView| json!({ "labels": alert.labels, "value": alert.value, "since_ms": alert.since_ms });
    let described: Vec<_> = alerts.iter().take(EVENT_ALERTS_MAX).map(describe).collect();
    let data = json!({ "rule": rule, "summary": summary, "todo": todo, "count": alerts.len(), "alerts": described });
    Some(Event::new(kind).correlation(rule).data(&data))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(name: &str, for_ms: u64) -> AlertRuleView {
        let mut rule = AlertRuleView::default();
        rule.name = name.to_owned();
        rule.for_ms = for_ms;
        rule.summary = "{{ $labels.id }} is {{ $value }}".to_owned();
        rule
    }

    fn series(ids: impl IntoIterator<Item = usize>) -> Result<Series, String> {
        Ok(ids.into_iter().map(|id| (Labels::from([("id".to_owned(), id.to_string())]), 7.0)).collect())
    }

    /// The wall clock runs backwards, which must not matter.
    fn at(ms: u64) -> Now {
        Now { instant: Instant::default() + Duration::from_millis(ms), wall_ms: 1_000 - ms as i64 }
    }

    fn kinds(events: &[Event]) -> Vec<&str> {
        events.iter().map(Event::kind).collect()
    }

    #[test]
    fn alert_fires_once_after_its_condition_has_held_without_a_gap() {
        let mut tracker = Tracker::new("core-1");
        let rule = rule("Slow", 100);
        for (ms, result) in [(0, series([1])), (99, series([])), (100, series([1])), (199, series([1, 2]))] {
            assert!(tracker.update(&rule, result, at(ms)).is_empty(), "at {ms}");
        }
        assert_eq!(kinds(&tracker.update(&rule, series([1, 2]), at(200))), ["alert.firing"]);
        assert!(tracker.update(&rule, series([1, 2]), at(250)).is_empty());
        let alerts = tracker.list().alerts;
        let shown: Vec<_> = alerts.iter().map(|alert| (&*alert.summary, alert.firing, alert.since_ms)).collect();
        assert_eq!(shown, [("1 is 7", true, 900), ("2 is 7", false, 801)]);
        assert_eq!(kinds(&tracker.update(&rule, series([2]), at(300))), ["alert.resolved", "alert.firing"]);
    }

    #[test]
    fn error_keeps_alerts_and_removing_the_rule_resolves_them() {
        let mut tracker = Tracker::new("core-1");
        let rule = rule("Slow", 0);
        assert_eq!(kinds(&tracker.update(&rule, series([1]), at(0))), ["alert.firing"]);
        assert!(tracker.update(&rule, Err("no le".to_owned()), at(1)).is_empty());
        assert_eq!(tracker.list().warnings, ["on core-1, rule Slow can't be evaluated: no le"]);
        assert_eq!(tracker.list().alerts.len(), 1);
        assert!(tracker.retain(|_| true).is_empty());
        assert_eq!(kinds(&tracker.retain(|_| false)), ["alert.resolved"]);
        assert_eq!(tracker.list(), AlertList::default());
    }

    #[test]
    fn many_series_cause_one_event_and_a_limited_list() {
        let mut tracker = Tracker::new("core-1");
        let many = rule("Many", 0);
        assert_eq!(kinds(&tracker.update(&many, series(5_000..9_000), at(0))), ["alert.firing"]);
        // Further series don't displace those that fire.
        assert!(tracker.update(&many, series(0..9_000), at(1)).is_empty());
        assert_eq!(tracker.list().warnings, ["on core-1, rule Many holds for 9000 series, of which 100 are alerts"]);
        for index in 0..LISTED_ALERTS_MAX / RULE_ALERTS_MAX {
            tracker.update(&rule(&format!("A{index}"), 100), series(0..RULE_ALERTS_MAX), at(2));
        }
        let list = tracker.list();
        assert_eq!(list.warnings[1], "core-1 has 1100 alerts, and lists 1000");
        assert_eq!((list.alerts.len(), list.alerts.iter().filter(|alert| alert.firing).count()), (1_000, 100));
    }

    #[test]
    fn voter_that_takes_over_fires_at_once_and_resolves_its_alert_after_handing_back() {
        let mut tracker = Tracker::new("core-2");
        let left_to_another = rule("Problem", u64::MAX);
        assert!(tracker.update(&left_to_another, series([1]), at(0)).is_empty());
        assert!(tracker.update(&left_to_another, series([1]), at(500)).is_empty());
        assert_eq!(kinds(&tracker.update(&rule("Problem", 100), series([1]), at(501))), ["alert.firing"]);
        assert!(tracker.update(&left_to_another, series([1]), at(502)).is_empty());
        assert_eq!(kinds(&tracker.update(&left_to_another, series([]), at(503))), ["alert.resolved"]);
    }
}
