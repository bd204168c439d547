//! The routes of OpenAI's API below `/v1/`, so that its SDKs need only another address.
//!
//! Give an OpenAI SDK the base URL `http://HOST:4000/v1`. Calls need the role `operator`, or an ACL for the model.
//!
//! - `GET /v1/models` and `GET /v1/models/{name}` describe the models.
//! - `POST /v1/embeddings`, `POST /v1/chat/completions`, `POST /v1/completions` and `POST /v1/responses` call a model.
//! - `POST /v1/classify` calls a classifier, in the format of vLLM.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::rejection::BytesRejection;
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{any, get, post};
use axum::{Json, Router};
use bytes::Bytes;
use futures::StreamExt as _;
use http::{HeaderMap, StatusCode, header};
use serde_json::{Value, json};
use tiebeam_admin::{CallRefused, CallRights, Operations};
use tiebeam_api::Role;
use tiebeam_api::rights::Callee;
use tiebeam_models::declaration::Declaration;
use tiebeam_models::protocol::Priority;
use tiebeam_models::request::{Endpoint, REQUEST_BYTES_MAX, Request};
use tiebeam_models::{Answer, CallOptions, ModelError, ModelErrorKind, Models};

use crate::catalog::Catalog;

/// The header of a request that sets its deadline, as for deployments.
const TIMEOUT_HEADER: &str = "tiebeam-timeout-ms";

/// The header of an answer that names the model which gave it.
const MODEL_HEADER: &str = "tiebeam-model";

pub(crate) fn operations(catalog: &Catalog) -> Operations {
    let route = |routes: Router<Arc<Models>>, endpoint: Endpoint| {
        let handler = async move |State(models), rights, headers, body| {
            call(models, endpoint, rights, headers, body).await.unwrap_or_else(failure)
        };
        routes.route(endpoint.path(), post(handler))
    };
    let calls = Endpoint::ALL.into_iter().fold(Router::new(), route).layer(DefaultBodyLimit::max(REQUEST_BYTES_MAX));
    let lists = Router::new()
        .route("/v1/models", get(list))
        .route("/v1/models/{name}", get(one))
        .route("/v1/{*other}", any(unknown));
    Operations::default()
        // The state is cloned several times for each request, while the engine has left the processor's caches cold.
        .with_foreign_calls(Role::Operator, Callee::Model, calls.with_state(Arc::new(catalog.models.clone())))
        .with_foreign_calls(Role::Viewer, Callee::Model, lists.with_state(catalog.clone()))
}

async fn list(State(catalog): State<Catalog>, rights: CallRights) -> Response {
    let list = |mut all: Vec<Declaration>| {
        all.retain(|model| rights.check(Callee::Model, &model.spec.name).is_ok());
        Json(json!({ "object": "list", "data": all.iter().map(describe).collect::<Value>() }))
    };
    crate::stored::list(&catalog.store()).await.map_or_else(failure, |all| list(all).into_response())
}

async fn one(State(catalog): State<Catalog>, Path(name): Path<String>, rights: CallRights) -> Response {
    if let Err(refusal) = rights.check(Callee::Model, &name) {
        return forbidden(&refusal);
    }
    Declaration::get(&catalog.context.kv, &name).await.map_or_else(failure, |one| Json(describe(&one)).into_response())
}

async fn unknown() -> Response {
    let known = Endpoint::ALL.map(Endpoint::path).join(", ");
    let error = ModelErrorKind::Invalid.because(format!("of OpenAI's API, a node has only /v1/models, {known}"));
    (StatusCode::NOT_FOUND, Json(error_object(&error))).into_response()
}

fn describe(declaration: &Declaration) -> Value {
    let created = declaration.at_ms / 1_000;
    json!({ "id": declaration.spec.name, "object": "model", "created": created, "owned_by": "tiebeam" })
}

async fn call(
    models: Arc<Models>,
    endpoint: Endpoint,
    rights: CallRights,
    headers: HeaderMap,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, ModelError> {
    let invalid = |reason: String| ModelErrorKind::Invalid.because(reason);
    let body = body.map_err(|error| match error.status() {
        StatusCode::PAYLOAD_TOO_LARGE => {
            invalid(format!("the request has more than {REQUEST_BYTES_MAX} bytes, the limit"))
        }
        _ => invalid(error.body_text()),
    })?;

    let (request, model) = Request::for_endpoint(endpoint, body)?;
    if let Err(refusal) = rights.check(Callee::Model, &model) {
        return Ok(forbidden(&refusal));
    }

    let timeout = headers.get(TIMEOUT_HEADER).map(|value| {
        let ms = value.to_str().ok().and_then(|text| text.parse().ok()).map(Duration::from_millis);
        ms.ok_or_else(|| invalid(format!("header {TIMEOUT_HEADER} is {value:?}, expected a number")))
    });

    // RFC 7240: the server may answer later, with status 202.
    let preferences =
        headers.get_all("prefer").iter().filter_map(|value| value.to_str().ok()).flat_map(|value| value.split(','));
    // Without a role, the caller couldn't read the job's result.
    let may_be_job = rights.has_role()
        && preferences.map(str::trim).any(|preference| preference.eq_ignore_ascii_case("respond-async"));
    if may_be_job && request.is_stream {
        return Err(invalid("a job can't stream its answer; hint: remove `stream`, or the header Prefer".to_owned()));
    }

    let options = CallOptions { priority: Priority::Fast, timeout: timeout.transpose()?, has_alternative: may_be_job };
    match models.respond(&model, request.clone(), options).await {
        Ok(answer) => respond(answer).await,
        Err(error)
            if may_be_job && matches!(error.kind(), ModelErrorKind::Overloaded | ModelErrorKind::Unavailable) =>
        {
            let id = models.get(&model).submit_bytes(request.body).await?;
            let headers =
                [("location", format!("/api/model-jobs/{id}")), ("preference-applied", "respond-async".to_owned())];
            Ok((StatusCode::ACCEPTED, headers, Json(json!({ "id": id, "state": "pending" }))).into_response())
        }
        // The SDKs would try twice more, each time with the whole timeout.
        Err(error) if options.timeout.is_some() => Ok(([("x-should-retry", "false")], failure(error)).into_response()),
        Err(error) => Err(error),
    }
}

async fn respond(answer: Answer) -> Result<Response, ModelError> {
    let model = [(MODEL_HEADER, answer.model.clone())];
    if !answer.is_stream {
        return Ok((model, [(header::CONTENT_TYPE, "application/json")], answer.bytes().await?).into_response());
    }
    // The SDKs raise an event with an error. The blank line ends an event that was cut, which they then can't read.
    let last_event = |error: ModelError| format!("\n\ndata: {}\n\n", error_object(&error)).into();
    let events = answer.parts.map(move |part| Ok::<Bytes, Infallible>(part.unwrap_or_else(last_event)));
    let headers = [("content-type", "text/event-stream"), ("cache-control", "no-cache"), ("x-accel-buffering", "no")];
    Ok((model, headers, Body::from_stream(events)).into_response())
}

fn forbidden(refusal: &CallRefused) -> Response {
    let mut error = error_object(&ModelErrorKind::Invalid.because(refusal.to_string()));
    error["error"]["code"] = "permission_denied".into();
    (StatusCode::FORBIDDEN, Json(error)).into_response()
}

fn failure(error: ModelError) -> Response {
    (status(error.kind()), Json(error_object(&error))).into_response()
}

fn error_object(error: &ModelError) -> Value {
    let kind = if error.is_retryable() { "server_error" } else { "invalid_request_error" };
    let code = if error.kind() == ModelErrorKind::NotFound { "model_not_found" } else { error.kind().as_str() };
    let code = error.code().unwrap_or(code);
    json!({ "error": { "message": error.to_string(), "type": kind, "param": error.param(), "code": code } })
}

pub(crate) const fn status(kind: ModelErrorKind) -> StatusCode {
    match kind {
        ModelErrorKind::NotFound => StatusCode::NOT_FOUND,
        ModelErrorKind::Invalid => StatusCode::BAD_REQUEST,
        ModelErrorKind::Overloaded => StatusCode::TOO_MANY_REQUESTS,
        ModelErrorKind::Timeout => StatusCode::GATEWAY_TIMEOUT,
        ModelErrorKind::Engine => StatusCode::BAD_GATEWAY,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}
