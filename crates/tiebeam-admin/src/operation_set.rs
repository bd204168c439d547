//! Pairs declared operations with their handlers, and makes routes of them.

use std::fmt;
use std::sync::Arc;

use axum::body::{Bytes, HttpBody as _};
use axum::extract::{FromRequest as _, RawPathParams, Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{MethodFilter, on};
use axum::{Extension, Router, middleware};
use futures::future::BoxFuture;
use tiebeam_api::operation::{Audit, InvalidRequest, RequestReader};
use tiebeam_api::{Declaration, Operation, Role};
use tiebeam_kv_client::COMMAND_BYTES_MAX;
use tiebeam_rights::Direction;

use crate::access::{self, ByAcls, Caller, RouteAccess};
use crate::acl_check::{self, Need};
use crate::call::Call;
use crate::explain::explain;
use crate::problem::Problem;
use crate::rate_limit::{self, RateLimits};
use crate::respond::Respond;
use crate::server_state::ServerState;
use crate::throttle::Throttle;

/// The largest body of a request, in bytes: the largest transaction, in hexadecimal digits.
pub(crate) const BODY_BYTES_MAX: usize = 2 * COMMAND_BYTES_MAX;

/// A set of declared operations with their handlers. Cheap to clone; the default is empty.
///
/// A handler gets the [`Call`] and the request. The server has checked the caller's role and the parameters before.
///
/// ```
/// use std::sync::Arc;
/// use std::sync::atomic::{AtomicU64, Ordering};
///
/// use tiebeam_admin::{Operations, operations};
/// use tiebeam_api::operation::format::Json;
///
/// tiebeam_api::operations! {
///     tag = "tickets";
///
///     /// Returns the next number.
///     DrawTicket: POST "/api/tickets" -> Json<u64> {
///         role: Operator,
///     }
/// }
///
/// let drawn = Arc::new(AtomicU64::new(0));
/// let tickets = Operations::default().with(move |_call, _: DrawTicket| {
///     let drawn = Arc::clone(&drawn);
///     async move { Ok(drawn.fetch_add(1, Ordering::Relaxed)) }
/// });
/// let served = operations::keys().merge(tickets);
/// assert!(served.declarations().any(|operation| operation.path == "/api/tickets"));
/// ```
#[derive(Clone, Default)]
pub struct Operations {
    handled: Vec<Handled>,
    /// Routes of protocols that others have defined, with the role that they need.
    foreign: Vec<(Role, Router<ServerState>)>,
}

type Handler = dyn Fn(Call, &RequestReader<'_>) -> Result<BoxFuture<'static, Response>, InvalidRequest> + Send + Sync;

#[derive(Clone)]
struct Handled {
    declaration: &'static Declaration,
    handler: Arc<Handler>,
    limits: Option<RateLimits>,
}

impl fmt::Debug for Operations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.declarations().map(|operation| operation.name)).finish()
    }
}

impl Operations {
    /// Adds the operation that `handler` takes.
    ///
    /// # Panics
    /// Panics if the set has an operation with the same name, or with the same method and path.
    #[must_use]
    pub fn with<O, F>(self, handler: impl Fn(Call, O) -> F + Send + Sync + 'static) -> Self
    where
        O: Operation<Answer: Respond>,
        F: Future<Output = Result<<O::Answer as Respond>::Value, Problem>> + Send + 'static,
    {
        let handler: Arc<Handler> = Arc::new(move |call, request| {
            let answer = handler(call, O::read(request)?);
            Ok(Box::pin(async { answer.await.map_or_else(Problem::into_response, O::Answer::respond) }))
        });
        self.insert(Handled { declaration: O::DECLARATION, handler, limits: None })
    }

    /// As [`Operations::with`], for a handler that gets its own clone of `state` for each request.
    #[must_use]
    pub fn with_state<S, O, F>(self, state: &S, handler: impl Fn(S, Call, O) -> F + Send + Sync + 'static) -> Self
    where
        S: Clone + Send + Sync + 'static,
        O: Operation<Answer: Respond>,
        F: Future<Output = Result<<O::Answer as Respond>::Value, Problem>> + Send + 'static,
    {
        let state = state.clone();
        self.with(move |call, request| handler(state.clone(), call, request))
    }

    /// Adds all operations of another set.
    ///
    /// # Panics
    /// As for [`Operations::with`].
    #[must_use]
    pub fn merge(mut self, other: Self) -> Self {
        self.foreign.extend(other.foreign);
        other.handled.into_iter().fold(self, Self::insert)
    }

    /// Returns the declarations, in the order in which they were added.
    pub fn declarations(&self) -> impl Iterator<Item = &'static Declaration> {
        self.handled.iter().map(|handled| handled.declaration)
    }

    /// Adds the routes of a protocol that has a description of its own. They carry the data of programs.
    #[must_use]
    #[doc(hidden)]
    pub fn with_foreign(mut self, role: Role, routes: Router<ServerState>) -> Self {
        self.foreign.push((role, routes));
        self
    }

    /// Lets each address send [`rate_limit::REQUESTS_MAX`] requests a minute to these operations together.
    pub(crate) fn rate_limited(mut self) -> Self {
        let limits = RateLimits::default();
        self.handled.iter_mut().for_each(|handled| handled.limits = Some(limits.clone()));
        self
    }

    fn insert(mut self, handled: Handled) -> Self {
        let new = handled.declaration;
        let is_same = |old: &&Declaration| old.name == new.name || (&old.method, old.path) == (&new.method, new.path);
        if let Some(old) = self.declarations().find(is_same) {
            panic!("operation {} ({} {}) collides with {}", new.name, new.method, new.path, old.name);
        }
        self.handled.push(handled);
        self
    }

    /// Returns the routes, each behind the check of its role.
    pub(crate) fn into_router(self, server: &ServerState) -> Router<ServerState> {
        let server = Arc::new(server.clone());
        let check = |role, audit, needs: Option<&[Need]>| {
            let access = RouteAccess { role, audit, is_page: false, checks_acls: needs.is_some() };
            middleware::from_fn_with_state((Arc::clone(&server), access), check_and_explain)
        };
        let mut router = Router::new();
        for Handled { declaration, handler, limits } in self.handled {
            let method = MethodFilter::try_from(declaration.method.clone()).expect("it is a standard method");
            let needs = acl_check::needs(declaration);
            let mut route =
                on(method, async move |State(server), Extension(caller): Extension<Caller>, path, request: Request| {
                    let by_acls = request.extensions().get().map(|ByAcls(permissions)| permissions.clone());
                    let call = Call::new(server, caller, by_acls, request.headers().get("idempotency-key").cloned());
                    handle((declaration, needs.unwrap_or_default()), &*handler, call, path, request).await
                });
            if let Some(limits) = limits {
                route = route.route_layer(middleware::from_fn_with_state(limits, rate_limit::limit));
            }
            let route = route.route_layer(check(declaration.role, declaration.audit, needs));
            router = router.route(declaration.path, route);
        }
        for (role, routes) in self.foreign {
            router = router.merge(routes.route_layer(check(role, Audit::Remote, None)));
        }
        router
    }
}

async fn check_and_explain(
    State((server, access)): State<(Arc<ServerState>, RouteAccess)>,
    request: Request,
    next: Next,
) -> Response {
    access::check(&server.gate, access, request, |request| explain(&server, request, next)).await
}

async fn handle(
    (declaration, needs): (&Declaration, &[Need]),
    handler: &Handler,
    call: Call,
    path: RawPathParams,
    request: Request,
) -> Result<Response, Problem> {
    let uri = request.uri().clone();
    let body = Bytes::from_request(request, &()).await.map_err(|error| {
        let reason = match error.status() {
            StatusCode::PAYLOAD_TOO_LARGE => format!("it exceeds the length limit of {BODY_BYTES_MAX} bytes"),
            _ => error.body_text(),
        };
        Problem::new(error.status(), format!("body of {} {} is refused: {reason}", declaration.method, uri.path()))
    })?;
    let (throttle, body_bytes) = (Throttle::new(declaration, &call), body.len());
    let request = RequestReader::new(declaration, &path, uri.query().unwrap_or_default(), body);
    let request = request.map_err(Problem::invalid)?;
    if let Some(permissions) = &call.by_acls {
        acl_check::check(&call, permissions, (declaration, needs), &request).await?;
    }
    throttle.pace(Direction::Produce, body_bytes).await;
    let warning = Arc::clone(&call.warning);
    let mut answer = handler(call, &request).map_err(Problem::invalid)?.await;
    if let Some(warning) = warning.get().filter(|_| answer.status().is_success()) {
        answer.headers_mut().insert("tiebeam-warning", warning.clone());
    }
    throttle.pace(Direction::Fetch, answer.body().size_hint().lower() as usize).await;
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use tiebeam_api::operation::Location;

    use crate::operations::{data, keys, own};

    /// Fails if a declaration names a parameter that its path lacks, or if a reader may change something.
    #[test]
    fn declarations_are_consistent() {
        for operation in own().merge(data()).declarations() {
            let template = operation.template();
            let in_path: Vec<_> = template.split('{').skip(1).filter_map(|rest| rest.split('}').next()).collect();
            let declared = operation.parameters.iter().filter(|parameter| parameter.location == Location::Path);
            assert_eq!(declared.map(|parameter| parameter.name).collect::<Vec<_>>(), in_path, "{}", operation.name);
            assert!(operation.method.is_safe() || operation.role >= super::Role::Operator, "{}", operation.name);
        }
    }

    #[test]
    fn operation_cannot_be_added_twice() {
        let panic = std::panic::catch_unwind(|| drop(keys().merge(keys()))).unwrap_err();
        assert_eq!(tiebeam_world::panic_message(&*panic), "operation ListKeys (GET /api/kv) collides with ListKeys");
    }
}
