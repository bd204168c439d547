//! Holds traces for other nodes, which fetch their events in batches.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use tiebeam_actor::{Trace, TraceEvent, TraceKind};
use tiebeam_api::ActorEvent;
use tiebeam_registry::context::spawn;
use tiebeam_wire::Instant;
use tiebeam_world::lock;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

use super::message::Answer;

/// The maximum number of traces that a node holds.
const TRACES_MAX: usize = 64;
/// How long a trace is held while nobody fetches its events.
const ASKED_MAX: Duration = Duration::from_secs(10);
/// How long a response waits for the first event.
const EVENT_WAIT: Duration = Duration::from_secs(1);
/// The maximum number of events in a response.
const EVENTS_MAX: usize = 256;

#[derive(Default)]
pub(crate) struct Traces {
    held: Mutex<BTreeMap<u64, mpsc::Sender<Asked>>>,
    ids: AtomicU64,
}

/// Receives the next batch of events.
type Asked = oneshot::Sender<Answer>;

impl Traces {
    /// Holds a trace and returns its id, or `None` if there are too many.
    pub(super) fn hold(&self, runtime: &Handle, trace: Trace) -> Option<u64> {
        let mut held = lock(&self.held);
        held.retain(|_, asked| !asked.is_closed());
        if held.len() >= TRACES_MAX {
            return None;
        }
        let (ask, asked) = mpsc::channel(1);
        let id = self.ids.fetch_add(1, Ordering::Relaxed);
        held.insert(id, ask);
        drop(spawn(runtime, "cluster.trace", tell(trace, asked)));
        Some(id)
    }

    /// Returns the next events of a trace; waits briefly for the first.
    pub(super) async fn next(&self, id: u64) -> Answer {
        let over = Answer::Events { events: Vec::new(), lost: 0, is_over: true };
        let Some(ask) = lock(&self.held).get(&id).cloned() else { return over };
        let (tell, told) = oneshot::channel();
        if ask.send(tell).await.is_err() {
            return over;
        }
        told.await.unwrap_or(over)
    }
}

/// Answers requests for the events of a trace until the trace is over or nobody asks any more.
async fn tell(mut trace: Trace, mut asked: mpsc::Receiver<Asked>) {
    let began = tiebeam_world::now();
    while let Ok(Some(asker)) = tiebeam_world::timeout(ASKED_MAX, asked.recv()).await {
        let first = tiebeam_world::timeout(EVENT_WAIT, trace.next()).await;
        let mut is_over = matches!(first, Ok(None));
        let mut events: Vec<ActorEvent> = first.ok().flatten().map(|event| view(event, began)).into_iter().collect();
        while !is_over && events.len() < EVENTS_MAX {
            match trace.next().now_or_never() {
                Some(Some(event)) => events.push(view(event, began)),
                Some(None) => is_over = true,
                None => break,
            }
        }
        let _ = asker.send(Answer::Events { events, lost: trace.lost(), is_over });
        if is_over {
            return;
        }
    }
}

fn view(TraceEvent { at, kind, .. }: TraceEvent, began: Instant) -> ActorEvent {
    let (event, what) = match kind {
        TraceKind::Handles(message) => ("handles", message.to_owned()),
        TraceKind::Signal(signal) => ("signal", signal),
        TraceKind::Ended(reason) => ("ended", reason.to_string()),
        other => ("other", format!("{other:?}")),
    };
    let after_us = u64::try_from(at.since(began).as_micros()).unwrap_or(u64::MAX);
    ActorEvent { after_us, event: event.to_owned(), what }
}
