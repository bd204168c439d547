//! Limits how many requests an address may send in a minute.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use axum::extract::{ConnectInfo, Request};
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::Response;
use tiebeam_wire::Instant;
use tiebeam_world::lock;

use crate::chain::Chain;
use crate::problem::refused;

/// The requests that each address may send to `/api/analytics` in a minute, since each answer may read thousands of
/// instances. Further ones get 429.
pub(crate) const REQUESTS_MAX: u32 = 60;

/// The time in which requests are counted, from the first one on.
const WINDOW: Duration = Duration::from_secs(60);

/// The maximum number of addresses that have a counter of their own. All others share one, also administrators with a
/// certificate, whose requests have no address.
const ADDRESSES_MAX: usize = 10_000;

/// The requests of each address in the current window. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct RateLimits(Arc<Mutex<Option<Window>>>);

#[derive(Debug)]
struct Window {
    began: Instant,
    requests: HashMap<Option<IpAddr>, u32>,
}

/// The outcome of counting a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Verdict {
    is_allowed: bool,
    remaining: u32,
    resets_in: Duration,
}

impl RateLimits {
    /// Counts a request, unless the address has sent `max` already.
    fn count(&self, from: Option<IpAddr>, max: u32, now: Instant) -> Verdict {
        let mut window = self.window(now);
        let Window { began, requests } = window.get_or_insert_with(|| Window { began: now, requests: HashMap::new() });
        let is_counted = requests.len() < ADDRESSES_MAX || requests.contains_key(&from);
        let requests = requests.entry(from.filter(|_| is_counted)).or_default();
        let is_allowed = *requests < max;
        *requests += u32::from(is_allowed);
        let resets_in = WINDOW.saturating_sub(now.since(*began));
        Verdict { is_allowed, remaining: max.saturating_sub(*requests), resets_in }
    }

    /// Counts a failure of `from`, such as a wrong token.
    pub(crate) fn add(&self, from: Option<IpAddr>) {
        self.count(from, u32::MAX, tiebeam_world::now());
    }

    /// Returns whether `from` was counted `max` times in the current window.
    pub(crate) fn is_exhausted(&self, from: Option<IpAddr>, max: u32) -> bool {
        let window = self.window(tiebeam_world::now());
        let counted = |window: &Window| {
            let is_counted = window.requests.len() < ADDRESSES_MAX || window.requests.contains_key(&from);
            window.requests.get(&from.filter(|_| is_counted)).copied().unwrap_or(0)
        };
        window.as_ref().map_or(0, counted) >= max
    }

    /// Returns the current window; none if the last one is over.
    fn window(&self, now: Instant) -> MutexGuard<'_, Option<Window>> {
        let mut window = lock(&self.0);
        if window.as_ref().is_some_and(|window| now.since(window.began) >= WINDOW) {
            *window = None;
        }
        window
    }
}

/// Returns the address that sent a request; none for an administrator with a certificate.
pub fn address(request: &Request) -> Option<IpAddr> {
    request.extensions().get::<ConnectInfo<SocketAddr>>().map(|from| from.0.ip().to_canonical())
}

/// Lets each address send [`REQUESTS_MAX`] requests, if the route has `limits`.
pub(crate) async fn limit(limits: Option<&RateLimits>, request: Request, next: impl Chain) -> Response {
    match limits {
        Some(limits) => limited(limits, REQUESTS_MAX, request, next).await,
        None => next.run(request).await,
    }
}

/// Answers requests beyond `max` with 429, and adds the number of remaining requests to every answer.
pub(crate) async fn limited(limits: &RateLimits, max: u32, request: Request, next: impl Chain) -> Response {
    let verdict = limits.count(address(&request), max, tiebeam_world::now());
    let seconds = verdict.resets_in.as_secs() + u64::from(verdict.resets_in.subsec_nanos() > 0);
    let mut answer = if verdict.is_allowed {
        next.run(request).await
    } else {
        tracing::debug!(
            address = ?address(&request),
            max,
            resets_in = ?verdict.resets_in,
            "request exceeds the rate limit"
        );
        let reason = format!("each address may send {max} requests a minute; hint: try again in {seconds} s");
        refused(StatusCode::TOO_MANY_REQUESTS, &reason)
    };

    let resets_at = u64::try_from(tiebeam_world::wall_clock_ms()).unwrap_or(0) / 1000 + seconds;
    let headers = answer.headers_mut();
    // Existing headers are those of the path's own limit, which is the lower one.
    let mut set_header =
        |name: &'static str, value: HeaderValue| _ = headers.entry(HeaderName::from_static(name)).or_insert(value);
    set_header("x-ratelimit-limit", HeaderValue::from(max));
    set_header("x-ratelimit-remaining", HeaderValue::from(verdict.remaining));
    set_header("x-ratelimit-reset", HeaderValue::from(resets_at));
    if !verdict.is_allowed {
        headers.insert(header::RETRY_AFTER, HeaderValue::from(seconds));
    }
    answer
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use axum::extract::State;
    use axum::middleware::Next;
    use axum::routing::get;
    use axum::{Router, middleware};
    use tower::ServiceExt;

    use super::*;

    /// Fails if more requests pass than the limit says, or fewer, however many come at once.
    #[tokio::test]
    async fn exactly_the_limit_passes_of_a_thousand_concurrent_requests() {
        let router = Router::new().route("/", get(async || "text")).route_layer(middleware::from_fn_with_state(
            RateLimits::default(),
            async |State(limits): State<RateLimits>, request: Request, next: Next| {
                limit(Some(&limits), request, next).await
            },
        ));
        let request = |address: &str| {
            let mut request = Request::new(Body::empty());
            let address: SocketAddr = address.parse().expect("the address is valid");
            request.extensions_mut().insert(ConnectInfo(address));
            router.clone().oneshot(request)
        };
        let answers = futures::future::join_all((0..1000).map(|_| request("127.0.0.1:1"))).await;
        let answers: Vec<Response> = answers.into_iter().map(|Ok(answer)| answer).collect();
        let (passed, refused): (Vec<_>, Vec<_>) = answers.iter().partition(|answer| answer.status() == StatusCode::OK);
        assert_eq!(passed.len(), REQUESTS_MAX as usize);
        assert_eq!(passed[0].headers()["x-ratelimit-remaining"], "59");
        assert!(passed.iter().all(|answer| !answer.headers().contains_key(header::RETRY_AFTER)));
        assert!(refused.iter().all(|answer| answer.status() == StatusCode::TOO_MANY_REQUESTS));
        assert_eq!(refused[0].headers()[header::RETRY_AFTER], "60");
        let Ok(other) = request("127.0.0.2:1").await;
        assert_eq!(other.status(), StatusCode::OK, "another address has its own requests");
    }

    #[tokio::test(start_paused = true)]
    async fn requests_count_for_a_minute_and_addresses_are_limited() {
        let limits = RateLimits::default();
        let count =
            |from: u32| limits.count(Some(IpAddr::from(from.to_be_bytes())), REQUESTS_MAX, tiebeam_world::now());
        (0..REQUESTS_MAX).for_each(|_| assert!(count(0).is_allowed));
        assert!(!count(0).is_allowed);
        tiebeam_world::sleep(WINDOW).await;
        assert!(count(0).is_allowed);
        (0..ADDRESSES_MAX as u32).for_each(|from| assert!(count(from).is_allowed));
        let further = (0..1000).filter(|from| count(ADDRESSES_MAX as u32 + from).is_allowed).count();
        assert_eq!(further, REQUESTS_MAX as usize, "further addresses count together");
        assert!(count(1).is_allowed);
    }
}
