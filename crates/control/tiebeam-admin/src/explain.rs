//! Adds the reasons why the node isn't ready to errors. A write that times out can't know by itself that the disk is
//! full.

use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::Response;

use crate::chain::Chain;
use crate::problem::{self, refused};
use crate::server_state::ServerState;

/// The number of reasons that are added. `/api/health` has all of them.
const REASONS_MAX: usize = 3;

pub(crate) async fn explain(shared: &ServerState, request: Request, next: impl Chain) -> Response {
    let answer = next.run(request).await;
    if answer.status() != StatusCode::SERVICE_UNAVAILABLE {
        return answer;
    }
    let reasons = shared.source().health().reasons;
    if reasons.is_empty() { answer } else { with_reasons(answer, &reasons).await }
}

async fn with_reasons(answer: Response, reasons: &[String]) -> Response {
    let (head, body) = answer.into_parts();
    let body = problem::read(body).await;
    match problem::reason(&body) {
        Some(error) => {
            let reasons_text = reasons[..reasons.len().min(REASONS_MAX)].join("; ");
            refused(head.status, &format!("{error}; this node isn't ready: {reasons_text}"))
        }
        None => Response::from_parts(head, body.into()),
    }
}

#[cfg(test)]
mod tests {
    use axum::response::IntoResponse;

    use super::*;

    /// Fails if a writer only learns that its request timed out, or if an answer that isn't an error is changed.
    #[tokio::test]
    async fn errors_include_why_the_node_is_not_ready() {
        let text = async |answer: Response| {
            let reasons = ["disk is full", "b", "c", "d"].map(str::to_owned);
            let answer = with_reasons(answer, &reasons).await;
            assert_eq!(answer.status(), StatusCode::SERVICE_UNAVAILABLE);
            let body = axum::body::to_bytes(answer.into_body(), 1000).await.expect("it is short");
            problem::reason(&body).unwrap_or_else(|| String::from_utf8(body.to_vec()).expect("the body is UTF-8"))
        };
        let error = refused(StatusCode::SERVICE_UNAVAILABLE, "no answer in time");
        assert_eq!(text(error).await, "no answer in time; this node isn't ready: disk is full; b; c");
        let health = (StatusCode::SERVICE_UNAVAILABLE, r#"{"ready":false}"#).into_response();
        assert_eq!(text(health).await, r#"{"ready":false}"#);
    }
}
