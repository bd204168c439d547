//! Builds the HTTP request of a task.

use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::{ACCEPT, CONTENT_TYPE, HeaderName, HeaderValue, USER_AGENT};
use hyper::{Method, Request, Uri};
use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, utf8_percent_encode};
use tiebeam_states::definition::Resource;
use tiebeam_states::failure::names;
use tiebeam_states::value::Value;
use tiebeam_workflow::{HTTP_INVOKE, HTTP_INVOKE_WITH_TOKEN, TaskCall, TaskError};

/// Fields that an `http:invoke` may have.
const FIELDS: [&str; 5] = ["ApiEndpoint", "Method", "Headers", "QueryParameters", "RequestBody"];

/// Returns whether the resource is `http:invoke`, whose input defines the request.
pub(super) fn is_http_invoke(resource: &Resource) -> bool {
    [HTTP_INVOKE, HTTP_INVOKE_WITH_TOKEN].contains(&resource.name())
}

/// Builds the request of a task, or returns an error if its input or resource isn't valid.
pub(super) fn build(task: &TaskCall) -> Result<Request<Full<Bytes>>, TaskError> {
    let request = if is_http_invoke(&task.resource) { http_invoke(&task.input) } else { post(task) };
    let mut request = request.map_err(|cause| TaskError::new(names::TASK_FAILED, cause))?;
    let headers = request.headers_mut();
    headers.entry(USER_AGENT).or_insert(HeaderValue::from_static(concat!("tiebeam/", env!("CARGO_PKG_VERSION"))));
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
fn post(task: &TaskCall) -> Result<Request<Full<Bytes>>, String> {
    let url = task.resource.name();
    let mut request = Request::new(Full::new(task.input.to_string().into()));
    *request.method_mut() = Method::POST;
    *request.uri_mut() = url.parse().map_err(|error| format!("resource {url:?} is not a URL: {error}"))?;
    request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(request)
}

/// Builds the request that the input of `http:invoke` defines.
fn http_invoke(input: &Value) -> Result<Request<Full<Bytes>>, String> {
    let fields = input.as_object().ok_or("the input of http:invoke is not an object")?;
    if let Some(unknown) = fields.keys().find(|key| !FIELDS.contains(&&***key)) {
        return Err(format!("http:invoke has no field {unknown:?} here; it has {}", FIELDS.join(", ")));
    }
    let text = |name: &str| {
        let value = input.get(name).ok_or_else(|| format!("http:invoke needs the field {name:?}"))?;
        value.as_str().ok_or_else(|| format!("{name} of http:invoke must be a string, but is {value}"))
    };
    let (endpoint, method) = (text("ApiEndpoint")?, text("Method")?);
    let method = Method::try_from(method).map_err(|_| format!("{method:?} is not an HTTP method"))?;
    let body = input.get("RequestBody").map_or_else(Bytes::new, |body| body.to_string().into());
    let has_body = !body.is_empty();
    let mut request = Request::new(Full::new(body));
    *request.method_mut() = method;
    *request.uri_mut() = with_query(endpoint, input.get("QueryParameters"))?;
    if has_body {
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    }
    for (name, value) in input.get("Headers").and_then(Value::as_object).into_iter().flatten() {
        let parsed = HeaderName::try_from(&**name).map_err(|_| format!("{name:?} is not a valid header name"))?;
        let value =
            HeaderValue::try_from(plain_text(value)).map_err(|_| format!("header {name} can't have this value"))?;
        request.headers_mut().insert(parsed, value);
    }
    Ok(request)
}

fn with_query(endpoint: &str, parameters: Option<&Value>) -> Result<Uri, String> {
    let mut url = endpoint.to_owned();
    for (name, value) in parameters.and_then(Value::as_object).into_iter().flatten() {
        // An array repeats the parameter for each of its values.
        let values = value.as_array().unwrap_or_else(|| std::slice::from_ref(value));
        for value in values {
            let separator = if url.contains('?') { '&' } else { '?' };
            url.push_str(&format!("{separator}{}={}", encoded(name), encoded(&plain_text(value))));
        }
    }
    let uri: Uri = url.parse().map_err(|error| format!("ApiEndpoint {endpoint:?} is not a URL: {error}"))?;
    match uri.scheme_str() {
        Some("http" | "https") => Ok(uri),
        _ => Err(format!("ApiEndpoint {endpoint:?} doesn't begin with http:// or https://")),
    }
}

/// Returns a text without quotation marks, and any other value as JSON.
fn plain_text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Percent-encodes a text for a URL's query (RFC 3986, 2.1).
fn encoded(text: &str) -> String {
    const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, ENCODED).to_string()
}

/// Percent-encodes characters that a header's value can't contain.
fn header_encoded(text: &str) -> String {
    const ENCODED: &AsciiSet = &CONTROLS.add(b' ').add(b'%');
    utf8_percent_encode(text, ENCODED).to_string()
}
