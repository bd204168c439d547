//! The list of workflow instances.

use maud::{Html, html};
use tiebeam_api::{AttributeFilter, ClusterView, WorkflowCounts};
use tiebeam_dashboard::elements::{Tone, duration, empty, excerpt, filter_tile, grouped, pager, state, time};
use tiebeam_dashboard::{Address, Context, Done, Fields, PageError, View, link};
use tiebeam_workflow::{DefinitionSummary, InstanceDetails, InstanceFilter, Search, Status, Workflows, WorkflowsError};

use super::saved_views::{self, SavedView};
use super::workflow;

/// The maximum number of instances of a page.
pub(super) const ROWS_MAX: u32 = 50;

/// How many instances are read at a time to find those whose id contains a text.
const SEARCH_STEP: u32 = 1_000;

/// The maximum number of reads of a search. The next page continues with older instances.
const SEARCHES_MAX: u32 = 10;

/// The periods in which listed instances may have started: the parameter's value, its name, and its hours.
const PERIODS: [(&str, &str, i64); 4] = [
    ("1h", "in the last hour", 1),
    ("1d", "in the last day", 24),
    ("7d", "in the last 7 days", 168),
    ("30d", "in the last 30 days", 720),
];

pub(super) async fn list(workflows: Workflows, context: &Context, address: &Address) -> Result<View, PageError> {
    let workflows = workflows.with_partial_lists();
    let conditions = conditions(address, tiebeam_world::wall_clock_ms())?;
    let found = match address.get("search") {
        Some(text) => search(&workflows, conditions, text).await,
        None => page(&workflows, conditions, ROWS_MAX + 1).await.map(|found| Found { found, searched_to: None }),
    };
    let found = found.map_err(|error| PageError::unavailable(&error))?;
    let definitions = workflows.definitions().await.map_err(|error| PageError::unavailable(&error))?;
    let views = saved_views::list(context).await.map_err(|error| PageError::unavailable(&error))?;
    let cluster = context.source().cluster().await;
    Ok(render(address, &found, workflows.omission(), &definitions, &views, &cluster))
}

/// Renders a list below the warning that partitions are missing from it, if any are.
pub(super) fn with_omission(omission: Option<String>, list: &Html) -> Html {
    html! {
        @if let Some(omission) = omission { p.warning { "Incomplete: " (omission) "." } }
        (list)
    }
}

/// Reads from an address all conditions that the indexes know.
fn conditions(address: &Address, now_ms: i64) -> Result<Search, PageError> {
    let mut search = Search::from(filter(address)?);
    search.started_from_ms = period(address)?.map(|hours| now_ms - hours * 3_600_000);
    if let Some(text) = address.get("attributes") {
        let invalid = |error| PageError::Invalid(format!("attributes is {text:?}: {error}"));
        search.attributes = text.parse::<AttributeFilter>().map_err(invalid)?.0;
    }
    Ok(search)
}

/// Reads the filter of a list from its address.
pub(super) fn filter(address: &Address) -> Result<InstanceFilter, PageError> {
    let status = address.get("status").map(|text| {
        let known = Status::ALL.into_iter().find(|status| status.as_str() == text);
        let all = Status::ALL.map(Status::as_str).join(", ");
        known.ok_or_else(|| PageError::Invalid(format!("status is {text:?}, expected one of {all}")))
    });
    let before_ms = address.number("before_ms")?;
    Ok(InstanceFilter {
        definition: address.get("definition").map(str::to_owned),
        status: status.transpose()?,
        before: before_ms.map(|at| (at, address.get("before").unwrap_or_default().to_owned())),
        ..InstanceFilter::default()
    })
}

/// Returns the hours in which the instances must have started, if the address limits them.
fn period(address: &Address) -> Result<Option<i64>, PageError> {
    let period = address.get("started").map(|text| {
        let known = PERIODS.into_iter().find(|(value, ..)| *value == text);
        let all = PERIODS.map(|(value, ..)| value).join(", ");
        known.ok_or_else(|| PageError::Invalid(format!("started is {text:?}, expected one of {all}")))
    });
    Ok(period.transpose()?.map(|(_, _, hours)| hours))
}

/// Instances of a page.
#[derive(Debug, Default)]
struct Found {
    found: Vec<InstanceDetails>,
    /// The start and the id of the last instance that was looked at, if a search ended before the last one.
    searched_to: Option<(i64, String)>,
}

async fn page(
    workflows: &Workflows,
    mut conditions: Search,
    limit: u32,
) -> Result<Vec<InstanceDetails>, WorkflowsError> {
    conditions.limit = limit;
    Ok(workflows.search(&conditions).await?.into_iter().map(|found| found.details).collect())
}

/// Finds instances by a part of their id or their error, newest first.
async fn search(workflows: &Workflows, mut conditions: Search, text: &str) -> Result<Found, WorkflowsError> {
    let mut result = Found::default();
    // An instance whose whole id is searched for is found at any age.
    let is_first_page = conditions.filter.before.is_none();
    if is_first_page {
        result.found.extend(workflows.details(text).await?);
    }

    for _ in 0..SEARCHES_MAX {
        let page = page(workflows, conditions.clone(), SEARCH_STEP).await?;
        let is_last = page.len() < SEARCH_STEP as usize;
        result.searched_to = page.last().map(sort_key).filter(|_| !is_last);
        let matching = page.into_iter().filter(|found| found.view.id != text || !is_first_page);
        result.found.extend(matching.filter(|found| found.view.id.contains(text) || found.view.error.contains(text)));

        if is_last || result.found.len() > ROWS_MAX as usize {
            break;
        }
        conditions.filter.before.clone_from(&result.searched_to);
    }
    Ok(result)
}

fn sort_key(instance: &InstanceDetails) -> (i64, String) {
    (instance.started_ms, instance.view.id.clone())
}

fn render(
    address: &Address,
    found: &Found,
    omission: Option<String>,
    definitions: &[DefinitionSummary],
    views: &[SavedView],
    view: &ClusterView,
) -> View {
    let is_filtered = ["search", "status", "definition", "started", "attributes", "before_ms"]
        .iter()
        .any(|name| address.get(name).is_some());

    let content = html! {
        @if !found.found.is_empty() && address.get("status") == Some(Status::Running.as_str()) {
            form method="post" { (cancel_selected(address)) (table(address, &found.found, true)) }
        }
        @else if !found.found.is_empty() { (table(address, &found.found, false)) }
        @else if is_filtered { (empty("No workflow matches", html! { "All filters apply together. " a href="workflows" { "Show all workflows" } })) }
        @else { (empty("No workflows yet", html! { "Deploy a definition with " code { "tiebeam workflow deploy FILE" } ", or start some with the " a href="demo" { "demo" } "." })) }
        @if let Some((at, id)) = found.searched_to.as_ref().filter(|_| found.found.len() <= ROWS_MAX as usize) {
            p { "Searched the newest " (grouped(u64::from(SEARCH_STEP * SEARCHES_MAX))) ". "
                a href=(address.with(&[("before_ms", &at.to_string()), ("before", id)])) { "Search older ones" } }
        }
    };

    View::new("workflows", "Workflows")
        .part("counts", counts(address, &view.workflows()))
        .part("views", saved_views::render(address, views))
        .part("filter", filter_form(address, definitions))
        .part("instances", with_omission(omission, &content))
}

fn cancel_selected(address: &Address) -> Html {
    html! {
        div.actions { details data-key="cancel" { summary { "Cancel selected…" } div.form {
            p { "Ends the workflows. Those written as code run their compensations first." }
            label { "Reason" input name="reason"; }
            button.danger formaction=(address.with(&[("do", "cancel")])) { "Cancel the selected workflows" }
        } } }
    }
}

/// Cancels the selected workflows, one after the other. Stops at the first error.
pub(super) async fn cancel(workflows: Workflows, address: &Address, fields: &Fields) -> Result<Done, PageError> {
    if fields.get("id").is_empty() {
        return Err(PageError::Invalid("no workflow is selected".to_owned()));
    }
    for id in fields.all("id") {
        workflows.cancel(id, fields.get("reason")).await.map_err(|error| workflow::page_error(&error))?;
    }
    Ok(Done::new(address.with(&[("do", "")]), "cancelled-all"))
}

/// Numbers that filter the list.
fn counts(address: &Address, counts: &WorkflowCounts) -> Html {
    let tone = |value: u64| if value == 0 { Tone::Neutral } else { Tone::Bad };
    let shown = address.get("status");
    let tile = |name: &str, value: u64, tone: Tone| {
        let to = address.with(&[("status", name), ("before", ""), ("before_ms", "")]);
        filter_tile(name, grouped(value), tone, &to, (shown == Some(name)).then_some("true"))
    };
    html! {
        ul.tiles aria-label="Workflows by status" {
            (filter_tile("started in total", grouped(counts.started), Tone::Neutral, "workflows", shown.is_none().then_some("true")))
            (tile("running", counts.running, Tone::Neutral))
            (tile("completed", counts.completed, Tone::Neutral))
            (tile("compensated", counts.compensated, Tone::Neutral))
            (tile("failed", counts.failed, tone(counts.failed)))
            (tile("cancelled", counts.cancelled, Tone::Neutral))
            (tile("stuck", counts.stuck, tone(counts.stuck)))
        }
    }
}

fn filter_form(address: &Address, definitions: &[DefinitionSummary]) -> Html {
    let status = address.get("status");
    let definition = address.get("definition");
    // Code isn't deployed, so a filter may name what isn't in the list.
    let is_known = definition.is_none_or(|name| definitions.iter().any(|known| known.name == name));

    html! {
        form.filter {
            label { "Id or error contains" input type="search" name="search" value=(address.get("search").unwrap_or_default()); }
            label { "Status" select name="status" {
                option value="" { "all" }
                @for known in Status::ALL.map(Status::as_str) { option selected[status == Some(known)] { (known) } }
            } }
            label { "Definition" select name="definition" {
                option value="" { "all" }
                @if !is_known { option selected { (definition.unwrap_or_default()) } }
                @for known in definitions { option selected[definition == Some(&known.name)] { (known.name) } }
            } }
            label { "Started" select name="started" {
                option value="" { "at any time" }
                @for (value, name, _) in PERIODS { option value=(value) selected[address.get("started") == Some(value)] { (name) } }
            } }
            label { "Attributes" input type="search" name="attributes" placeholder="customer=7" value=(address.get("attributes").unwrap_or_default()); }
            button { "Show" }
            @if let Some(name) = definition.filter(|_| is_known) { a href=(definition_link(name, 0)) { "Graph and source" } }
        }
    }
}

/// Lists instances, one page of them if there are more. In a form, they can be selected.
pub(super) fn table(address: &Address, instances: &[InstanceDetails], is_form: bool) -> Html {
    let rows = &instances[..instances.len().min(ROWS_MAX as usize)];
    let next = rows.last().filter(|_| instances.len() > rows.len()).map(sort_key);
    let next = next.map(|(at, id)| address.with(&[("before_ms", &at.to_string()), ("before", &id)]));
    let first = address.get("before_ms").map(|_| address.with(&[("before_ms", ""), ("before", "")]));
    html! {
        div.scroll { table {
            thead { tr { @if is_form { th { input.scripted type="checkbox" data-all aria-label="Select all"; } } th { "Workflow" } th { "Definition" } th { "Status" } th { "Started" } th.n { "Duration" } th.n { "Attempts" }
                         th { "Error" } } }
            tbody { @for instance in rows { (row(instance, is_form)) } }
        } }
        (pager(first, next))
    }
}

fn row(instance: &InstanceDetails, is_form: bool) -> Html {
    let view = &instance.view;
    let took = (instance.finished_ms > 0).then(|| duration(instance.finished_ms - instance.started_ms));
    html! {
        tr data-key=(view.id) {
            @if is_form { td { input type="checkbox" name="id" value=(view.id) aria-label={ "Select " (view.id) }; } }
            td.mono.id { a href=(instance_link(&view.id)) { (view.id) } }
            td { (definition(&view.definition, instance.version)) }
            td { (status(view.status)) @if instance.resolution.is_some() { span.soft { ", resolved" } } }
            td { (time(instance.started_ms)) }
            td.n { (took.unwrap_or_default()) }
            td.n { (view.attempts) }
            td { (excerpt(&view.error)) }
        }
    }
}

pub(super) fn instance_link(id: &str) -> String {
    link("workflow", &[("id", id)])
}

/// Links to a version of a definition; 0 for the newest.
pub(super) fn definition_link(name: &str, version: u32) -> String {
    let version = if version == 0 { String::new() } else { version.to_string() };
    link("definition", &[("name", name), ("version", &version)])
}

/// Names what an instance runs: a version of a definition, or code.
pub(super) fn definition(name: &str, version: u32) -> Html {
    html! {
        @if version > 0 { a href=(definition_link(name, version)) { (name) } span.soft { " v" (version) } }
        @else { (name) @if !name.is_empty() { span.soft { " (Rust)" } } }
    }
}

pub(super) fn status(status: Status) -> Html {
    let tone = match status {
        Status::Running => Tone::Busy,
        Status::Completed => Tone::Good,
        Status::Compensating | Status::Compensated => Tone::Warning,
        Status::Failed | Status::Stuck => Tone::Bad,
        Status::Cancelled => Tone::Neutral,
    };
    state(tone, status.as_str())
}

#[cfg(test)]
pub(super) mod tests {
    use axum::body::Bytes;
    use tiebeam_workflow::InstanceView;

    use super::*;

    pub(crate) fn instance(id: &str, status: Status, started_ms: i64) -> InstanceDetails {
        let view = InstanceView {
            id: id.to_owned(),
            definition: "order".to_owned(),
            status,
            position: 3,
            attempts: 2,
            result: Bytes::new(),
            error: String::new(),
        };
        let input = Bytes::new();
        let finished_ms = if status.is_finished() { started_ms + 1_500 } else { 0 };
        let sleeps_until_ms = None;
        let has_history = true;
        let resolution = None;
        InstanceDetails { view, version: 1, input, started_ms, finished_ms, sleeps_until_ms, has_history, resolution }
    }

    fn page(query: &str, found: Vec<InstanceDetails>) -> String {
        let address = Address::new("workflows", &format!("/workflows?{query}").parse().expect("the address is valid"));
        let view = render(&address, &Found { found, searched_to: None }, None, &[], &[], &ClusterView::default());
        view.part_html("instances").unwrap().to_owned()
    }

    /// Fails if one of 10,000 instances is in no page or in two, or if a page grows with their number.
    #[test]
    fn ten_thousand_instances_come_in_pages_that_follow_each_other() {
        let all: Vec<_> =
            (0..10_000_i64).rev().map(|n| instance(&format!("order-{n}"), Status::Running, 1_000 + n / 7)).collect();

        let mut query = String::new();
        let mut seen = 0;
        loop {
            let address =
                Address::new("workflows", &format!("/workflows?{query}").parse().expect("the address is valid"));
            let before = filter(&address).expect("it is a filter").before;
            let from =
                before.map_or(0, |before| all.iter().position(|one| sort_key(one) == before).expect("it is there") + 1);
            let found: Vec<_> = all[from..].iter().take(ROWS_MAX as usize + 1).cloned().collect();
            let page = page(&query, found);

            assert!(page.len() < 40_000, "a page has {} bytes", page.len());
            for one in &all[from..from + ROWS_MAX as usize] {
                assert!(page.contains(&format!(">{}<", one.view.id)), "{} is missing", one.view.id);
            }
            seen += page.matches("<tr data-key").count();

            let Some((before, _)) = page.split_once("\" rel=\"next\"") else { break };
            let (_, next) = before.rsplit_once("workflows?").expect("the link has parameters");
            query = next.replace("&amp;", "&");
        }
        assert_eq!(seen, all.len());
    }

    #[test]
    fn empty_lists_show_a_hint_and_data_is_escaped() {
        assert!(page("", Vec::new()).contains("No workflows yet"));
        assert!(page("status=failed", Vec::new()).contains("No workflow matches"));
        let page = page("", vec![instance("<script>", Status::Failed, 1)]);
        assert!(page.contains("&lt;script&gt;") && !page.contains("<script>"), "{page}");
        assert!(page.contains("1.5 s"));
    }

    #[test]
    fn instances_can_be_limited_to_a_period_and_to_attributes() {
        let address = |query: &str| {
            Address::new("workflows", &format!("/workflows?{query}").parse().expect("the address is valid"))
        };
        assert_eq!(period(&address("started=7d")).expect("it is a period"), Some(168));
        assert_eq!(period(&address("started=")).expect("an empty value means no limit"), None);
        let error = period(&address("started=2w")).expect_err("the period is unknown").to_string();
        assert!(error.contains("\"2w\"") && error.contains("7d"), "{error}");

        let search = conditions(&address("started=1h&attributes=customer%3D7"), 3_600_005).expect("they are valid");
        assert_eq!((search.started_from_ms, &*search.attributes["customer"]), (Some(5), "7"));
        let error = conditions(&address("attributes=7"), 0).expect_err("the name is missing").to_string();
        assert!(error.contains("NAME=VALUE"), "{error}");
    }

    #[test]
    fn error_for_unknown_status_lists_the_valid_ones() {
        let address = Address::new("workflows", &"/workflows?status=done".parse().expect("the address is valid"));
        let error = filter(&address).expect_err("there is no such status").to_string();
        assert!(error.contains("\"done\"") && error.contains("completed"), "{error}");
    }
}
