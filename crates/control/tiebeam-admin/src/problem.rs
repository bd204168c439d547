//! Answers failed requests with problem details (RFC 9457).
//!
//! The field `error` repeats `detail`. Earlier versions sent only that field, and their clients read it.

use std::fmt::Display;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use tiebeam_api::ProblemDetails;

use crate::chain::Chain;

/// The media type of problem details.
pub const PROBLEM_JSON: &str = "application/problem+json";

/// The maximum number of bytes of an error. A longer one is replaced by its status.
const ERROR_BYTES_MAX: usize = 64 * 1024;

/// Why an operation failed. The reason says what failed, for which object, why, and what helps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    status: StatusCode,
    reason: String,
    data: Option<Box<serde_json::Value>>,
}

impl Problem {
    /// Creates a problem with any status.
    pub fn new(status: StatusCode, reason: impl Display) -> Self {
        Self { status, reason: reason.to_string(), data: None }
    }

    /// Adds the member `data` to the answer, for programs.
    #[must_use]
    pub fn with_data(self, data: serde_json::Value) -> Self {
        Self { data: Some(Box::new(data)), ..self }
    }

    /// Status 400: the request is invalid.
    pub fn invalid(reason: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, reason)
    }

    /// Status 403: the caller may not do this.
    pub fn forbidden(reason: impl Display) -> Self {
        Self::new(StatusCode::FORBIDDEN, reason)
    }

    /// Status 404: the object doesn't exist.
    pub fn not_found(reason: impl Display) -> Self {
        Self::new(StatusCode::NOT_FOUND, reason)
    }

    /// Status 409: the present state doesn't allow the change.
    pub fn conflict(reason: impl Display) -> Self {
        Self::new(StatusCode::CONFLICT, reason)
    }

    /// Status 413: the request exceeds a limit, and a retry won't help.
    pub fn too_large(reason: impl Display) -> Self {
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, reason)
    }

    /// Status 500: the node failed, and a retry won't help.
    pub fn internal(reason: impl Display) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, reason)
    }

    /// Status 503: the cluster gave no answer, and a retry can help.
    pub fn unavailable(reason: impl Display) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, reason)
    }

    /// Returns the status of the answer.
    #[must_use]
    pub const fn status(&self) -> StatusCode {
        self.status
    }
}

/// Writes the reason.
impl Display for Problem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.reason)
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let Self { status, reason, data } = self;
        let details = ProblemDetails {
            kind: "about:blank".to_owned(),
            title: status.canonical_reason().unwrap_or("Error").to_owned(),
            status: status.as_u16(),
            detail: reason.clone(),
            error: reason,
        };
        (status, [(header::CONTENT_TYPE, PROBLEM_JSON)], axum::Json(Extended { details, data })).into_response()
    }
}

#[derive(serde::Serialize)]
struct Extended {
    #[serde(flatten)]
    details: ProblemDetails,
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<Box<serde_json::Value>>,
}

/// Answers with the reason why a request failed.
pub fn refused(status: StatusCode, reason: &str) -> Response {
    Problem::new(status, reason).into_response()
}

/// Returns the reason of a failed request; none if the body isn't one of [`refused`].
pub fn reason(body: &[u8]) -> Option<String> {
    let problem: serde_json::Value = serde_json::from_slice(body).ok()?;
    problem["error"].as_str().map(str::to_owned)
}

/// Reads the body of a failed request.
pub async fn read(body: Body) -> Vec<u8> {
    axum::body::to_bytes(body, ERROR_BYTES_MAX).await.map(Vec::from).unwrap_or_default()
}

/// Makes problem details of the errors that axum writes as text, such as those about a missing parameter.
pub(crate) async fn describe(request: Request, next: impl Chain) -> Response {
    let method = request.method().clone();
    let uri = request.uri().clone();
    let answer = next.run(request).await;

    let is_error = answer.status().is_client_error() || answer.status().is_server_error();
    let kind = answer.headers().get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    if !is_error || !uri.path().starts_with("/api/") || kind.contains("json") {
        return answer;
    }

    let (mut head, body) = answer.into_parts();
    let text = String::from_utf8(read(body).await).unwrap_or_default();
    let reason =
        if text.trim().is_empty() { missing_reason(head.status, &method, &uri) } else { text.trim().to_owned() };
    let mut answer = refused(head.status, &reason);

    // The other headers stay: a refused method, for example, needs the list of those that are allowed.
    head.headers.remove(header::CONTENT_TYPE);
    head.headers.remove(header::CONTENT_LENGTH);
    answer.headers_mut().extend(head.headers);
    answer
}

fn missing_reason(status: StatusCode, method: &Method, uri: &Uri) -> String {
    match status {
        StatusCode::NOT_FOUND => format!("there is no {}; hint: /api/openapi.json has all paths", uri.path()),
        StatusCode::METHOD_NOT_ALLOWED => format!("{} doesn't take {method}", uri.path()),
        _ => status.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use axum::extract::Query;
    use axum::routing::get;
    use axum::{Router, middleware};
    use serde_json::Value;
    use tower::ServiceExt;

    use super::*;

    async fn ask(method: &str, path: &str) -> (Response<()>, Value) {
        #[derive(serde::Deserialize)]
        struct Limit {
            limit: u32,
        }
        let router = Router::new()
            .route("/api/a", get(async |Query(query): Query<Limit>| query.limit.to_string()))
            .route("/api/b", get(async || refused(StatusCode::CONFLICT, "taken")))
            .layer(middleware::from_fn(describe));
        let request = Request::builder().method(method).uri(path).body(Body::empty()).expect("the request is valid");
        let Ok(answer) = router.oneshot(request).await;
        let (head, body) = answer.into_parts();
        let body = read(body).await;
        (Response::from_parts(head, ()), serde_json::from_slice(&body).unwrap_or_default())
    }

    /// Fails if a client has to read errors in several formats.
    #[tokio::test]
    async fn all_errors_are_problem_details() {
        for (method, path, status, reason) in [
            ("GET", "/api/a?limit=x", 400, "limit: invalid digit"),
            ("GET", "/api/b", 409, "taken"),
            ("GET", "/api/c", 404, "there is no /api/c"),
            ("PUT", "/api/a", 405, "/api/a doesn't take PUT"),
        ] {
            let (head, problem) = ask(method, path).await;
            assert_eq!(head.status(), status);
            assert_eq!(head.headers()[header::CONTENT_TYPE], PROBLEM_JSON, "{method} {path}");
            assert_eq!(problem["status"], status);
            assert!(problem["detail"].as_str().is_some_and(|detail| detail.contains(reason)), "{problem}");
            assert_eq!(problem["detail"], problem["error"]);
        }
        assert!(ask("PUT", "/api/a").await.0.headers().contains_key(header::ALLOW));
        assert_eq!(ask("GET", "/api/a?limit=7").await.1, 7);
    }
}
