//! The way from workflow code to its followers.

use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use tokio::sync::{mpsc, oneshot};

use crate::retry::StepError;

/// The most notices that wait to be sent. Further ones are dropped.
const WAITING_MAX: usize = 16_384;

/// The size of a notice's JSON above which it is dropped.
const NOTICE_BYTES_MAX: usize = 64 * 1024;

/// The size from which on a batch takes no further notice.
const BATCH_BYTES: usize = 32 * 1024;

/// The most notices of a batch.
const BATCH_MAX: usize = 1_024;

/// Names the stream of an instance.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StreamId {
    /// The id of the instance.
    pub instance: String,
    /// When it was started, in milliseconds since 1970.
    pub started_ms: i64,
}

/// Keeps the events of workflows, and hands them and their notices to followers. Values are JSON.
pub trait StreamSink: Send + Sync + 'static {
    /// Stores an event, unless the step with this key has done so.
    fn emit(&self, stream: &StreamId, step_key: &str, event: &str) -> BoxFuture<'static, Result<(), StepError>>;

    /// Sends notices to the present followers.
    fn notify(&self, stream: &StreamId, notices: &[String]) -> BoxFuture<'static, Result<(), StepError>>;
}

/// Sends what one run emits, in order.
pub(crate) struct StreamWriter {
    sink: Arc<dyn StreamSink>,
    stream: StreamId,
    /// Leads to a task that starts with the first notice. It sends the last ones after the run has ended.
    queue: OnceLock<mpsc::Sender<Queued>>,
}

enum Queued {
    Notice(String),
    /// Is dropped when the notices before it were sent.
    Barrier(oneshot::Sender<()>),
}

impl StreamWriter {
    pub(crate) const fn new(sink: Arc<dyn StreamSink>, instance: String, started_ms: i64) -> Self {
        Self { sink, stream: StreamId { instance, started_ms }, queue: OnceLock::new() }
    }

    pub(crate) async fn emit(&self, step_key: &str, event: &str) -> Result<(), StepError> {
        if let Some(queue) = self.queue.get() {
            let (barrier, passed) = oneshot::channel();
            drop(queue.send(Queued::Barrier(barrier)).await);
            let _ = passed.await;
        }
        self.sink.emit(&self.stream, step_key, event).await
    }

    pub(crate) fn notify(&self, notice: String) {
        let instance = &self.stream.instance;
        if notice.len() > NOTICE_BYTES_MAX {
            return tracing::warn!(instance, bytes = notice.len(), limit = NOTICE_BYTES_MAX, "notice is too large");
        }

        let queue = self.queue.get_or_init(|| {
            let (queue, queued) = mpsc::channel(WAITING_MAX);
            drop(tiebeam_world::spawn("workflow.notices", send(Arc::clone(&self.sink), self.stream.clone(), queued)));
            queue
        });
        if queue.try_send(Queued::Notice(notice)).is_err() {
            tracing::debug!(instance, "notice dropped, since too many wait");
        }
    }
}

async fn send(sink: Arc<dyn StreamSink>, stream: StreamId, mut queued: mpsc::Receiver<Queued>) {
    while let Some(first) = queued.recv().await {
        let mut notices = Vec::new();
        let mut bytes = 0;
        let mut next = Some(first);
        let barrier = loop {
            match next {
                Some(Queued::Notice(notice)) => {
                    bytes += notice.len();
                    notices.push(notice);
                }
                Some(Queued::Barrier(barrier)) => break Some(barrier),
                None => break None,
            }
            let has_room = bytes < BATCH_BYTES && notices.len() < BATCH_MAX;
            next = if has_room { queued.try_recv().ok() } else { None };
        };

        if !notices.is_empty()
            && let Err(error) = sink.notify(&stream, &notices).await
        {
            tracing::debug!(instance = stream.instance, %error, "notices of a workflow are lost");
        }
        drop(barrier);
    }
}
