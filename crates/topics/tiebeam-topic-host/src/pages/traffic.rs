//! Records the new records and the lag of topics in the dashboard's history, and draws them.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use maud::{Html, html};
use tiebeam_dashboard::chart::{self, Line};
use tiebeam_dashboard::elements::Tone;
use tiebeam_dashboard::history::History;
use tiebeam_dashboard::report::Report;
use tiebeam_dashboard::sample::{CLUSTER, Sample};

use super::lag::lags;

/// The number of topics that a past sample remembers: the busiest ones. Only they have charts.
const TOPICS_MAX: usize = 50;

/// The counter of a topic's records.
const RECORDS: &str = "records";

/// The figure of new records per second, of a topic or of all.
const RATE: &str = "record_rate";

/// The figure of the lag of consumer groups, of a topic or of all.
const LAG: &str = "record_lag";

/// The figure that says how many topics a sample has. Below [`TOPICS_MAX`], the others were idle.
const KEPT_TOPICS: &str = "kept_topics";

/// The writes to a topic, and how far its consumers are behind.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Traffic {
    /// New records per second.
    rate: f64,
    /// The sum of the lags of all consumer groups.
    lag: u64,
}

impl Traffic {
    fn write(self, object: &str, sample: &mut Sample) {
        sample.set(RATE, object, self.rate);
        sample.set(LAG, object, self.lag as f64);
    }
}

/// Writes the traffic of all topics together, and that of the busiest ones.
pub(super) fn record(report: &Report, sample: &mut Sample) {
    let mut total = Traffic::default();
    let mut busy = Vec::new();
    for partitions in report.view.partitions().chunk_by(|a, b| a.topic == b.topic) {
        let topic = &partitions[0].topic;
        let ends = partitions.iter().map(|status| (status.partition, status.end_offset));
        let rate = sample.count(RECORDS, topic, ends.collect()).unwrap_or(0.0);
        if is_hidden_topic(topic) {
            continue;
        }

        let traffic = Traffic { rate, lag: lags(partitions, &report.open_records).values().sum() };
        total.rate += traffic.rate;
        total.lag += traffic.lag;
        if traffic != Traffic::default() {
            busy.push((topic, traffic));
        }
    }
    total.write(CLUSTER, sample);

    busy.sort_by_key(|(_, traffic)| Reverse((traffic.rate.ceil() as u64, traffic.lag)));
    busy.truncate(TOPICS_MAX);
    sample.set(KEPT_TOPICS, CLUSTER, busy.len() as f64);
    for (topic, traffic) in busy {
        traffic.write(topic, sample);
    }
}

/// Returns the new records per second of each topic; empty until there are two recent reports.
pub(super) fn rates(history: &History) -> Arc<BTreeMap<String, f64>> {
    history.rates(RECORDS)
}

/// Draws the new records of all topics, and the lag of their consumers.
pub(super) fn total_charts(history: &History) -> Html {
    charts(history.points(RATE), history.points(LAG))
}

/// Draws the new records of one topic, and the lag of its consumers.
pub(super) fn topic_charts(history: &History, topic: &str) -> Html {
    let mut rate = Vec::new();
    let mut lag = Vec::new();
    for (age, traffic) in of_topic(history, topic) {
        let Some(traffic) = traffic else { continue };
        rate.push((age, traffic.rate));
        lag.push((age, traffic.lag as f64));
    }
    charts(rate, lag)
}

/// Returns whether `topic` holds the cluster's events or the files of a deployment, which totals and charts leave out.
pub(super) fn is_hidden_topic(topic: &str) -> bool {
    [tiebeam_events::CLUSTER_TOPIC, tiebeam_events::USER_TOPIC].contains(&topic) || topic.starts_with("tiebeam:files:")
}

/// Returns the age of each sample with the traffic of a topic; none where the topic may have been left out.
fn of_topic(history: &History, topic: &str) -> Vec<(Duration, Option<Traffic>)> {
    let traffic = |values: [Option<f64>; 3]| match values {
        [Some(rate), Some(lag), _] => Some(Traffic { rate, lag: lag as u64 }),
        [_, _, Some(kept)] if kept < TOPICS_MAX as f64 => Some(Traffic::default()),
        _ => None,
    };

    let samples = history.values([(RATE, topic), (LAG, topic), (KEPT_TOPICS, CLUSTER)]);
    samples.into_iter().map(|(age, values)| (age, traffic(values))).collect()
}

fn charts(rate: Vec<(Duration, f64)>, lag: Vec<(Duration, f64)>) -> Html {
    html! {
        (chart::draw("New records", &[Line::through("per second", Tone::Busy, rate)]))
        (chart::draw("Lag of consumer groups", &[Line::through("records", Tone::Busy, lag)]))
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_dashboard::history::INTERVAL;
    use tiebeam_dashboard::report::examples::{core, partition, view};

    use super::*;

    /// Returns a report of partitions, each with its topic, its number and its end.
    fn report(partitions: &[(&str, u32, u64)]) -> Report {
        let led = partitions.iter().map(|(topic, number, end)| partition(topic, *number, *end, &[]));
        Report::new(view(&[core(1, Some((Vec::new(), led.collect())))]), &[])
    }

    /// Fails if a rate covers the wrong period, or if a stale one is shown as current.
    #[test]
    fn rates_cover_the_time_since_the_last_sample() {
        let history = History::new(vec![record]);
        let start = tiebeam_world::now();
        let update = |seconds: u64, total: u64| {
            history.add(&report(&[("orders", 0, total)]), start + Duration::from_secs(seconds));
            rates(&history).get("orders").copied()
        };
        assert_eq!(update(0, 1_000), None);
        assert_eq!(update(1, 1_500), None, "too soon");
        assert_eq!(update(8, 5_000), Some(500.0));
        assert_eq!(update(9, 9_000), Some(500.0), "the last rate is shown for a while");
        assert_eq!(update(100, 9_000), None, "the last sample is too old");
    }

    #[test]
    fn partition_that_comes_back_is_no_burst_of_records() {
        let history = History::new(vec![record]);
        let start = tiebeam_world::now();
        history.add(&report(&[("t", 0, 100), ("t", 1, 9_000)]), start);
        history.add(&report(&[("t", 0, 110)]), start + INTERVAL);
        history.add(&report(&[("t", 0, 120), ("t", 1, 9_000)]), start + INTERVAL * 2);
        let rates: Vec<_> = history.points(RATE).into_iter().map(|(_, rate)| rate).collect();
        assert_eq!(rates, [2.0, 2.0]);
    }

    #[test]
    fn only_the_last_minutes_and_the_busiest_topics_are_kept() {
        let history = History::new(vec![record]);
        let start = tiebeam_world::now();
        let names: Vec<_> = (0..60).map(|number| format!("t{number}")).collect();
        for round in 0..200 {
            let ends = (1..).zip(&names).map(|(speed, name)| (name.as_str(), 0, 5 * speed * u64::from(round)));
            history.add(&report(&ends.collect::<Vec<_>>()), start + INTERVAL * round);
        }
        let samples = history.points(KEPT_TOPICS);
        assert_eq!((samples.len(), samples[0].1 as usize), (121, TOPICS_MAX));
        assert_eq!(of_topic(&history, "t59")[0].1, Some(Traffic { rate: 60.0, lag: 0 }));
        assert_eq!(of_topic(&history, "t0")[0].1, None, "a topic that was left out isn't shown as idle");
        assert_eq!(rates(&history).get("t0"), Some(&1.0));
    }

    #[test]
    fn idle_topic_is_drawn_at_zero_before_and_after_its_records() {
        let history = History::new(vec![record]);
        let start = tiebeam_world::now();
        for (round, end) in (0_u32..).zip([100, 100, 110, 110]) {
            history.add(&report(&[("t", 0, end)]), start + INTERVAL * round);
        }

        let rates: Vec<_> = of_topic(&history, "t").into_iter().map(|(_, traffic)| traffic.unwrap().rate).collect();
        assert_eq!(rates, [0.0, 2.0, 0.0]);
    }
}
