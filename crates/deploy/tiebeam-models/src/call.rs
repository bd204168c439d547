//! Finds a replica that answers a request by its deadline.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use tiebeam_api::model::ModelSpec;
use tiebeam_resilience::Backoff;
use tiebeam_wire::{ClusterVersion, Instant};
use tiebeam_world::{now, sleep, timeout};

use crate::error::ModelError;
use crate::error::ModelErrorKind::{Invalid, Overloaded, Timeout, Unavailable};
use crate::exchange::{Exchange, Interruption, Permits};
use crate::locations::{Entry, Locations};
use crate::protocol::{CallHead, Location, Priority};
use crate::request::{Endpoint, Request};

/// The longest time that a request may have, and the default on the slow path. A longer one is refused.
const TIMEOUT_MAX: Duration = Duration::from_secs(3_600);

/// The pauses before a request looks for a replica again.
const RETRY: Backoff = Backoff { first: Duration::from_millis(2), max: Duration::from_secs(1) };

/// How many nodes a request may lose. It may be what has ended them.
const LOST_NODES_MAX: u32 = 2;

/// How a request is sent.
#[derive(Clone, Copy, Debug)]
pub struct CallOptions {
    /// Whether it takes the fast path, which has a deadline and a fallback, or the slow one.
    pub priority: Priority,
    /// The time until its deadline. Default: the model's on the fast path, and an hour on the slow one.
    pub timeout: Option<Duration>,
    /// Whether the caller does something else with a request that is refused.
    pub has_alternative: bool,
}

/// An answer that has begun.
pub struct Answer {
    /// The model that gives it, which may be a fallback.
    pub model: String,
    /// Whether its parts are server-sent events. Otherwise there is one part, in JSON.
    pub is_stream: bool,
    /// The body: a part for each piece of a stream, and otherwise one for all of it.
    pub parts: BoxStream<'static, Result<Bytes, ModelError>>,
}

/// Sends requests. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    pub(crate) locations: Locations,
    pub(crate) permits: Permits,
}

/// A request with what was decided for it.
#[derive(Clone, Copy)]
struct Attempt<'a> {
    request: &'a Request,
    options: CallOptions,
    began: Instant,
    time: Duration,
}

impl Caller {
    /// Sends the request that `read` makes to a model, or else to its fallback.
    pub(crate) async fn call(
        &self,
        model: &str,
        read: impl FnOnce(&ModelSpec) -> Result<Request, ModelError>,
        options: CallOptions,
    ) -> Result<Answer, ModelError> {
        tiebeam_world::consume_budget().await;
        let began = now();
        let is_fast = options.priority == Priority::Fast;
        let time = options.timeout.unwrap_or(TIMEOUT_MAX);
        if time.is_zero() || time > TIMEOUT_MAX {
            return Err(Invalid.because(format!("the timeout is {time:?}, expected more than 0 and at most 1 h")));
        }

        let located = self.locate(model, options.priority, time).await.map_err(|error| error.of_model(model))?;
        let (entry, location) = &located;
        let spec = &location.declaration.spec;
        let request = read(spec).inspect_err(|_| entry.count(Invalid.as_str()));
        let time = if is_fast && options.timeout.is_none() { spec.timeout.duration() } else { time };
        let attempt = Attempt { request: &request.map_err(|error| error.of_model(model))?, options, began, time };

        let Some(fallback) = spec.fallback.clone().filter(|_| is_fast) else {
            return self.send(located, attempt).await;
        };
        match self.send(located, Attempt { options: CallOptions { has_alternative: true, ..options }, ..attempt }).await
        {
            Err(first) if matches!(first.kind(), Overloaded | Unavailable) => {
                let sent =
                    async { self.send(self.locate(&fallback, Priority::Fast, attempt.left()).await?, attempt).await };
                sent.await.map_err(|error| error.prefixed(&format!("{first}; its fallback")))
            }
            answer => answer,
        }
    }

    async fn locate(
        &self,
        model: &str,
        priority: Priority,
        time: Duration,
    ) -> Result<(Arc<Entry>, Arc<Location>), ModelError> {
        let located = timeout(time, self.locations.get(model, priority, Instant::default())).await;
        located.map_err(|_| Overloaded.because(format!("no replica was found within {time:?}")))?
    }

    /// Sends a request to one model, and counts the outcome.
    async fn send(
        &self,
        (entry, location): (Arc<Entry>, Arc<Location>),
        attempt: Attempt<'_>,
    ) -> Result<Answer, ModelError> {
        let model = location.declaration.spec.name.clone();
        let time = attempt.time;
        let parts = timeout(attempt.left(), self.send_until_answered(&entry, location, attempt)).await;
        let parts = parts.unwrap_or_else(|_| Err(Timeout.because(format!("it gave no answer within {time:?}"))));
        entry.count(parts.as_ref().map_or_else(|error| error.kind().as_str(), |_| "answered"));
        if parts.is_ok() && attempt.options.priority == Priority::Fast {
            entry.record_latency(now().since(attempt.began));
        }
        let parts = parts.map_err(|error| error.of_model(&model))?;
        Ok(Answer { model, is_stream: attempt.request.is_stream, parts })
    }

    async fn send_until_answered(
        &self,
        entry: &Arc<Entry>,
        mut location: Arc<Location>,
        attempt: Attempt<'_>,
    ) -> Result<BoxStream<'static, Result<Bytes, ModelError>>, ModelError> {
        if attempt.request.endpoint == Endpoint::Responses {
            let version = self.locations.cluster.known_version().await;
            version.require(ClusterVersion::V4, "the route /v1/responses").map_err(|error| Invalid.because(error))?;
        }

        let priority = attempt.options.priority;
        let is_patient = priority == Priority::Slow;
        let mut lost = 0;
        let mut round = 0_u32;
        loop {
            attempt.request.endpoint.check(location.declaration.spec.task)?;
            location.replicas.as_ref().map_err(|reason| Unavailable.because(reason))?;
            match self.send_to_replicas(entry, &location, attempt).await {
                Ok(parts) => return Ok(parts),
                Err(Interruption::Absent) => {}
                Err(Interruption::Lost(_)) if lost < LOST_NODES_MAX => lost += 1,
                Err(Interruption::Refused(error)) if is_patient && error.kind() == Overloaded => round = round.max(6),
                Err(error) => return Err(error.into()),
            }

            let failed_at = now();
            if round > 0 {
                sleep(RETRY.delay(round, tiebeam_world::random())).await;
            }
            (_, location) = self.locations.get(&location.declaration.spec.name, priority, failed_at).await?;
            round = round.saturating_add(1);
        }
    }

    /// Tries the replicas in the order of their load, until one has time.
    async fn send_to_replicas(
        &self,
        entry: &Arc<Entry>,
        location: &Location,
        attempt: Attempt<'_>,
    ) -> Result<BoxStream<'static, Result<Bytes, ModelError>>, Interruption> {
        let Request { endpoint, is_stream, body } = attempt.request.clone();
        let mut tried = Vec::new();
        let CallOptions { priority, has_alternative, .. } = attempt.options;
        let mut interruption = Interruption::Absent;

        while let Some(in_flight) = entry.choose(location, &tried) {
            tried.push(in_flight.node);
            let permit = self.permits.acquire(in_flight.node, &location.declaration.spec.name, priority);
            let Ok(permit) = timeout(attempt.left() / 2, permit).await else {
                interruption = Interruption::Refused(Overloaded.because("too many requests wait for it"));
                continue;
            };

            let id = tiebeam_world::random();
            let build = location.declaration.build.clone();
            let timeout_us = attempt.left().as_micros() as u64;
            let head = CallHead { id, build, endpoint, is_stream, priority, timeout_us, has_alternative };
            let mut exchange = Exchange::new(self.locations.cluster.clone(), in_flight, permit);
            match exchange.begin(head, &body).await {
                Ok(first) if is_stream => {
                    return Ok(events(first, exchange, attempt.time.max(location.declaration.spec.timeout.duration())));
                }
                Ok(first) => return Ok(stream::iter([Ok(whole(first, exchange).await?)]).boxed()),
                Err(Interruption::Refused(error)) if error.kind() == Overloaded => {
                    interruption = Interruption::Refused(error);
                }
                Err(other) => return Err(other),
            }
        }
        Err(interruption)
    }
}

impl Attempt<'_> {
    fn left(&self) -> Duration {
        (self.began + self.time).since(now())
    }
}

impl Answer {
    /// Returns all of its bytes.
    ///
    /// # Errors
    /// If a stream breaks off.
    pub async fn bytes(self) -> Result<Bytes, ModelError> {
        let mut parts: Vec<Bytes> = self.parts.try_collect().await?;
        Ok(if parts.len() == 1 { parts.remove(0) } else { parts.concat().into() })
    }
}

impl std::fmt::Debug for Answer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Answer").field("model", &self.model).finish_non_exhaustive()
    }
}

async fn whole(first: Bytes, mut exchange: Exchange) -> Result<Bytes, Interruption> {
    let mut parts = vec![first];
    while let Some(part) = exchange.next().await? {
        parts.push(part);
    }
    Ok(if parts.len() == 1 { parts.remove(0) } else { parts.concat().into() })
}

/// Returns a stream that fails if the model is silent for `silence_max`.
fn events(first: Bytes, exchange: Exchange, silence_max: Duration) -> BoxStream<'static, Result<Bytes, ModelError>> {
    let rest = stream::try_unfold(exchange, move |mut exchange| async move {
        let part = timeout(silence_max, exchange.next()).await;
        let part = part.map_err(|_| Timeout.because(format!("the model was silent for {silence_max:?}")))??;
        Ok(part.map(|part| (part, exchange)))
    });
    stream::iter([Ok(first)]).chain(rest).boxed()
}
