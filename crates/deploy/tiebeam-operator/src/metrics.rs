//! The operator's metrics, and the HTTP server that has them and the probe.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::{Response, StatusCode, header};
use hyper_util::rt::TokioIo;
use tiebeam_metrics::{Histogram, Scrape};
use tiebeam_world::lock;
use tokio::net::TcpListener;

/// How long a connection may last. Each serves one request.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// What the operator has done since its start.
#[derive(Debug)]
pub(crate) struct Metrics {
    pub(crate) is_leader: AtomicBool,
    durations: Histogram,
    /// By kind and result.
    reconciliations: Mutex<BTreeMap<[String; 2], u64>>,
    /// By kind.
    writes: Mutex<BTreeMap<[String; 1], u64>>,
    /// By kind, namespace and name.
    ready: Mutex<BTreeMap<[String; 3], u64>>,
}

impl Metrics {
    pub(crate) fn new() -> Self {
        Self {
            is_leader: AtomicBool::new(false),
            durations: Histogram::seconds(),
            reconciliations: Mutex::default(),
            writes: Mutex::default(),
            ready: Mutex::default(),
        }
    }

    pub(crate) fn count_reconciliation<T, E>(&self, kind: &str, result: &Result<T, E>, took: Duration) {
        let result = if result.is_ok() { "ok" } else { "error" };
        *lock(&self.reconciliations).entry([kind.to_owned(), result.to_owned()]).or_default() += 1;
        self.durations.record(took.as_secs_f64());
    }

    pub(crate) fn count_write(&self, kind: &str) {
        *lock(&self.writes).entry([kind.to_owned()]).or_default() += 1;
    }

    /// Records whether a resource is ready; none once it is deleted.
    pub(crate) fn set_ready(&self, resource: [String; 3], is_ready: Option<bool>) {
        match is_ready {
            Some(is_ready) => lock(&self.ready).insert(resource, is_ready.into()),
            None => lock(&self.ready).remove(&resource),
        };
    }

    fn text(&self) -> String {
        let mut scrape = Scrape::default();
        let is_leader = u64::from(self.is_leader.load(Ordering::Relaxed));
        scrape.gauge("tiebeam_operator_leader", "Whether this operator is the one that works.", is_leader);
        let help = "Reconciliations of resources.";
        let rows = lock(&self.reconciliations).clone();
        scrape.counters("tiebeam_operator_reconciliations_total", help, ["kind", "result"], rows);
        scrape.histogram("tiebeam_operator_reconciliation_seconds", "Duration of reconciliations.", &self.durations);
        let help = "Writes to Kubernetes.";
        let rows = lock(&self.writes).clone();
        scrape.counters("tiebeam_operator_writes_total", help, ["kind"], rows);
        let help = "Whether a resource has the condition Ready.";
        let rows = lock(&self.ready).clone();
        scrape.gauges("tiebeam_operator_resource_ready", help, ["kind", "resource_namespace", "name"], rows);
        scrape.into_text()
    }

    /// Answers `/metrics` and `/healthz` for ever.
    pub(crate) async fn serve(self: Arc<Self>, listener: TcpListener) {
        loop {
            let stream = match listener.accept().await {
                Ok((stream, _)) => stream,
                Err(error) => {
                    tracing::debug!(%error, "connection for metrics can't be accepted, retrying");
                    tiebeam_world::sleep(Duration::from_millis(100)).await;
                    continue;
                }
            };

            let metrics = Arc::clone(&self);
            let answer = hyper::service::service_fn(move |request| {
                let (status, text) = match request.uri().path() {
                    "/metrics" => (StatusCode::OK, metrics.text()),
                    "/healthz" => (StatusCode::OK, "ok\n".to_owned()),
                    _ => (StatusCode::NOT_FOUND, "the operator serves /metrics and /healthz\n".to_owned()),
                };
                let mut response = Response::new(Full::new(Bytes::from(text)));
                *response.status_mut() = status;
                let text_format = header::HeaderValue::from_static("text/plain; version=0.0.4");
                response.headers_mut().insert(header::CONTENT_TYPE, text_format);
                std::future::ready(Ok::<_, Infallible>(response))
            });

            let connection = hyper::server::conn::http1::Builder::new()
                .keep_alive(false)
                .serve_connection(TokioIo::new(stream), answer);
            drop(tiebeam_world::spawn("operator.http", tiebeam_world::timeout(CONNECTION_TIMEOUT, connection)));
        }
    }
}
