//! Prepares the requests of the Step Functions API for the access check, and words its refusals for the SDKs of AWS.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::Response;
use serde_json::Value;

use super::adapter::ReadOnly;
use super::audit::{AuditLog, AuditedAction};
use super::origin::header_text;
use super::signature::Signature;
use super::{Admin, Caller, Gate, Refusal, Signer};
use crate::chain::Chain;
use crate::{problem, rate_limit};

/// The prefix of the header `X-Amz-Target`. The name of the action follows.
pub const TARGET_PREFIX: &str = "AWSStepFunctions.";

/// The largest body whose signature is checked, in bytes: the largest definition with every character escaped.
const SIGNED_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Returns the action of a request to the Step Functions API.
fn action(request: &Request) -> Option<&str> {
    let is_api = request.method() == Method::POST
        && matches!(request.uri().path(), "/" | "/step-functions" | "/step-functions/");
    let target = header_text(request.headers(), "x-amz-target").filter(|_| is_api)?;
    Some(target.strip_prefix(TARGET_PREFIX).unwrap_or(target))
}

pub(crate) async fn adapt(gate: &Gate, mut request: Request, next: impl Chain) -> Response {
    let Some(action) = action(&request) else { return next.run(request).await };
    if ["Describe", "List", "Validate", "GetExecutionHistory"].iter().any(|verb| action.starts_with(verb)) {
        request.extensions_mut().insert(ReadOnly);
    } else {
        let action = AuditedAction(action.chars().filter(char::is_ascii_alphabetic).collect());
        request.extensions_mut().insert(action);
    }

    let entry = AuditLog::entry(&Caller::Unknown, &request);
    let answer = match identify(gate, request).await {
        Ok(request) => next.run(request).await,
        Err(Refusal { status, reason }) => {
            tracing::debug!(status = status.as_u16(), reason, "signed request is refused");
            gate.audit.add_if_refused(&Caller::Unknown, entry, status).await;
            problem::refused(status, &reason)
        }
    };

    let name = match answer.status() {
        StatusCode::UNAUTHORIZED => "UnrecognizedClientException",
        StatusCode::FORBIDDEN => "AccessDeniedException",
        StatusCode::TOO_MANY_REQUESTS => "ThrottlingException",
        _ => return answer,
    };

    let (mut head, body) = answer.into_parts();
    let mut problem: serde_json::Map<String, Value> =
        serde_json::from_slice(&problem::read(body).await).unwrap_or_default();
    let reason = problem.get("detail").cloned().unwrap_or_default();
    problem.extend([("__type".to_owned(), name.into()), ("message".to_owned(), reason)]);

    head.headers.remove(header::CONTENT_LENGTH);
    head.headers.insert("x-amzn-errortype", HeaderValue::from_static(name));
    Response::from_parts(head, Value::from(problem).to_string().into())
}

/// Verifies the signature of a request whose key id is an account with a signing key. Other signatures prove nothing.
async fn identify(gate: &Gate, request: Request) -> Result<Request, Refusal> {
    let rules = gate.control.rules();
    let from = rate_limit::address(&request);
    let (mut head, body) = request.into_parts();

    // The access check decides about an administrator, and about an address outside of the networks, by itself.
    let is_admitted = from.is_none_or(|from| from.is_loopback() || rules.allows_address(from));
    let signature = Signature::read(&head.headers).filter(|_| is_admitted && head.extensions.get::<Admin>().is_none());
    let signed = signature.and_then(|signature| rules.signer(signature.key_id).map(|signer| (signature, signer)));
    let Some((signature, (key, account))) = signed else {
        return Ok(Request::from_parts(head, body));
    };

    gate.check_attempts(from)?;
    let body = axum::body::to_bytes(body, SIGNED_BYTES_MAX).await;
    let body = body.map_err(|error| Refusal {
        status: StatusCode::BAD_REQUEST,
        reason: format!("signed body can't be read: {error}"),
    })?;
    if let Err(reason) = signature.verify(key, &head, &body, tiebeam_world::wall_clock_ms()) {
        gate.wrong_tokens.add(from);
        return Err(Refusal { status: StatusCode::UNAUTHORIZED, reason: format!("signature is refused: {reason}") });
    }

    head.extensions.insert(Signer(Arc::clone(account)));
    Ok(Request::from_parts(head, Body::from(body)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails if a caller could keep the name of an action out of the audit log.
    #[test]
    fn action_is_found_with_and_without_its_prefix() {
        for target in ["AWSStepFunctions.StopExecution", "StopExecution"] {
            let request = |path| Request::post(path).header("x-amz-target", target).body(Body::empty()).unwrap();
            assert_eq!((action(&request("/")), action(&request("/api/keys"))), (Some("StopExecution"), None));
        }
    }
}
