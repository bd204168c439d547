//! The calls that the replicas of this node are answering. Their callers fetch the answers part by part.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, AbortHandle};
use futures::{FutureExt as _, StreamExt as _, TryFutureExt as _};
use tiebeam_models::protocol::{CallHead, PartHead, Priority, Reply};
use tiebeam_models::request::Request;
use tiebeam_models::{ModelError, ModelErrorKind};
use tiebeam_wire::Instant;
use tiebeam_world::{lock, now, timeout};

use crate::engine::{Part, Parts};
use crate::replicas::{Replicas, Status, Use};

/// The size of a part.
const PART_BYTES_MAX: usize = 1024 * 1024;

/// How long a call stays while its caller asks for no part.
const ABANDONED_AFTER: Duration = Duration::from_secs(15);

/// An answer needs time to reach its caller: a tenth of the request's time, up to this.
const RETURN_TIME_MAX: Duration = Duration::from_millis(100);

/// The calls of this node. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Calls {
    replicas: Replicas,
    open: Arc<Mutex<BTreeMap<u64, Call>>>,
}

struct Call {
    build: String,
    /// None while a part is being fetched.
    parts: Option<Parts>,
    abort: AbortHandle,
    fetched: Instant,
}

impl Calls {
    pub(crate) fn new(replicas: Replicas) -> Self {
        Self { replicas, open: Arc::default() }
    }

    /// Begins a call, unless the node has no replica for it.
    pub(crate) fn begin(&self, head: CallHead, body: Bytes) {
        let Some(used) = self.replicas.begin_use(&head.build, head.priority) else { return };
        let id = head.id;
        let build = head.build.clone();
        let (parts, abort) = stream::abortable(answer(used, head, body).boxed().try_flatten_stream().flat_map(split));
        lock(&self.open).insert(id, Call { build, parts: Some(parts.boxed()), abort, fetched: now() });
    }

    /// Returns what has come of an answer, or an empty part after `wait`.
    pub(crate) async fn next(&self, id: u64, wait: Duration) -> Reply<PartHead> {
        let taken = lock(&self.open).get_mut(&id).and_then(|call| call.parts.take());
        let Some(mut parts) = taken else { return Ok((PartHead::Absent, Bytes::new())) };

        let mut next = timeout(wait, parts.next()).await.ok();
        let mut bytes = Vec::new();
        while let Some(Some(Ok(Part::More(more)))) = &next {
            bytes.extend_from_slice(more);
            next = if bytes.len() < PART_BYTES_MAX { parts.next().now_or_never() } else { None };
        }

        let Some(end) = next else {
            if let Some(call) = lock(&self.open).get_mut(&id) {
                call.parts = Some(parts);
                call.fetched = now();
            }
            return Ok((PartHead::More, bytes.into()));
        };

        drop(parts);
        let build = lock(&self.open).remove(&id).map(|call| call.build).unwrap_or_default();
        let Some(Part::More(last) | Part::Last(last)) = end.transpose()? else {
            return Ok((PartHead::Absent, Bytes::new()));
        };
        let last = if bytes.is_empty() { last } else { [&bytes[..], &last].concat().into() };
        Ok((PartHead::Last(self.replicas.requests(&build)), last))
    }

    pub(crate) fn close(&self, id: u64) {
        let call = lock(&self.open).remove(&id);
        if let Some(call) = call {
            call.abort.abort();
        }
    }

    /// Ends the calls whose callers have gone.
    pub(crate) fn expire(&self) {
        let is_abandoned = |_: &u64, call: &mut Call| now().since(call.fetched) > ABANDONED_AFTER;
        let abandoned: Vec<_> = lock(&self.open).extract_if(.., is_abandoned).collect();
        if !abandoned.is_empty() {
            tracing::debug!(calls = abandoned.len(), "ending calls whose callers no longer fetch the answer");
        }
        drop(abandoned);
    }
}

/// Waits until the replica is ready, and submits the request to it.
async fn answer(mut used: Use, head: CallHead, body: Bytes) -> Result<Parts, ModelError> {
    let time = Duration::from_micros(head.timeout_us);
    let is_fast = head.priority == Priority::Fast;
    let time = time - RETURN_TIME_MAX.min(time / 10);
    let deadline = now() + time;
    let wait_max = if head.has_alternative { time / 2 } else { time };

    let loading = || ModelErrorKind::Overloaded.because("it is being loaded, and won't be ready by the deadline");
    if is_fast && used.load_time_left > wait_max {
        tracing::debug!(build = %head.build, left = ?used.load_time_left, "request is refused: its model still loads");
        return Err(loading());
    }

    let status = async { used.status.wait_for(Status::is_settled).await.map(|status| status.clone()) };
    let replica = match timeout(wait_max, status).await.map_err(|_| loading())? {
        Ok(Status::Ready(replica)) => replica,
        Ok(Status::Refused(error)) => return Err(error),
        Ok(Status::Starting) | Err(_) => return Ok(stream::empty().boxed()),
    };

    let request = Request { endpoint: head.endpoint, is_stream: head.is_stream, body };
    let submitted = replica.submit(request, is_fast.then_some(deadline)).await;
    if let Err(error) = &submitted {
        // The text may quote the request.
        tracing::debug!(build = %head.build, kind = error.kind().as_str(), "replica has refused a request");
    }
    let parts = submitted?;

    // This future keeps the replica loaded as long as the stream lives.
    let interrupted = async move {
        if is_fast || used.interrupt.wait_for(|is_due| *is_due).await.is_err() {
            std::future::pending::<()>().await;
        }
        drop(used);
    };
    Ok(parts.take_until(interrupted).boxed())
}

/// Divides a large last part.
fn split(part: Result<Part, ModelError>) -> impl futures::Stream<Item = Result<Part, ModelError>> {
    let Ok(Part::Last(mut bytes)) = part else { return stream::iter(vec![part]) };
    let mut parts = Vec::new();
    while bytes.len() > PART_BYTES_MAX {
        parts.push(Ok(Part::More(bytes.split_to(PART_BYTES_MAX))));
    }
    parts.push(Ok(Part::Last(bytes)));
    stream::iter(parts)
}
