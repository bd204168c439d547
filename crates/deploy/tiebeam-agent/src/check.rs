//! Checks a running instance once.

use std::io::ErrorKind;
use std::time::Duration;

use bytes::Bytes;
use tiebeam_api::deployment::ServiceSpec;
use tiebeam_gateway::{Backend, Failure};

use crate::launch::Started;
use crate::probe::Probe;

/// The shortest timeout of a check, which may have to wait behind calls.
const CHECK_TIMEOUT_MIN: Duration = Duration::from_secs(5);

/// Why an instance hasn't passed a check.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub(crate) struct FailedCheck {
    pub(crate) reason: String,
    /// Whether it gave no answer in time, so that it may only be busy.
    pub(crate) is_timeout: bool,
}

impl FailedCheck {
    pub(crate) const fn new(reason: String) -> Self {
        Self { reason, is_timeout: false }
    }

    fn of_call(what: &str, failure: &Failure, spec: &ServiceSpec) -> Self {
        let reason = format!("{what}: {failure}{}", listening_hint(spec));
        Self { reason, is_timeout: matches!(failure, Failure::Timeout) }
    }
}

pub(crate) async fn check(spec: &ServiceSpec, started: &Started, probe: &mut Probe) -> Result<(), FailedCheck> {
    let backend = &started.backend;
    if let Some(path) = &spec.health.http {
        return match backend.get_with(path, &request_headers(spec), timeout(spec)).await {
            Ok(200..300) => Ok(()),
            Ok(status) => Err(FailedCheck::new(format!("GET {path} has status {status}"))),
            Err(failure) => Err(FailedCheck::of_call(&format!("GET {path} fails"), &failure, spec)),
        };
    }
    if spec.health.call.is_some() {
        return call(spec, backend).await;
    }

    let silent = if spec.serves_http() { "its HTTP port doesn't answer" } else { "its TCP port doesn't answer" };
    let probed = match started.listens_at {
        Some(address) if spec.container.is_some() => probe.container(address, timeout(spec)).await,
        Some(address) => probe.program(address, timeout(spec)).await,
        None if spec.serves_http() => {
            let status = backend.get_with("/", &request_headers(spec), timeout(spec)).await;
            return status.map(drop).map_err(|failure| FailedCheck::of_call(silent, &failure, spec));
        }
        None => Ok(()),
    };

    probed.map_err(|error| FailedCheck {
        reason: format!("{silent}: {error}{}", listening_hint(spec)),
        is_timeout: error.kind() == ErrorKind::TimedOut,
    })
}

/// Sends `health.call`, if there is one.
pub(crate) async fn call(spec: &ServiceSpec, backend: &Backend) -> Result<(), FailedCheck> {
    let Some(request) = &spec.health.call else { return Ok(()) };
    let answer = backend.call(Bytes::from(request.to_string()), timeout(spec)).await;
    let answer = answer.map_err(|failure| FailedCheck::of_call("health.call fails", &failure, spec))?;
    match error_in(&answer).filter(|_| spec.runs_actors()) {
        Some(error) => Err(FailedCheck::new(format!("health.call returns {error}"))),
        None => Ok(()),
    }
}

/// Returns the headers with which a check looks like a request through the ingress. In production, frameworks refuse
/// other host names than their own, and redirect what hasn't come over HTTPS.
fn request_headers(spec: &ServiceSpec) -> Vec<(&'static str, String)> {
    let Some(expose) = &spec.expose else { return Vec::new() };
    let mut headers = vec![("x-forwarded-for", "127.0.0.1".to_owned()), ("x-forwarded-proto", "https".to_owned())];

    if let Some(host) = expose.hosts.iter().min_by_key(|host| host.starts_with('*')) {
        let host = host.replacen('*', "www", 1);
        headers.push(("x-forwarded-host", host.clone()));
        headers.push(("host", host));
    }
    headers
}

fn timeout(spec: &ServiceSpec) -> Duration {
    spec.health.interval.duration().max(CHECK_TIMEOUT_MIN)
}

/// Returns the error in the JSON of a `Result`.
fn error_in(answer: &[u8]) -> Option<serde_json::Value> {
    serde_json::from_slice::<Result<serde::de::IgnoredAny, _>>(answer).ok()?.err()
}

/// The engine accepts a connection and closes it if the container listens at another port, or only on its own loopback.
fn listening_hint(spec: &ServiceSpec) -> String {
    let port = spec.container.as_ref().and_then(|container| container.port).or_else(|| spec.tcp?.container_port);
    port.map(|port| format!("; the container must listen at 0.0.0.0:{port}")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use tiebeam_api::deployment::ExposeSpec;

    use super::*;

    #[test]
    fn check_names_a_host_of_the_deployment_and_prefers_one_without_a_wildcard() {
        let host_for = |hosts: &[&str]| {
            let mut spec = ServiceSpec::default();
            spec.expose.insert(ExposeSpec::default()).hosts = hosts.iter().map(ToString::to_string).collect();
            request_headers(&spec).into_iter().find(|(name, _)| *name == "host").map(|(_, host)| host)
        };
        assert_eq!(host_for(&["*.a.example", "b.example", "c.example"]).unwrap(), "b.example");
        assert_eq!(host_for(&["*.a.example"]).unwrap(), "www.a.example");
        assert_eq!(host_for(&[]), None);
        assert_eq!(request_headers(&ServiceSpec::default()), []);
    }

    #[test]
    fn only_a_result_that_is_an_error_fails_a_check() {
        let answers = [r#"{"Err": "cold"}"#, r#"{"Ok": null}"#, r#"{"Err": 0, "Ok": 9}"#, r#""Err""#, "false", ""];
        let errors: Vec<_> = answers.iter().filter_map(|answer| error_in(answer.as_bytes())).collect();
        assert_eq!(errors, ["cold"]);
    }
}
