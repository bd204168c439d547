//! Converts an HTTP response to the result or the error of a task.

use std::error::Error;
use std::fmt::Display;

use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::header::HeaderMap;
use hyper::http::response::Parts;
use hyper::{Response, StatusCode};
use tiebeam_http::Endpoint;
use tiebeam_states::definition::Resource;
use tiebeam_states::failure::names;
use tiebeam_states::value::{Fields, Value};
use tiebeam_workflow::TaskError;
use tiebeam_workflow::limits::STEP_BYTES_MAX;
use tiebeam_world::error_chain;

use crate::content::{self, ContentError};
use crate::request::is_http_invoke;

/// The name that AWS Step Functions gives to the error if there was no complete response.
const NO_RESPONSE: &str = "States.Http.Socket";

/// The largest number of characters of a response that an error quotes.
const QUOTED_CHARS_MAX: usize = 1000;

/// Returns the error of a task without a complete response. `what` says what happened, and `error` why.
pub(crate) fn no_response_error(what: &str, error: &dyn Error) -> TaskError {
    TaskError::new(NO_RESPONSE, format!("{what}: {}", error_chain(error)))
}

/// Reads a response, and returns the result of the task or its error.
pub(crate) async fn read(
    response: Response<Incoming>,
    endpoint: &Endpoint,
    resource: &Resource,
) -> Result<Value, TaskError> {
    let (head, body) = response.into_parts();
    let body = Limited::new(body, STEP_BYTES_MAX).collect().await.map_err(|error| {
        if error.is::<LengthLimitError>() {
            let cause = format!("the response of {endpoint} has more than {STEP_BYTES_MAX} bytes");
            return TaskError::new(names::DATA_LIMIT_EXCEEDED, cause);
        }
        no_response_error(&format!("{endpoint} broke off its response"), &*error)
    })?;
    let body = convert(&head, &body.to_bytes(), resource, endpoint, |text| endpoint.redact(text))?;
    Ok(if is_http_invoke(resource) { http_invoke_result(head.status, &head.headers, body) } else { body })
}

/// Returns the body of a response that `sender` gave to a task.
///
/// # Errors
/// The error that the task would have after this response from a URL.
pub fn task_result(sender: &str, head: &Parts, body: &[u8], resource: &Resource) -> Result<Value, TaskError> {
    convert(head, body, resource, &sender, str::to_owned)
}

/// Turns the body of a response into a value, or into the task's error if the status is no success. `redact` is applied
/// to the text of the body for that error.
fn convert(
    head: &Parts,
    body: &[u8],
    resource: &Resource,
    endpoint: &dyn Display,
    redact: impl Fn(&str) -> String,
) -> Result<Value, TaskError> {
    let text = match content::decode(&head.headers, body) {
        Ok(text) => text,
        // The status decides about retries, so it counts more than a body that can't be read.
        Err(error) if !head.status.is_success() => format!("(the body {error})"),
        // The result of such a task comes with its token.
        Err(_) if resource.waits_for_token() => String::new(),
        Err(error) => {
            // The request has succeeded, so no retrier may repeat it. AWS Step Functions uses this error too.
            let name = if error == ContentError::TooLarge { names::DATA_LIMIT_EXCEEDED } else { names::RUNTIME };
            return Err(TaskError::new(name, format!("the response of {endpoint} {error}")));
        }
    };

    // A body that isn't JSON becomes a text, and an empty one becomes null.
    let body = if text.is_empty() { Value::Null } else { Value::parse(&text).unwrap_or_else(|_| Value::from(&*text)) };
    if !head.status.is_success() {
        return Err(failure(head.status, endpoint, &body, &redact(&text)));
    }
    Ok(body)
}

fn failure(status: StatusCode, endpoint: &dyn Display, body: &Value, text: &str) -> TaskError {
    if let Some(error) = body.get("Error").and_then(Value::as_str) {
        let cause = body.get("Cause").and_then(Value::as_str).unwrap_or_default();
        return TaskError::new(error, cause);
    }
    let quoted: String = text.chars().take(QUOTED_CHARS_MAX).collect();
    let cause =
        format!("{endpoint} answered {status}{}{}", if quoted.is_empty() { "" } else { ": " }, quoted.trim_end());
    TaskError::new(format!("{}{}", names::HTTP_STATUS_PREFIX, status.as_u16()), cause)
}

/// Reads the value of a header as UTF-8, or else as ISO-8859-1, which HTTP used to prescribe.
fn header_text(bytes: &[u8]) -> Value {
    std::str::from_utf8(bytes)
        .map_or_else(|_| bytes.iter().copied().map(char::from).collect::<String>().into(), Value::from)
}

/// Returns the result of `http:invoke`, which includes status and headers.
fn http_invoke_result(status: StatusCode, headers: &HeaderMap, body: Value) -> Value {
    let mut shown = Fields::new();
    for name in headers.keys() {
        let values = headers.get_all(name).iter().map(|value| header_text(value.as_bytes()));
        shown.insert(name.as_str().into(), values.collect::<Vec<_>>().into());
    }
    Value::object([
        ("Headers", Value::from(shown)),
        ("ResponseBody", body),
        ("StatusCode", Value::from(u64::from(status.as_u16()))),
        ("StatusText", status.canonical_reason().unwrap_or_default().into()),
    ])
}
