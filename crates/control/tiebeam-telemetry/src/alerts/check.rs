//! Adds this node's alerts to the list of problems.

use tiebeam_api::problems::{Area, ClusterProblem, ProblemType};
use tiebeam_api::{AlertRuleOrigin, AlertView};
use tiebeam_subsystem::Check;

use super::client::Alerts;
use super::rule::Rule;

/// An alert rule fires. Rules that only repeat another problem are left out. Built-in rules on latencies and rates are
/// listed only while they also hold for the last three samples.
///
/// It is a warning, since a rule doesn't say how serious it is.
const FIRING: ProblemType = ProblemType::warning("alert_firing", "alert", Area::Alerts);
/// A rule can't be evaluated, or holds for too many series.
const INCOMPLETE: ProblemType = ProblemType::warning("alert_rule_incomplete", "alert", Area::Alerts);

/// The built-in rules whose conditions the list has as problems of their own. A rule that may keep firing without
/// such a problem doesn't belong here.
const COVERED_RULES: &[&str] = &[
    "TiebeamBackupFailed",
    "TiebeamBackupOverdue",
    "TiebeamBridgeDeadLetters",
    "TiebeamBridgeDown",
    "TiebeamCatchingUp",
    "TiebeamCertificateEnds",
    "TiebeamChildKeepsFailing",
    "TiebeamClockDisagrees",
    "TiebeamCutOff",
    "TiebeamDeploymentDegraded",
    "TiebeamDiskAlmostFull",
    "TiebeamDiskFull",
    "TiebeamDurableDeadLetters",
    "TiebeamDurableEffectsWait",
    "TiebeamGroupWithoutLeader",
    "TiebeamGroupsOffline",
    "TiebeamOpenFiles",
    "TiebeamOverloaded",
    "TiebeamPartitionHalted",
    "TiebeamPartitionsUnread",
    "TiebeamRecordsRefused",
    "TiebeamReplicaStopped",
    "TiebeamResourceLow",
    "TiebeamSegmentDamaged",
    "TiebeamSingleZone",
    "TiebeamUnderReplicated",
    "TiebeamWorkflowsStuck",
    "TiebeamWorkflowsWithoutCode",
];

/// The built-in rules on rates and latencies that an outage sets off. They fire for minutes after it, but are problems
/// only while their last samples are bad too.
const RATE_RULES: &[&str] = &[
    "TiebeamActorsCrashing",
    "TiebeamCommitsSlow",
    "TiebeamDiskSlow",
    "TiebeamEventsDropped",
    "TiebeamHttpErrors",
    "TiebeamLogLinesLost",
    "TiebeamMessagesLost",
    "TiebeamModelUnavailable",
    "TiebeamServiceErrors",
    "TiebeamServiceSlow",
];

pub(super) fn check(alerts: Alerts) -> Check {
    Check::of_node("alerts", &[FIRING, INCOMPLETE], move || {
        let mut firing = alerts.evaluator.firing();
        let rules = if firing.is_empty() { Vec::new() } else { alerts.current_rules() };
        for rule in rules.iter().filter(|rule| is_among(rule, RATE_RULES) && alerts.evaluator.has_subsided(rule)) {
            firing.retain(|alert| alert.rule != rule.view.name);
        }
        let mut problems = of_firing(&firing, &rules);
        for (rule, warning) in alerts.evaluator.warnings() {
            let what = format!("alerts of rule {rule} may be missing");
            problems.push(INCOMPLETE.of(rule, what, "tiebeam alerts set changes a rule").because(warning));
        }
        std::future::ready(Ok(problems))
    })
}

/// Reports each rule by its first alert. `firing` is in order of rule.
fn of_firing(firing: &[AlertView], rules: &[Rule]) -> Vec<ClusterProblem> {
    let mut problems = Vec::new();
    for of_rule in firing.chunk_by(|a, b| a.rule == b.rule) {
        let AlertView { rule: name, node, summary, todo, since_ms, .. } = &of_rule[0];
        let rule = rules.iter().find(|rule| rule.view.name == *name);
        if rule.is_some_and(repeats_the_list) {
            continue;
        }

        let more = if of_rule.len() > 1 { format!(" (and {} more)", of_rule.len() - 1) } else { String::new() };
        let mut cause = format!("{summary}{more}");
        let mut remedy = "tiebeam alerts lists all alerts";
        if rule.is_some_and(|rule| rule.view.origin == AlertRuleOrigin::BuiltIn) {
            remedy = todo;
        } else if !todo.is_empty() {
            // A user's advice may have internal addresses, and anyone can read the remedy.
            cause = format!("{cause}; what to do: {todo}");
        }

        let problem = FIRING.of(name, format!("{name} fires on {node}"), remedy);
        problems.push(problem.because(cause).since(u64::try_from(*since_ms).unwrap_or(0)));
    }
    problems
}

/// Returns whether the list has the rule's cause anyway. A rule that reads the list would even keep itself firing.
fn repeats_the_list(rule: &Rule) -> bool {
    let mut selectors = rule.condition.iter().flat_map(|condition| condition.selectors());
    is_among(rule, COVERED_RULES) || selectors.any(|(selector, _)| selector.metric == "tiebeam_problems")
}

/// Returns whether `rule` is one of these built-in rules, and unchanged.
fn is_among(rule: &Rule, names: &[&str]) -> bool {
    rule.view.origin == AlertRuleOrigin::BuiltIn && names.contains(&rule.view.name.as_str())
}

#[cfg(test)]
mod tests {
    use tiebeam_api::AlertRule;

    use super::*;
    use crate::alerts::rule::is_built_in;
    use crate::alerts::rule::tests::RANGES;

    fn alert(rule: &str) -> AlertView {
        let mut alert = AlertView::default();
        alert.rule = rule.to_owned();
        alert.node = "core-1".to_owned();
        alert.summary = "slow".to_owned();
        alert.todo = "call Ann".to_owned();
        alert
    }

    #[test]
    fn each_firing_rule_is_one_warning() {
        let expected = FIRING.of("A", "A fires on core-1", "tiebeam alerts lists all alerts");
        assert_eq!(
            of_firing(&[alert("A"), alert("A")], &[]),
            [expected.because("slow (and 1 more); what to do: call Ann")]
        );
    }

    #[test]
    fn rule_that_repeats_or_reads_the_list_is_not_listed() {
        for (name, expr, listed) in [
            ("TiebeamDiskFull", None, 0),
            ("TiebeamWarning", None, 0),
            ("Own", Some("sum(tiebeam_problems) > 0"), 0),
            ("Own", Some("orders > 0"), 1),
            ("TiebeamInstancesCrashing", None, 1),
            ("TiebeamDiskSlow", None, 1),
            ("TiebeamDiskFull", Some("tiebeam_storage_disk_free_bytes < 9"), 1),
        ] {
            let rule = Rule::new(name, expr.map(AlertRule::new), &RANGES);
            assert_eq!(of_firing(&[alert(name)], &[rule]).len(), listed, "{name} {expr:?}");
        }
        assert_eq!(COVERED_RULES.iter().chain(RATE_RULES).find(|name| !is_built_in(name)), None);
    }
}
