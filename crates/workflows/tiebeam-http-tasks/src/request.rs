//! Builds the HTTP request of a task.

use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::{ACCEPT, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, Request, Uri};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use tiebeam_states::definition::Resource;
use tiebeam_states::failure::names;
use tiebeam_states::value::Value;
use tiebeam_workflow::binding::HTTP_INVOKE_FIELDS as FIELDS;
use tiebeam_workflow::{HTTP_INVOKE, HTTP_INVOKE_WITH_TOKEN, TaskCall, TaskError};

use crate::content;
use crate::error::RequestError;
use crate::form::{self, ArrayFormat, plain_text};

/// Headers that belong to the connection, and that a task therefore can't set. With a wrong length, the body would be
/// read as a second request, which has no `Via`.
const CONNECTION_HEADERS: [&str; 5] = ["connection", "content-length", "te", "transfer-encoding", "upgrade"];

/// Maximum number of headers that a task sets.
const HEADERS_MAX: usize = 1_000;

/// Returns whether the resource is `http:invoke`, whose input defines the request.
pub(crate) fn is_http_invoke(resource: &Resource) -> bool {
    [HTTP_INVOKE, HTTP_INVOKE_WITH_TOKEN].contains(&resource.name())
}

/// Builds the request of a task, or returns an error if its input or resource isn't valid.
pub(crate) fn build(task: &TaskCall) -> Result<Request<Full<Bytes>>, TaskError> {
    let request = if is_http_invoke(&task.resource) { http_invoke(&task.input) } else { post(task) };
    let mut request = request.map_err(|cause| TaskError::new(names::TASK_FAILED, cause.to_string()))?;

    let headers = request.headers_mut();
    headers.entry(ACCEPT).or_insert(HeaderValue::from_static("application/json, */*;q=0.5"));
    for (name, value) in [
        ("idempotency-key", task.key.clone()),
        ("tiebeam-state", task.state.to_string()),
        ("tiebeam-attempt", task.attempt.to_string()),
    ] {
        let value = HeaderValue::try_from(header_encoded(&value)).expect("it has only visible characters");
        headers.entry(HeaderName::from_static(name)).or_insert(value);
    }
    Ok(request)
}

/// Builds the request of a task whose resource is a URL.
fn post(task: &TaskCall) -> Result<Request<Full<Bytes>>, RequestError> {
    let url = task.resource.name();
    let mut request = Request::new(Full::new(task.input.to_string().into()));
    *request.method_mut() = Method::POST;
    *request.uri_mut() = url.parse().map_err(RequestError::Resource)?;
    request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(request)
}

/// Builds the request that the input of `http:invoke` defines.
fn http_invoke(input: &Value) -> Result<Request<Full<Bytes>>, RequestError> {
    let fields = input.as_object().ok_or(RequestError::NotAnObject)?;
    if let Some(unknown) = fields.keys().find(|key| !FIELDS.contains(&&***key)) {
        return Err(RequestError::UnknownField(unknown.to_string()));
    }

    let text = |name: &'static str| {
        let value = input.get(name).ok_or(RequestError::MissingField(name))?;
        value.as_str().ok_or_else(|| RequestError::NotAString { field: name, kind: value.kind() })
    };
    let endpoint = text("ApiEndpoint")?;
    let method = text("Method")?;
    let method = Method::try_from(method).map_err(|_| RequestError::Method(method.to_owned()))?;
    if method == Method::CONNECT {
        return Err(RequestError::Tunnel);
    }

    let mut headers = headers(input.get("Headers"))?;
    let format = input.get("Transform").map(ArrayFormat::of_transform).transpose()?.flatten();
    let body = input.get("RequestBody").map(|value| body(value, format, &mut headers)).transpose()?;

    let mut request = Request::new(Full::new(body.unwrap_or_default()));
    *request.method_mut() = method;
    *request.uri_mut() = with_query(endpoint, input.get("QueryParameters"))?;
    *request.headers_mut() = headers;
    Ok(request)
}

fn headers(given: Option<&Value>) -> Result<HeaderMap, RequestError> {
    let mut headers = HeaderMap::new();
    for (name, value) in given.and_then(Value::as_object).into_iter().flatten() {
        let parsed = HeaderName::try_from(&**name).map_err(|_| RequestError::HeaderName(name.to_string()))?;
        let value = HeaderValue::try_from(plain_text(value))
            .map_err(|_| RequestError::HeaderValue { name: name.to_string() })?;
        if headers.len() == HEADERS_MAX {
            return Err(RequestError::TooManyHeaders { limit: HEADERS_MAX });
        }
        if !CONNECTION_HEADERS.contains(&parsed.as_str()) {
            headers.insert(parsed, value);
        }
    }
    Ok(headers)
}

/// Returns the bytes of `RequestBody` as `headers` describe them, and adds a `Content-Type` if there is none.
fn body(value: &Value, format: Option<ArrayFormat>, headers: &mut HeaderMap) -> Result<Bytes, RequestError> {
    if format.is_some() {
        headers.entry(CONTENT_TYPE).or_insert(HeaderValue::from_static("application/x-www-form-urlencoded"));
    }
    let is_plain = value.as_str().is_some_and(|text| Value::parse(text).is_err());
    let default = if is_plain { "text/plain; charset=utf-8" } else { "application/json" };
    headers.entry(CONTENT_TYPE).or_insert(HeaderValue::from_static(default));

    let media_type = content::media_type(headers).unwrap_or_default();
    let text = match (value, format) {
        _ if value.as_long_number().is_some() => value.to_string(),
        (Value::Object(_), Some(format)) => form::nested(value, format)?,
        (Value::Object(_), None) if media_type == "application/x-www-form-urlencoded" => form::flat(value)?,
        // Only with its quotation marks is this text the JSON that the header announces.
        _ if is_plain && (media_type == "application/json" || media_type.ends_with("+json")) => value.to_string(),
        _ => plain_text(value),
    };
    content::encode(headers, &text).map(Bytes::from).map_err(RequestError::Body)
}

/// The messages don't quote the endpoint: in a malformed URL, nobody can tell which part is secret.
fn with_query(endpoint: &str, parameters: Option<&Value>) -> Result<Uri, RequestError> {
    let mut url = endpoint.split('#').next().unwrap_or_default().to_owned();
    let query = parameters.map(form::flat).transpose()?.unwrap_or_default();
    if !query.is_empty() {
        url.push(if url.contains('?') { '&' } else { '?' });
        url.push_str(&query);
    }
    let uri: Uri = url.parse().map_err(RequestError::Endpoint)?;
    match uri.scheme_str() {
        Some("http" | "https") => Ok(uri),
        _ => Err(RequestError::Scheme),
    }
}

/// Percent-encodes characters that a header's value can't contain.
fn header_encoded(text: &str) -> String {
    const ENCODED: &AsciiSet = &CONTROLS.add(b' ').add(b'%');
    utf8_percent_encode(text, ENCODED).to_string()
}
