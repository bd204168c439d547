//! Exports the node's metrics and spans by OTLP over HTTP.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, OptionFuture, join};
use tiebeam_http::otlp::{MetricsClient, SpanExport};
use tiebeam_metrics::Scrape;
use tiebeam_subsystem::{Branch, Subsystem, Tree, task};

use crate::scraper::Scraper;
use crate::section::MetricsSection;
use crate::telemetry::Telemetry;

/// How long a node that stops waits for its collectors.
const LAST_EXPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The subsystem that sends all metrics of `/metrics`, and the spans, to their collectors. Without any it does nothing.
#[derive(Clone, Debug)]
pub struct Export {
    metrics: Option<Arc<MetricsClient>>,
    spans: Option<Arc<SpanExport>>,
    interval: Duration,
    scraper: Scraper,
    failures: Arc<AtomicU64>,
}

impl Export {
    /// Creates the subsystem.
    #[must_use]
    pub fn new(
        section: &MetricsSection,
        telemetry: &Telemetry,
        metrics: Option<MetricsClient>,
        spans: Option<SpanExport>,
    ) -> Self {
        Self {
            metrics: metrics.map(Arc::new),
            spans: spans.map(Arc::new),
            interval: Duration::from_millis(section.otlp_interval_ms),
            scraper: telemetry.scraper().clone(),
            failures: Arc::default(),
        }
    }

    /// Returns the future that makes the last export. Call this while the tree runs, since only then the metrics can be
    /// found. Await the future after the tree has stopped, so that it includes all that the applications have counted.
    pub fn last(&self) -> BoxFuture<'static, ()> {
        let metrics = self.metrics.clone().map(|client| (client, self.scraper.scrape()));
        let spans = self.spans.clone();
        let metrics = OptionFuture::from(metrics.map(|(client, scrape)| async move {
            let Some(families) = scrape.await else { return };
            if let Err(error) = client.send(&families, tiebeam_world::wall_clock_ms()).await {
                tracing::warn!(error, "last metrics can't be sent to the collector at metrics.otlp");
            }
        }));
        let spans = OptionFuture::from(spans.map(|spans| async move { spans.finish().await }));
        async move {
            if tiebeam_world::timeout(LAST_EXPORT_TIMEOUT, join(metrics, spans)).await.is_err() {
                tracing::warn!(timeout = ?LAST_EXPORT_TIMEOUT, "collector hasn't confirmed the last metrics or spans");
            }
        }
        .boxed()
    }

    async fn send_metrics(self, client: Arc<MetricsClient>) {
        let mut is_failing = false;
        loop {
            tiebeam_world::sleep(self.interval).await;
            let Some(families) = self.scraper.scrape().await else { continue };
            let sent = client.send(&families, tiebeam_world::wall_clock_ms()).await;
            self.failures.fetch_add(u64::from(sent.is_err()), Ordering::Relaxed);
            // The collector may be down for a long time, so only changes are logged.
            let was_failing = std::mem::replace(&mut is_failing, sent.is_err());
            match sent {
                Err(error) if !was_failing => {
                    tracing::warn!(error, "metrics can't be sent to the collector at metrics.otlp")
                }
                Ok(()) if was_failing => tracing::info!("collector accepts metrics again"),
                _ => {}
            }
        }
    }
}

impl Subsystem for Export {
    fn runs_confined(&self) -> bool {
        true
    }

    fn supervise(&mut self, tree: &Tree) {
        if let Some(spans) = self.spans.clone() {
            tree.branch(Branch::Foundation).child(task("traces", move || {
                let spans = Arc::clone(&spans);
                async move { spans.run().await }
            }));
        }
        if let Some(client) = self.metrics.clone() {
            let export = self.clone();
            let run = move || export.clone().send_metrics(Arc::clone(&client));
            tree.branch(Branch::Foundation).child(task("metrics-export", run));
        }
    }

    fn measure(&self, scrape: &mut Scrape) {
        let help = "Exports of metrics that the collector didn't accept completely.";
        scrape.counter("tiebeam_telemetry_failed_exports_total", help, self.failures.load(Ordering::Relaxed));
    }
}
