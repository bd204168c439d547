use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kafka_protocol::messages::ApiKey;
use tiebeam_metrics::Scrape;
use tiebeam_world::ReadMostly;

/// The counters of the listener since its start.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    /// The names and counts of requests by API key.
    requests: ReadMostly<BTreeMap<i16, (String, AtomicU64)>>,
    pub(crate) produced_records: AtomicU64,
    pub(crate) produced_bytes: AtomicU64,
    pub(crate) fetched_bytes: AtomicU64,
    refused_batches: AtomicU64,
    refused_connections: AtomicU64,
    throttled_ms: AtomicU64,
}

impl Counters {
    pub(crate) fn count_request(&self, key: ApiKey) {
        if let Some((_, count)) = self.requests.read().get(&(key as i16)) {
            count.fetch_add(1, Ordering::Relaxed);
            return;
        }

        let mut requests = self.requests.write();
        let (_, count) = requests.entry(key as i16).or_insert_with(|| (format!("{key:?}"), AtomicU64::new(0)));
        *count.get_mut() += 1;
    }

    pub(crate) fn count_refused_connection(&self) {
        self.refused_connections.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count_throttled(&self, pause: Duration) {
        self.throttled_ms.fetch_add(pause.as_millis() as u64, Ordering::Relaxed);
    }

    /// Returns how many batches were refused before.
    pub(crate) fn count_refused_batch(&self) -> u64 {
        self.refused_batches.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn measure(&self, scrape: &mut Scrape) {
        let row = |(kind, count): &(String, AtomicU64)| ([kind.clone()], count.load(Ordering::Relaxed));
        let rows: Vec<_> = self.requests.read().values().map(row).collect();
        scrape.counters("tiebeam_kafka_requests_total", "Requests of Kafka clients.", ["request"], rows);

        let mut counter = |name: &str, help: &str, counter: &AtomicU64| {
            scrape.counter(name, help, counter.load(Ordering::Relaxed));
        };
        let help = "Records from Kafka clients that were stored.";
        counter("tiebeam_kafka_produced_records_total", help, &self.produced_records);
        let help = "Stored size of the records from Kafka clients.";
        counter("tiebeam_kafka_produced_bytes_total", help, &self.produced_bytes);
        let help = "Size of the records that Kafka clients fetched.";
        counter("tiebeam_kafka_fetched_bytes_total", help, &self.fetched_bytes);
        let help = "Refused batches of records. The log says why.";
        counter("tiebeam_kafka_refused_batches_total", help, &self.refused_batches);
        let help = "Connections that this node has closed. The log says why.";
        counter("tiebeam_kafka_refused_connections_total", help, &self.refused_connections);

        let help = "Time for which quotas have paused connections of Kafka clients.";
        let seconds = self.throttled_ms.load(Ordering::Relaxed) as f64 / 1e3;
        scrape.counter("tiebeam_kafka_throttled_seconds_total", help, seconds);
    }
}
