//! `tiebeam metrics`: lists the metrics of the cluster, and prints their recent values.

use std::io::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use tiebeam_api::operations::{ListMetrics, QueryMetric};
use tiebeam_api::{Aggregation, LabelMatcher, MetricFunction, MetricKind, MetricQuery, MetricResult};
use tiebeam_units::Moment;

use crate::arguments::duration;
use crate::http::{self, Node, NodeFilter};
use crate::output::{self, Output, show, stdout};

/// The arguments of `tiebeam metrics`.
#[derive(Debug, Args)]
pub struct MetricsArgs {
    /// The metric; for a histogram also NAME_sum or NAME_count. Without it, all metrics are listed.
    name: Option<String>,
    #[command(flatten)]
    query: QueryArgs,
    #[command(flatten)]
    nodes: NodeFilter,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
}

#[derive(Debug, Args)]
#[group(requires = "name")]
struct QueryArgs {
    /// Only series whose label meets a condition: topic=orders, or the same with !=, =~ or !~. May be repeated.
    #[arg(long, value_name = "CONDITION")]
    label: Vec<String>,
    /// The increase of a counter or histogram per second.
    #[arg(long, conflicts_with_all = ["increase", "percentile"])]
    rate: bool,
    /// The increase within the window.
    #[arg(long, conflicts_with = "percentile")]
    increase: bool,
    /// A percentile of a histogram within the window, such as 99.
    #[arg(long, value_name = "PERCENT", value_parser = percentile)]
    percentile: Option<MetricFunction>,
    /// One row for each value of these labels; node is one.
    #[arg(long, value_name = "LABEL", value_delimiter = ',')]
    by: Vec<String>,
    /// How series are combined: sum, max or min. Default: sum.
    #[arg(long, value_name = "HOW")]
    aggregation: Option<Aggregation>,
    /// Print the values from this time on: 15m, 03:00 (UTC), or RFC 3339. Default: only the last value.
    #[arg(long, value_name = "TIME")]
    since: Option<Moment>,
    /// The time of the last value. Default: now.
    #[arg(long, value_name = "TIME")]
    until: Option<Moment>,
    /// The time between values. Default: about a sixtieth of the range.
    #[arg(long, value_parser = duration, requires = "since")]
    step: Option<Duration>,
    /// The time that a rate, increase or percentile covers. Default: the step, or 1m without --since.
    #[arg(long, value_parser = duration)]
    window: Option<Duration>,
}

/// Runs `tiebeam metrics`.
pub fn run(args: MetricsArgs) -> Result<ExitCode> {
    let MetricsArgs { name, query, nodes, output } = args;
    let (node, from) = nodes.split()?;
    http::exit_code(match name {
        Some(name) => node.query_metric(query.into_query(name, from, tiebeam_world::wall_clock_ms())?, output),
        None => node.list_metrics(from, output),
    })
}

impl QueryArgs {
    fn into_query(self, name: String, from: Option<String>, now_ms: i64) -> Result<MetricQuery> {
        ensure!(!name.is_empty(), "the name of the metric is empty; hint: tiebeam metrics lists the metrics");
        ensure!(!name.contains('{'), "metric {name:?} has labels in its name; hint: write them as --label LABEL=VALUE");

        let (since, until) = Moment::range(self.since, self.until, now_ms)?;
        let until = until.unwrap_or(now_ms).min(now_ms);
        ensure!(
            since.is_none_or(|since| since <= until),
            "--since is in the future; times without an offset are in UTC"
        );

        let before = |later: i64, earlier: i64| Duration::from_millis(later.abs_diff(earlier));
        let mut query = MetricQuery::new(name).range(before(until, since.unwrap_or(until))).ago(before(now_ms, until));
        for conditions in &self.label {
            query.matchers.extend(LabelMatcher::parse_list(conditions)?);
        }

        let flags = [(self.rate, MetricFunction::Rate), (self.increase, MetricFunction::Increase)];
        let chosen = flags.into_iter().find_map(|(is_set, function)| is_set.then_some(function));
        query.function = chosen.or(self.percentile).unwrap_or(query.function);
        query.aggregation = self.aggregation.unwrap_or(query.aggregation);
        query.by = self.by;
        query.step = self.step;
        query.window = self.window;
        query.from = from;
        Ok(query)
    }
}

impl Node {
    fn list_metrics(&self, from: Option<String>, output: Output) -> Result<()> {
        let list = self.send(ListMetrics::new().from(from))?;
        show(output, &["metric", "type", "labels", "series", "meaning"], &list.metrics, |metric| {
            let series = match metric.dropped_series {
                0 => metric.series.to_string(),
                dropped => format!("{} ({dropped} dropped)", metric.series),
            };
            [metric.name.clone(), metric.kind.to_string(), metric.labels.join(", "), series, metric.help.clone()]
        })?;
        output::warn_of_unanswered(&list.unanswered);
        Ok(())
    }

    fn query_metric(&self, query: MetricQuery, output: Output) -> Result<()> {
        let result = self.send(QueryMetric::of(query.clone()))?;
        match output {
            Output::Json => writeln!(stdout(), "{}", serde_json::to_string(&result)?)?,
            Output::Table => writeln!(stdout(), "{}", table(&query, &result))?,
        }
        output::warn_of_unanswered(&result.unanswered);
        for warning in &result.warnings {
            output::warn(warning);
        }
        Ok(())
    }
}

/// Makes one row for each point of each series. Points without a value are left out.
fn table(query: &MetricQuery, result: &MetricResult) -> comfy_table::Table {
    let mut heading = match (query.function, result.metric.kind) {
        (MetricFunction::Value, MetricKind::Histogram) => "count".to_owned(),
        (MetricFunction::Rate, _) => "per second".to_owned(),
        (function, _) => function.to_string(),
    };
    if result.cluster_wide && query.aggregation == Aggregation::Sum && !query.by.iter().any(|label| label == "node") {
        heading += " (highest node; each reports the whole cluster)";
    }

    let labels = query.by.iter().map(String::as_str);
    let mut table = output::table(&["time"].into_iter().chain(labels).chain([&*heading]).collect::<Vec<_>>());
    for series in &result.series {
        for (at_ms, value) in result.times_ms.iter().zip(&series.values) {
            let Some(value) = value else { continue };
            let labels = query.by.iter().map(|label| series.labels.get(label).cloned().unwrap_or_default());
            table.add_row(output::cells([output::time(*at_ms)].into_iter().chain(labels).chain([number(*value)])));
        }
    }
    table
}

/// Writes all digits before the point, and at least four digits in all.
fn number(value: f64) -> String {
    let decimals = (3.0 - value.abs().log10().floor()).clamp(1.0, 12.0) as usize;
    format!("{value:.decimals$}").trim_end_matches('0').trim_end_matches('.').to_owned()
}

fn percentile(text: &str) -> Result<MetricFunction, &'static str> {
    format!("p{}", text.trim_start_matches('p')).parse().map_err(|_| "expected a number from 0 to 100, such as 99.9")
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        args: MetricsArgs,
    }

    /// Reads arguments at 04:00.
    fn query(line: &str) -> Result<MetricQuery> {
        let Cli { args } = Cli::try_parse_from(["metrics"].into_iter().chain(line.split(' ')))?;
        args.query.into_query(args.name.unwrap_or_else(|| "none".to_owned()), None, 4 * 3_600_000)
    }

    #[test]
    fn options_reach_the_node_unchanged() {
        let minutes = |count: u64| Duration::from_secs(60 * count);
        let line = "wait --label a=1,b=2 --percentile 99.9 --by node,a --aggregation max --since 03:10 --until 03:40 \
                    --step 1m --window 5m";
        let expected = MetricQuery::new("wait").label("a", "1").label("b", "2").by("node").by("a");
        let expected = expected.function(MetricFunction::Percentile(99.9)).aggregation(Aggregation::Max);
        let expected = expected.range(minutes(30)).ago(minutes(20)).step(minutes(1)).window(minutes(5));
        assert_eq!(MetricQuery::try_from(QueryMetric::of(query(line).unwrap())), Ok(expected));
    }

    #[test]
    fn options_that_would_have_no_effect_are_refused() {
        for line in
            ["--rate", "--by node", "a --rate --increase", "a --step 1m", "a --percentile 101", "a --label b", "a{b=1}"]
        {
            assert!(query(line).is_err(), "{line}");
        }
    }

    #[test]
    fn numbers_keep_their_digits() {
        let values = [0.0, 100.0, 1_234_567.0, 12.345_67, -0.001_234_56];
        assert_eq!(values.map(number), ["0", "100", "1234567", "12.35", "-0.001235"]);
    }
}
