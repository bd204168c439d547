use std::time::Duration;

use super::parse::TERMS_MAX;
use super::{Labels, Metrics, Series, parse};

/// Series such as `lag,topic=a` with their newest values. Each has grown by its value in every minute.
pub(crate) struct Fixed<'a>(pub(crate) &'a [(&'a str, f64)]);

impl Metrics for Fixed<'_> {
    fn node(&self) -> &str {
        "core-1"
    }

    fn newest(&self, metric: &str) -> Series {
        let series = |(name, value): &(&str, f64)| {
            let mut parts = name.split(',');
            let is_wanted = parts.next() == Some(metric);
            let labels = parts.filter_map(|pair| pair.split_once('=')).map(|(k, v)| (k.to_owned(), v.to_owned()));
            is_wanted.then(|| (labels.collect(), *value))
        };
        self.0.iter().filter_map(series).collect()
    }

    fn increase(&self, metric: &str, range: Duration) -> Series {
        self.newest(metric).into_iter().map(|(labels, value)| (labels, value * range.as_secs_f64() / 60.0)).collect()
    }
}

const METRICS: Fixed<'_> = Fixed(&[
    ("lag,topic=a,partition=0", 10.0),
    ("lag,topic=a,partition=1", 30.0),
    ("lag,topic=a.b,partition=0", 5.0),
    ("limit,topic=a", 20.0),
    ("order_skew", -3.0),
    ("failed_total,shop=graz", 6.0),
    ("failed_total,shop=linz", 0.0),
    ("all_total,shop=graz", 60.0),
    ("all_total,shop=linz", 0.0),
    ("wait_bucket,of=slow,le=+Inf", 100.0),
    ("wait_bucket,of=slow,le=1", 100.0),
    ("wait_bucket,of=slow,le=0.5", 50.0),
    ("wait_bucket,of=stuck,le=0.5", 0.0),
    ("wait_bucket,of=stuck,le=1", 0.0),
    ("wait_bucket,of=stuck,le=+Inf", 100.0),
    ("wait_bucket,of=idle,le=1", 0.0),
    ("wait_bucket,of=idle,le=+Inf", 0.0),
]);

fn result(text: &str) -> Result<String, String> {
    let show = |(labels, value): (Labels, f64)| format!("{}={value}", Vec::from_iter(labels.into_values()).join("/"));
    let condition = parse(text).map_err(|error| error.to_string())?;
    let series = condition.evaluate(&METRICS).map_err(|error| error.to_string())?;
    Ok(series.into_iter().map(show).collect::<Vec<_>>().join(" "))
}

#[test]
fn conditions_mean_the_same_as_in_prometheus() {
    for (text, expected) in [
        ("lag > 9", "0/a=10 1/a=30"),
        ("2e+1 <= lag", "1/a=30"),
        ("lag{topic='a.b'}", "0/a.b=5"),
        (r#"lag{topic=~"a|x", partition!="0",}"#, "1/a=30"),
        (r#"lag{topic!~"a\\..*", zone=""} < 30"#, "0/a=10"),
        (r#"limit{instance="core-1", job="tiebeam"}"#, "a=20"),
        (r#"limit{instance="core-2"}"#, ""),
        ("missing == 0", ""),
        ("limit - 2 - 3 * (1 + 1) / -2", "a=21"),
        ("abs(order_skew) > 2 or order_skew", "=3"),
        ("limit > 99 or order_skew < 0 and order_skew", "=-3"),
        ("sum(lag)", "=45"),
        ("sum(missing)", ""),
        ("max by (topic) (lag) > on (topic) limit", "a=30"),
        ("min(lag) by (partition)", "0=5 1=30"),
        ("avg(lag) + count(lag)", "=18"),
        ("lag and on (topic) limit", "0/a=10 1/a=30"),
        ("lag unless on (topic) limit", "0/a.b=5"),
        ("limit and on (instance) order_skew", "a=20"),
        ("increase(failed_total[1h30m]) > 0", "graz=540"),
        ("rate(failed_total[5m]) / rate(all_total[5m]) > 0.05", "graz=0.1"),
        ("histogram_quantile(0.75, increase(wait_bucket[1m]))", "idle=NaN slow=0.75 stuck=1"),
        ("histogram_quantile(0.125, sum by (le) (wait_bucket))", "=0.25"),
        ("histogram_quantile(0.5, wait_bucket{of='slow', le='+Inf'})", "slow=NaN"),
        ("wait_bucket{of='slow', le='1.0'}", "1/slow=100"),
        ("limit < Inf and limit > -inf and limit != NaN and limit / 0 == +Inf", "a=20"),
        ("limit == nan or infinity", ""),
        ("lag > on (topic) limit", "a=30"),
        ("missing / on (topic) lag", ""),
    ] {
        assert_eq!(result(text).as_deref(), Ok(expected), "{text}");
    }
}

#[test]
fn mistakes_are_explained() {
    for (text, expected) in [
        ("", "expected a metric, a number or a function at the end"),
        ("1 + 1", "expected a metric, found only numbers"),
        ("lag and 1", "expected a metric beside and"),
        ("lag > 5 %", "expected an operator at column 9, found \"%\""),
        ("lag > 5m", "at column 7, found \"5m\""),
        ("lag{topic=\"ü\"} offset 5m", "expected an operator at column 16"),
        ("lag{topic=a}", "expected a string in quotes"),
        ("lag{topic=\"a}", "closing quote"),
        ("lag{topic=~\"[\"}", "the pattern for label topic is not valid"),
        ("lag{topic=~\"(a{1000}){1000}\"}", "the pattern for label topic is not valid"),
        ("rate(all_total)", "expected [ at column 15"),
        ("rate(all_total[5])", "expected a duration such as 5m"),
        ("rate(all_total[5000ms])", "expected a duration such as 5m, in s, m, h or d"),
        ("rate(all_total[4294967296s])", "expected a duration such as 5m"),
        ("rate(all_total[0s])", "expected a duration such as 5m"),
        ("absent(lag)", "absent is not supported"),
        ("histogram_quantile(99, wait_bucket)", "from 0 to 1"),
        ("histogram_quantile(0.9, rate(wait[5m]))", "such as wait_bucket"),
        ("histogram_quantile(0.9, sum(wait_bucket))", "needs the label le"),
        ("lag / on (topic) limit", "several series"),
        ("limit / on (topic) lag", "several series"),
        ("Inf", "expected a metric, found only numbers"),
        ("lag{__name__='lag'}", "__name__ is not supported"),
        ("sum by (__name__) (lag)", "__name__ is not supported"),
        ("lag and on (__name__) lag", "__name__ is not supported"),
        ("lag > bool -1", "bool is not supported"),
        ("lag > ignoring (partition) limit", "ignoring is not supported; an operator"),
        ("lag > 010", "at column 7, found \"010\""),
        ("lag{topic=~'a)|(b'}", "the pattern for label topic is not valid"),
    ] {
        let error = result(text).unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn number_of_terms_is_limited() {
    let nested = |depth: usize| format!("{}limit{}", "(".repeat(depth), ")".repeat(depth));
    assert_eq!(result(&nested(TERMS_MAX - 1)).unwrap(), "a=20");
    for text in [nested(TERMS_MAX), nested(100_000), "limit + ".repeat(TERMS_MAX) + "1"] {
        assert_eq!(result(&text).unwrap_err(), "it has more than 64 terms");
    }
}
