//! Routes of other crates, which the server serves behind its access check.

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::Method;
use axum::middleware::{self, Next};
use axum::response::Response;
use axum::routing::{MethodRouter, get, post};
use axum::{Extension, Router};

use crate::access::{self, AccessRole, Gate};
use crate::server_state::ServerState;

/// Who may use a route. Pages of other sites never may.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Anyone who reaches the address.
    Public,
    /// Users with at least this role. Administrators with a certificate and programs on this machine have all roles.
    Role(AccessRole),
}

/// What a route states about its callers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RouteAccess {
    pub(crate) access: Access,
    /// Whether other sites may link to the route.
    pub(crate) is_page: bool,
}

/// Routes beside those of the admin API, each of which states who may use it. Handlers can extract
/// `State<ServerState>` and `Extension<Caller>`. The default has no routes.
///
/// The methods panic on a path that is invalid or already has the method, as those of [`Router`] do.
#[derive(Debug, Default)]
pub struct Routes {
    router: Router<ServerState>,
    declared: Vec<(Method, String, Access)>,
}

impl Routes {
    /// Adds a route for GET.
    #[must_use]
    pub fn get<T: 'static>(self, path: &str, access: Access, handler: impl Handler<T, ServerState>) -> Self {
        self.route(Method::GET, path, RouteAccess { access, is_page: false }, get(handler))
    }

    /// Adds a route for GET that links of other sites may open in a window.
    #[must_use]
    pub fn page<T: 'static>(self, path: &str, access: Access, handler: impl Handler<T, ServerState>) -> Self {
        self.route(Method::GET, path, RouteAccess { access, is_page: true }, get(handler))
    }

    /// Adds a route for POST. The audit log records its requests.
    #[must_use]
    pub fn post<T: 'static>(self, path: &str, access: Access, handler: impl Handler<T, ServerState>) -> Self {
        self.route(Method::POST, path, RouteAccess { access, is_page: false }, post(handler))
    }

    /// Runs `middleware` around the routes that were added so far. It also sees the refusals of the access check.
    #[must_use]
    pub fn around<F>(self, middleware: impl Fn(Request, Next) -> F + Clone + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Response> + Send + 'static,
    {
        Self { router: self.router.route_layer(middleware::from_fn(middleware)), ..self }
    }

    /// Returns the method, the path and the access of each route.
    #[must_use]
    pub fn declared(&self) -> &[(Method, String, Access)] {
        &self.declared
    }

    fn route(mut self, method: Method, path: &str, access: RouteAccess, handler: MethodRouter<ServerState>) -> Self {
        self.declared.push((method, path.to_owned(), access.access));
        let checked = handler.route_layer(middleware::from_fn_with_state(access, check));
        Self { router: self.router.route(path, checked), ..self }
    }

    pub(crate) fn into_router(self, gate: Gate) -> Router<ServerState> {
        self.router.layer(Extension(gate))
    }
}

async fn check(
    State(access): State<RouteAccess>,
    Extension(gate): Extension<Gate>,
    mut request: Request,
    next: Next,
) -> Response {
    request.extensions_mut().insert(access);
    access::check(State(gate), request, next).await
}
