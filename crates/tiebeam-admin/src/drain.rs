//! Lets a server finish its answers before it stops.

use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{Method, StatusCode, header};
use axum::response::Response;
use futures::{StreamExt as _, stream};
use tokio::sync::watch;

use crate::chain::Chain;
use crate::problem::refused;

/// How long a server that stops waits for the answers that it has begun.
pub(crate) const DRAIN_TIME_MAX: Duration = Duration::from_secs(5);

/// The part of that time which a request with `wait_ms` gets. One that takes longer most likely has nothing to answer.
const LONG_POLL_GRACE: Duration = Duration::from_secs(1);

/// The reason with which a server that stops refuses requests.
pub(crate) const STOPPING: &str = "node is stopping; hint: repeat the request at another node";

/// Tells the work of a server that it stops, and waits for that work. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Drain(watch::Sender<bool>);

impl Drain {
    /// Refuses new requests, ends long polls and watches, and waits up to 5 s until all other answers are sent.
    pub async fn finish_answers(&self) {
        self.0.send_replace(true);
        if tiebeam_world::timeout(DRAIN_TIME_MAX, self.0.closed()).await.is_err() {
            tracing::warn!(waited = ?DRAIN_TIME_MAX, "HTTP requests are still unanswered; stopping without them");
        }
    }

    /// Returns a receiver of whether the server stops. The server waits until it is dropped.
    pub(crate) fn track(&self) -> watch::Receiver<bool> {
        self.0.subscribe()
    }

    pub(crate) fn has_begun(&self) -> bool {
        *self.0.borrow()
    }

    /// Waits until the server stops.
    pub(crate) async fn begun(&self) {
        // `self` is a sender, so the channel stays open.
        let _ = self.track().wait_for(|is_stopping| *is_stopping).await;
    }

    /// The middleware that ends the requests for which a stop would wait in vain.
    pub(crate) async fn limit(&self, request: Request, next: impl Chain) -> Response {
        if self.has_begun() {
            return refused(StatusCode::SERVICE_UNAVAILABLE, STOPPING);
        }
        let is_read = request.method() == Method::GET;
        let is_long_poll =
            request.uri().query().unwrap_or_default().split('&').any(|pair| pair.starts_with("wait_ms="));
        let overdue = async {
            self.begun().await;
            tiebeam_world::sleep(LONG_POLL_GRACE).await;
        };
        let answer = tokio::select! {
            biased;
            answer = next.run(request) => answer,
            () = overdue, if is_long_poll => return refused(StatusCode::SERVICE_UNAVAILABLE, STOPPING),
        };
        // The events that answer a POST, such as the words of a model, have an end.
        let has_events = answer.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind == "text/event-stream");
        if is_read && has_events { answer.map(|events| self.break_off(events)) } else { answer }
    }

    /// Makes `events` fail at the stop. A regular end would tell the client that there is nothing more to watch.
    fn break_off(&self, events: Body) -> Body {
        Body::from_stream(stream::try_unfold(
            (self.clone(), events.into_data_stream()),
            |(drain, mut events)| async move {
                let event = tokio::select! {
                    biased;
                    () = drain.begun() => return Err(io::Error::other(STOPPING)),
                    event = events.next() => event.transpose().map_err(io::Error::other)?,
                };
                Ok(event.map(|event| (event, (drain, events))))
            },
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event_stream;

    #[tokio::test(start_paused = true)]
    async fn stop_waits_for_answers_but_not_for_long_polls_and_watches() {
        let drain = Drain::default();
        let ask = async |path: &str, seconds| {
            let _connection = drain.track();
            let handler = move |_: Request| async move {
                tiebeam_world::sleep(Duration::from_secs(seconds)).await;
                Response::default()
            };
            drain.limit(Request::get(path).body(Body::empty()).unwrap(), handler).await.status().as_u16()
        };
        let watch =
            drain.limit(Request::default(), |_: Request| async { event_stream::answer(stream::pending()) }).await;
        let stop = async {
            let began = tiebeam_world::now();
            drain.finish_answers().await;
            tiebeam_world::now().since(began).as_secs()
        };
        assert_eq!(futures::join!(ask("/", 3), ask("/?a=1&wait_ms=60000", 60), stop), (200, 503, 3));
        assert!(watch.into_body().into_data_stream().next().await.unwrap().is_err());
        assert_eq!(ask("/", 0).await, 503);
    }
}
