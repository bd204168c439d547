//! Turns a connection into the headers and parameters of a request, and keeps them out of its outcome.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::StatusCode;
use tiebeam_admin::Problem;
use tiebeam_api::binding::{Connection, ConnectionAuth};
use tiebeam_http_tasks::percent_encoded;
use tiebeam_kv::settings::Settings;
use tiebeam_secrets::Redactor;
use tiebeam_states::definition::Resource;
use tiebeam_states::value::{Fields, Value};
use tiebeam_workflow::{HTTP_INVOKE, TaskCall, TaskError, TaskRunner};
use tiebeam_world::lock;

use crate::task::binding_failed;

/// The pause before the key store is asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The lifetime of a token whose issuer names none, in seconds.
const TOKEN_SECONDS_DEFAULT: u64 = 300;

/// Reads the secrets of connections, and remembers their tokens. Cheap to clone.
#[derive(Clone)]
pub(crate) struct CredentialSource {
    settings: Settings,
    /// Tokens with the time of their renewal, by the request that got them. So a changed connection gets a new one.
    tokens: Arc<Mutex<BTreeMap<String, (String, Instant)>>>,
}

/// The parts that a connection adds to one request.
#[derive(Default)]
pub(crate) struct Credentials {
    pub(crate) headers: Vec<(String, String)>,
    /// Encoded parameters, each `name=value`.
    query: Vec<String>,
    secrets: Vec<String>,
}

/// Repeats a read while the key store is unavailable. A task has no reason to fail because of an election.
pub(crate) async fn until_available<T, F>(read: impl Fn() -> F) -> Result<T, TaskError>
where
    F: Future<Output = Result<T, Problem>>,
{
    loop {
        match read().await {
            Err(problem) if problem.status() == StatusCode::SERVICE_UNAVAILABLE => {
                tracing::debug!(%problem, "task waits for the key store");
                tiebeam_world::sleep(RETRY_PAUSE).await;
            }
            result => return result.map_err(binding_failed),
        }
    }
}

impl CredentialSource {
    pub(crate) fn new(settings: Settings) -> Self {
        Self { settings, tokens: Arc::default() }
    }

    /// Reads a secret. No error quotes its value.
    pub(crate) async fn secret(&self, path: &str) -> Result<String, Problem> {
        let secret = self.settings.secret(path).await?;
        Ok(secret.trimmed().to_owned())
    }

    /// Returns the current credentials of a connection. `http` gets a token for `task`, if one is needed.
    pub(crate) async fn for_connection(
        &self,
        connection: Option<&Connection>,
        task: &TaskCall,
        http: &dyn TaskRunner,
    ) -> Result<Credentials, TaskError> {
        let Some(connection) = connection else { return Ok(Credentials::default()) };

        let mut values = BTreeMap::new();
        for path in connection.secret_paths() {
            values.insert(path, until_available(|| self.secret(path)).await?);
        }

        let secret_headers = connection.secrets.iter().map(|(name, path)| (name.clone(), values[path].clone()));
        let pair = |(name, path): (&String, _)| format!("{}={}", percent_encoded(name), percent_encoded(&values[path]));
        let mut credentials = Credentials {
            headers: connection.headers.clone().into_iter().chain(secret_headers).collect(),
            query: connection.query_secrets.iter().map(pair).collect(),
            secrets: values.values().cloned().collect(),
        };

        let authorization = match &connection.auth {
            None => None,
            Some(ConnectionAuth::Basic { user, password }) => Some(basic(user, &values[password])),
            Some(ConnectionAuth::Oauth { url, client_id, client_secret, scope }) => {
                let client = basic(&percent_encoded(client_id), &percent_encoded(&values[client_secret]));
                credentials.secrets.push(client.clone());
                let token = self.token(task, token_request(url, &client, scope.as_deref()), http).await;
                Some(format!("Bearer {}", token.map_err(|error| credentials.redact_error(error))?))
            }
            Some(_) => return Err(binding_failed("the connection is not one for HTTP requests")),
        };

        credentials.secrets.extend(authorization.clone());
        credentials.headers.extend(authorization.map(|value| ("Authorization".to_owned(), value)));
        Ok(credentials)
    }

    async fn token(&self, task: &TaskCall, input: Value, http: &dyn TaskRunner) -> Result<String, TaskError> {
        let request = input.to_string();
        let now = tiebeam_world::std_now();
        if let Some((token, _)) = lock(&self.tokens).get(&request).filter(|(_, renewal)| now < *renewal) {
            return Ok(token.clone());
        }

        // With the key of the task, an issuer could answer with the token that has just been refused.
        let resource = Resource::new(HTTP_INVOKE);
        let key = format!("{:016x}", tiebeam_world::random());
        let answer = http.run(TaskCall { key, resource, input, timeout_seconds: None, ..task.clone() }).await;
        let answer = answer.map_err(|error| binding_failed(format!("the connection got no token: {error}")))?;

        let field = |name: &str| answer.get("ResponseBody")?.get(name);
        let token = field("access_token").and_then(Value::as_str);
        let token = token.ok_or_else(|| binding_failed("the issuer of the connection sent no access_token"))?;
        let seconds = field("expires_in").and_then(Value::as_i64).and_then(|seconds| u32::try_from(seconds).ok());
        let lifetime = Duration::from_secs(seconds.map_or(TOKEN_SECONDS_DEFAULT, u64::from));

        tracing::debug!(task = task.key, ?lifetime, "connection got a new token");

        let mut tokens = lock(&self.tokens);
        tokens.retain(|_, (_, renewal)| now < *renewal);
        // The margin keeps a token from expiring on its way.
        tokens.insert(request, (token.to_owned(), now + lifetime * 3 / 4));
        Ok(token.to_owned())
    }

    /// Removes the secrets from the outcome of a request. A token that was refused isn't used again.
    pub(crate) fn finish(&self, used: &Credentials, outcome: Result<Value, TaskError>) -> Result<Value, TaskError> {
        match outcome {
            Ok(result) if used.secrets.is_empty() => Ok(result),
            Ok(result) => Ok(redact_value(&Redactor::for_data(&used.secrets), &result)),
            Err(error) => {
                if error.error.ends_with(".401") {
                    tracing::debug!("request got status 401, so its token, if it had one, isn't used again");
                    lock(&self.tokens).retain(|_, (token, _)| !used.secrets.contains(&format!("Bearer {token}")));
                }
                Err(used.redact_error(error))
            }
        }
    }
}

fn basic(user: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
}

fn token_request(url: &str, authorization: &str, scope: Option<&str>) -> Value {
    let headers = [("Authorization", authorization), ("Content-Type", "application/x-www-form-urlencoded")];
    let form = [("grant_type", "client_credentials")].into_iter().chain(scope.map(|scope| ("scope", scope)));
    Value::object([
        ("ApiEndpoint", Value::from(url)),
        ("Method", "POST".into()),
        ("Headers", Value::object(headers.map(|(name, value)| (name, value.into())))),
        ("RequestBody", Value::object(form.map(|(name, value)| (name, value.into())))),
    ])
}

impl Credentials {
    /// Returns a URL or a path with the parameters of the connection.
    pub(crate) fn extend_url(&self, url: &str) -> String {
        let mut url = url.split('#').next().unwrap_or_default().to_owned();
        for pair in &self.query {
            let separator = if url.contains('?') { '&' } else { '?' };
            url.push(separator);
            url.push_str(pair);
        }
        url
    }

    fn redact_error(&self, TaskError { error, cause }: TaskError) -> TaskError {
        // An error is data too: retriers match its name, and states read its cause.
        let redactor = Redactor::for_data(&self.secrets);
        // A cause quotes only the beginning of a response.
        TaskError::new(redactor.redact(&error), redactor.redact_truncated(&cause))
    }
}

fn redact_value(redactor: &Redactor, value: &Value) -> Value {
    match value {
        Value::String(text) => redactor.redact(text).into(),
        Value::Array(items) => items.iter().map(|item| redact_value(redactor, item)).collect::<Vec<_>>().into(),
        Value::Object(fields) if !fields.is_number() => {
            let redacted =
                fields.iter().map(|(name, value)| (redactor.redact(name).into(), redact_value(redactor, value)));
            redacted.collect::<Fields>().into()
        }
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cause_that_is_cut_within_a_secret_does_not_show_its_beginning() {
        let credentials = Credentials { secrets: vec!["Bearer 0123456789".to_owned()], ..Credentials::default() };
        let cause = |text: &str| credentials.redact_error(TaskError::new("E", text)).cause;
        assert_eq!([cause("bad 0123456789, 01234567"), cause("bad 012")], ["bad ***, ***", "bad 012"]);
    }
}
