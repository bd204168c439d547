//! The dashboard's page of alerts and their rules.

use futures::FutureExt as _;
use maud::{Markup, html};
use tiebeam_admin::{Access, AccessRole};
use tiebeam_api::{AlertList, AlertRuleView, AlertView};
use tiebeam_dashboard::elements::{Tone, duration, empty, finding, state, time};
use tiebeam_dashboard::{Group, Page, PageError, Pages, View, link};

use super::client::Alerts;

/// The largest number of alerts and of warnings on the page.
const ROWS_MAX: usize = 500;

/// The largest number of firing rules on the first page.
const PROBLEMS_MAX: usize = 5;

pub(super) fn pages(alerts: &Alerts) -> Pages {
    let (for_page, for_problems) = (alerts.clone(), alerts.clone());
    let page = Page::new("alerts", Access::Role(AccessRole::Viewer), move |_, _| view(for_page.clone()).boxed());
    let page = page.with_problems(move || problems(for_problems.clone()).boxed());
    Pages::from_iter([page.in_navigation(Group::Nodes, "Alerts", None)])
}

/// Describes each rule that fires by its first alert.
async fn problems(alerts: Alerts) -> Vec<Markup> {
    let mut firing = alerts.list().await.alerts;
    firing.retain(|alert| alert.firing);
    let problem = |of_rule: &[AlertView]| {
        let AlertView { rule, node, summary, todo, .. } = &of_rule[0];
        let advice = html! {
            @if !todo.is_empty() { "What to do: " (todo) " · " }
            a href="alerts" { (rule) " on " (node) @if of_rule.len() > 1 { ", and " (of_rule.len() - 1) " more" } }
        };
        finding(Tone::Warning, "alert", summary, advice)
    };
    let mut problems: Vec<_> = firing.chunk_by(|a, b| a.rule == b.rule).map(problem).collect();
    if problems.len() > PROBLEMS_MAX {
        let more = problems.split_off(PROBLEMS_MAX).len();
        problems.push(html! { p { a href="alerts" { "More rules that fire: " (more) } } });
    }
    problems
}

async fn view(alerts: Alerts) -> Result<View, PageError> {
    let list = alerts.list().await;
    Ok(View::new("alerts", "Alerts")
        .part("warnings", warnings(&list))
        .part("alerts", alert_table(&list))
        .part("rules", rule_table(&alerts.rules())))
}

fn warnings(list: &AlertList) -> Markup {
    html! {
        @for of in &list.unanswered { p { (state(Tone::Warning, "no answer")) " " (of.node) ": " (of.reason) } }
        @for warning in list.warnings.iter().take(ROWS_MAX) { p { (state(Tone::Warning, "incomplete")) " " (warning) } }
    }
}

fn alert_table(list: &AlertList) -> Markup {
    let history = html! { a href=(link("timeline", &[("kind", "alert")])) { "The timeline has earlier alerts." } };
    if list.alerts.is_empty() {
        return empty("No alerts", history);
    }
    html! {
        div.scroll { table {
            thead { tr { th { "State" } th { "Rule" } th { "Node" } th { "Since" } th { "Summary" } } }
            tbody { @for alert in list.alerts.iter().take(ROWS_MAX) { tr {
                td { @if alert.firing { (state(Tone::Bad, "firing")) } @else { (state(Tone::Warning, "pending")) } }
                td { (alert.rule) @for (name, value) in &alert.labels { div.soft { (name) "=" (value) } } }
                td.w { (alert.node) }
                td { (time(alert.since_ms)) }
                td { (alert.summary) div.soft { (alert.todo) } }
            } } }
        } }
        p.soft {
            @if list.alerts.len() > ROWS_MAX { code { "tiebeam alerts" } " lists all " (list.alerts.len()) ". " }
            (history)
        }
    }
}

fn rule_table(rules: &[AlertRuleView]) -> Markup {
    html! {
        h2 { "Rules" }
        p.soft { code { "tiebeam alerts set" } " adds or changes a rule." }
        div.scroll { table {
            thead { tr { th { "Name" } th { "State" } th { "Origin" } th { "For" } th { "Condition" } } }
            tbody { @for rule in rules { tr data-key=(rule.name) {
                td { (rule.name) }
                td { @match &rule.error {
                    _ if rule.disabled => (state(Tone::Neutral, "disabled")),
                    Some(error) => { (state(Tone::Bad, "invalid")) div.soft { (error) } }
                    None => (state(Tone::Good, "enabled")),
                } }
                td.w { (rule.origin) }
                td.w { @if rule.for_ms > 0 { (duration(rule.for_ms.try_into().unwrap_or(i64::MAX))) } }
                td.mono { (rule.expr) }
            } } }
        } }
    }
}
