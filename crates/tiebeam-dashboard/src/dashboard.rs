//! The dashboard's pages. They show the state of the cluster and its failures, and offer actions.
//!
//! Each page is rendered on the server from the functions behind the JSON API, and works without scripts. With them,
//! the browser follows `/events`, which sends the parts of its page that changed.
//!
//! To add a page, write a function that returns a [`View`], and add it to [`view`], [`address::PAGES`] and [`routes`].

mod actors;
pub(crate) mod address;
mod analytics;
mod api;
mod audit;
mod chaos;
mod cluster;
mod dead_letters;
mod definition;
mod demo;
mod dry_run;
mod elements;
mod form;
mod frame;
mod graph;
mod keys;
mod live;
mod page_error;
mod pipelines;
mod rates;
mod records;
mod saved_views;
mod services;
mod settings;
mod sign_in;
mod steps;
mod timeline;
mod topics;
mod view;
mod workflow;
mod workflows;

use std::convert::Infallible;
use std::sync::Arc;

use axum::extract::rejection::FormRejection;
use axum::extract::{Path, Request, State};
use axum::http::{StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::sse::Event;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Form, Router};
use futures::StreamExt as _;
use maud::html;
use serde_json::json;

use self::address::{Address, is_page};
use self::form::{Done, Fields, NOTICES};
use self::live::Part;
pub(crate) use self::live::{LivePages, Renderers};
use self::page_error::PageError;
pub(crate) use self::rates::Rates;
use self::view::View;
use crate::access::{AccessRole, Caller};
use crate::event_stream;
use crate::problem::{self, PROBLEM_JSON};
use crate::server_state::ServerState;

pub(crate) fn routes() -> Router<ServerState> {
    Router::new()
        .route("/", get(show))
        .route("/events", get(overview_events))
        .route("/events/{page}", get(events))
        .route("/actors", get(show))
        .route("/actor", get(show))
        .route("/topics", get(show))
        .route("/topic", get(show).post(change))
        .route("/keys", get(show))
        .route("/key", get(show).post(change))
        .route("/settings", get(show))
        .route("/setting", get(show).post(change))
        .route("/services", get(show))
        .route("/pipelines", get(show))
        .route("/workflows", get(show).post(change))
        .route("/workflow", get(show).post(change))
        .route("/definition", get(show).post(change))
        .route("/dead-letters", get(show).post(change))
        .route("/analytics", get(show))
        .route("/api", get(show))
        .route("/demo", get(show).post(change))
        .route("/chaos", get(show).post(change))
        .route("/audit", get(show))
        .route("/sign-in", get(show).post(sign_in::sign_in))
        .route("/sign-out", post(sign_in::sign_out))
        .route("/step-down", post(step_down))
}

async fn view(shared: &ServerState, address: &Address) -> Result<View, PageError> {
    match address.page() {
        "" => Ok(cluster::view(shared).await),
        "actors" => actors::list(shared, address).await,
        "actor" => actors::detail(shared, address).await,
        "topics" => topics::list(shared, address).await,
        "topic" => topics::detail(shared, address).await,
        "keys" => keys::list(shared, address).await,
        "key" => keys::detail(shared, address).await,
        "settings" => settings::list(shared, address).await,
        "setting" => settings::detail(shared, address).await,
        "pipelines" => Ok(pipelines::view(shared)),
        "services" => Ok(services::list(shared, address).await),
        "workflows" => workflows::list(shared, address).await,
        "workflow" => workflow::detail(shared, address).await,
        "definition" => definition::detail(shared, address).await,
        "dead-letters" => dead_letters::list(shared, address).await,
        "analytics" => analytics::view(shared).await,
        "api" => Ok(api::view()),
        "audit" => audit::list(shared, address),
        "chaos" => chaos::view(shared).await,
        "demo" => demo::view(shared).await,
        "sign-in" => Ok(sign_in::view("", "")),
        other => Err(PageError::NotFound(format!("there is no page {other:?}"))),
    }
}

async fn show(State(shared): State<ServerState>, Extension(caller): Extension<Caller>, uri: Uri) -> Response {
    let mut address = Address::new(uri.path().trim_start_matches('/'), &uri);
    // `done` selects the notice of this answer. Links on the page must not repeat it.
    let done = address.remove("done").and_then(|done| NOTICES.iter().find(|(what, _)| *what == done));
    match Box::pin(view(&shared, &address)).await {
        Ok(view) => {
            let notice = done.map(|(_, notice)| *notice);
            let visitor = sign_in::visitor(&caller, shared.gate.has_accounts());
            let role = caller.role().map_or("none", AccessRole::as_str);
            (frame::headers(), frame::document(&address, &view, notice, &visitor, role)).into_response()
        }
        Err(error) => error_page(error.status(), &error.to_string()),
    }
}

/// Makes the change that a form requests, then redirects to a page. Reloading that page doesn't repeat the change.
async fn change(
    State(shared): State<ServerState>,
    Extension(caller): Extension<Caller>,
    uri: Uri,
    fields: Result<Form<Vec<(String, String)>>, FormRejection>,
) -> Response {
    let address = Address::new(uri.path().trim_start_matches('/'), &uri);
    let done = async {
        let Form(fields) = fields.map_err(|error| PageError::Invalid(error.body_text()))?;
        // Local users have no name.
        let by = if matches!(caller, Caller::Local) { "dashboard" } else { caller.name() };
        let fields = Fields::new(fields, by);
        match address.page() {
            "chaos" => chaos::change(&shared, &address, &fields).await,
            "demo" => demo::change(&shared, &address, &fields).await,
            "workflows" if address.get("do") == Some("cancel") => workflows::cancel(&shared, &address, &fields).await,
            "workflows" => saved_views::change(&shared, &address, &fields).await,
            "dead-letters" => dead_letters::change(&shared, &address, &fields).await,
            "topic" => records::change(&shared, &address).await,
            "definition" => definition::change(&shared, &address, &fields).await,
            "key" => keys::change(&shared, &address, &fields).await,
            "setting" => settings::change(&shared, &address, &fields).await,
            "workflow" => workflow::change(&shared, &address, &fields).await,
            other => Err(PageError::NotFound(format!("page {other:?} has no actions"))),
        }
    };
    match Box::pin(done).await {
        Ok(done) => redirect(&done),
        Err(error) => error_page(error.status(), &error.to_string()),
    }
}

/// Transfers the leadership of this node's groups to other nodes.
async fn step_down(State(shared): State<ServerState>) -> Response {
    shared.source.transfer_leadership().await;
    redirect(&Done::new("./".to_owned(), "stepped-down"))
}

fn redirect(Done { to, what }: &Done) -> Response {
    let separator = if to.contains('?') { '&' } else { '?' };
    // Relative, since a reverse proxy may serve the pages below a path.
    (StatusCode::SEE_OTHER, [(header::LOCATION, format!("{to}{separator}done={what}"))]).into_response()
}

fn error_page(status: StatusCode, reason: &str) -> Response {
    let title = match status {
        StatusCode::FORBIDDEN => "Not allowed",
        StatusCode::NOT_FOUND => "Not found",
        StatusCode::CONFLICT => "Not possible now",
        status if status.is_client_error() => "Something is wrong with this request",
        _ => "The cluster doesn't answer",
    };
    let back = html! { p.problem role="alert" { (reason) } p { a href="./" { "Back to the cluster" } } };
    let view = View::new("none", title).part("reason", back).without_live_updates();
    (status, frame::headers(), frame::document(&Address::default(), &view, None, &html! {}, "")).into_response()
}

/// Sends the changes of the first page, which anyone may see.
async fn overview_events(State(shared): State<ServerState>, uri: Uri) -> Response {
    changes(&shared, Address::new("", &uri))
}

/// Sends the changes of any other page.
async fn events(State(shared): State<ServerState>, Path(page): Path<String>, uri: Uri) -> Response {
    if !is_page(&format!("/{page}")) {
        return (StatusCode::NOT_FOUND, format!("there is no page {page:?}\n")).into_response();
    }
    changes(&shared, Address::new(&page, &uri))
}

fn changes(shared: &ServerState, address: Address) -> Response {
    let Ok(permit) = Arc::clone(&shared.watchers).try_acquire_owned() else {
        return (StatusCode::SERVICE_UNAVAILABLE, "too many watchers of this node\n").into_response();
    };
    let name = address.to_string();
    let render_state = shared.clone();
    let render = move || {
        let (shared, address) = (render_state.clone(), address.clone());
        async move { parts(&shared, &address).await }
    };
    let events = shared.live.watch(&name, render).map(move |parts| {
        let _permit = &permit;
        let parts: Vec<_> = parts.iter().map(|Part { id, html }| json!({ "id": id, "html": &**html })).collect();
        let message = json!({ "build": *frame::BUILD, "parts": parts });
        // JSON, since events can't have carriage returns and data may.
        Ok::<_, Infallible>(Event::default().event("parts").data(message.to_string()))
    });
    event_stream::answer(events)
}

/// Returns the parts of a page. An error is a part that has the reason.
async fn parts(shared: &ServerState, address: &Address) -> Result<Vec<Part>, Part> {
    let view = Box::pin(view(shared, address)).await;
    let error = |error: PageError| html! { p.problem { "These data are old: " (error) } }.into_string();
    view.map(|view| view.parts).map_err(|reason| Part { id: "error", html: Arc::from(error(reason)) })
}

/// Answers a browser that can't open a page with a readable page instead of JSON, and with the sign-in form if it has
/// to sign in.
pub(crate) async fn readable_errors(request: Request, next: Next) -> Response {
    let accepts = request.headers().get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    let is_browser_page = is_page(request.uri().path()) && accepts.is_some_and(|accept| accept.contains("text/html"));
    let address = Address::new(request.uri().path().trim_start_matches('/'), request.uri());
    let answer = next.run(request).await;
    let is_problem = answer.headers().get(header::CONTENT_TYPE).is_some_and(|of| of == PROBLEM_JSON);
    if !is_browser_page || !is_problem {
        return answer;
    }
    let status = answer.status();
    let body = problem::read(answer.into_body()).await;
    let reason = problem::reason(&body).unwrap_or_else(|| status.to_string());
    if status == StatusCode::UNAUTHORIZED {
        let view = sign_in::view("", &address.to_string());
        return (status, frame::headers(), frame::document(&address, &view, None, &html! {}, "")).into_response();
    }
    error_page(status, &reason)
}

#[cfg(test)]
pub(crate) mod tests {
    pub(crate) use super::workflows::tests::instance;
}
