//! The pages of the dashboard that list the metrics and draw them.

use std::time::Duration;

use futures::FutureExt;
use maud::{Html, html};
use tiebeam_admin::{Access, AccessRole};
use tiebeam_api::operations::QueryMetric;
use tiebeam_api::{MetricFunction, MetricKind, MetricQuery, MetricResult, MetricView, UnansweredNode};
use tiebeam_dashboard::elements::{count, empty};
use tiebeam_dashboard::{Address, Group, Page, PageError, Pages, View, link, metric_result};

use crate::query::{NODE_LABEL, QueryError};
use crate::telemetry::Telemetry;

const VIEWER: Access = Access::Role(AccessRole::Viewer);

/// The charts above the list: title, metric and function.
const OVERVIEW: [(&str, &str, MetricFunction); 6] = [
    ("Cores in use", "process_cpu_seconds_total", MetricFunction::Rate),
    ("Resident memory", "process_resident_memory_bytes", MetricFunction::Value),
    ("Messages per second", "tiebeam_actor_messages_total", MetricFunction::Rate),
    ("Crashes", "tiebeam_actor_crashes_total", MetricFunction::Increase),
    ("Commit time, p99", "tiebeam_log_commit_seconds", MetricFunction::Percentile(99.0)),
    ("Sync time, p99", "tiebeam_storage_sync_seconds", MetricFunction::Percentile(99.0)),
];

/// The ranges that the pages offer, in minutes, as far as samples are kept.
const RANGES: [u64; 5] = [5, 15, 60, 360, 1_440];

/// The most metrics that are listed; a search finds the others.
const METRICS_MAX: usize = 300;

pub(crate) fn pages(telemetry: &Telemetry) -> Pages {
    let for_list = telemetry.clone();
    let for_metric = telemetry.clone();
    let list = Page::new("telemetry", VIEWER, move |_, at| list(for_list.clone(), at).boxed());
    let metric = Page::new("metric", VIEWER, move |_, at| metric(for_metric.clone(), at).boxed());
    Pages::from_iter([list.in_navigation(Group::Monitoring, "Metrics", Some('m')), metric])
}

async fn list(telemetry: Telemetry, at: &Address) -> Result<View, PageError> {
    let range = range(at)?;
    let search = at.get("search").unwrap_or_default();

    let queries = OVERVIEW.map(|(_, name, function)| MetricQuery::new(name).function(function).range(range));
    let results = futures::future::join_all(queries.iter().map(|query| telemetry.query(query)));
    let (results, list) = futures::future::join(results, telemetry.list(None)).await;
    let list = list.map_err(page_error)?;
    let results: Vec<_> =
        OVERVIEW.iter().zip(results).filter_map(|(chart, result)| Some((chart, result.ok()?))).collect();
    let warnings = results.first().map_or(&[][..], |(_, result)| &result.warnings);

    let charts = html! {
        (ranges(&telemetry, at, range))
        (gaps(&list.unanswered, warnings))
        div.charts { @for ((title, _, function), result) in &results { (metric_result::draw(title, *function, range, result)) } }
    };
    let filter = html! {
        form.filter {
            label { "Name contains" input type="search" name="search" value=(search); }
            input type="hidden" name="minutes" value=(range.as_secs() / 60);
            button { "Show" }
        }
    };

    let found: Vec<_> = list.metrics.iter().filter(|metric| metric.name.contains(search)).collect();
    Ok(View::new("telemetry", "Metrics").part("charts", charts).part("filter", filter).part("list", table(&found)))
}

fn table(metrics: &[&MetricView]) -> Html {
    html! {
        @if metrics.is_empty() { (empty("No metrics", "No name contains this text.")) } @else {
            div.scroll { table {
                thead { tr { th { "Metric" } th { "Type" } th.n { "Series" } th.n { "Dropped" } th { "Meaning" } } }
                tbody { @for metric in metrics.iter().take(METRICS_MAX) { tr data-key=(metric.name) {
                    td { a href=(metric_link(metric)) { (metric.name) } }
                    td { (metric.kind) }
                    td.n { (count(metric.series)) }
                    td.n { (count(metric.dropped_series)) }
                    td { (metric.help) }
                } } }
            } }
        }
        @if metrics.len() > METRICS_MAX { p.soft { (metrics.len() - METRICS_MAX) " more; search for them" } }
    }
}

/// Links to the chart that suits a metric's type.
fn metric_link(metric: &MetricView) -> String {
    let function = match metric.kind {
        MetricKind::Counter => "rate",
        MetricKind::Gauge => "value",
        MetricKind::Histogram => "p99",
    };
    link("metric", &[("name", &metric.name), ("function", function)])
}

async fn metric(telemetry: Telemetry, at: &Address) -> Result<View, PageError> {
    let name = at.require("name")?;
    let range = range(at)?;
    let aggregation = at.get("aggregation").map(str::parse).transpose().map_err(PageError::Invalid)?;
    let mut request = QueryMetric::new(name).labels(at.get("labels")).function(at.get("function")).by(at.get("by"));
    request.aggregation = aggregation;
    let query = MetricQuery::try_from(request).map_err(|error| PageError::Invalid(error.to_string()))?.range(range);
    let result = telemetry.query(&query).await.map_err(page_error)?;
    let chart = html! {
        (ranges(&telemetry, at, range))
        (gaps(&result.unanswered, &result.warnings))
        @if result.cluster_wide { p.soft { "Several nodes report this for the whole cluster, so a sum takes the highest node." } }
        div.charts.wide { (metric_result::draw(&query.function.to_string(), query.function, range, &result)) }
        (metric_result::table(query.function, &result))
    };
    Ok(View::of("telemetry", name).part("filter", form(at, &query, &result)).part("chart", chart))
}

fn form(at: &Address, query: &MetricQuery, result: &MetricResult) -> Html {
    let select = |name: &str, chosen: &str, options: &[&str]| {
        let other = Some(&chosen).filter(|chosen| !options.contains(chosen));
        html! { select name=(name) { @for option in options.iter().chain(other) {
            option value=(option) selected[*option == chosen] { @if option.is_empty() { "nothing" } @else { (option) } }
        } } }
    };

    let functions: &[&str] = match result.metric.kind {
        MetricKind::Gauge => &["value", "increase"],
        MetricKind::Counter => &["value", "rate", "increase"],
        MetricKind::Histogram => &["value", "rate", "increase", "p50", "p90", "p99", "p99.9"],
    };
    let labels: Vec<_> = ["", NODE_LABEL].into_iter().chain(result.metric.labels.iter().map(String::as_str)).collect();

    html! {
        p { (result.metric.help) }
        form.filter {
            input type="hidden" name="name" value=(query.name);
            input type="hidden" name="minutes" value=(query.range.as_secs() / 60);
            label { "Function" (select("function", &query.function.to_string(), functions)) }
            label { "Group by" (select("by", &query.by.join(","), &labels)) }
            label { "Combine as" (select("aggregation", &query.aggregation.to_string(), &["sum", "max", "min"])) }
            label { "Labels" input type="search" name="labels" value=[at.get("labels")] placeholder="node=core-1"; }
            button { "Show" }
        }
    }
}

fn range(at: &Address) -> Result<Duration, PageError> {
    match at.number::<u32>("minutes")? {
        Some(0) => Err(PageError::Invalid("parameter minutes is 0, expected at least 1".to_owned())),
        minutes => Ok(Duration::from_secs(60 * minutes.map_or(RANGES[1], u64::from))),
    }
}

fn ranges(telemetry: &Telemetry, at: &Address, chosen: Duration) -> Html {
    let kept = telemetry.samples().retention().max(chosen).as_secs() / 60;
    html! {
        nav.tabs aria-label="Range" { @for minutes in RANGES.into_iter().filter(|minutes| *minutes <= kept) {
            a href=(at.with(&[("minutes", &minutes.to_string())])) aria-current=[(60 * minutes == chosen.as_secs()).then_some("true")] {
                @if minutes < 60 { (minutes) " min" } @else { (minutes / 60) " h" }
            }
        } }
    }
}

/// Explains why values are incomplete.
fn gaps(unanswered: &[UnansweredNode], warnings: &[String]) -> Html {
    html! {
        @if !unanswered.is_empty() {
            p.problem { @for UnansweredNode { node, reason } in unanswered { "The values lack " (node) ": " (reason) ". " } }
        }
        @for warning in warnings { p.soft { "Note: " (warning) "." } }
    }
}

fn page_error(error: QueryError) -> PageError {
    match error {
        QueryError::Invalid(reason) => PageError::Invalid(reason),
        QueryError::UnknownMetric { .. } | QueryError::UnknownNode(_) => PageError::NotFound(error.to_string()),
        QueryError::NoAnswer(_) => PageError::unavailable(&error),
    }
}
