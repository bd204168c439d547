use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use tiebeam_metrics::{Histogram, Scrape};
use tiebeam_world::{ReadMostly, lock};

/// The counters of a client since its creation.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    /// Records that were published by name and acknowledged, by topic.
    published: ReadMostly<BTreeMap<String, AtomicU64>>,
    /// The counters of groups by topic and group.
    groups: Mutex<BTreeMap<[String; 2], Arc<GroupCounters>>>,
}

/// The counters of a group's members in this process.
#[derive(Debug, Default)]
pub(crate) struct GroupCounters {
    pub(crate) handled: AtomicU64,
    pub(crate) failed: AtomicU64,
    pub(crate) dead_letters: AtomicU64,
    /// Members whose circuit breaker is open or half open.
    pub(crate) breakers_open: AtomicU64,
    pub(crate) breakers_opened: AtomicU64,
    pub(crate) latency: Latency,
}

/// The times from the timestamps of records until their first attempt, in seconds.
#[derive(Debug)]
pub(crate) struct Latency(Histogram);

impl Default for Latency {
    fn default() -> Self {
        Self(Histogram::seconds())
    }
}

impl Latency {
    /// Records that a handler gets a record at `now_ms`, unless that has no timestamp.
    pub(crate) fn record(&self, timestamp_ms: i64, now_ms: i64) {
        if timestamp_ms > 0 {
            self.0.record(now_ms.saturating_sub(timestamp_ms).max(0) as f64 / 1_000.0);
        }
    }
}

impl Counters {
    pub(crate) fn add_published(&self, topic: &str, records: usize) {
        if let Some(count) = self.published.read().get(topic) {
            count.fetch_add(records as u64, Ordering::Relaxed);
            return;
        }
        *self.published.write().entry(topic.to_owned()).or_default().get_mut() += records as u64;
    }

    pub(crate) fn group(&self, topic: &str, group: &str) -> Arc<GroupCounters> {
        let mut groups = lock(&self.groups);
        Arc::clone(groups.entry([topic.to_owned(), group.to_owned()]).or_default())
    }

    pub(super) fn measure(&self, scrape: &mut Scrape) {
        let Self { published, groups } = self;

        let help = "Records that this node published by the name of their topic, and that were acknowledged.";
        let rows: Vec<_> = published
            .read()
            .iter()
            .map(|(topic, records)| ([topic.clone()], records.load(Ordering::Relaxed)))
            .collect();
        scrape.counters("tiebeam_topics_published_records_total", help, ["topic"], rows);

        let groups = lock(groups).clone();
        let mut counters = |name: &str, help: &str, count: fn(&GroupCounters) -> &AtomicU64| {
            let rows = groups.iter().map(|(labels, group)| (labels.clone(), count(group).load(Ordering::Relaxed)));
            scrape.counters(name, help, ["topic", "group"], rows);
        };
        let help = "Records that members of the group on this node handled.";
        counters("tiebeam_topics_handled_records_total", help, |group| &group.handled);
        let help = "Attempts of members of the group on this node that failed.";
        counters("tiebeam_topics_failed_attempts_total", help, |group| &group.failed);
        let help = "Records that went to the group's dead-letter topic from this node.";
        counters("tiebeam_topics_dead_letters_total", help, |group| &group.dead_letters);
        let help = "How often a closed circuit breaker of the group's members on this node opened.";
        counters("tiebeam_topics_breaker_opened_total", help, |group| &group.breakers_opened);

        let help = "Members of the group on this node whose circuit breaker is open or half open.";
        let rows = groups.iter().map(|(labels, group)| (labels.clone(), group.breakers_open.load(Ordering::Relaxed)));
        scrape.gauges("tiebeam_topics_open_breakers", help, ["topic", "group"], rows);

        let help = "Time from the timestamp of a record until a member of the group on this node begins to handle it.";
        let rows = groups.iter().map(|(labels, group)| (labels.clone(), &group.latency.0));
        scrape.histograms("tiebeam_topics_delivery_latency_seconds", help, ["topic", "group"], rows);
    }
}
