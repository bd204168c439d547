//! Tests of samples and queries together, with several nodes on a clock of their own.

use tiebeam_api::{Aggregation, LabelMatcher, MetricQuery, MetricResult};
use tiebeam_metrics::Histogram;

use super::*;
use crate::query::Merger;

const INTERVAL: Duration = Duration::from_secs(10);

/// A node that takes a sample at each interval. Its clock is unrelated to those of others.
struct Node {
    name: &'static str,
    samples: Samples,
    now: Instant,
}

impl Node {
    fn new(name: &'static str) -> Self {
        let now = Instant { nanos: name.len() as u64 * 1_000_000_000_000_000 };
        Self { name, samples: Samples::new(&MetricsSection::default()), now }
    }

    fn with_bytes_max(bytes_max: u64) -> Self {
        Self { samples: Samples::new(&MetricsSection { bytes_max, ..MetricsSection::default() }), ..Self::new("a") }
    }

    fn sample(&mut self, write: impl FnOnce(&mut Scrape)) {
        let mut scrape = Scrape::default();
        write(&mut scrape);
        self.now = self.now + INTERVAL;
        self.samples.add(scrape.into_families(), self.now);
    }

    /// Takes one sample of the counter `orders_total` for each count.
    fn orders(mut self, shop: &str, counts: &[u64]) -> Self {
        for count in counts {
            self.sample(|scrape| scrape.counters("orders_total", "", ["shop"], [([shop], *count)]));
        }
        self
    }

    fn bytes(&self) -> usize {
        read_lock(&self.samples.state).store.bytes()
    }
}

fn ask(nodes: &[&Node], query: MetricQuery) -> Result<MetricResult, QueryError> {
    let plan = Plan::new(query, INTERVAL)?;
    let mut merger = Merger::new(&plan);
    for node in nodes {
        merger.add(node.name.to_owned(), node.samples.evaluate(&plan, node.name, node.now)?)?;
    }
    merger.finish(1_000_000, || None)
}

fn latest(nodes: &[&Node], query: MetricQuery) -> Option<f64> {
    ask(nodes, query).unwrap().latest()
}

fn orders(function: MetricFunction) -> MetricQuery {
    MetricQuery::new("orders_total").function(function)
}

#[test]
fn points_of_nodes_are_added_whatever_their_clocks_show() {
    let a = Node::new("a").orders("Graz", &[0, 10, 30, 60]);
    let b = Node::new("bb").orders("Linz", &[100, 200, 50, 150]);
    let over_range = |function| ask(&[&a, &b], orders(function).range(INTERVAL * 2)).unwrap();
    let result = over_range(MetricFunction::Value);
    assert_eq!(result.times_ms, [980_000, 990_000, 1_000_000]);
    assert_eq!(result.series[0].values, [210.0, 80.0, 210.0].map(Some));
    assert!(result.warnings.is_empty() && !result.cluster_wide);
    assert_eq!(over_range(MetricFunction::Rate).series[0].values, [11.0, 7.0, 13.0].map(Some), "b was reset");

    let increase = orders(MetricFunction::Increase).window(INTERVAL * 2);
    assert_eq!(latest(&[&a, &b], increase.clone()), Some(200.0));
    assert_eq!(latest(&[&a, &b], increase.clone().aggregation(Aggregation::Max)), Some(150.0));
    assert_eq!(latest(&[&a, &b], increase.clone().aggregation(Aggregation::Min)), Some(50.0));
    assert_eq!(latest(&[&a, &b], increase.ago(INTERVAL)), Some(180.0));
}

#[test]
fn series_are_selected_and_grouped_by_labels() {
    let a = Node::new("a").orders("Graz", &[1]);
    let b = Node::new("b").orders("Linz", &[2]);
    let all = || orders(MetricFunction::Value);
    let selected = |text| latest(&[&a, &b], all().matching(LabelMatcher::parse_list(text).unwrap().remove(0)));
    let conditions = ["shop=Graz", "shop!=Graz", "shop=~.*z", "shop=~Gr", "shop!~L...|x", "node=b"];
    assert_eq!(conditions.map(selected), [Some(1.0), Some(2.0), Some(3.0), None, Some(1.0), Some(2.0)]);
    let grouped = ask(&[&b, &a], all().by("node").by("shop")).unwrap().series;
    let rows: Vec<_> = grouped.iter().map(|of| (&*of.labels["node"], &*of.labels["shop"], of.latest())).collect();
    assert_eq!(rows, [("a", "Graz", Some(1.0)), ("b", "Linz", Some(2.0))]);
}

/// Fails if percentiles of nodes are averaged or added, or if they include observations before the window.
#[test]
fn buckets_are_merged_before_a_percentile_is_taken() {
    let node = |name, count, seconds| {
        let mut node = Node::new(name);
        let histogram = Histogram::seconds();
        (0..5_000).for_each(|_| histogram.record(9.0));
        node.sample(|scrape| scrape.histogram("wait_seconds", "", &histogram));
        (0..count).for_each(|_| histogram.record(seconds));
        node.sample(|scrape| scrape.histogram("wait_seconds", "", &histogram));
        node
    };
    let fast = node("fast", 900, 0.007);
    let slow = node("slow", 100, 0.7);
    let idle = node("idle", 0, 0.0);
    let query = |function| MetricQuery::new("wait_seconds").function(function).window(INTERVAL);
    let percentile = |percent| query(MetricFunction::Percentile(percent));
    assert_eq!(latest(&[&idle, &fast, &slow], percentile(45.0)), Some(0.0075));
    assert_eq!(latest(&[&idle, &fast, &slow], percentile(95.0)), Some(0.75));
    assert_eq!(latest(&[&idle, &fast, &slow], percentile(50.0).aggregation(Aggregation::Max)), Some(0.75));
    assert_eq!(latest(&[&idle, &fast, &slow], query(MetricFunction::Rate)), Some(100.0));
    assert_eq!(latest(&[&idle], percentile(50.0)), None);
    let beyond = node("beyond", 100, 300.0);
    let warnings = |query| ask(&[&fast, &beyond], query).unwrap().warnings;
    assert!(warnings(percentile(50.0)).is_empty());
    for query in [percentile(99.0), percentile(50.0).aggregation(Aggregation::Max)] {
        assert_eq!(warnings(query), ["the buckets end at 10, so a percentile of 10 may be much higher"]);
    }

    let part = |name| MetricQuery::new(name).function(MetricFunction::Increase).window(INTERVAL);
    let parts = ["wait_seconds_count", "wait_seconds_sum"].map(|name| latest(&[&idle, &fast, &slow], part(name)));
    assert_eq!(parts.map(|value| value.map(f64::round)), [Some(1_000.0), Some(76.0)]);
    assert_eq!(latest(&[&idle], MetricQuery::new("wait_seconds_sum")).map(f64::round), Some(45_000.0));
    let refused = ask(&[&idle], MetricQuery::new("wait_seconds_sum").function(MetricFunction::Percentile(50.0)));
    assert!(refused.unwrap_err().to_string().starts_with("metric wait_seconds_sum is a counter"));

    let (increase, covered) = slow.samples.increase("wait_seconds", INTERVAL).unwrap();
    let tiebeam_metrics::Value::Histogram(buckets) = &increase.series[0].value else { panic!("{increase:?}") };
    assert_eq!((buckets.count(), buckets.sum.round(), covered), (100, 70.0, INTERVAL));
}

#[test]
fn metric_of_the_whole_cluster_counts_once() {
    let nodes = [("a", 7_u64), ("b", 7), ("c", 6)].map(|(name, keys)| {
        let mut node = Node::new(name);
        node.sample(|scrape| scrape.gauge("tiebeam_kv_keys", "", keys));
        node
    });
    let result = ask(&nodes.each_ref(), MetricQuery::new("tiebeam_kv_keys")).unwrap();
    assert_eq!((result.latest(), result.cluster_wide), (Some(7.0), true));
}

/// Fails if the offset of a partition counts as new records when its leader moves to a node.
#[test]
fn counter_that_appears_counts_from_zero_but_a_gauge_does_not() {
    let mut node = Node::new("a");
    node.sample(|_| {});
    for value in [1_000_u64, 1_005] {
        node.sample(|scrape| {
            scrape.counter("errors_total", "", value);
            scrape.gauge("end_offset", "", value);
        });
    }
    node.sample(|_| {});
    let increase = |name| latest(&[&node], MetricQuery::new(name).function(MetricFunction::Increase));
    assert_eq!(["errors_total", "end_offset"].map(increase), [Some(1_005.0), Some(5.0)]);
    assert_eq!(latest(&[&node], MetricQuery::new("end_offset")), None);
    let refused = ask(&[&node], MetricQuery::new("end_offset").function(MetricFunction::Rate)).unwrap_err();
    assert!(refused.to_string().contains("is a gauge, and only counters and histograms have a rate"), "{refused}");
    assert_eq!(node.samples.newest("end_offset").unwrap().series, []);
}

/// Fails if an answer has a number that JSON can't carry to the asking node.
#[test]
fn infinite_value_is_no_point() {
    let mut node = Node::new("a");
    node.sample(|scrape| scrape.gauges("ratio", "", ["of"], [(["a"], f64::INFINITY), (["b"], 2.0)]));
    assert_eq!(latest(&[&node], MetricQuery::new("ratio")), Some(2.0));
}

#[test]
fn incomplete_answers_say_so() {
    let old = Node::new("old").orders("Graz", &[1; 7]);
    let young = Node::new("young").orders("Graz", &[2; 2]);
    let result = ask(&[&old, &young], orders(MetricFunction::Value).range(INTERVAL * 3)).unwrap();
    assert_eq!(result.series[0].values, [1.0, 1.0, 3.0, 3.0].map(Some));
    assert_eq!(result.warnings, ["samples reach back only 10 s on young"]);

    let mut other = Node::new("other");
    other.sample(|scrape| scrape.gauge("orders_total", "", 5_u64));
    let result = ask(&[&old, &other], orders(MetricFunction::Value)).unwrap();
    assert_eq!((result.latest(), &*result.unanswered[0].node), (Some(1.0), "other"));

    let stalled = Node { now: old.now + INTERVAL * 4, ..old };
    assert_eq!(latest(&[&stalled], orders(MetricFunction::Value)), None, "an old sample isn't the present value");
    assert!(!stalled.samples.is_current(stalled.now) && young.samples.is_current(young.now + INTERVAL * 3));
}

#[test]
fn queries_that_make_no_sense_are_refused() {
    let node = Node::new("a").orders("Graz", &[1]);
    let value = || orders(MetricFunction::Value);
    let pattern = |text: &str| value().matching(LabelMatcher::parse_list(&format!("shop=~{text}")).unwrap().remove(0));
    for (query, reason) in [
        (MetricQuery::new("order"), "metric \"order\" has no samples"),
        (MetricQuery::new("orders_total_sum"), "has no samples"),
        (value().by("shp"), "has no label \"shp\"; it has shop, node"),
        (value().label("shp", ""), "has no label \"shp\""),
        (pattern("a)|(b"), "can't be used"),
        (pattern("(a{999}){999}"), "can't be used"),
        ((0..33).fold(value(), |query, _| query.by("shop")), "at most 32"),
        (orders(MetricFunction::Percentile(99.0)), "is a counter, and only histograms"),
        (orders(MetricFunction::Percentile(f64::NAN)), "expected 0 to 100"),
        (value().window(INTERVAL), "a window needs"),
        (value().step(INTERVAL), "a step needs a range"),
        (value().range(INTERVAL).step(Duration::ZERO), "samples are 10s apart"),
        (value().range(INTERVAL * 1_001).step(INTERVAL), "the limit is 1000"),
        (value().ago(Duration::MAX), "more than a week"),
    ] {
        let error = ask(&[&node], query).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
    assert_eq!(ask(&[&node], value().range(INTERVAL * 1_000).step(INTERVAL)).unwrap().times_ms.len(), 1_001);
}

/// Fails if memory grows after the retention, or if a busy counter takes more than three bytes a sample.
#[test]
fn an_hour_is_kept_in_flat_memory() {
    let mut node = Node::new("a");
    let mut bytes = Vec::new();
    for round in 0..1_500_u64 {
        node.sample(|scrape| {
            scrape.counters("orders_total", "", ["shop"], (0..10).map(|shop| ([shop.to_string()], 1_000 * round)));
            scrape.gauges("session", "", ["id"], [([(round / 100).to_string()], 1_u64)]);
        });
        bytes.push(node.bytes());
    }
    assert!(bytes[1_499] <= bytes[599] + 100 && bytes[1_499] < 24_000, "{} then {}", bytes[599], bytes[1_499]);
    let hour = Duration::from_secs(3_600);
    let result = ask(&[&node], orders(MetricFunction::Increase).window(hour)).unwrap();
    assert_eq!((result.latest(), result.warnings.len()), (Some(3_600_000.0), 0));
    assert_eq!(latest(&[&node], orders(MetricFunction::Value).ago(hour + INTERVAL)), None);
    assert_eq!(node.samples.list()[1].series, 4, "only the sessions 11 to 14 existed in the last hour");
}

#[test]
fn label_with_too_many_values_costs_only_its_own_metric() {
    let mut node = Node::with_bytes_max(1 << 20);
    let sample = |node: &mut Node, users: u64, round: u64| {
        node.sample(|scrape| {
            scrape.counters("visits_total", "", ["user"], (0..users).rev().map(|user| ([user.to_string()], round)));
            scrape.counters("orders_total", "", ["shop"], (0..round).map(|shop| ([shop.to_string()], 1_u64)));
        });
        assert!(node.bytes() <= 1 << 20);
    };
    (1..=5).for_each(|round| sample(&mut node, if round == 1 { 10 } else { 10_000 }, round));
    let [orders, visits] = &node.samples.list()[..] else { panic!("two metrics are expected") };
    assert_eq!((orders.series, orders.dropped_series), (5, 0));
    assert!(visits.series > 3_000 && visits.series + visits.dropped_series == 10_000, "{visits:?}");
    let oldest = ask(&[&node], MetricQuery::new("visits_total").label("user", "9")).unwrap();
    assert_eq!(oldest.latest(), Some(5.0));
    assert_eq!(
        oldest.warnings,
        [format!("{} series are missing; hint: raise metrics.bytes_max", visits.dropped_series)]
    );
    let mut scrape = Scrape::default();
    node.samples.measure(&mut scrape);
    assert!(scrape.into_text().ends_with(&format!("dropped_series {}\n", visits.dropped_series)));

    // With room again, the series return, and their earlier counts are no burst.
    node.samples.configure(&MetricsSection::default());
    for round in [6_u64, 7] {
        node.sample(|scrape| {
            scrape.counters("visits_total", "", ["user"], (0..10_000).map(|user| ([user.to_string()], round)))
        });
    }
    let result =
        ask(&[&node], MetricQuery::new("visits_total").function(MetricFunction::Increase).window(INTERVAL)).unwrap();
    assert_eq!((result.latest(), result.metric.dropped_series), (Some(visits.series as f64), 0));
}

/// A core has five series for each replica, and three or four for each partition that it leads.
#[test]
fn ten_thousand_partitions_fit_into_half_of_the_default_limit() {
    let mut node = Node::new("a");
    let rows = || (0..10_000).map(|partition| (["flights".to_owned(), partition.to_string()], 1_u64));
    for _ in 0..2 {
        node.sample(|scrape| {
            (0..9).for_each(|at| scrape.gauges(&format!("m{at}"), "", ["topic", "partition"], rows()))
        });
    }
    assert!(node.bytes() < 16 << 20, "{}", node.bytes());
    let by_partition = |steps| ask(&[&node], MetricQuery::new("m0").by("partition").range(INTERVAL * steps));
    assert_eq!(by_partition(9).unwrap().series.len(), 10_000);
    assert!(by_partition(10).unwrap_err().to_string().contains("more than 100000 values"));
}
