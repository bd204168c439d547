//! Adapts the access check to the requests and errors of Confluent's clients.

use axum::Json;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::{IntoResponse as _, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::FutureExt as _;
use serde_json::json;
use tiebeam_admin::problem::{self, PROBLEM_JSON};
use tiebeam_admin::{Adapter, ReadOnly};

/// The path below which a node serves the REST API of Confluent's Schema Registry.
pub(super) const SCHEMA_REGISTRY_PATH: &str = "/schema-registry";

pub(super) const ADAPTER: Adapter =
    Adapter { path_prefix: SCHEMA_REGISTRY_PATH, prepare, reword: |answer| reword(answer).boxed() };

fn prepare(request: &mut Request) {
    let path = request.uri().path().strip_prefix(SCHEMA_REGISTRY_PATH).unwrap_or_default();
    let is_lookup = path.strip_prefix("/subjects/").is_some_and(|subject| !subject.contains('/'));
    if request.method() == "POST" && (is_lookup || path.starts_with("/compatibility/")) {
        request.extensions_mut().insert(ReadOnly);
    }

    if let Some(bearer) = header_text(request.headers(), "authorization").and_then(password_as_bearer) {
        request.headers_mut().insert(header::AUTHORIZATION, bearer);
    }
}

/// Gives an error of the server the form of the registry's own errors.
async fn reword(answer: Response) -> Response {
    let status = answer.status();
    let kind = header_text(answer.headers(), "content-type").unwrap_or_default();
    if status.is_success() || (kind.contains("json") && kind != PROBLEM_JSON) {
        return answer;
    }

    let (mut head, body) = answer.into_parts();
    let body = problem::read(body).await;
    let message = problem::reason(&body).unwrap_or_else(|| String::from_utf8_lossy(&body).into_owned());
    let message = if message.is_empty() { status.to_string() } else { message };
    head.headers.remove(header::CONTENT_LENGTH);
    head.headers.remove(header::CONTENT_TYPE);
    (head, Json(json!({ "error_code": status.as_u16(), "message": message }))).into_response()
}

/// These clients sign in by HTTP's basic scheme. The password is the token, which alone identifies the user.
fn password_as_bearer(authorization: &str) -> Option<HeaderValue> {
    let credentials = String::from_utf8(STANDARD.decode(authorization.strip_prefix("Basic ")?.trim()).ok()?).ok()?;
    let (_, token) = credentials.split_once(':').filter(|(_, token)| !token.is_empty())?;
    format!("Bearer {token}").try_into().ok()
}

fn header_text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}
