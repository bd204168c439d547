//! Holds traces for other nodes, which fetch their events in batches.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use tiebeam_actor::{Trace, TraceEvent, TraceKind};
use tiebeam_registry::context::spawn;
use tiebeam_views::ActorEvent;
use tiebeam_wire::Instant;
use tiebeam_world::lock;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

use super::message::InspectResponse;
use super::secrets::mask;

/// The maximum number of traces that a node holds.
const TRACES_MAX: usize = 64;
/// How long a trace is held while nobody fetches its events.
const FETCH_IDLE_MAX: Duration = Duration::from_secs(10);
/// How long a response waits for the first event.
const EVENT_WAIT: Duration = Duration::from_secs(1);
/// The maximum number of events in a response.
const EVENTS_MAX: usize = 256;

#[derive(Default)]
pub(crate) struct Traces {
    held: Mutex<BTreeMap<u64, mpsc::Sender<BatchSender>>>,
    ids: AtomicU64,
}

/// Sends the next batch of events to the request that waits for it.
type BatchSender = oneshot::Sender<InspectResponse>;

impl Traces {
    /// Holds a trace and returns its id, or `None` if there are too many.
    pub(super) fn hold(&self, runtime: &Handle, trace: Trace) -> Option<u64> {
        let mut held = lock(&self.held);
        held.retain(|_, sender| !sender.is_closed());
        if held.len() >= TRACES_MAX {
            return None;
        }
        let (sender, fetches) = mpsc::channel(1);
        let id = self.ids.fetch_add(1, Ordering::Relaxed);
        held.insert(id, sender);
        drop(spawn(runtime, "cluster.trace", serve_events(trace, fetches)));
        Some(id)
    }

    /// Returns the next events of a trace; waits briefly for the first.
    pub(super) async fn next(&self, id: u64) -> InspectResponse {
        let trace_over = InspectResponse::Events { events: Vec::new(), lost: 0, is_over: true };
        let Some(sender) = lock(&self.held).get(&id).cloned() else { return trace_over };
        let (reply_to, reply) = oneshot::channel();
        if sender.send(reply_to).await.is_err() {
            return trace_over;
        }
        reply.await.unwrap_or(trace_over)
    }
}

/// Answers requests for the events of a trace until the trace is over or its events are no longer fetched.
async fn serve_events(mut trace: Trace, mut fetches: mpsc::Receiver<BatchSender>) {
    let began = tiebeam_world::now();
    while let Ok(Some(reply_to)) = tiebeam_world::timeout(FETCH_IDLE_MAX, fetches.recv()).await {
        let first = tiebeam_world::timeout(EVENT_WAIT, trace.next()).await;
        let mut is_over = matches!(first, Ok(None));
        let mut events: Vec<ActorEvent> = Vec::new();
        if let Ok(Some(event)) = first {
            events.push(event_view(event, began));
        }

        while !is_over && events.len() < EVENTS_MAX {
            match trace.next().now_or_never() {
                Some(Some(event)) => events.push(event_view(event, began)),
                Some(None) => is_over = true,
                None => break,
            }
        }

        let _ = reply_to.send(InspectResponse::Events { events, lost: trace.lost(), is_over });
        if is_over {
            return;
        }
    }
}

fn event_view(TraceEvent { at, kind, .. }: TraceEvent, began: Instant) -> ActorEvent {
    let (event, what) = match kind {
        TraceKind::Handles(message) => ("handles", message.to_owned()),
        TraceKind::Signal(signal) => ("signal", signal),
        TraceKind::Ended(reason) => ("ended", reason.to_string()),
        other => ("other", format!("{other:?}")),
    };
    let after_us = u64::try_from(at.since(began).as_micros()).unwrap_or(u64::MAX);
    ActorEvent { after_us, event: event.to_owned(), what: mask(&what) }
}
