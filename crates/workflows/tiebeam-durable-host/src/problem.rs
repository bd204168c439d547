//! Turns the errors of durable actors into answers of HTTP.

use std::fmt::Debug;

use http::StatusCode;
use serde_json::Value;
use tiebeam_admin::Problem;
use tiebeam_durable::DurableError;

pub(crate) fn problem<E: Debug>(error: DurableError<E>) -> Problem {
    match error {
        DurableError::Invalid(_) => Problem::invalid(error),
        DurableError::NotFound(_) => Problem::not_found(error),
        DurableError::KeyReused(_) => Problem::new(StatusCode::UNPROCESSABLE_ENTITY, error),
        DurableError::NeedsUpgrade(_) => Problem::conflict(error),
        _ if error.is_retryable() => Problem::unavailable(error),
        _ => Problem::internal(error),
    }
}

/// As [`problem`], but the error that a method has returned becomes the member `data`.
pub(crate) fn call_problem(kind: &str, key: &str, method: &str, error: DurableError<Value>) -> Problem {
    match error {
        DurableError::Refused(error) => {
            let shown: String = error.to_string().chars().take(1_000).collect();
            Problem::conflict(format!("{method} of {kind} {key:?} returned the error {shown}")).with_data(error)
        }
        other => problem(other),
    }
}
