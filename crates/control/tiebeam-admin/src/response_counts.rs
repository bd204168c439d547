//! Counts the server's responses by the class of their status, from which alert rules compute an error rate.

use std::sync::atomic::{AtomicU64, Ordering};

use axum::extract::Request;
use axum::response::Response;
use tiebeam_metrics::Scrape;

use crate::chain::Chain;

/// Paths that monitoring polls. Their successes would dilute the error rate, and their 503 is a state, not an error.
const UNCOUNTED: [&str; 3] = ["/api/health", "/api/live", "/metrics"];

const CLASSES: [&str; 4] = ["2xx", "3xx", "4xx", "5xx"];

/// The number of responses in each class.
#[derive(Debug, Default)]
pub(crate) struct ResponseCounts([AtomicU64; CLASSES.len()]);

impl ResponseCounts {
    pub(crate) fn measure(&self, scrape: &mut Scrape) {
        let rows = CLASSES.iter().zip(self.0.iter()).map(|(class, count)| ([class], count.load(Ordering::Relaxed)));
        let help = "Responses of the API and dashboard, `2xx` to `5xx`, without health checks and scrapes.";
        scrape.counters("tiebeam_admin_responses_total", help, ["status"], rows);
    }
}

pub(crate) async fn count(counts: &ResponseCounts, request: Request, next: impl Chain) -> Response {
    let is_counted = !UNCOUNTED.contains(&request.uri().path());
    let response = next.run(request).await;
    let class = usize::from(response.status().as_u16() / 100).checked_sub(2);
    if is_counted && let Some(count) = class.and_then(|class| counts.0.get(class)) {
        count.fetch_add(1, Ordering::Relaxed);
    }
    response
}
