//! Answers one request: finds its deployment, checks the caller's right, and hands it to the proxy.

use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse as _, Redirect, Response};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _};
use http::uri::Authority;
use http::{HeaderValue, Method, StatusCode, Uri, Version, header};
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use tiebeam_admin::Problem;
use tiebeam_cluster::ConfinedEdges as _;

use super::access_log::LogEntry;
use super::challenges::CHALLENGE_PATH;
use super::connections::{Call, Connection, RunningRequest};
use super::forwarded::{self, Peer, Transport};
use super::state::{ActorHandler, Phase, State};
use super::table::{Route, has_parent_segment};
use super::{addresses, claims, credentials, redirect};
use crate::proxy::{self, ERROR_HEADER};
use crate::subscription::is_subscription;

/// The path at which the listener itself answers, for any host.
const HEALTH_PATH: &str = "/.tiebeam/health";

/// The beginning of the paths of durable actors, for any host.
const ACTORS_PATH: &str = "/.tiebeam/actors/";

/// How long a request waits for a listener that has just started.
const TABLE_TIMEOUT: Duration = Duration::from_secs(5);

/// How often the right to a stream without an end is checked again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);

const NO_HOST: &str = "the request needs one valid header Host";

const INCOMPLETE: &str = "this node can't serve all deployments, since it has reached no core since its start";

const NO_TABLE: &str = "this node doesn't know the deployments yet, since it reaches no majority of the cores";

/// What the requests of one connection share.
pub(super) struct Session {
    pub(super) state: Arc<State>,
    pub(super) connection: Arc<Connection>,
    pub(super) peer: Peer,
    /// The address of the socket that has accepted the connection.
    pub(super) bound: SocketAddr,
}

/// The body of an answer. Its request counts as running until the body is sent.
pub(super) struct AnswerBody {
    body: Body,
    /// Completes when the caller has lost the right to the service.
    revoked: Option<BoxFuture<'static, ()>>,
    call: Option<Call>,
    log_entry: Option<Box<LogEntry>>,
    _running: Option<RunningRequest>,
}

type Answer = Response<AnswerBody>;

impl Session {
    pub(super) async fn answer(self: Arc<Self>, request: Request<Incoming>) -> Answer {
        let version = request.version();
        self.connection.needs_reset.store(version == Version::HTTP_10, Ordering::Relaxed);
        let running = self.connection.begin_request();

        let request = request.map(Body::new);
        let mut log_entry = self.begin_log_entry(&request);
        let mut answer = self.route(request, log_entry.as_deref_mut()).await.unwrap_or_else(refusal);
        if let Some(entry) = &mut log_entry {
            entry.set_answer(answer.status(), answer.headers());
        }
        answer.body_mut().log_entry = log_entry;
        answer.body_mut()._running = Some(running);

        if answer.status() == StatusCode::SWITCHING_PROTOCOLS
            && let Some(call) = answer.body_mut().call.take()
        {
            self.connection.become_tunnel(call);
            if let Some(revoked) = answer.body_mut().revoked.take() {
                self.connection.cut_when(revoked);
            }
        } else if self.state.phase() != Phase::Serving || is_overloaded(&answer) {
            // The client learns of the end with an answer, so no request of its own can cross it.
            if version == Version::HTTP_2 {
                self.connection.close();
            } else {
                answer.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
        }
        answer
    }

    fn begin_log_entry(&self, request: &Request) -> Option<Box<LogEntry>> {
        let log = self.state.options.access_log.as_ref()?;
        let path = request.uri().path();
        if path == HEALTH_PATH {
            return None;
        }

        let client = self.peer.client(request.headers(), &self.state.config.trusted_proxies);
        let mut entry =
            log.begin(request, client, if self.peer.is_https(request.headers()) { "https" } else { "http" });
        if path.starts_with(ACTORS_PATH) {
            // The query may have a token.
            path.clone_into(&mut entry.line.target);
        }
        Some(entry)
    }

    async fn route(&self, request: Request, mut log_entry: Option<&mut LogEntry>) -> Result<Answer, Problem> {
        if request.uri().path() == HEALTH_PATH {
            return self.health();
        }
        if self.peer.transport == Transport::HttpToHttps {
            return Err(Problem::invalid("this address serves HTTPS; hint: use https:// instead of http://"));
        }

        if let Some(token) = request.uri().path().strip_prefix(CHALLENGE_PATH)
            && let Some(answer) = self.state.challenges.answer(&self.state.context.kv, token).boxed().await
        {
            return Ok(answer.into_response().map(AnswerBody::new));
        }
        if self.state.options.redirects_to_https
            && self.peer.transport == Transport::Http
            && !self.peer.is_https(request.headers())
        {
            return self.redirect_to_https(&request);
        }

        if let Some((path, handler)) = request.uri().path().strip_prefix(ACTORS_PATH).zip(self.state.actors.get()) {
            if self.is_confined() {
                let hint = "use the ingress of a trusted node";
                return Err(Problem::forbidden(format!("a confined edge can't reach durable actors; hint: {hint}")));
            }
            return Ok(self.answer_for_actor(handler, path.to_owned(), request).await);
        }

        let mut table = self.state.table();
        if table.is_none() {
            Box::pin(claims::wait_for_table(&self.state, TABLE_TIMEOUT)).await;
            table = self.state.table();
        }
        let table = table.ok_or_else(|| Problem::unavailable(NO_TABLE))?;

        let host = self.host(&request)?;
        let Some(route) = table.find(host.to_str().unwrap_or_default(), request.uri().path()) else {
            tracing::debug!(?host, "request refused: no deployment exposes its host and path");
            self.state.unrouted.fetch_add(1, Ordering::Relaxed);
            let path = request.uri().path();
            return Err(Problem::not_found(format!("no deployment exposes the path {path:?} at the host {host:?}")));
        };

        if let Some(entry) = &mut log_entry {
            entry.line.deployment = Some(route.service.name.clone());
        }
        let Some(mut call) = self.state.connections.begin_call(&route.service.calls) else {
            tracing::debug!(deployment = %route.service.name, "request refused: its service has too many calls");
            route.service.count_response(StatusCode::SERVICE_UNAVAILABLE);
            return Ok(overloaded(self.state.config.connections_max));
        };

        let method = request.method().clone();
        let mut answer = self.forward(route, host, request, log_entry).await.unwrap_or_else(refusal);
        if is_subscription(&method, answer.headers()) {
            call.set_endless();
        }
        answer.body_mut().call = Some(call);
        route.service.count_response(answer.status());
        Ok(answer)
    }

    /// Returns the host that a request addresses. HTTP/1.0 needs none, and then means the listener's own address.
    fn host(&self, request: &Request) -> Result<HeaderValue, Problem> {
        if let Some(host) = named_host(request) {
            return Ok(host);
        }
        if request.version() != Version::HTTP_10 || request.headers().contains_key(header::HOST) {
            return Err(Problem::invalid(NO_HOST));
        }
        let own = addresses::advertised(&self.state.context.cluster, self.bound);
        HeaderValue::try_from(own.to_string()).map_err(Problem::invalid)
    }

    fn redirect_to_https(&self, request: &Request) -> Result<Answer, Problem> {
        let host = Authority::try_from(self.host(request)?.as_bytes()).map_err(|_| Problem::invalid(NO_HOST))?;
        let url = redirect::https_url(&host, request.uri(), self.bound.port(), self.state.https_port());
        let location = HeaderValue::try_from(url).map_err(Problem::invalid)?;
        Ok((StatusCode::PERMANENT_REDIRECT, [(header::LOCATION, location)]).into_response().map(AnswerBody::new))
    }

    async fn answer_for_actor(&self, handler: &ActorHandler, path: String, request: Request) -> Answer {
        let method = request.method().clone();
        let share = if method == Method::GET { &self.state.actor_streams } else { &self.state.actor_calls };
        let Some(mut call) = self.state.connections.begin_call(share) else {
            let mut answer =
                if method == Method::GET { stream_later() } else { overloaded(self.state.config.connections_max) };
            answer.headers_mut().insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
            return answer;
        };

        let mut answer = handler(path, request).await.map(AnswerBody::new);
        if is_subscription(&method, answer.headers()) {
            call.set_endless();
            // A follower resumes at another node without a loss, so a stop needn't wait for it.
            let mut phase = self.state.phase.subscribe();
            let closed = async move { drop(phase.wait_for(|phase| *phase == Phase::Closed).await.map(drop)) };
            answer = answer
                .map(|events| AnswerBody::new(Body::from_stream(events.body.into_data_stream().take_until(closed))));
        }
        answer.body_mut().call = Some(call);
        answer
    }

    /// Returns whether this node is a confined edge, which knows no users.
    fn is_confined(&self) -> bool {
        let cluster = &self.state.context.cluster;
        cluster.is_confined(cluster.node())
    }

    fn health(&self) -> Result<Answer, Problem> {
        if self.state.phase() != Phase::Serving {
            return Err(Problem::unavailable("this node is stopping"));
        }
        let table = self.state.table().ok_or_else(|| Problem::unavailable(NO_TABLE))?;
        if self.state.lacks_routes(&table) {
            return Err(Problem::unavailable(INCOMPLETE));
        }
        Ok("ok\n".into_response().map(AnswerBody::new))
    }

    async fn forward(
        &self,
        route: &Route,
        host: HeaderValue,
        mut request: Request,
        log_entry: Option<&mut LogEntry>,
    ) -> Result<Answer, Problem> {
        let Route { claim, service, .. } = route;
        if self.state.lacks_since_start(&service.name) {
            tracing::debug!(deployment = %service.name, "request refused: no instance since a start without cores");
            return Err(Problem::unavailable(INCOMPLETE));
        }
        let has_prefix = claim.prefix != "/";
        if has_prefix && has_parent_segment(request.uri().path()) {
            return Err(Problem::invalid(format!("the path has the segment .., which may leave {}", claim.prefix)));
        }

        let headers = request.headers_mut();
        // First, since a client could name the headers that follow in `Connection`.
        proxy::remove_hop_by_hop(headers);
        headers.insert(header::HOST, host.clone());
        let client = self.peer.describe(headers, host.clone(), &self.state.config.trusted_proxies);

        let mut token = None;
        if !claim.public {
            token = Some(Box::pin(self.authorize(&service.name, client, &mut request)).await?);
            if let Some(entry) = log_entry {
                entry.line.user =
                    request.headers().get(forwarded::USER).and_then(|user| user.to_str().ok()).map(str::to_owned);
            }
        }
        credentials::remove_from_request(request.headers_mut());

        let strips_prefix = has_prefix && claim.strip_prefix;
        if strips_prefix {
            if let Some(redirect) = redirect_to_slash(&request, &claim.prefix) {
                return Ok(redirect);
            }
            strip_prefix(&mut request, &claim.prefix).map_err(Problem::invalid)?;
        }

        let mut answer = match route.client.proxy(request).await {
            Ok(response) => response.map(|body| AnswerBody::new(Body::new(body))),
            Err(error) => return Ok(proxy::error_response(&error).map(AnswerBody::new)),
        };

        credentials::remove_from_response(answer.headers_mut());
        if strips_prefix {
            crate::routes::prefix_location(answer.headers_mut(), &claim.prefix, host.to_str().ok());
        }

        if let Some(token) = token.filter(|_| may_be_endless(&answer)) {
            let revoked = wait_for_revocation(Arc::clone(&self.state), token, client, service.name.clone());
            answer.body_mut().revoked = Some(Box::pin(revoked));
        }
        Ok(answer)
    }

    /// Replaces the request's token with the name of its owner, and returns the token.
    async fn authorize(&self, service: &str, client: IpAddr, request: &mut Request) -> Result<String, Problem> {
        if self.is_confined() {
            let hint = format!("call /services/{service}/ of the HTTP API, or use the ingress of a trusted node");
            let reason = "isn't public, and the ingress of a confined edge can't check tokens";
            return Err(Problem::forbidden(format!("service {service:?} {reason}; hint: {hint}")));
        }

        let Some(token) = credentials::take_token(request.headers_mut()) else {
            let hint = "send a token as `Authorization: Bearer`, or set expose.public in its deployment";
            return Err(Problem::new(
                StatusCode::UNAUTHORIZED,
                format!("service {service:?} isn't public; hint: {hint}"),
            ));
        };
        if token.is_password && tiebeam_admin::is_from_other_site(request) {
            return Err(Problem::forbidden(format!("pages of other sites may not call service {service:?}")));
        }
        let caller = self.state.access.check(&token.text, client, service).await?;
        if let Ok(name) = HeaderValue::from_str(caller.name()) {
            request.headers_mut().insert(forwarded::USER, name);
        }
        Ok(token.text)
    }
}

/// Clients that get this answer and try again must not hold the connections that are left.
fn is_overloaded(answer: &Answer) -> bool {
    matches!(answer.status(), StatusCode::SERVICE_UNAVAILABLE | StatusCode::OK)
        && answer.headers().get(ERROR_HEADER).is_some_and(|kind| kind == "overloaded")
}

fn may_be_endless(answer: &Answer) -> bool {
    answer.status() == StatusCode::SWITCHING_PROTOCOLS || !answer.headers().contains_key(header::CONTENT_LENGTH)
}

async fn wait_for_revocation(state: Arc<State>, token: String, client: IpAddr, service: String) {
    loop {
        tiebeam_world::sleep(RECHECK_INTERVAL).await;
        if !state.access.still_allows(&token, client, &service) {
            return;
        }
    }
}

/// Returns the host that a request names. That of its target goes before the header (RFC 9112, section 3.2).
fn named_host(request: &Request) -> Option<HeaderValue> {
    let mut headers = request.headers().get_all(header::HOST).into_iter();
    let host = match (request.uri().authority(), headers.next(), headers.next()) {
        (Some(authority), _, None) => HeaderValue::from_str(authority.as_str()).ok()?,
        (None, Some(host), None) => host.clone(),
        _ => return None,
    };
    let is_valid = |byte: &u8| byte.is_ascii_alphanumeric() || b"-._:[]".contains(byte);
    (!host.is_empty() && host.as_bytes().iter().all(is_valid)).then_some(host)
}

/// Sends a browser from `/docs` to `/docs/`, so that the relative links of the page stay below the prefix.
fn redirect_to_slash(request: &Request, prefix: &str) -> Option<Answer> {
    let accepted = request.headers().get(header::ACCEPT)?.to_str().ok()?;
    if request.uri().path() != prefix || request.method() != Method::GET || !accepted.contains("text/html") {
        return None;
    }
    let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
    Some(Redirect::temporary(&format!("{prefix}/{query}")).into_response().map(AnswerBody::new))
}

fn strip_prefix(request: &mut Request, prefix: &str) -> Result<(), http::Error> {
    let rest =
        request.uri().path_and_query().and_then(|target| target.as_str().strip_prefix(prefix)).unwrap_or_default();
    let target = Uri::try_from(format!("/{}", rest.strip_prefix('/').unwrap_or(rest)))?;
    *request.uri_mut() = target;
    request.headers_mut().insert(forwarded::PREFIX, HeaderValue::from_str(prefix)?);
    Ok(())
}

/// Returns the answer at the limit of connections or of requests.
pub(super) fn overloaded(max: usize) -> Answer {
    let reason = format!("none of the {max} connections of this node is free for the request; hint: try again later");
    let headers = [(ERROR_HEADER, "overloaded")];
    (headers, [(header::RETRY_AFTER, "1")], Problem::unavailable(reason)).into_response().map(AnswerBody::new)
}

/// Makes `EventSource` try again in a second. After any status but 200, it would give up.
fn stream_later() -> Answer {
    let headers = [(ERROR_HEADER, "overloaded"), ("content-type", "text/event-stream")];
    (headers, "event: unavailable\ndata: null\nretry: 1000\n\n").into_response().map(AnswerBody::new)
}

fn refusal(problem: Problem) -> Answer {
    let kind = match problem.status() {
        StatusCode::BAD_REQUEST => "invalid",
        StatusCode::NOT_FOUND => "unknown-service",
        StatusCode::SERVICE_UNAVAILABLE => "unavailable",
        _ => "denied",
    };
    let mut answer = ([(ERROR_HEADER, kind)], problem).into_response();
    if answer.status() == StatusCode::UNAUTHORIZED {
        for challenge in ["Basic realm=\"Tiebeam: the password is your token\"", "Bearer"] {
            answer.headers_mut().append(header::WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
        }
    }
    answer.map(AnswerBody::new)
}

impl AnswerBody {
    fn new(body: Body) -> Self {
        Self { body, revoked: None, call: None, log_entry: None, _running: None }
    }
}

impl HttpBody for AnswerBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.revoked.take_if(|revoked| revoked.as_mut().poll(cx).is_ready()).is_some() {
            return Poll::Ready(Some(Err(axum::Error::new("the caller has lost the right to the service"))));
        }

        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let (Some(entry), Some(Ok(frame))) = (&mut self.log_entry, &frame) {
            entry.line.bytes += frame.data_ref().map_or(0, |data| data.len() as u64);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
