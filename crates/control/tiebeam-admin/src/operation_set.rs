//! Pairs declared operations with their handlers, and makes routes of them.

use std::fmt;
use std::sync::Arc;

use axum::body::{Bytes, HttpBody as _};
use axum::extract::{FromRequest as _, FromRequestParts as _, RawPathParams, Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{MethodFilter, on};
use axum::{Router, middleware};
use futures::future::BoxFuture;
use tiebeam_api::operation::{Audit, Location, RequestReader};
use tiebeam_api::{Declaration, Operation, Role};
use tiebeam_kv_client::COMMAND_BYTES_MAX;
use tiebeam_rights::{Callee, Direction};

use crate::access::adapter::Adapter;
use crate::access::{self, ByAcls, CallRights, Caller, RouteAccess};
use crate::acl_check::{self, Need};
use crate::call::{Call, Handler};
use crate::chaos_outcomes::{CountOutcomes, Outcomes};
use crate::connections::Connections;
use crate::explain::explain;
use crate::problem::Problem;
use crate::rate_limit::{self, RateLimits};
use crate::respond::Respond;
use crate::server_state::{ExtendOpenapi, ServerState};
use crate::source::Source;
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
    /// Routes of protocols that others have defined, with what they need of their callers.
    foreign: Vec<(RouteAccess, Router<ServerState>)>,
    adapters: Vec<Adapter>,
    chaos_outcomes: Option<CountOutcomes>,
    openapi_extensions: Vec<ExtendOpenapi>,
}

#[derive(Clone)]
struct Handled {
    declaration: &'static Declaration,
    handler: Arc<Handler>,
    limits: Option<RateLimits>,
    /// What a user without the operation's role needs; none if ACLs can't replace the role.
    needs: Option<Vec<Need>>,
    quota: Option<Direction>,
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
        self.insert(Handled { declaration: O::DECLARATION, handler, limits: None, needs: None, quota: None })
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
        self.adapters.extend(other.adapters);
        self.openapi_extensions.extend(other.openapi_extensions);
        self.chaos_outcomes = other.chaos_outcomes.or(self.chaos_outcomes);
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
        self.foreign.push((RouteAccess { role, audit: Audit::Remote, is_page: false, checks_acls: false }, routes));
        self
    }

    /// As [`Operations::with_foreign`], but admits all users. Handlers must check the ACLs of those who lack `role`.
    #[must_use]
    #[doc(hidden)]
    pub fn with_foreign_acls(mut self, role: Role, routes: Router<ServerState>) -> Self {
        self.foreign.push((RouteAccess { role, audit: Audit::Remote, is_page: false, checks_acls: true }, routes));
        self
    }

    /// As [`Operations::with_foreign`], but also admits users with ACLs for `callee`. Handlers must ask [`CallRights`].
    #[must_use]
    #[doc(hidden)]
    pub fn with_foreign_calls(self, role: Role, callee: Callee, routes: Router<ServerState>) -> Self {
        let routes = routes.route_layer(middleware::from_fn_with_state((role, callee), check_any_call));
        self.with_foreign_acls(role, routes)
    }

    /// Adds routes for those who may call what the second segment of the path names, as in `/services/NAME`.
    #[must_use]
    #[doc(hidden)]
    pub fn with_callable(self, callee: Callee, routes: Router<ServerState>) -> Self {
        self.with_foreign_calls(
            Role::Operator,
            callee,
            routes.route_layer(middleware::from_fn_with_state(callee, check_call)),
        )
    }

    /// Adds an adapter for the clients of foreign routes. It runs around the access check.
    #[must_use]
    #[doc(hidden)]
    pub fn with_adapter(mut self, adapter: Adapter) -> Self {
        self.adapters.push(adapter);
        self
    }

    /// Lets `extend` add the paths of users' code to the OpenAPI description, each time that it is read.
    #[must_use]
    #[doc(hidden)]
    pub fn with_openapi(
        mut self,
        extend: impl Fn(serde_json::Value) -> BoxFuture<'static, serde_json::Value> + Send + Sync + 'static,
    ) -> Self {
        self.openapi_extensions.push(Arc::new(extend));
        self
    }

    /// Lets each address send 60 requests a minute to these operations together.
    #[must_use]
    pub fn rate_limited(mut self) -> Self {
        let limits = RateLimits::default();
        self.handled.iter_mut().for_each(|handled| handled.limits = Some(limits.clone()));
        self
    }

    /// Admits a user who lacks the role of `operations` if the user's ACLs meet all `needs`.
    ///
    /// # Panics
    /// Panics if the set lacks one of the operations, or if an operation lacks a parameter that a need names.
    #[must_use]
    pub fn allow_by_acls(mut self, operations: &[&Declaration], needs: &[Need]) -> Self {
        for operation in operations {
            for name in needs.iter().flat_map(|need| need.parameters.iter()) {
                let exists = operation.parameters.iter().any(|parameter| parameter.name == *name);
                assert!(exists, "operation {} has no parameter {name}", operation.name);
            }
            self.find_mut(operation).needs = Some(needs.to_vec());
        }
        self
    }

    /// Counts the requests of `operations` against the user's quota for producing, or their answers against that for
    /// fetching.
    ///
    /// # Panics
    /// Panics if the set lacks one of the operations.
    #[must_use]
    pub fn with_quota(mut self, operations: &[&Declaration], direction: Direction) -> Self {
        for operation in operations {
            self.find_mut(operation).quota = Some(direction);
        }
        self
    }

    /// Lets chaos mode compute its success rate from `count`. A server uses the last one that was added.
    #[must_use]
    pub fn with_chaos_outcomes(
        self,
        count: impl Fn() -> BoxFuture<'static, Result<Outcomes, Problem>> + Send + Sync + 'static,
    ) -> Self {
        Self { chaos_outcomes: Some(Arc::new(count)), ..self }
    }

    /// Panics if a declaration names a parameter that its path lacks, or if a reader may change something. For tests.
    #[doc(hidden)]
    pub fn assert_consistent(&self) {
        for operation in self.declarations() {
            let template = operation.template();
            let in_path: Vec<_> = template.split('{').skip(1).filter_map(|rest| rest.split('}').next()).collect();
            let declared = operation.parameters.iter().filter(|parameter| parameter.location == Location::Path);
            assert_eq!(declared.map(|parameter| parameter.name).collect::<Vec<_>>(), in_path, "{}", operation.name);
            assert!(operation.method.is_safe() || operation.role >= Role::Operator, "{}", operation.name);
        }
    }

    /// Makes the state of a server of these operations.
    pub(crate) fn server_state(&self, source: Arc<dyn Source>, connections: Connections) -> ServerState {
        let handlers = self.handled.iter().map(|handled| (handled.declaration.name, Arc::clone(&handled.handler)));
        let extensions = self.openapi_extensions.as_slice().into();
        ServerState::new(
            source,
            connections,
            self.declarations().collect(),
            extensions,
            handlers.collect(),
            self.chaos_outcomes.clone(),
            self.adapters.clone(),
        )
    }

    fn find_mut(&mut self, operation: &Declaration) -> &mut Handled {
        let found = self.handled.iter_mut().find(|handled| handled.declaration.name == operation.name);
        found.unwrap_or_else(|| panic!("operation {} has no handler in this set", operation.name))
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
        let mut router = Router::new();
        for handled in self.handled {
            let declaration = handled.declaration;
            let method = MethodFilter::try_from(declaration.method.clone()).expect("it is a standard method");
            let handled = Arc::new(handled);
            let serve = async move |State(server), request: Request| serve(&server, &handled, request).await;
            router = router.route(declaration.path, on(method, serve));
        }
        for (access, routes) in self.foreign {
            let check = middleware::from_fn_with_state((server.clone(), access), check_and_explain);
            router = router.merge(routes.route_layer(check));
        }
        router
    }
}

async fn check_any_call(
    State((role, callee)): State<(Role, Callee)>,
    rights: CallRights,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    rights.check_any(role, callee)?;
    Ok(next.run(request).await)
}

async fn check_call(State(callee): State<Callee>, rights: CallRights, request: Request, next: Next) -> Response {
    let name = request.uri().path().split('/').nth(2).unwrap_or_default();
    if let Err(refusal) = rights.check(callee, name) {
        return Problem::forbidden(refusal).into_response();
    }
    next.run(request).await
}

async fn check_and_explain(
    State((server, access)): State<(ServerState, RouteAccess)>,
    request: Request,
    next: Next,
) -> Response {
    access::check(&server.0.gate, access, request, |request| explain(&server, request, next)).await
}

/// Checks and answers a request for an operation. These steps are no layers of axum, which cost more than they do.
async fn serve(server: &ServerState, handled: &Handled, request: Request) -> Response {
    let access = RouteAccess {
        role: handled.declaration.role,
        audit: handled.declaration.audit,
        is_page: false,
        checks_acls: handled.needs.is_some(),
    };
    let next = |request| async move { handle(server, handled, request).await.into_response() };
    let next = |request| rate_limit::limit(handled.limits.as_ref(), request, next);
    access::check(&server.0.gate, access, request, |request| explain(server, request, next)).await
}

async fn handle(server: &ServerState, handled: &Handled, request: Request) -> Result<Response, Problem> {
    let declaration = handled.declaration;
    let (mut head, body) = request.into_parts();
    let path = RawPathParams::from_request_parts(&mut head, &()).await;
    let path = path.map_err(|error| Problem::new(error.status(), error.body_text()))?;

    let caller = head.extensions.remove::<Caller>().expect("the access check has added the caller");
    let by_acls = head.extensions.remove().map(|ByAcls(permissions)| permissions);
    let mut call = Call::new(server.clone(), caller, by_acls, head.headers.remove("idempotency-key"));
    call.last_event_id = head.headers.remove("last-event-id");

    let request = Request::from_parts(head, body);
    let uri = request.uri().clone();
    let body = Bytes::from_request(request, &()).await.map_err(|error| {
        let reason = match error.status() {
            StatusCode::PAYLOAD_TOO_LARGE => format!("it exceeds the length limit of {BODY_BYTES_MAX} bytes"),
            _ => error.body_text(),
        };
        Problem::new(error.status(), format!("body of {} {} is refused: {reason}", declaration.method, uri.path()))
    })?;

    let throttle = Throttle::new(handled.quota, &call);
    let body_bytes = body.len();
    let request = RequestReader::new(declaration, &path, uri.query().unwrap_or_default(), body);
    let request = request.map_err(Problem::invalid)?;

    if let Some(permissions) = call.acls() {
        let needs = handled.needs.as_deref().unwrap_or_default();
        if let Some(right) = acl_check::missing_right(permissions, needs, &request).await? {
            tracing::debug!(operation = declaration.name, caller = call.caller().name(), "no ACL allows the request");
            return Err(call.refusal(declaration.role, &right));
        }
    }

    throttle.pace(Direction::Produce, body_bytes).await;
    let warning = Arc::clone(&call.warning);
    let mut answer = (handled.handler)(call, &request).map_err(Problem::invalid)?.await;
    if answer.status().is_client_error() || answer.status().is_server_error() {
        // The reason may quote the request, so only the caller gets it.
        tracing::debug!(operation = declaration.name, status = %answer.status(), "operation was refused or has failed");
    }
    if let Some(warning) = warning.get().filter(|_| answer.status().is_success()) {
        answer.headers_mut().insert("tiebeam-warning", warning.clone());
    }

    throttle.pace(Direction::Fetch, answer.body().size_hint().lower() as usize).await;
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use tiebeam_api::operations::GetKey;
    use tiebeam_rights::{Action, ResourceType};

    use super::*;
    use crate::operations::{data, keys, own};

    #[test]
    fn declarations_are_consistent() {
        own().merge(data()).assert_consistent();
    }

    /// Fails if a parameter can be renamed unnoticed, after which its operation would need a right for all resources.
    #[test]
    fn needs_name_parameters_of_their_operations() {
        let panic = std::panic::catch_unwind(|| {
            let need = Need::named(Action::Read, ResourceType::Key, "name");
            drop(keys().allow_by_acls(&[GetKey::DECLARATION], &[need]));
        });
        assert_eq!(tiebeam_world::panic_message(&*panic.unwrap_err()), "operation GetKey has no parameter name");
    }

    #[test]
    fn merging_keeps_needs_quotas_and_outcomes() {
        let hooked = keys()
            .with_quota(&[GetKey::DECLARATION], Direction::Fetch)
            .with_chaos_outcomes(|| Box::pin(async { Ok(Outcomes::default()) }));
        let mut merged = own().merge(hooked).merge(Operations::default());
        assert!(merged.chaos_outcomes.is_some());
        let handled = merged.find_mut(GetKey::DECLARATION);
        assert_eq!(handled.needs.as_ref().map(Vec::len), Some(1));
        assert_eq!(handled.quota, Some(Direction::Fetch));
    }

    #[test]
    fn operation_cannot_be_added_twice() {
        let panic = std::panic::catch_unwind(|| drop(keys().merge(keys()))).unwrap_err();
        assert_eq!(tiebeam_world::panic_message(&*panic), "operation ListKeys (GET /api/kv) collides with ListKeys");
    }
}
