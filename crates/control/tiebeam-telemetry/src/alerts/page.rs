//! The dashboard's pages of alerts and their rules.

use std::time::Duration;

use futures::FutureExt as _;
use maud::{Html, html};
use tiebeam_admin::Access;
use tiebeam_api::operations::{DeleteAlertRule, DisableAlertRule, EnableAlertRule};
use tiebeam_api::{AlertList, AlertRuleOrigin, AlertRuleView};
use tiebeam_dashboard::elements::{Tone, duration, empty, state, time};
use tiebeam_dashboard::{
    Actions, Address, Context, Done, Group, Page, PageError, Pages, ResourceKind, View, link, resource,
};

use super::client::Alerts;

/// The largest number of alerts and of warnings on the page.
const ROWS_MAX: usize = 500;

/// How long the page waits for the key store. It must also show the alerts of a node that is cut off.
const STORE_TIMEOUT: Duration = Duration::from_secs(1);

const ALERT_RULES: ResourceKind =
    ResourceKind::new("alert-rules").with_link(|name| Some(link("alert-rule", &[("name", name)])));

pub(super) fn pages(alerts: &Alerts) -> Pages {
    Pages::from_iter([
        Page::with_state("alerts", Access::VIEWER, alerts, |alerts, _, _| view(alerts).boxed()).in_navigation(
            Group::Monitoring,
            "Alerts",
            None,
        ),
        Page::with_state("alert-rule", Access::VIEWER, alerts, |alerts, context, at| {
            detail(alerts, context, at).boxed()
        })
        .on_submit(Access::OPERATOR, |context, at, _| change(context, at).boxed()),
    ])
    .with_kinds(&[ALERT_RULES])
    .with_problem_link("alert", |_| Some(link("alerts", &[])))
}

async fn view(alerts: Alerts) -> Result<View, PageError> {
    let list = alerts.list().await;
    let store = alerts.store();
    let unreadable = tiebeam_world::timeout(STORE_TIMEOUT, tiebeam_declared::page::unreadable(&store)).await;
    Ok(View::new("alerts", "Alerts")
        .part("unreadable", unreadable.ok().and_then(Result::ok).unwrap_or_default())
        .part("warnings", warnings(&list))
        .part("alerts", alert_table(&list))
        .part("rules", rule_table(&alerts.rules())))
}

fn warnings(list: &AlertList) -> Html {
    html! {
        @for of in &list.unanswered { p { (state(Tone::Warning, "no answer")) " " (of.node) ": " (of.reason) } }
        @for warning in list.warnings.iter().take(ROWS_MAX) { p { (state(Tone::Warning, "incomplete")) " " (warning) } }
    }
}

fn alert_table(list: &AlertList) -> Html {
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

fn rule_table(rules: &[AlertRuleView]) -> Html {
    html! {
        h2 { "Rules" }
        p.soft { code { "tiebeam alerts set" } " adds or changes a rule." }
        div.scroll { table {
            thead { tr { th { "Name" } th { "State" } th { "Origin" } th { "For" } th { "Condition" } } }
            tbody { @for rule in rules { tr data-key=(rule.name) {
                td { (ALERT_RULES.name_link(&rule.name)) }
                td { (condition(rule)) }
                td.w { (rule.origin) }
                td.w { @if rule.for_ms > 0 { (duration(rule.for_ms.try_into().unwrap_or(i64::MAX))) } }
                td.mono { (rule.expr) }
            } } }
        } }
    }
}

fn condition(rule: &AlertRuleView) -> Html {
    match &rule.error {
        _ if rule.disabled => state(Tone::Neutral, "disabled"),
        Some(error) => html! { (state(Tone::Bad, "invalid")) div.soft { (error) } },
        None => state(Tone::Good, "enabled"),
    }
}

async fn detail(alerts: Alerts, context: &Context, address: &Address) -> Result<View, PageError> {
    let name = address.require("name")?;
    let rule = alerts.rules().into_iter().find(|rule| rule.name == name);
    let rule = rule.ok_or_else(|| PageError::NotFound(format!("there is no alert rule {name:?}")))?;

    let problems = resource::problems_of(context, "alerts", name).await;
    let mut list = alerts.list().await;
    list.alerts.retain(|alert| alert.rule == name);
    list.warnings.clear();

    let facts = html! {
        dl.facts {
            dt { "State" } dd { (condition(&rule)) }
            dt { "Origin" } dd { (rule.origin) }
            dt { "Condition" } dd.mono { (rule.expr) }
            dt { "For" } dd { (duration(rule.for_ms.try_into().unwrap_or(i64::MAX))) }
            dt { "Summary" } dd { (rule.summary) }
            @if !rule.todo.is_empty() { dt { "What to do" } dd { (rule.todo) } }
            @if !rule.absent_metrics.is_empty() { dt { "Absent on this node" } dd.mono { (rule.absent_metrics.join(", ")) } }
        }
    };
    Ok(View::of("alerts", name)
        .part("problems", problems)
        .part("facts", facts)
        .part("actions", actions(context, &rule))
        .part("alerts", html! { h2 { "Alerts" } (warnings(&list)) (alert_table(&list)) }))
}

fn actions(context: &Context, rule: &AlertRuleView) -> Html {
    let mut actions = Actions::new(context, link("alert-rule", &[("name", &rule.name)]));
    if rule.disabled {
        actions.offer::<EnableAlertRule>("enable", "Enable", html! { button.main { "Enable this rule" } });
    } else {
        let disable = html! { p { "Its alerts are resolved." } button.main { "Disable this rule" } };
        actions.offer::<DisableAlertRule>("disable", "Disable", disable);
    }
    if rule.origin == AlertRuleOrigin::User {
        actions.offer::<DeleteAlertRule>("delete", "Delete", html! { button.danger { "Delete this rule" } });
    } else if rule.origin == AlertRuleOrigin::Changed {
        actions.offer::<DeleteAlertRule>("delete", "Reset", html! { button.danger { "Return to the built-in rule" } });
    }
    actions.render()
}

async fn change(context: &Context, address: &Address) -> Result<Done, PageError> {
    let name = address.require("name")?;
    let own_page = link("alert-rule", &[("name", name)]);
    let (answer, next) = match address.require("do")? {
        "enable" => (context.run(EnableAlertRule::new(name)), own_page),
        "disable" => (context.run(DisableAlertRule::new(name)), own_page),
        "delete" => (context.run(DeleteAlertRule::new(name)), link("alerts", &[])),
        other => return Err(PageError::unknown_action(other)),
    };
    answer.await?;
    Ok(Done::new(next, resource::STORED))
}
