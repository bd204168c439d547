//! Lets a server finish its answers before it stops, and sends waiting clients away while its node can't serve.

use std::fmt::Display;
use std::io;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::Response;
use futures::{StreamExt as _, stream};
use tiebeam_api::Operation as _;
use tiebeam_api::operations::{FollowEvents, WatchKeys};
use tokio::sync::watch;

use crate::availability::{Availability, Outage};
use crate::chain::Chain;
use crate::problem::{PROBLEM_JSON, refused};

/// How long a server that stops waits for the answers that it has begun.
pub(crate) const DRAIN_TIME_MAX: Duration = Duration::from_secs(5);

/// The time that a waiting request gets during a stop or an outage. One that takes longer most likely has nothing to
/// answer.
const LONG_POLL_GRACE: Duration = Duration::from_secs(1);

/// The reason with which a server that stops refuses requests.
pub(crate) const STOPPING: &str = "node is stopping; hint: repeat the request at another node";

/// Tells the work of a server that it stops, and waits for that work. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Drain(watch::Sender<bool>);

impl Drain {
    /// Refuses new requests, ends long polls and watches, and waits up to 5 s until all other answers are sent.
    pub async fn finish_answers(&self) {
        tracing::debug!("server refuses new requests, and finishes its answers");
        self.0.send_replace(true);
        if tiebeam_world::timeout(DRAIN_TIME_MAX, self.0.closed()).await.is_err() {
            tracing::warn!(waited = ?DRAIN_TIME_MAX, "HTTP requests are still unanswered; stopping without them");
        }
    }

    /// Returns a receiver of whether the server stops. The server waits until it is dropped.
    pub fn track(&self) -> watch::Receiver<bool> {
        self.0.subscribe()
    }

    /// Returns whether the server stops.
    pub fn has_begun(&self) -> bool {
        *self.0.borrow()
    }

    /// Waits until the server stops.
    pub async fn begun(&self) {
        // `self` is a sender, so the channel stays open.
        let _ = self.track().wait_for(|is_stopping| *is_stopping).await;
    }

    /// The middleware that ends the requests which would wait in vain, because the server stops or `node` can't serve.
    pub(crate) async fn limit(&self, node: &Availability, request: Request, next: impl Chain) -> Response {
        if self.has_begun() {
            return send_away(Outage::Stopping);
        }

        let is_read = request.method() == Method::GET;
        let wait = Wait::of(&request);
        if wait == Some(Wait::Watch)
            && let Some(outage) = node.outage()
            && tiebeam_world::timeout(LONG_POLL_GRACE, node.until_able()).await.is_err()
        {
            return send_away(outage);
        }

        let overdue = async {
            self.begun().await;
            tiebeam_world::sleep(LONG_POLL_GRACE).await;
        };
        let unable = async {
            match node.until_unable_for(LONG_POLL_GRACE).await {
                // A node that stops still reaches the others, so a call can end.
                Outage::Stopping => std::future::pending().await,
                outage => outage,
            }
        };
        let mut answer = tokio::select! {
            biased;
            answer = next.run(request) => answer,
            () = overdue, if wait == Some(Wait::LongPoll) => return send_away(Outage::Stopping),
            outage = unable, if wait.is_some() => {
                let effect = if is_read { "" } else { ", and the request may have taken effect" };
                return send_away(format!("{outage}{effect}"));
            }
        };

        if answer.status() == StatusCode::SERVICE_UNAVAILABLE
            && has_type(&answer, PROBLEM_JSON)
            && node.outage().is_some()
        {
            return with_close(answer);
        }

        // The events that answer a POST, such as the words of a model, have an end.
        if !is_read || !has_type(&answer, "text/event-stream") {
            return answer;
        }
        if wait == Some(Wait::Watch) {
            answer = answer.map(|events| end_at_outage(node, events));
        }
        answer.map(|events| self.break_off(events))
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

/// How a request waits for the cluster's data. Logs, traces and the dashboard don't, and are needed most in an outage.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wait {
    LongPoll,
    DurableCall,
    Watch,
}

impl Wait {
    fn of(request: &Request) -> Option<Self> {
        let uri = request.uri();
        if [WatchKeys::DECLARATION.path, FollowEvents::DECLARATION.path].contains(&uri.path()) {
            Some(Self::Watch)
        } else if request.method() == Method::POST && uri.path().starts_with("/api/durable/") {
            Some(Self::DurableCall)
        } else {
            uri.query()?.split('&').any(|pair| pair.starts_with("wait_ms=")).then_some(Self::LongPoll)
        }
    }
}

/// Ends `events` with the event `unavailable`. Earlier clients skip it, whereas `error` would mean lost events to them.
fn end_at_outage(node: &Availability, events: Body) -> Body {
    Body::from_stream(stream::unfold(Some((node.clone(), events.into_data_stream())), |state| async move {
        let (node, mut events) = state?;
        // Events that are ready go first, so that the changes of one revision stay together.
        let next = tokio::select! {
            biased;
            event = events.next() => Ok(event),
            outage = node.until_unable_for(LONG_POLL_GRACE) => Err(outage),
        };
        Some(match next {
            Ok(event) => (event?, Some((node, events))),
            Err(outage) => {
                tracing::debug!(%outage, "watch is ended");
                (Ok(Bytes::from(format!("event: unavailable\ndata: {outage}\n\n"))), None)
            }
        })
    }))
}

fn send_away(reason: impl Display) -> Response {
    tracing::debug!(%reason, "client is sent to another node");
    with_close(refused(StatusCode::SERVICE_UNAVAILABLE, &format!("{reason}; hint: repeat the request at another node")))
}

/// Makes the client connect again, so that it or its load balancer can choose another node.
fn with_close(mut answer: Response) -> Response {
    answer.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    answer
}

fn has_type(answer: &Response, media_type: &str) -> bool {
    answer.headers().get(header::CONTENT_TYPE).is_some_and(|found| found == media_type)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event_stream;

    #[tokio::test(start_paused = true)]
    async fn stop_waits_for_answers_but_not_for_long_polls_and_watches() {
        let drain = Drain::default();
        let node = Availability::default();
        let ask = async |path: &str, seconds| {
            let _connection = drain.track();
            let handler = move |_: Request| async move {
                tiebeam_world::sleep(Duration::from_secs(seconds)).await;
                Response::default()
            };
            drain.limit(&node, Request::get(path).body(Body::empty()).unwrap(), handler).await.status().as_u16()
        };
        let watch = drain
            .limit(&node, Request::default(), |_: Request| async { event_stream::answer(stream::pending()) })
            .await;
        let stop = async {
            let began = tiebeam_world::now();
            drain.finish_answers().await;
            tiebeam_world::now().since(began).as_secs()
        };
        assert_eq!(futures::join!(ask("/", 3), ask("/?a=1&wait_ms=60000", 60), stop), (200, 503, 3));
        assert!(watch.into_body().into_data_stream().next().await.unwrap().is_err());
        assert_eq!(ask("/", 0).await, 503);
    }

    #[tokio::test(start_paused = true)]
    async fn lasting_outage_ends_waits_for_data_but_no_diagnosis() {
        let drain = Drain::default();
        let node = Availability::default();
        let get = |path: &str| Request::get(path).body(Body::empty()).unwrap();
        let pause = |ms| tiebeam_world::sleep(Duration::from_millis(ms));
        let ask = async |path: &str, ms| {
            let handler = move |_: Request| async move {
                pause(ms).await;
                Response::default()
            };
            let answer = drain.limit(&node, get(path), handler).await;
            (answer.status().as_u16(), answer.headers().contains_key(header::CONNECTION))
        };
        let follow = async |path: &str| {
            let answer = drain.limit(&node, get(path), |_: Request| async { event_stream::answer(stream::pending()) });
            answer.await.into_body().into_data_stream().take(2).map(Result::unwrap).collect::<Vec<_>>().await
        };
        let faults = async {
            for (after_ms, outage) in [(100, Some(Outage::NoLeader)), (500, None), (5_000, Some(Outage::CutOff))] {
                pause(after_ms).await;
                node.set(outage);
            }
        };
        let asked = async { futures::join!(ask("/?wait_ms=1", 3_000), ask("/?wait_ms=1", 60_000), ask("/", 60_000)) };
        let (answers, watch, logs, ()) =
            futures::join!(asked, follow("/api/watch"), follow("/api/logs/follow"), faults);
        assert_eq!(answers, ((200, false), (503, true), (200, false)));
        assert_eq!(watch, ["event: unavailable\ndata: node is cut off from the majority\n\n"]);
        assert_eq!(logs, [": heartbeat\n\n"; 2]);
        assert_eq!(ask("/api/watch", 0).await, (503, true));
    }
}
