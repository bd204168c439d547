//! Serves pages, their forms and their changes.
//!
//! These routes serve the dashboard. You can link to a page with the parameters below, and most lists also take
//! `search`. POST receives the forms of a page. Pages mask secrets unless the address has `reveal=true`.
//!
//! | Route | Methods | Description |
//! |---|---|---|
//! | `/` | GET | The state of the cluster. It needs no role. |
//! | `/events` | GET | The stream of changes to that page. It needs no role. |
//! | `/events/{page}` | GET | The stream of changes to another page, with that page's parameters. |
//! | `/sign-in` | GET, POST | Signs a browser in with `token`. |
//! | `/sign-out` | POST | Signs a browser out. |
//! | `/step-down` | POST | Transfers this node's leaderships. |
//! | `/application` | GET | The drawing of all resources, or of the flow through one: `kind`, `name`. |
//! | `/resources` | GET | Declared resources with their authors. |
//! | `/links` | GET | Which nodes reach which. |
//! | `/node` | GET | One node: `name`. `minutes` is the range of its charts: 5, 15 or 60. |
//! | `/actors` | GET | The actors of `node`. |
//! | `/actor` | GET | One actor: `pid`. |
//! | `/services` | GET | Services with their instances. |
//! | `/deployments` | GET | Deployments. |
//! | `/deployment` | GET, POST | One deployment: `name`. With `instance`, also that instance's log. `minutes` is as for a node. |
//! | `/models` | GET | Models, and the memory budgets of the nodes. |
//! | `/model` | GET, POST | One model: `name`. |
//! | `/durable` | GET | The kinds of durable actors. |
//! | `/durable-kind` | GET, POST | The actors and dead letters of one kind. |
//! | `/durable-actor` | GET | One durable actor. |
//! | `/keys` | GET | The keys below `prefix`. |
//! | `/key` | GET, POST | One key: `name`. |
//! | `/shared-data` | GET | The counters, sets or maps: `kind`, `prefix`. |
//! | `/shared-collection` | GET, POST | One counter, set or map: `kind`, `name`. |
//! | `/settings` | GET | Settings. |
//! | `/setting` | GET, POST | The versions of a setting: `path`, `node`. |
//! | `/topics` | GET | Topics. |
//! | `/topic` | GET, POST | One topic: `name`. Its records begin at the offset `from` in `partition`. |
//! | `/records` | GET | Searches the records of `topic`: `key`, `text`, `since`, `until`, `partition`. |
//! | `/group` | GET, POST | One consumer group: `topic`, `name`. |
//! | `/queues` | GET | Queues. |
//! | `/queue` | GET, POST | One queue: `topic`, `name`. |
//! | `/schemas` | GET | The subjects of the schema registry. |
//! | `/schema` | GET, POST | One subject: `name`, `version`. |
//! | `/pipelines` | GET | The pipelines of this node. |
//! | `/routes` | GET | Routes. |
//! | `/route` | GET, POST | One route: `name`. |
//! | `/bridges` | GET | Bridges. |
//! | `/bridge` | GET, POST | One bridge: `name`. |
//! | `/workflows` | GET, POST | Workflow instances: `status`, `definition`, `started`, `attributes`. |
//! | `/workflow` | GET, POST | One workflow instance: `id`. |
//! | `/definitions` | GET | Workflow definitions. |
//! | `/definition` | GET, POST | One definition: `name`, `version`. |
//! | `/bindings` | GET, POST | Bindings, connections and substitutions. |
//! | `/dead-letters` | GET, POST | Failed workflows and records. |
//! | `/schedules` | GET | Schedules. |
//! | `/schedule` | GET, POST | One schedule. |
//! | `/analytics` | GET | Totals, durations and trends of workflows. |
//! | `/telemetry` | GET | Charts of the cluster, and the list of metrics: `minutes`. |
//! | `/metric` | GET | One metric: `name`, `function`, `by`, `aggregation`, `labels`, `minutes`. |
//! | `/timeline` | GET | Events: `since`, `until`, `kind`, `node`, `correlation`, `trace`. |
//! | `/alerts` | GET | Alerts and their rules. |
//! | `/alert-rule` | GET, POST | One alert rule: `name`. |
//! | `/audit` | GET | The newest changes through this node. |
//! | `/users` | GET | Users. |
//! | `/user` | GET, POST | One user: `name`. |
//! | `/acls` | GET, POST | ACLs. |
//! | `/quotas` | GET, POST | Quotas. |
//! | `/backups` | GET, POST | Backups. |
//! | `/backup-jobs` | GET | Backups, verifications and restores with their progress. |
//! | `/chaos` | GET, POST | Chaos mode. |
//! | `/demo` | GET, POST | Starts workflows that only wait. |
//! | `/api` | GET | Every operation of the API, with a form that sends it. |

use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;

use axum::extract::rejection::FormRejection;
use axum::extract::{Path, Request, State};
use axum::http::{StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::sse::Event;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Form};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use maud::html;
use serde_json::json;
use tiebeam_admin::problem::{self, PROBLEM_JSON};
use tiebeam_admin::{Access, AccessRole, Caller, Routes, ServerState, Source, event_stream};

use crate::address::Address;
use crate::context::Context;
use crate::form::{Done, Fields};
use crate::history::History;
use crate::live::{LivePages, Part};
use crate::page::{Page, Pages};
use crate::page_error::PageError;
use crate::view::View;
use crate::{frame, pages, sign_in};

/// The dashboard of a node. Cheap to clone.
#[derive(Clone)]
pub struct Dashboard {
    pages: Arc<Pages>,
    live: LivePages,
    history: History,
}

impl fmt::Debug for Dashboard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Dashboard").field("pages", &self.pages).finish_non_exhaustive()
    }
}

impl Dashboard {
    /// Makes a dashboard of the pages about nodes and actors, and of `pages`.
    ///
    /// # Panics
    /// Panics if two pages have the same name or shortcut, two notices the same key, or two kinds the same name.
    #[must_use]
    pub fn new(pages: Pages) -> Self {
        let pages = pages::base().merge(pages);
        if let Some(duplicate) = pages.duplicate() {
            panic!("the dashboard's {duplicate} is declared twice");
        }

        let history = History::new(pages.recorders.clone()).with_open_records(pages.open_records.clone());
        Self { pages: Arc::new(pages), live: LivePages::default(), history }
    }

    /// Returns the routes for [`Bound::into_server`](tiebeam_admin::Bound::into_server).
    #[must_use]
    pub fn routes(&self) -> Routes {
        let mut routes = Routes::default()
            .get("/events", Access::Public, overview_events)
            .get("/events/{page}", Access::Role(AccessRole::Viewer), events)
            .post("/sign-in", Access::Public, sign_in::sign_in)
            .post("/sign-out", Access::Public, sign_in::sign_out)
            .post("/step-down", Access::Role(AccessRole::Administrator), step_down);

        for page in self.pages.iter() {
            let path = format!("/{}", page.name);
            routes = routes.page(&path, page.access, show);
            if let Some((access, _)) = page.form {
                routes = routes.post(&path, access, submit);
            }
        }

        let dashboard = self.clone();
        routes.around(move |mut request, next| {
            request.extensions_mut().insert(dashboard.clone());
            request.extensions_mut().insert(Arc::clone(&dashboard.pages));
            readable_errors(Arc::clone(&dashboard.pages), request, next)
        })
    }

    /// Renders the pages that browsers show, and sends them the changes. The future never ends. Dropping it ends the
    /// browsers' streams, which they open again; pages are still served, but update only after the next call.
    pub fn run(&self) -> BoxFuture<'static, ()> {
        Box::pin(self.live.run())
    }

    /// As [`run`](Self::run), and records the last minutes of a small cluster while no page is open, so that charts are
    /// filled from the start.
    pub fn run_with_history(&self, source: Arc<dyn Source>) -> BoxFuture<'static, ()> {
        let live = self.live.run();
        let history = self.history.clone().run(source);
        Box::pin(async move {
            futures::future::join(live, history).await;
        })
    }

    fn context(&self, server: ServerState, caller: &Caller) -> Context {
        let pages = Arc::clone(&self.pages);
        Context {
            server,
            history: self.history.clone(),
            pages,
            warnings: Arc::default(),
            caller: caller.clone(),
            role: caller.role(),
        }
    }

    fn page(&self, name: &str) -> Result<&Page, PageError> {
        self.pages.get(name).ok_or_else(|| PageError::NotFound(format!("there is no page {name:?}")))
    }

    async fn view(&self, context: &Context, address: &Address) -> Result<View, PageError> {
        let view = (self.page(address.page())?.render)(context, address).await;
        let warnings = std::mem::take(&mut *tiebeam_world::lock(&context.warnings));
        if warnings.is_empty() {
            return view;
        }
        let mut view =
            view?.part(frame::WARNINGS, html! { @for warning in &warnings { p.problem { "Warning: " (warning) } } });
        view.parts.rotate_right(1);
        Ok(view)
    }

    /// Returns the parts of a page. An error is a part that has the reason.
    async fn parts(&self, context: &Context, address: &Address) -> Result<Vec<Part>, Part> {
        let view = self.view(context, address).await;
        let error = |error: PageError| html! { p.problem { "This page is out of date: " (error) } }.into_string();
        view.map(|view| view.parts).map_err(|reason| Part { id: "error", html: Arc::from(error(reason)) })
    }

    fn changes(&self, server: ServerState, caller: &Caller, address: Address) -> Response {
        let Some(permit) = server.stream_permit() else {
            return (StatusCode::SERVICE_UNAVAILABLE, "too many watchers of this node\n").into_response();
        };

        // Only browsers with the same role share a rendering, since an administrator's may have secrets.
        let name = format!("{:?} {address}", caller.role());
        let context = self.context(server, caller);
        let dashboard = self.clone();
        let render = move || {
            let dashboard = dashboard.clone();
            let context = context.clone();
            let address = address.clone();
            async move { dashboard.parts(&context, &address).await }
        };

        let build = self.pages.assets().build.clone();
        let events = self.live.watch(&name, render).map(move |parts| {
            let _permit = &permit;
            let parts: Vec<_> = parts.iter().map(|Part { id, html }| json!({ "id": id, "html": &**html })).collect();
            let message = json!({ "build": build, "parts": parts });
            // JSON, since events can't have carriage returns and data may.
            Ok::<_, Infallible>(Event::default().event("parts").data(message.to_string()))
        });
        event_stream::answer(events)
    }
}

async fn show(
    State(server): State<ServerState>,
    Extension(dashboard): Extension<Dashboard>,
    Extension(caller): Extension<Caller>,
    uri: Uri,
) -> Response {
    let context = dashboard.context(server, &caller);
    let pages = &dashboard.pages;
    let mut address = Address::of(&uri);
    // `done` selects the notice of this answer. Links on the page must not repeat it.
    let notice = address.remove("done").and_then(|done| pages.notice(&done));
    match dashboard.view(&context, &address).await {
        Ok(view) => {
            let visitor = sign_in::visitor(&caller, context.server.has_accounts());
            let role = caller.role().map_or("none", AccessRole::as_str);
            (frame::headers(pages), frame::document(pages, &address, &view, notice, &visitor, role)).into_response()
        }
        Err(error) => error_page(pages, error.status(), &error.to_string()),
    }
}

/// Makes the change that a form requests, then redirects to a page. Reloading that page doesn't repeat the change.
async fn submit(
    State(server): State<ServerState>,
    Extension(dashboard): Extension<Dashboard>,
    Extension(caller): Extension<Caller>,
    uri: Uri,
    fields: Result<Form<Vec<(String, String)>>, FormRejection>,
) -> Response {
    let context = dashboard.context(server, &caller);
    let address = Address::of(&uri);
    let done = async {
        let Form(fields) = fields.map_err(|error| PageError::Invalid(error.body_text()))?;
        // Local users have no name.
        let by = if matches!(caller, Caller::Local) { "dashboard" } else { caller.name() };
        let Some((_, submit)) = &dashboard.page(address.page())?.form else {
            return Err(PageError::NotFound(format!("page {:?} has no actions", address.page())));
        };
        submit(&context, &address, &Fields::new(fields, by)).await
    };
    match done.await {
        Ok(done) => redirect(&done),
        Err(error) => error_page(&dashboard.pages, error.status(), &error.to_string()),
    }
}

/// Transfers the leadership of this node's groups to other nodes.
async fn step_down(State(server): State<ServerState>) -> Response {
    server.source().transfer_leadership().await;
    redirect(&Done::new("./".to_owned(), "stepped-down"))
}

fn redirect(Done { to, what }: &Done) -> Response {
    let separator = if to.contains('?') { '&' } else { '?' };
    // Relative, since a reverse proxy may serve the pages below a path.
    (StatusCode::SEE_OTHER, [(header::LOCATION, format!("{to}{separator}done={what}"))]).into_response()
}

fn error_page(pages: &Pages, status: StatusCode, reason: &str) -> Response {
    let title = match status {
        StatusCode::FORBIDDEN => "Not allowed",
        StatusCode::NOT_FOUND => "Not found",
        StatusCode::CONFLICT => "Not possible now",
        status if status.is_client_error() => "Something is wrong with this request",
        _ => "The cluster doesn't answer",
    };
    let back = html! { p.problem role="alert" { (reason) } p { a href="./" { "Back to the cluster" } } };
    let view = View::new("none", title).part("reason", back).without_live_updates();
    frame::refusal(pages, status, &Address::default(), &view)
}

/// Sends the changes of the first page, which anyone may open. They have what the page has for this caller.
async fn overview_events(
    State(server): State<ServerState>,
    Extension(dashboard): Extension<Dashboard>,
    Extension(caller): Extension<Caller>,
    uri: Uri,
) -> Response {
    dashboard.changes(server, &caller, Address::new("", &uri))
}

/// Sends the changes of any other page to those who may open it.
async fn events(
    State(server): State<ServerState>,
    Extension(dashboard): Extension<Dashboard>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    uri: Uri,
) -> Response {
    match dashboard.page(&name).map(|page| page.access) {
        Err(error) => (error.status(), format!("{error}\n")).into_response(),
        Ok(Access::Role(role)) if caller.role().is_none_or(|held| held < role) => {
            (StatusCode::FORBIDDEN, format!("page {name:?} needs the role {role}\n")).into_response()
        }
        Ok(_) => dashboard.changes(server, &caller, Address::new(&name, &uri)),
    }
}

/// Answers a browser that can't open a page with a readable page instead of JSON, and with the sign-in form if it has
/// to sign in.
async fn readable_errors(pages: Arc<Pages>, request: Request, next: Next) -> Response {
    let address = Address::of(request.uri());
    let accepts = request.headers().get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    let is_browser_page =
        pages.get(address.page()).is_some() && accepts.is_some_and(|accept| accept.contains("text/html"));
    let answer = next.run(request).await;
    let is_problem = answer.headers().get(header::CONTENT_TYPE).is_some_and(|value| value == PROBLEM_JSON);
    if !is_browser_page || !is_problem {
        return answer;
    }
    let status = answer.status();
    if status == StatusCode::UNAUTHORIZED {
        return frame::refusal(&pages, status, &address, &sign_in::view("", &address.to_string()));
    }
    let body = problem::read(answer.into_body()).await;
    error_page(&pages, status, &problem::reason(&body).unwrap_or_else(|| status.to_string()))
}
