//! The metrics of all service clients of a node, by service.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};

use tiebeam_metrics::{Histogram, Scrape};
use tiebeam_world::lock;

use crate::client::Inner;

/// How many services have metrics. Calls to further ones aren't counted.
const SERVICES_MAX: usize = 1_000;

/// The metrics of all services.
#[derive(Default)]
pub struct ServiceCallMetrics(Mutex<BTreeMap<Arc<str>, Arc<CallMetrics>>>);

impl fmt::Debug for ServiceCallMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServiceCallMetrics").field("services", &lock(&self.0).len()).finish_non_exhaustive()
    }
}

/// Counts the calls from one node to one service since the node started.
pub(crate) struct CallMetrics {
    /// How often an instance was called. A call that tried two instances counts twice.
    pub(crate) attempts: AtomicU64,
    /// How many of these attempts failed.
    pub(crate) failures: AtomicU64,
    /// How often a call was repeated with another instance.
    pub(crate) retries: AtomicU64,
    /// How often the retry budget prevented that.
    pub(crate) retries_refused: AtomicU64,
    /// How many calls ended without a response, including those for which no instance was available.
    pub(crate) unanswered: AtomicU64,
    /// How long the successful calls took, in seconds.
    pub(crate) latency: Histogram,
    clients: Mutex<Vec<Weak<Inner>>>,
}

impl ServiceCallMetrics {
    /// Returns the metrics that all clients of a service share.
    pub(crate) fn of(&self, service: &Arc<str>) -> Arc<CallMetrics> {
        let mut by_service = lock(&self.0);
        if let Some(metrics) = by_service.get(service) {
            return Arc::clone(metrics);
        }
        let new = Arc::<CallMetrics>::default();
        if by_service.len() < SERVICES_MAX {
            by_service.insert(Arc::clone(service), Arc::clone(&new));
        }
        new
    }

    /// Writes all metrics.
    pub fn measure(&self, scrape: &mut Scrape) {
        let by_service = lock(&self.0).clone();
        let rows = |value: fn(&CallMetrics) -> u64| {
            by_service.iter().map(move |(service, metrics)| ([service], value(metrics)))
        };
        let mut count = |name: &str, help: &str, value: fn(&CallMetrics) -> u64| {
            scrape.counters(name, help, ["service"], rows(value))
        };

        let help = "Calls from this node to instances of a service. A retry counts again.";
        count("tiebeam_cluster_service_attempts_total", help, |metrics| read(&metrics.attempts));
        let help = "Calls from this node to instances of a service that failed.";
        count("tiebeam_cluster_service_failures_total", help, |metrics| read(&metrics.failures));

        let help = "Retries of calls at another instance of the service.";
        count("tiebeam_cluster_service_retries_total", help, |metrics| read(&metrics.retries));
        let help = "Retries that the retry budget prevented.";
        count("tiebeam_cluster_service_retries_refused_total", help, |metrics| read(&metrics.retries_refused));
        let help = "Calls from this node to a service that ended without an answer.";
        count("tiebeam_cluster_service_in_vain_total", help, |metrics| read(&metrics.unanswered));

        let latency = by_service.iter().map(|(service, metrics)| ([service], &metrics.latency));
        let help = "Time until a call to a service was answered.";
        scrape.histograms("tiebeam_cluster_service_seconds", help, ["service"], latency);

        let help = "Instances of a service whose circuit breakers on this node are open.";
        scrape.gauges("tiebeam_cluster_service_breakers_open", help, ["service"], rows(CallMetrics::breakers_open));
    }
}

impl CallMetrics {
    pub(crate) fn add(count: &AtomicU64) {
        count.fetch_add(1, Ordering::Relaxed);
    }

    /// Includes the breakers of a client while the client exists.
    pub(crate) fn add_client(&self, client: &Arc<Inner>) {
        let mut clients = lock(&self.clients);
        clients.retain(|client| client.strong_count() > 0);
        clients.push(Arc::downgrade(client));
    }

    fn breakers_open(&self) -> u64 {
        let clients: Vec<_> = lock(&self.clients).iter().filter_map(Weak::upgrade).collect();
        clients.iter().map(|client| client.breakers_open()).sum()
    }
}

impl Default for CallMetrics {
    fn default() -> Self {
        let [attempts, failures, retries, retries_refused, unanswered] = Default::default();
        let latency = Histogram::seconds();
        let clients = Mutex::default();
        Self { attempts, failures, retries, retries_refused, unanswered, latency, clients }
    }
}

fn read(count: &AtomicU64) -> u64 {
    count.load(Ordering::Relaxed)
}
