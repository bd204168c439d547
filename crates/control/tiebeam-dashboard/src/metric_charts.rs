//! Charts the recent metrics of one object on its page.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use maud::{Html, html};
use tiebeam_api::operations::QueryMetric;
use tiebeam_api::{MetricQuery, MetricResult};

use crate::address::Address;
use crate::chart::{self, Axes, Line};
use crate::context::Context;
use crate::elements::{Tone, decimal};
use crate::metric_result;
use crate::page_error::PageError;

/// The ranges that a page offers, in minutes. By default, nodes keep samples for the longest one.
const RANGES: [u64; 3] = [5, 15, 60];

/// A chart with a query for each line. All lines have the same unit.
#[derive(Debug)]
#[must_use]
pub struct Chart {
    title: &'static str,
    lines: Vec<QueriedLine>,
}

#[derive(Debug)]
struct QueriedLine {
    name: &'static str,
    tone: Tone,
    query: MetricQuery,
}

/// A drawn chart, with the reasons why its values are incomplete.
struct Drawn {
    figure: Html,
    gaps: Vec<String>,
}

impl Chart {
    /// Makes a chart without lines.
    pub const fn new(title: &'static str) -> Self {
        Self { title, lines: Vec::new() }
    }

    /// Adds the line of a query that has one series. `name` follows its present value.
    pub fn line(mut self, name: &'static str, tone: Tone, query: MetricQuery) -> Self {
        self.lines.push(QueriedLine { name, tone, query });
        self
    }

    async fn ask_and_draw(&self, context: &Context, range: Duration) -> Drawn {
        let ask = |line: &QueriedLine| context.ask(QueryMetric::of(line.query.clone().range(range)));
        self.draw(range, join_all(self.lines.iter().map(ask)).await)
    }

    fn draw(&self, range: Duration, results: Vec<Result<MetricResult, PageError>>) -> Drawn {
        let mut axes = Axes::new(range, Duration::ZERO, decimal);
        let mut lines = Vec::new();
        let mut gaps = Vec::new();
        for (line, result) in self.lines.iter().zip(results) {
            let mut points = Vec::new();
            match result {
                Ok(result) => {
                    axes = metric_result::axes(line.query.function, range, &result);
                    if let Some(series) = result.series.first() {
                        points = metric_result::points(&result, series);
                    }
                    gaps.extend(
                        result.unanswered.iter().map(|it| format!("The charts lack {}: {}.", it.node, it.reason)),
                    );
                }
                // No node has written the metric yet.
                Err(PageError::NotFound(_)) => {}
                Err(error) => gaps.push(format!("The metrics can't be read: {error}.")),
            }
            lines.push(Line::through(line.name, line.tone, points));
        }
        Drawn { figure: chart::render(self.title, &lines, &axes), gaps }
    }
}

/// Asks the nodes, and draws the charts for the range in the parameter `minutes`.
///
/// # Errors
/// If that parameter is none of the offered ranges.
pub async fn section(context: &Context, address: &Address, charts: &[Chart]) -> Result<Html, PageError> {
    let minutes = address.number("minutes")?.unwrap_or(RANGES[1]);
    if !RANGES.contains(&minutes) {
        return Err(PageError::Invalid(format!("parameter minutes is {minutes}, expected one of {RANGES:?}")));
    }

    let range = Duration::from_secs(60 * minutes);
    let drawn = join_all(charts.iter().map(|chart| chart.ask_and_draw(context, range))).await;
    let gaps: BTreeSet<&String> = drawn.iter().flat_map(|chart| &chart.gaps).collect();

    Ok(html! {
        div.heading {
            h2 { "Metrics" }
            nav.tabs aria-label="Range" { @for offered in RANGES {
                a href=(address.with(&[("minutes", &offered.to_string())])) aria-current=[(offered == minutes).then_some("true")] { (offered) " min" }
            } }
        }
        @if !gaps.is_empty() { p.problem { @for gap in gaps { (gap) " " } } }
        div.charts.thirds { @for chart in &drawn { (chart.figure) } }
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use tiebeam_api::{MetricKind, MetricSeries, MetricView, UnansweredNode};

    use super::*;

    #[test]
    fn silent_node_is_named_and_an_unknown_metric_is_only_empty() {
        let query = MetricQuery::new("heap_bytes");
        let chart = Chart::new("Memory").line("used", Tone::Busy, query.clone()).line("free", Tone::Good, query);
        let metric = MetricView::new("heap_bytes".to_owned(), MetricKind::Gauge, String::new());
        let mut used = MetricResult::new(metric, vec![0, 60_000]);
        used.series.push(MetricSeries { labels: BTreeMap::new(), values: vec![None, Some(2048.0)] });
        used.unanswered.push(UnansweredNode { node: "edge-1".to_owned(), reason: "it is down".to_owned() });

        let drawn = chart.draw(Duration::from_secs(60), vec![Ok(used), Err(PageError::NotFound(String::new()))]);
        let figure = drawn.figure.into_string();
        assert!(figure.contains(">2.00 KiB</b> used") && figure.contains("–</span></b> free"), "{figure}");
        assert_eq!(drawn.gaps, ["The charts lack edge-1: it is down."]);
    }
}
