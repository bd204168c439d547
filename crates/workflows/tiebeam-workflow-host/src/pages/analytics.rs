//! Statistics of workflows: totals, success rate, durations, and trends as charts.

use maud::{Html, html};
use tiebeam_dashboard::elements::{Tone, duration, empty, grouped, tile, time, unknown};
use tiebeam_dashboard::{PageError, View, link};
use tiebeam_workflow::Status;

use crate::analytics::{Analytics, Bucket, DAY_MS, DAYS, HOUR_MS, HOURS, Sample, trend};

const WIDTH: f64 = 720.0;
const HEIGHT: f64 = 150.0;
const LEFT_MARGIN: f64 = 52.0;
const FOOTER_HEIGHT: f64 = 20.0;

/// The maximum number of definitions of the table.
const DEFINITIONS_MAX: usize = 100;

pub(super) async fn view(analytics: Analytics) -> Result<View, PageError> {
    let sample = analytics.sample().await.map_err(|error| PageError::unavailable(&error))?;
    Ok(render(&sample))
}

fn render(sample: &Sample) -> View {
    let page = View::new("analytics", "Analytics");
    if sample.counts.started == 0 {
        return page.part(
            "totals",
            empty(
                "No workflows yet",
                html! { "Their numbers appear here. The " a href="demo" { "demo" } " starts some." },
            ),
        );
    }

    let hours = trend(&sample.statistics, sample.read_ms, HOUR_MS, HOURS);
    let days = trend(&sample.statistics, sample.read_ms, DAY_MS, DAYS);
    let trends = html! {
        (chart("Last 24 hours", &hours, 11..16))
        (chart("Last 30 days", &days, 5..10))
        @if let Some(since) = sample.complete_since_ms { p.soft { "Trends are complete from " (time(since)) " on." } }
    };
    let export = html! {
        p { "Export the newest instances as " a href="api/analytics/export?format=csv" { "CSV" } " or "
            a href="api/analytics/export?format=json" { "JSON" } "." }
    };

    page.part("totals", totals(sample))
        .part("trends", trends)
        .part("definitions", definitions(sample))
        .part("export", export)
}

fn totals(sample: &Sample) -> Html {
    let durations = sample.statistics.durations();
    let took = |percent| durations.percentile(percent).map_or_else(|| "–".to_owned(), duration);
    let rate = sample.success_rate().map_or_else(|| "–".to_owned(), |rate| format!("{rate} %"));
    let counts = &sample.counts;
    let failed = link("workflows", &[("status", "failed")]);
    html! {
        ul.tiles aria-label="Totals" {
            (tile("success rate", rate, Tone::Neutral, "workflows?status=completed"))
            (tile("started", grouped(counts.started), Tone::Neutral, "workflows"))
            (tile("completed", grouped(counts.completed), Tone::Neutral, "workflows?status=completed"))
            (tile("failed or compensated", grouped(sample.failed() + counts.compensated), if sample.failed() > 0 { Tone::Bad } else { Tone::Neutral }, &failed))
            (tile("cancelled", grouped(sample.statistics.cancelled), Tone::Neutral, "workflows?status=cancelled"))
            (tile("median duration", took(50), Tone::Neutral, "#definitions"))
            (tile("95th percentile", took(95), Tone::Neutral, "#definitions"))
            (tile("99th percentile", took(99), Tone::Neutral, "#definitions"))
        }
    }
}

/// Draws the ended workflows of each bucket as a stacked bar. `label` is the part of the formatted start time that
/// names a bucket.
fn chart(title: &str, buckets: &[Bucket], label: std::ops::Range<usize>) -> Html {
    let top = buckets.iter().map(|bucket| bucket.counts.completed + bucket.counts.failed).max().unwrap_or(0).max(1);
    let name = |bucket: &Bucket| tiebeam_units::format_timestamp(bucket.start_ms)[label.clone()].to_owned();
    #[expect(clippy::cast_precision_loss, reason = "a pixel is precise enough")]
    let height = |value: u64| ((value as f64 / top as f64 * HEIGHT) * 10.0).round() / 10.0;
    #[expect(clippy::cast_precision_loss, reason = "there are few buckets")]
    let step = WIDTH / buckets.len().max(1) as f64;
    let every = buckets.len().div_ceil(8).max(1);

    html! {
        h2 { (title) }
        div.scroll { svg.chart width=(LEFT_MARGIN + WIDTH) height=(HEIGHT + FOOTER_HEIGHT + 8.0) role="img" aria-label={ "Ended workflows, " (title) "; the table below has the same data" } {
            line x1=(LEFT_MARGIN) x2=(LEFT_MARGIN + WIDTH) y1="6" y2="6" {} line x1=(LEFT_MARGIN) x2=(LEFT_MARGIN + WIDTH) y1=(HEIGHT + 6.0) y2=(HEIGHT + 6.0) {}
            text.soft x=(LEFT_MARGIN - 8.0) y="12" text-anchor="end" { (grouped(top)) } text.soft x=(LEFT_MARGIN - 8.0) y=(HEIGHT + 6.0) text-anchor="end" { "0" }
            @for (number, bucket) in (0_u32..).zip(buckets) {
                @let x = LEFT_MARGIN + f64::from(number) * step;
                @let (done, failed) = (height(bucket.counts.completed), height(bucket.counts.failed));
                g {
                    title { (name(bucket)) ": " (bucket.counts.completed) " completed, " (bucket.counts.failed) " failed" }
                    rect.bar-done x=(round(x + 2.0)) width=(round(step - 4.0)) y=(round(HEIGHT + 6.0 - done)) height=(done) {}
                    rect.bar-failed x=(round(x + 2.0)) width=(round(step - 4.0)) y=(round(HEIGHT + 6.0 - done - failed)) height=(failed) {}
                }
                @if (number as usize).is_multiple_of(every) { text.soft x=(round(x + 2.0)) y=(HEIGHT + FOOTER_HEIGHT + 2.0) { (name(bucket)) } }
            }
        } }
        details.fold data-key=(title) {
            summary { "As a table" }
            table {
                thead { tr { th { "From" } th.n { "Started" } th.n { "Completed" } th.n { "Failed" } th.n { "Cancelled" } } }
                tbody { @for bucket in buckets.iter().rev() { tr { td { (time(bucket.start_ms)) } td.n { (grouped(bucket.counts.started)) }
                    td.n { (grouped(bucket.counts.completed)) } td.n { (grouped(bucket.counts.failed)) }
                    td.n { (grouped(bucket.counts.cancelled)) } } } }
            }
        }
    }
}

fn round(value: f64) -> f64 {
    (value * 10.0).round() / 10.0
}

fn definitions(sample: &Sample) -> Html {
    let mut definitions: Vec<_> = sample.statistics.definitions.iter().collect();
    definitions.sort_by_key(|(_, statistics)| std::cmp::Reverse(statistics.total()));

    html! {
        h2 { "By definition" }
        p.soft { "Of the " (grouped(definitions.iter().map(|(_, of)| of.total()).sum())) @if sample.complete_since_ms.is_some() { " newest" } " instances that are kept." }
        div.scroll { table {
            thead { tr { th { "Definition" } th.n { "Instances" } th.n { "Completed" } th.n { "Failed" } th.n { "Cancelled" }
                         th.n { "Compensated" } th.n { "Median duration" } th.n { "95th percentile" } } }
            tbody { @for (name, of) in definitions.into_iter().take(DEFINITIONS_MAX) {
                tr data-key=(name) {
                    td { a href=(link("workflows", &[("definition", name)])) { @if name.is_empty() { "unknown" } @else { (name) } } }
                    td.n { (grouped(of.total())) }
                    @for status in [Status::Completed, Status::Failed, Status::Cancelled, Status::Compensated] { td.n { (grouped(of.count(status))) } }
                    @for percent in [50, 95] { td.n { @if let Some(ms) = of.durations.percentile(percent) { (duration(ms)) } @else { (unknown()) } } }
                }
            } }
        } }
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_workflow::Counts;

    use super::*;
    use crate::pages::workflows::tests::instance;

    #[test]
    fn charts_have_a_bar_for_each_hour_and_each_day() {
        let now = 1_766_320_265_123;
        let instances = [instance("a", Status::Completed, now - 5_000), instance("b", Status::Failed, now - 5_000)];
        let counts = Counts { started: 2, completed: 1, failed: 1, ..Counts::default() };
        let page = render(&Sample::of(counts, &instances, now));
        let totals = page.part_html("totals").unwrap();
        let trends = page.part_html("trends").unwrap();
        assert!(totals.contains("50 %") && totals.contains("1.5 s"), "{totals}");
        assert!(
            trends.contains("12:00: 1 completed, 1 failed") && trends.contains("12-21: 1 completed, 1 failed"),
            "{trends}"
        );
        assert_eq!(trends.matches("bar-done").count(), HOURS + DAYS);
        assert!(!trends.contains("NaN"));
    }

    #[test]
    fn page_without_workflows_has_no_charts() {
        let page = render(&Sample::of(Counts::default(), &[], 0));
        assert!(page.part_html("totals").unwrap().contains("No workflows yet"));
    }
}
