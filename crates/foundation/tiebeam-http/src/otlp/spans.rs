//! Sends the spans of traces to a collector.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hyper::body::Bytes;
use serde_json::{Value, json};
use tiebeam_resilience::Backoff;
use tiebeam_world::spans::{self, FinishedSpan};
use tokio::sync::{Mutex, mpsc};

use super::collector::Collector;
use super::transport::{PostError, attributes, post, rejected, resource};
use crate::client::HttpClient;

/// How many spans may wait. Further ones are dropped, so that a slow collector costs no memory.
const SPANS_WAITING_MAX: usize = 8_192;
/// How many spans one request has.
const BATCH_SPANS_MAX: usize = 512;
/// How long spans wait for their batch to fill.
const BATCH_TIME: Duration = Duration::from_secs(1);
/// How long a batch is sent again while the collector is down or overloaded, and the pauses in between.
const RETRY_TIME: Duration = Duration::from_secs(60);
const RETRY: Backoff = Backoff { first: Duration::from_millis(500), max: Duration::from_secs(10) };

/// How many spans were dropped, because too many waited or because the collector refused them.
static DROPPED_SPANS: AtomicU64 = AtomicU64::new(0);

/// Returns the number of spans dropped since the process started.
pub fn dropped_spans() -> u64 {
    DROPPED_SPANS.load(Ordering::Relaxed)
}

/// Sends the spans of this process to one collector.
#[derive(Debug)]
pub struct SpanExport {
    client: HttpClient,
    collector: Collector,
    resource: Value,
    queue: Mutex<Queue>,
}

/// The spans that the collector hasn't answered yet. They outlast a future that is dropped.
#[derive(Debug)]
struct Queue {
    waiting: mpsc::Receiver<FinishedSpan>,
    batch: Vec<FinishedSpan>,
    is_failing: bool,
}

impl SpanExport {
    /// Starts to record spans. Of the requests that come without a trace, one in `one_in` is recorded.
    #[must_use]
    pub fn install(collector: Collector, one_in: u32, cluster: &str, node: &str) -> Self {
        let (sender, waiting) = mpsc::channel(SPANS_WAITING_MAX);
        let sink = move |span| {
            if sender.try_send(span).is_err() {
                DROPPED_SPANS.fetch_add(1, Ordering::Relaxed);
            }
        };
        spans::install(Arc::new(sink), u64::from(one_in));
        tracing::info!(?collector, one_in, "traces are sent to a collector");
        Self::new(collector, resource(cluster, node), waiting)
    }

    fn new(collector: Collector, resource: Value, waiting: mpsc::Receiver<FinishedSpan>) -> Self {
        let queue = Mutex::new(Queue { waiting, batch: Vec::new(), is_failing: false });
        Self { client: HttpClient::from_environment(), collector, resource, queue }
    }

    /// Sends spans in batches, until another export is installed. It is cancel safe, but may then repeat a batch.
    pub async fn run(&self) {
        let queue = &mut *self.queue.lock().await;
        while queue.wait_for_batch().await {
            self.send_batch(queue, RETRY_TIME).await;
        }
    }

    /// Takes no further spans, and sends those that wait once. The future of [`run`](Self::run) must have been dropped.
    pub async fn finish(&self) {
        let queue = &mut *self.queue.lock().await;
        queue.waiting.close();
        while queue.fill_batch() {
            self.send_batch(queue, Duration::ZERO).await;
        }
    }

    async fn send_batch(&self, queue: &mut Queue, retry_time: Duration) {
        let spans: Vec<_> = queue.batch.iter().map(span).collect();
        let body = json!({ "resourceSpans": [{
            "resource": self.resource,
            "scopeSpans": [{ "scope": { "name": "tiebeam" }, "spans": spans }],
        }] });

        let failure = match self.post_with_retries(body.to_string().into(), retry_time).await {
            Ok(answer) => rejected(&answer, "rejectedSpans"),
            Err(error) => Some((queue.batch.len() as u64, error.reason)),
        };
        queue.batch.clear();
        if let Some((count, _)) = &failure {
            DROPPED_SPANS.fetch_add(*count, Ordering::Relaxed);
        }

        // The collector may be down for a long time, so only changes are logged.
        let was_failing = std::mem::replace(&mut queue.is_failing, failure.is_some());
        match (was_failing, failure) {
            (false, Some((count, error))) => {
                tracing::warn!(collector = ?self.collector, count, error, "spans can't be sent, they are dropped");
            }
            (true, None) => tracing::info!(collector = ?self.collector, "collector accepts spans again"),
            _ => {}
        }
    }

    async fn post_with_retries(&self, body: Bytes, retry_time: Duration) -> Result<Bytes, PostError> {
        let deadline = tiebeam_world::now() + retry_time;
        let mut attempt = 0;
        loop {
            let error = match post(&self.client, &self.collector, body.clone()).await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };

            let pause = error.retry_after.map(|asked| asked.max(RETRY.delay(attempt, tiebeam_world::random())));
            let left = deadline.since(tiebeam_world::now());
            let Some(pause) = pause.filter(|pause| *pause < left) else {
                tracing::debug!(attempt, error = error.reason, "collector didn't take the spans, giving up");
                return Err(error);
            };

            tracing::debug!(attempt, ?pause, error = error.reason, "collector didn't take the spans, retrying");
            tiebeam_world::sleep(pause).await;
            attempt += 1;
        }
    }
}

impl Queue {
    /// Waits for spans, and for more of them unless the batch is full. Returns `false` if no more will come.
    async fn wait_for_batch(&mut self) -> bool {
        if !self.fill_batch() {
            let Some(first) = self.waiting.recv().await else { return false };
            self.batch.push(first);
        }
        if self.batch.len() + self.waiting.len() < BATCH_SPANS_MAX {
            tiebeam_world::sleep(BATCH_TIME).await;
        }
        self.fill_batch()
    }

    /// Moves waiting spans into the batch, and returns whether it has any.
    fn fill_batch(&mut self) -> bool {
        let room = BATCH_SPANS_MAX - self.batch.len();
        self.batch.extend(std::iter::from_fn(|| self.waiting.try_recv().ok()).take(room));
        !self.batch.is_empty()
    }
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::io::{BufRead as _, BufReader, Read as _, Write as _};

    use futures::FutureExt as _;

    use super::*;
    use crate::otlp::collector::Signal;

    fn waiting(count: usize) -> (mpsc::Sender<FinishedSpan>, mpsc::Receiver<FinishedSpan>) {
        let (sender, receiver) = mpsc::channel(SPANS_WAITING_MAX);
        for span in 0..count as u64 {
            let context = spans::TraceContext { trace: 1, span };
            let name = "read".to_owned();
            let attributes = Vec::new();
            let span = FinishedSpan { context, parent: None, name, began_ns: 1, ended_ns: 2, attributes, error: None };
            sender.try_send(span).unwrap();
        }
        (sender, receiver)
    }

    /// Fails if a stop forgets the spans that waited for their batch to fill.
    #[tokio::test]
    async fn spans_outlast_the_task_and_undelivered_ones_are_counted() {
        let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let collector = Collector::new(Signal::Traces, &format!("http://{free}"), &BTreeMap::new()).unwrap();
        let (_sender, receiver) = waiting(3);
        let before = dropped_spans();
        let export = SpanExport::new(collector, json!({}), receiver);
        assert_eq!(export.run().now_or_never(), None);
        export.finish().await;
        assert_eq!(dropped_spans() - before, 3);
    }

    /// Fails if the restart of a collector, or its limit of memory, costs the spans of that moment.
    #[tokio::test]
    async fn batch_is_sent_again_after_the_pause_that_the_collector_asks_for() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let (requests, received) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            for status in ["503 Busy\r\nretry-after: 1", "200 OK", "400 Bad", "429 Busy\r\nretry-after: 3600"] {
                let mut stream = BufReader::new(listener.accept().unwrap().0);
                let mut head = String::new();
                while stream.read_line(&mut head).unwrap() > 2 {}
                let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
                let mut body = vec![0; length.parse().unwrap()];
                stream.read_exact(&mut body).unwrap();
                requests.send(body).unwrap();
                write!(stream.get_mut(), "HTTP/1.1 {status}\r\nconnection: close\r\n\r\n").unwrap();
            }
        });
        let collector = Collector::new(Signal::Traces, &url, &BTreeMap::new()).unwrap();
        let export = SpanExport::new(collector, json!({}), waiting(3).1);
        let began = tiebeam_world::now();
        export.run().await;
        let [first, second] = &received.try_iter().collect::<Vec<_>>()[..] else { panic!("expected two requests") };
        assert!(first == second && tiebeam_world::now().since(began) >= BATCH_TIME + Duration::from_secs(1));
        for status in ["400 Bad Request", "429 Too Many Requests"] {
            let refused = export.post_with_retries("{}".into(), RETRY_TIME).await;
            assert_eq!(refused.map_err(|error| error.reason), Err(format!("collector answered {status}")));
        }
    }

    /// Fails if a node sends only one batch a second, since a busy node would lose most of its spans.
    #[tokio::test(start_paused = true)]
    async fn full_batches_are_sent_without_a_pause() {
        let (_sender, waiting) = waiting(2 * BATCH_SPANS_MAX + 1);
        let mut queue = Queue { waiting, batch: Vec::new(), is_failing: false };
        let began = tiebeam_world::now();
        for expected in [(BATCH_SPANS_MAX, false), (BATCH_SPANS_MAX, false), (1, true)] {
            assert!(queue.wait_for_batch().await);
            let has_paused = tiebeam_world::now().since(began) >= BATCH_TIME;
            assert_eq!((std::mem::take(&mut queue.batch).len(), has_paused), expected);
        }
    }
}
