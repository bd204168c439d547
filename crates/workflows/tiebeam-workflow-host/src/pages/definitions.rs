//! All deployed definitions, with the numbers of their instances.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt as _;
use maud::{Html, html};
use tiebeam_admin::Access;
use tiebeam_api::operations::QueryMetric;
use tiebeam_dashboard::elements::{count, empty, time, unknown};
use tiebeam_dashboard::{Address, Component, Context, Group, Page, PageError, ResourceKind, View, link, resource};
use tiebeam_workflow::{DefinitionSummary, Status, Workflows};

/// The statuses whose instances the list counts.
const COLUMNS: [(Status, &str); 4] = [
    (Status::Running, "Running"),
    (Status::Stuck, "Stuck"),
    (Status::Failed, "Failed"),
    (Status::Completed, "Completed"),
];

/// How long a page waits for the counts, which need all partitions.
const COUNTS_TIMEOUT: Duration = Duration::from_secs(2);

/// The kept instances of each workflow, in the order of [`COLUMNS`].
type Counts = BTreeMap<String, [u64; COLUMNS.len()]>;

pub(super) const DEFINITIONS: ResourceKind = ResourceKind::new("definitions")
    .with_link(|name| Some(link("definition", &[("name", name)])))
    .with_noun("workflow")
    .always_listed();

/// Workflows in Rust. They have no page of their own.
pub(super) const WORKFLOW_CODE: ResourceKind =
    ResourceKind::new("workflow-code").with_noun("workflow").with_problems_of("definition");

pub(super) fn page(workflows: &Workflows) -> Page {
    let for_application = workflows.clone();
    Page::with_state("definitions", Access::VIEWER, workflows, |workflows, _, at| list(workflows, at).boxed())
        .in_navigation(Group::Workflows, "Definitions", None)
        .in_application(move |context| components(for_application.clone(), context).boxed())
}

async fn read_counts(workflows: &Workflows) -> Option<Counts> {
    let Ok(Ok(Some(statistics))) = tiebeam_world::timeout(COUNTS_TIMEOUT, workflows.statistics()).await else {
        return None;
    };
    let definitions = statistics.definitions.into_iter();
    Some(definitions.map(|(name, kept)| (name, COLUMNS.map(|(status, _)| kept.count(status)))).collect())
}

fn counts_of(counts: Option<&Counts>, name: &str) -> Option<[u64; COLUMNS.len()]> {
    Some(counts?.get(name).copied().unwrap_or_default())
}

async fn list(workflows: Workflows, address: &Address) -> Result<View, PageError> {
    let definitions = workflows.definitions().await.map_err(|error| PageError::unavailable(&error))?;
    let counts = read_counts(&workflows).await;
    let rows = resource::listing(
        address,
        definitions,
        |definition| definition.name.clone(),
        |rows| table(rows, counts.as_ref()),
    )?;
    Ok(View::new("definitions", "Definitions").part("definitions", rows))
}

async fn components(workflows: Workflows, context: &Context) -> Result<Vec<Component>, PageError> {
    let definitions = workflows.definitions().await.map_err(|error| PageError::unavailable(&error))?;
    let counts = read_counts(&workflows).await;
    let backlogs = context.latest(QueryMetric::new("tiebeam_workflow_backlog_instances"), "definition").await;
    // Workflows in Rust are known only by their instances.
    let mut kinds: BTreeMap<&String, &str> =
        counts.iter().flat_map(Counts::keys).map(|name| (name, "workflow-code")).collect();
    kinds.extend(definitions.iter().map(|definition| (&definition.name, "definitions")));
    let components = kinds.into_iter().map(|(name, kind)| {
        let running = counts_of(counts.as_ref(), name).map(|[running, ..]| running);
        Component::new(kind, name)
            .count(running, "running")
            .count(backlogs.get(name).map(|waiting| *waiting as u64), "waiting")
    });
    Ok(components.collect())
}

fn table(definitions: &[DefinitionSummary], counts: Option<&Counts>) -> Html {
    if definitions.is_empty() {
        return empty(
            "No definitions",
            html! { code { "tiebeam workflow deploy" } " adds one in the States Language." },
        );
    }

    html! {
        div.scroll { table {
            thead { tr { th { "Name" } th.n { "Version" } th { "Deployed" } @for (_, title) in COLUMNS { th.n { (title) } } } }
            tbody { @for definition in definitions { tr data-key=(definition.name) {
                td { (DEFINITIONS.name_link(&definition.name)) }
                td.n { (definition.version) }
                td { (time(definition.deployed_ms)) }
                @for (column, (status, _)) in COLUMNS.into_iter().enumerate() {
                    @let instances = link("workflows", &[("definition", &definition.name), ("status", status.as_str())]);
                    td.n { a href=(instances) { (counts_of(counts, &definition.name).map_or_else(unknown, |all| count(all[column]))) } }
                }
            } } }
        } }
    }
}
