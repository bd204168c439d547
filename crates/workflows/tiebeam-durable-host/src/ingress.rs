//! Serves exposed actors to browsers at the ingress. Each request needs a token for its actor.
//!
//! | Request | Answer |
//! |---|---|
//! | `GET /.tiebeam/actors/KIND/KEY` | server-sent events; takes `after` and `last` |
//! | `POST /.tiebeam/actors/KIND/KEY/METHOD` | the reply; takes the arguments as JSON, and `Idempotency-Key` |
//!
//! The token comes as `Authorization: Bearer`, or as the parameter `token`, since `EventSource` can't set a header. No
//! cookie counts, so pages of any site may send these requests.

use std::time::Duration;

use axum::extract::{Query, Request};
use axum::response::sse::Event;
use axum::response::{IntoResponse as _, Response};
use futures::future::BoxFuture;
use futures::{StreamExt as _, stream};
use http::request::Parts;
use http::{HeaderValue, Method, StatusCode, header};
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use tiebeam_admin::{Problem, event_stream};
use tiebeam_durable::limits::VALUE_BYTES_MAX;
use tiebeam_durable::{ActorId, DurableActors, call_with_token, is_exposed};
use tiebeam_rights::{ActorGrant, Rights, actor_tokens};
use tiebeam_subsystem::Context;

use crate::events::{Start, events};
use crate::presence;
use crate::problem::call_problem;

/// How long a call is tried.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a node that has just started waits for the key of the tokens.
const POLICY_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a browser waits before it tries again to follow.
const RECONNECT_PAUSE: Duration = Duration::from_secs(1);

/// The longest idempotency key, which leaves room for the caller.
const IDEMPOTENCY_KEY_BYTES_MAX: usize = 256;

/// Answers the requests for actors at the ingress. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ActorIngress {
    context: Context,
    actors: DurableActors,
    rights: Rights,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Parameters {
    token: Option<String>,
    after: Option<String>,
    last: Option<u64>,
}

impl ActorIngress {
    /// Makes the handler of a node.
    #[must_use]
    pub const fn new(context: Context, actors: DurableActors, rights: Rights) -> Self {
        Self { context, actors, rights }
    }

    /// Answers a request whose path continues with `path` after `/.tiebeam/actors/`.
    pub fn answer(self, path: String, request: Request) -> BoxFuture<'static, Response> {
        Box::pin(async move {
            let mut answer = match *request.method() {
                Method::OPTIONS => preflight(),
                Method::GET => self.serve(&path, request).await.unwrap_or_else(refusal_of_stream),
                _ => self.serve(&path, request).await.unwrap_or_else(refusal),
            };
            answer.headers_mut().insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
            answer
        })
    }

    async fn serve(&self, path: &str, request: Request) -> Result<Response, Problem> {
        let (head, body) = request.into_parts();
        let segments: Result<Vec<_>, _> =
            path.split('/').map(|segment| percent_decode_str(segment).decode_utf8()).collect();
        let segments = segments.map_err(|_| Problem::invalid("the path is not UTF-8"))?;
        let (kind, key, method) = match (&head.method, &segments[..]) {
            (&Method::GET, [kind, key]) => (kind, key, None),
            (&Method::POST, [kind, key, method]) => (kind, key, Some(method)),
            _ => return Err(Problem::not_found("expected GET of KIND/KEY, or POST of KIND/KEY/METHOD")),
        };
        let Query(parameters) = Query::<Parameters>::try_from_uri(&head.uri).map_err(Problem::invalid)?;

        let token = bearer(&head).or(parameters.token.as_deref()).ok_or_else(no_token)?;
        if self.rights.loaded_policy(POLICY_TIMEOUT).await.is_none() {
            return Err(Problem::unavailable("this node can't check tokens, since it has reached no core yet"));
        }
        let verified = actor_tokens::verify(&self.rights, token).await;
        let (grant, token_end) = verified.map_err(|error| Problem::new(StatusCode::UNAUTHORIZED, error))?;
        if grant.kind != *kind || grant.key != *key {
            return Err(Problem::forbidden(format!("the token is for {} {:?} alone", grant.kind, grant.key)));
        }
        self.check_exposed(kind)?;

        if let Some(method) = method {
            return self.call(&grant, method, &head, body).await;
        }
        let start = Start::read(head.headers.get("last-event-id"), parameters.after.as_deref(), parameters.last)?;
        self.follow(&grant, start, token_end).await
    }

    fn check_exposed(&self, kind: &str) -> Result<(), Problem> {
        match is_exposed(&self.context.cluster, kind) {
            Some(true) => Ok(()),
            Some(false) => {
                Err(Problem::forbidden(format!("{kind} isn't exposed; hint: add its code as APP.exposed()")))
            }
            None => Err(Problem::unavailable(format!("no node that answers has the code of {kind}"))),
        }
    }

    async fn call(
        &self,
        grant: &ActorGrant,
        method: &str,
        head: &Parts,
        body: axum::body::Body,
    ) -> Result<Response, Problem> {
        let ActorGrant { kind, key, caller, methods, .. } = grant;
        if !methods.iter().any(|allowed| allowed == method) {
            return Err(Problem::forbidden(format!("the token allows only the methods {methods:?}")));
        }
        let too_large = |_| Problem::too_large(format!("the arguments are cut off, or exceed {VALUE_BYTES_MAX} bytes"));
        let arguments = axum::body::to_bytes(body, VALUE_BYTES_MAX).await.map_err(too_large)?;

        let mut call = call_with_token(&self.actors, ActorId::new(kind, key), method, &arguments, caller);
        if let Some(idempotency_key) = idempotency_key(head)? {
            // One caller must not get the reply of another, or use up its keys.
            call = call.idempotency_key(format!("token:{}:{caller}:{idempotency_key}", caller.len()));
        }

        let reply = call.timeout(CALL_TIMEOUT).text().await.map_err(|error| call_problem(kind, key, method, error))?;
        Ok(([(header::CONTENT_TYPE, "application/json")], reply).into_response())
    }

    async fn follow(
        &self,
        grant: &ActorGrant,
        start: Start,
        token_end: impl Future<Output = ()> + Send + 'static,
    ) -> Result<Response, Problem> {
        let updates = events(self.actors.follow(&grant.kind, &grant.key), start).await?;
        if !grant.presence {
            return Ok(event_stream::answer(updates.take_until(token_end).map(Ok)));
        }

        // The answer ends as soon as one of the two streams does.
        let visitors = presence::join(&self.context.system, &self.context.cluster, grant).await?;
        let both = stream::select(
            updates.map(Some).chain(stream::iter([None])),
            visitors.map(Some).chain(stream::iter([None])),
        );
        let both = both.scan((), |(), event| std::future::ready(event));
        Ok(event_stream::answer(both.take_until(token_end).map(Ok)))
    }
}

fn bearer(head: &Parts) -> Option<&str> {
    let (scheme, token) = head.headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

fn idempotency_key(head: &Parts) -> Result<Option<&str>, Problem> {
    let Some(value) = head.headers.get("idempotency-key") else { return Ok(None) };
    let key = value.to_str().ok().map(|key| key.trim_matches('"'));
    match key.filter(|key| (1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&key.len())) {
        Some(key) => Ok(Some(key)),
        None => Err(Problem::invalid(format!(
            "Idempotency-Key must have 1 to {IDEMPOTENCY_KEY_BYTES_MAX} ASCII characters"
        ))),
    }
}

fn no_token() -> Problem {
    let hint = "send it as `Authorization: Bearer`, or as the parameter token";
    Problem::new(StatusCode::UNAUTHORIZED, format!("the request needs a token for the actor; hint: {hint}"))
}

fn refusal(problem: Problem) -> Response {
    tracing::debug!(status = %problem.status(), "request for an actor was refused or has failed");
    let mut answer = problem.into_response();
    if answer.status() == StatusCode::UNAUTHORIZED {
        answer.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    answer
}

/// `EventSource` gives up at any status but 200, and reconnects after a stream that ends.
fn refusal_of_stream(problem: Problem) -> Response {
    if problem.status() != StatusCode::SERVICE_UNAVAILABLE {
        return refusal(problem);
    }
    tracing::debug!(?problem, "actor can't be followed at the moment");
    let event = Event::default().event("unavailable").data("null").retry(RECONNECT_PAUSE);
    event_stream::answer(stream::iter([Ok(event)]))
}

fn preflight() -> Response {
    let headers = [
        (header::ACCESS_CONTROL_ALLOW_METHODS, "GET, POST"),
        (header::ACCESS_CONTROL_ALLOW_HEADERS, "authorization, content-type, idempotency-key, last-event-id"),
        (header::ACCESS_CONTROL_MAX_AGE, "7200"),
    ];
    (StatusCode::NO_CONTENT, headers).into_response()
}
