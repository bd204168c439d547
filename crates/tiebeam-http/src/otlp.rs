//! Sends spans to a collector by OTLP over HTTP, encoded as JSON.
//!
//! The format is in the [specification](https://opentelemetry.io/docs/specs/otlp/#otlphttp). The crate
//! `opentelemetry-otlp` does the same with 13 more dependencies.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::CONTENT_TYPE;
use hyper::{Method, Request, Uri};
use serde_json::{Value, json};
use tiebeam_world::spans::{self, FinishedSpan};
use tiebeam_world::{Task, TaskGuard};
use tokio::sync::mpsc;

use crate::client::{HttpClient, client};

/// How many spans may wait. Further ones are dropped, so that a slow collector costs no memory.
const SPANS_WAITING_MAX: usize = 8_192;
/// How many spans one request has.
const BATCH_SPANS_MAX: usize = 512;
/// How long spans wait for their batch to fill.
const BATCH_TIME: Duration = Duration::from_secs(1);
/// How long the collector may take to answer.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The collector's address, the sampling rate, and the names that identify the node.
#[derive(Debug)]
pub struct Settings<'a> {
    /// The collector's [`endpoint`].
    pub endpoint: Uri,
    /// Of the requests that come without a trace, one in this many is recorded.
    pub one_in: u32,
    /// The cluster's name.
    pub cluster: &'a str,
    /// The node's name.
    pub node: &'a str,
}

/// How many spans were dropped, because too many waited or because the collector refused them.
static DROPPED_SPANS: AtomicU64 = AtomicU64::new(0);

/// Returns the number of spans dropped since the process started.
pub fn dropped_spans() -> u64 {
    DROPPED_SPANS.load(Ordering::Relaxed)
}

/// Starts to record and send spans.
#[must_use]
pub fn start(settings: &Settings<'_>) -> TaskGuard {
    Task::into_guard(tiebeam_world::spawn("node.otlp", run(settings)))
}

/// Starts to record spans, and returns the future that sends them.
#[must_use]
pub fn run(settings: &Settings<'_>) -> futures::future::BoxFuture<'static, ()> {
    let (endpoint, one_in) = (settings.endpoint.clone(), settings.one_in);
    let (sender, receiver) = mpsc::channel(SPANS_WAITING_MAX);
    let sink = move |span| {
        if sender.try_send(span).is_err() {
            DROPPED_SPANS.fetch_add(1, Ordering::Relaxed);
        }
    };
    spans::install(Arc::new(sink), u64::from(one_in));
    tracing::info!(%endpoint, one_in, "traces are sent to a collector");
    let resource = resource(settings);
    Box::pin(send_all(receiver, endpoint, resource))
}

/// Returns the address to which spans are sent: the collector's own, or `/v1/traces` there.
///
/// # Errors
/// Returns a message if `collector` is not an HTTP URL.
pub fn endpoint(collector: &str) -> Result<Uri, String> {
    let uri: Uri = collector.trim().parse().map_err(|error: hyper::http::uri::InvalidUri| error.to_string())?;
    if !matches!(uri.scheme_str(), Some("http" | "https")) || uri.host().is_none_or(str::is_empty) {
        return Err("expected a URL such as http://127.0.0.1:4318".to_owned());
    }
    if uri.path().len() > 1 {
        return Ok(uri);
    }
    format!("{}v1/traces", uri).parse().map_err(|error: hyper::http::uri::InvalidUri| error.to_string())
}

fn resource(settings: &Settings<'_>) -> Value {
    let pairs = [
        ("service.name", "tiebeam"),
        ("service.namespace", settings.cluster),
        ("service.instance.id", settings.node),
        ("service.version", env!("CARGO_PKG_VERSION")),
    ];
    json!({ "attributes": attributes(pairs.into_iter()) })
}

/// Sends spans in batches. Runs until the sink is replaced.
async fn send_all(mut spans: mpsc::Receiver<FinishedSpan>, endpoint: Uri, resource: Value) {
    let client = client();
    let mut is_failing = false;
    while let Some(batch) = next_batch(&mut spans).await {
        let count = batch.len();
        let body = json!({ "resourceSpans": [{
            "resource": resource,
            "scopeSpans": [{ "scope": { "name": "tiebeam" }, "spans": batch }],
        }] });
        let sent = post(&client, &endpoint, body.to_string()).await;
        if sent.is_err() {
            DROPPED_SPANS.fetch_add(count as u64, Ordering::Relaxed);
        }
        match sent {
            Ok(()) if is_failing => {
                tracing::info!(%endpoint, "collector accepts spans again");
                is_failing = false;
            }
            Ok(()) => {}
            // Log the first failure only, since the collector may be down for a long time.
            Err(error) if !is_failing => {
                tracing::warn!(%endpoint, count, error, "spans can't be sent, they are dropped");
                is_failing = true;
            }
            Err(_) => {}
        }
    }
}

/// Waits for spans, and for more of them unless there are enough for a full batch. Returns `None` if the sink was
/// replaced.
async fn next_batch(spans: &mut mpsc::Receiver<FinishedSpan>) -> Option<Vec<Value>> {
    let mut batch = vec![span(&spans.recv().await?)];
    if batch.len() + spans.len() < BATCH_SPANS_MAX {
        tiebeam_world::sleep(BATCH_TIME).await;
    }
    while batch.len() < BATCH_SPANS_MAX
        && let Ok(next) = spans.try_recv()
    {
        batch.push(span(&next));
    }
    Some(batch)
}

async fn post(client: &HttpClient, endpoint: &Uri, body: String) -> Result<(), String> {
    let request = Request::builder().method(Method::POST).uri(endpoint.clone());
    let request = request.header(CONTENT_TYPE, "application/json").body(Full::new(Bytes::from(body)));
    let response = client.request(request.map_err(|error| error.to_string())?);
    let response = tiebeam_world::timeout(TIMEOUT, response).await.map_err(|_| "no response in time".to_owned())?;
    let status = response.map_err(|error| error.to_string())?.status();
    if status.is_success() { Ok(()) } else { Err(format!("collector answered {status}")) }
}

fn span(span: &FinishedSpan) -> Value {
    // In OTLP, span kind 2 is SERVER and status code 2 is ERROR.
    let status = span.error.as_ref().map_or_else(|| json!({}), |error| json!({ "code": 2, "message": error }));
    json!({
        "traceId": format!("{:032x}", span.context.trace),
        "spanId": format!("{:016x}", span.context.span),
        "parentSpanId": span.parent.map(|parent| format!("{parent:016x}")).unwrap_or_default(),
        "name": span.name,
        "kind": 2,
        "startTimeUnixNano": span.began_ns.to_string(),
        "endTimeUnixNano": span.ended_ns.to_string(),
        "attributes": attributes(span.attributes.iter().map(|(name, value)| (*name, &**value))),
        "status": status,
    })
}

fn attributes<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<Value> {
    pairs.map(|(key, value)| json!({ "key": key, "value": { "stringValue": value } })).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finished(span: u64) -> FinishedSpan {
        let context = spans::TraceContext { trace: 1, span };
        let (name, attributes) = ("read".to_owned(), Vec::new());
        FinishedSpan { context, parent: None, name, began_ns: 1, ended_ns: 2, attributes, error: None }
    }

    #[tokio::test]
    async fn undelivered_spans_are_counted() {
        let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let (sender, receiver) = mpsc::channel(3);
        (0..3).for_each(|span| sender.try_send(finished(span)).unwrap());
        drop(sender);
        let before = dropped_spans();
        send_all(receiver, endpoint(&format!("http://{free}")).unwrap(), json!({})).await;
        assert_eq!(dropped_spans() - before, 3);
    }

    /// Fails if a node sends only one batch a second, since a busy node would lose most of its spans.
    #[tokio::test(start_paused = true)]
    async fn full_batches_are_sent_without_a_pause() {
        let (sender, mut receiver) = mpsc::channel(SPANS_WAITING_MAX);
        for span in 0..=2 * BATCH_SPANS_MAX as u64 {
            sender.try_send(finished(span)).unwrap();
        }
        let began = tiebeam_world::now();
        for _ in 0..2 {
            assert_eq!(next_batch(&mut receiver).await.unwrap().len(), BATCH_SPANS_MAX);
        }
        assert!(tiebeam_world::now().since(began) < BATCH_TIME);
        assert_eq!(next_batch(&mut receiver).await.unwrap().len(), 1);
        assert!(tiebeam_world::now().since(began) >= BATCH_TIME);
    }

    #[test]
    fn collector_must_be_an_http_url() {
        let shown = |collector| endpoint(collector).map(|uri| uri.to_string());
        assert_eq!(shown("http://127.0.0.1:4318").as_deref(), Ok("http://127.0.0.1:4318/v1/traces"));
        assert_eq!(shown("https://otel.example/").as_deref(), Ok("https://otel.example/v1/traces"));
        assert_eq!(shown("http://otel:4318/own/path").as_deref(), Ok("http://otel:4318/own/path"));
        for collector in ["127.0.0.1:4318", "ftp://otel", "http://", ""] {
            assert!(shown(collector).is_err(), "{collector}");
        }
    }
}
