//! Sends tasks to URLs and services, with the credentials of their connections.

use http::{HeaderName, HeaderValue, Request};
use tiebeam_api::binding::{Bindings, Connection};
use tiebeam_gateway::{DeploymentCallError, Gateway};
use tiebeam_http::AllowedHosts;
use tiebeam_http_tasks::percent_encoded;
use tiebeam_states::definition::Resource;
use tiebeam_states::failure::names;
use tiebeam_states::value::{Fields, Value};
use tiebeam_workflow::binding::{CONNECTION_FIELDS, connection_name, payload};
use tiebeam_workflow::{HTTP_INVOKE, HTTP_INVOKE_WITH_TOKEN, TaskCall, TaskError, TaskRunner};

use crate::credentials::{CredentialSource, Credentials};
use crate::task::{BoundTask, binding_failed};

/// The connection of a binding, if it has one, and the source of its secrets.
pub(crate) type Access<'a> = (&'a CredentialSource, Option<&'a Connection>);

/// The header with which Lambda and its emulators say that a function has raised an error.
const FUNCTION_ERROR: &str = "x-amz-function-error";

/// The error of a request without a complete response.
const NO_RESPONSE: &str = "States.Http.Socket";

/// Runs an `http:invoke` that names a connection.
pub(crate) async fn invoke(
    mut call: TaskCall,
    all: &Bindings,
    source: &CredentialSource,
    http: &dyn TaskRunner,
) -> Result<Value, TaskError> {
    let mut input = call.input.as_object().cloned().unwrap_or_default();
    let named = CONNECTION_FIELDS.map(|field| input.shift_remove(field));
    let arn = named.iter().flatten().find_map(|named| named.get("ConnectionArn")?.as_str());
    let name = connection_name(arn.ok_or_else(|| binding_failed("the connection needs the text ConnectionArn"))?);
    let connection =
        all.connections.get(name).ok_or_else(|| binding_failed(format!("there is no connection {name:?}")))?;

    let url = input.get("ApiEndpoint").and_then(Value::as_str).unwrap_or_default();
    // AWS takes an endpoint without a scheme for HTTPS.
    let url = if url.contains("://") { url.to_owned() } else { format!("https://{url}") };
    // Whoever deploys a definition, or starts it, could otherwise send the credentials to a host of their own.
    let hosts = AllowedHosts::new(&connection.hosts).unwrap_or_default();
    if !url.parse().is_ok_and(|url| hosts.lists_for_credentials(&url)) {
        let cause = format!("ApiEndpoint isn't among the hosts of connection {name:?}; http:// needs HOST:PORT there");
        return Err(TaskError::new(names::PERMISSIONS, cause));
    }

    input.insert("ApiEndpoint".into(), url.into());
    call.input = input.into();
    send(call, (source, Some(connection)), http).await
}

/// Adds the credentials of a connection to an `http:invoke`, and runs it.
async fn send(mut call: TaskCall, (source, connection): Access<'_>, http: &dyn TaskRunner) -> Result<Value, TaskError> {
    let credentials = source.for_connection(connection, &call, http).await?;
    let mut input = call.input.as_object().cloned().unwrap_or_default();

    let mut headers: Fields = input.get("Headers").and_then(Value::as_object).cloned().unwrap_or_default();
    // A server that hosts several names would pass the credentials to the one that the definition chooses.
    headers.retain(|name, _| !name.eq_ignore_ascii_case("host"));
    for (name, value) in &credentials.headers {
        headers.retain(|other, _| !other.eq_ignore_ascii_case(name));
        headers.insert((&**name).into(), (&**value).into());
    }

    let url = credentials.extend_url(input.get("ApiEndpoint").and_then(Value::as_str).unwrap_or_default());
    input.extend([("Headers".into(), headers.into()), ("ApiEndpoint".into(), url.into())]);
    call.input = input.into();
    source.finish(&credentials, http.run(call).await)
}

/// Returns the headers that tell a receiver of many tasks which one it has got.
fn own_headers(task: &BoundTask) -> impl Iterator<Item = (&'static str, String)> {
    let role = task.role.as_deref().map(|role| ("tiebeam-role", header_text(role)));
    let name = ("tiebeam-resource", header_text(&task.name.to_string()));
    [("content-type", "application/json".to_owned()), name].into_iter().chain(role)
}

fn header_text(text: &str) -> String {
    percent_encoded(text).replace("%3A", ":").replace("%2F", "/")
}

/// Posts a task to a URL, and returns the body of the response.
pub(crate) async fn post(task: &BoundTask, url: &str, access: Access<'_>) -> Result<Value, TaskError> {
    let TaskCall { resource, input, .. } = &task.call;
    let input = Value::object([
        ("ApiEndpoint", Value::from(url)),
        ("Method", "POST".into()),
        ("Headers", Value::object(own_headers(task).map(|(name, value)| (name, value.into())))),
        ("RequestBody", payload(resource, input).to_string().into()),
    ]);

    let resource = Resource::new(if resource.waits_for_token() { HTTP_INVOKE_WITH_TOKEN } else { HTTP_INVOKE });
    let response = send(TaskCall { resource, input, ..task.call.clone() }, access, &*task.http).await?;

    let body = response.get("ResponseBody").cloned().unwrap_or_default();
    match response.get("Headers").and_then(|headers| headers.get(FUNCTION_ERROR)) {
        Some(_) => Err(function_error(&body)),
        None => Ok(body),
    }
}

fn function_error(body: &Value) -> TaskError {
    TaskError::new(body.get("errorType").and_then(Value::as_str).unwrap_or("Lambda.Unknown"), body.to_string())
}

/// Names the error with which a worker has answered: by its `errorType`, or by the word before its colon.
fn worker_error(reason: &str) -> TaskError {
    if let Some(body) = Value::parse(reason).ok().filter(|body| body.get("errorType").is_some()) {
        return function_error(&body);
    }

    let word = reason.split(':').next().unwrap_or_default();
    let is_name =
        word.starts_with(char::is_uppercase) && word.chars().all(|it| it.is_alphanumeric() || "._".contains(it));
    TaskError::new(if is_name { word } else { "Lambda.Unknown" }, reason)
}

/// Gives a passing failure of a function's target the name that it has in Lambda, which definitions retry.
pub(crate) fn lambda_error(failure: TaskError) -> TaskError {
    let name = match failure.error.strip_prefix(names::HTTP_STATUS_PREFIX) {
        Some("429") => "Lambda.TooManyRequestsException",
        Some(status) if status.starts_with('5') => "Lambda.ServiceException",
        None if failure.error == NO_RESPONSE => "Lambda.SdkClientException",
        _ => return failure,
    };
    TaskError::new(name, failure.cause)
}

/// Posts a task to a deployment, and returns the body of the response.
pub(crate) async fn call_service(
    task: &BoundTask,
    gateway: &Gateway,
    service: &str,
    (source, connection): Access<'_>,
) -> Result<Value, TaskError> {
    let credentials = source.for_connection(connection, &task.call, &*task.http).await?;
    source.finish(&credentials, request_service(task, gateway, service, &credentials).await)
}

async fn request_service(
    task: &BoundTask,
    gateway: &Gateway,
    service: &str,
    credentials: &Credentials,
) -> Result<Value, TaskError> {
    let TaskCall { key, state, attempt, resource, input, .. } = &task.call;
    let (name, path) = service.split_once('/').unwrap_or((service, ""));
    let request = Request::post(credentials.extend_url(&format!("/{path}")));
    let mut request = request.body(payload(resource, input).to_string().into()).map_err(binding_failed)?;

    let call_headers = [
        ("idempotency-key", header_text(key)),
        ("tiebeam-state", header_text(state)),
        ("tiebeam-attempt", attempt.to_string()),
    ];
    let own = own_headers(task).chain(call_headers).map(|(name, value)| (name.to_owned(), value));
    for (name, value) in own.chain(credentials.headers.iter().cloned()) {
        let value = HeaderValue::try_from(value)
            .map_err(|_| binding_failed(format!("header {name} has a control character")))?;
        request.headers_mut().insert(HeaderName::try_from(name).map_err(binding_failed)?, value);
    }

    let response = gateway.client(name).timeout(task.timeout()).request(request).await;
    let response = response.map_err(|error| match error {
        DeploymentCallError::Worker { reason, .. } => worker_error(&reason),
        error => TaskError::new(NO_RESPONSE, tiebeam_world::error_chain(&error)),
    })?;
    let (head, body) = response.into_parts();
    let body = tiebeam_http_tasks::task_result(&format!("service {name}"), &head, &body, resource)?;
    if head.headers.contains_key(FUNCTION_ERROR) { Err(function_error(&body)) } else { Ok(body) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_of_a_worker_has_its_own_name_and_never_that_of_an_outage() {
        for (reason, expected) in [
            (r#"{"errorType":"SoldOut","left":0}"#, "SoldOut"),
            ("SoldOut: no pear is left", "SoldOut"),
            ("Shop.SoldOut", "Shop.SoldOut"),
            ("durian is not for sale: really", "Lambda.Unknown"),
            ("", "Lambda.Unknown"),
        ] {
            assert_eq!(lambda_error(worker_error(reason)), TaskError::new(expected, reason));
        }
    }

    #[test]
    fn passing_failures_of_a_function_have_the_names_that_definitions_retry() {
        for (error, expected) in [
            ("States.Http.StatusCode.503", "Lambda.ServiceException"),
            ("States.Http.StatusCode.429", "Lambda.TooManyRequestsException"),
            ("States.Http.Socket", "Lambda.SdkClientException"),
            ("States.Http.StatusCode.400", "States.Http.StatusCode.400"),
            ("SoldOut", "SoldOut"),
        ] {
            assert_eq!(lambda_error(TaskError::new(error, "why")), TaskError::new(expected, "why"));
        }
    }
}
