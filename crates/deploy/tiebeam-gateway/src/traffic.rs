//! Counts and times the requests that this node passes to a deployment.
//!
//! The node at which a request enters counts it, because only that node sees a request for which no instance is found.

use std::sync::atomic::{AtomicU64, Ordering};

use tiebeam_metrics::{Histogram, Scrape};
use tiebeam_wire::Instant;

use crate::error::DeploymentCallError as Error;

/// The requests to one deployment.
pub(crate) struct Traffic {
    succeeded: AtomicU64,
    failed: AtomicU64,
    seconds: Histogram,
}

impl Traffic {
    pub(crate) fn new() -> Self {
        Self { succeeded: AtomicU64::new(0), failed: AtomicU64::new(0), seconds: Histogram::seconds() }
    }

    /// Records a request that has got an answer with this status, or an error.
    pub(crate) fn record(&self, began: Instant, status: Result<u16, &Error>) {
        let counter = match status {
            // These may concern any name that a caller makes up, which must not become a label.
            Err(Error::Unknown { .. } | Error::Invalid { .. } | Error::TooLarge { .. }) => return,
            Ok(..500) => &self.succeeded,
            Ok(_) | Err(_) => &self.failed,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        self.seconds.record(tiebeam_world::now().since(began).as_secs_f64());
    }
}

/// Writes the metrics of those deployments that have had a request.
pub(crate) fn measure<'a>(deployments: impl Iterator<Item = (&'a str, &'a Traffic)>, scrape: &mut Scrape) {
    let mut counts = Vec::new();
    let mut durations = Vec::new();
    for (name, traffic) in deployments {
        let succeeded = traffic.succeeded.load(Ordering::Relaxed);
        let failed = traffic.failed.load(Ordering::Relaxed);
        if succeeded > 0 || failed > 0 {
            counts.push(([name, "ok"], succeeded));
            counts.push(([name, "failed"], failed));
            durations.push(([name], &traffic.seconds));
        }
    }

    let help = "Requests and calls that this node has passed to a deployment: `ok`, or `failed` with 5xx or no answer.";
    scrape.counters("tiebeam_gateway_requests_total", help, ["deployment", "outcome"], counts);
    let help = "Time until their answers began, including the wait for an instance.";
    scrape.histograms("tiebeam_gateway_request_seconds", help, ["deployment"], durations);
}
