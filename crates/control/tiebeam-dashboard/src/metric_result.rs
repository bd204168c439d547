//! Shows the result of a query of metrics as a chart and as a table.

use std::time::Duration;

use maud::{Html, html};
use tiebeam_api::{MetricFunction, MetricKind, MetricResult, MetricSeries, MetricView};

use crate::chart::{Axes, Line, render};
use crate::elements::{Tone, grouped, size, unknown};

/// The colours of the lines. A chart shows as many series, those with the highest values.
const TONES: [Tone; 5] = [Tone::Busy, Tone::Good, Tone::Warning, Tone::Neutral, Tone::Bad];

/// The most series in the table.
const ROWS_MAX: usize = 100;

/// Draws the series with the highest values.
pub fn draw(title: &str, function: MetricFunction, range: Duration, result: &MetricResult) -> Html {
    let line = |(series, tone): (&MetricSeries, Tone)| Line::through(name(series), tone, points(result, series));
    let lines: Vec<_> = highest_first(result).into_iter().zip(TONES).map(line).collect();
    render(title, &lines, &axes(function, range, result))
}

/// Returns the values of a series with their ages.
pub(crate) fn points(result: &MetricResult, series: &MetricSeries) -> Vec<(Duration, f64)> {
    ages(result).zip(&series.values).filter_map(|(age, value)| Some((age, (*value)?))).collect()
}

pub(crate) fn axes(function: MetricFunction, range: Duration, result: &MetricResult) -> Axes {
    let step = ages(result).rev().nth(1).unwrap_or_default();
    Axes::new(range, step, unit(&result.metric, function))
}

fn ages(result: &MetricResult) -> impl DoubleEndedIterator<Item = Duration> {
    let newest = result.times_ms.last().copied().unwrap_or_default();
    result.times_ms.iter().map(move |at_ms| Duration::from_millis(newest.abs_diff(*at_ms)))
}

/// Lists the series with their present, lowest and highest values.
pub fn table(function: MetricFunction, result: &MetricResult) -> Html {
    let format = unit(&result.metric, function);
    let cell =
        |value: Option<f64>| html! { td.n { @if let Some(value) = value { (format(value)) } @else { (unknown()) } } };
    html! {
        @if result.series.len() > TONES.len() { p.soft { "The chart has the first " (TONES.len()) " series." } }
        div.scroll { table {
            thead { tr { th { "Series" } th.n { "Now" } th.n { "Lowest" } th.n { "Highest" } } }
            tbody { @for series in highest_first(result).into_iter().take(ROWS_MAX) { tr {
                td { @if series.labels.is_empty() { "all" } @else { (name(series)) } }
                (cell(series.latest()))
                (cell(series.values.iter().flatten().copied().reduce(f64::min)))
                (cell(highest(series)))
            } } }
        } }
        @if result.series.len() > ROWS_MAX { p.soft { (result.series.len() - ROWS_MAX) " more; select them by their labels" } }
    }
}

fn name(series: &MetricSeries) -> String {
    series.labels.values().map(String::as_str).collect::<Vec<_>>().join(", ")
}

fn highest(series: &MetricSeries) -> Option<f64> {
    series.values.iter().flatten().copied().reduce(f64::max)
}

fn highest_first(result: &MetricResult) -> Vec<&MetricSeries> {
    let mut all: Vec<_> = result.series.iter().map(|series| (highest(series).unwrap_or(f64::MIN), series)).collect();
    all.sort_by(|a, b| b.0.total_cmp(&a.0));
    all.into_iter().map(|(_, series)| series).collect()
}

/// Returns how values are written, by the unit in the metric's name.
fn unit(metric: &MetricView, function: MetricFunction) -> fn(f64) -> String {
    let is_count = metric.kind == MetricKind::Histogram && !matches!(function, MetricFunction::Percentile(_));
    match metric.name.trim_end_matches("_total").trim_end_matches("_sum").rsplit('_').next() {
        Some("bytes") if !is_count => |bytes| if bytes < 0.0 { number(bytes) } else { size(bytes as u64) },
        Some("seconds") if !is_count && function != MetricFunction::Rate => seconds,
        _ => number,
    }
}

fn seconds(seconds: f64) -> String {
    if seconds.abs() < 1.0 { format!("{} ms", number(seconds * 1e3)) } else { format!("{} s", number(seconds)) }
}

/// Writes at least three digits: `0.00123`, `12.3`, `1,235`.
fn number(value: f64) -> String {
    match value.abs() {
        0.0 => "0".to_owned(),
        100.0..1e19 => format!("{}{}", if value < 0.0 { "-" } else { "" }, grouped(value.abs().round() as u64)),
        size @ 1e-6..100.0 => {
            let decimals = (2.0 - size.log10().floor()) as usize;
            format!("{value:.decimals$}").trim_end_matches('0').trim_end_matches('.').to_owned()
        }
        _ => format!("{value:.2e}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_any_size_are_readable() {
        let values = [0.0, 0.001_234, 0.5, 10.0, 99.99, -1_234.6, 1e-9];
        assert_eq!(values.map(number), ["0", "0.00123", "0.5", "10", "100", "-1,235", "1.00e-9"]);
    }

    /// Fails if a label can add elements to the page, or if the chart hides the largest series.
    #[test]
    fn chart_has_the_highest_series_with_their_unit() {
        let metric = MetricView::new("wait_seconds".to_owned(), MetricKind::Gauge, String::new());
        let mut result = MetricResult::new(metric, vec![0, 30_000, 60_000]);
        result.series.extend((1..=7).map(|shop| MetricSeries {
            labels: [("shop".to_owned(), format!("<i>{shop}"))].into(),
            values: vec![Some(-0.01), None, Some(f64::from(shop) / 1e3)],
        }));
        let chart = draw("value", MetricFunction::Value, Duration::from_secs(60), &result).into_string();
        assert!(chart.contains(">7 ms</b> &lt;i&gt;7") && !chart.contains("&lt;i&gt;2"), "{chart}");
        assert!(chart.contains(r#"d="M1.0 76.0h0M279.0 25.0h0""#), "{chart}");
        let table = table(MetricFunction::Value, &result).into_string();
        assert!(table.contains("&lt;i&gt;1") && table.contains("-10 ms") && !table.contains("<i>"), "{table}");
    }
}
