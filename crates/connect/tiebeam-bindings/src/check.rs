//! Refuses bindings and connections that could never work. No message quotes a URL or a header, which may hold keys.

use http::{HeaderName, HeaderValue, Uri};
use tiebeam_api::SECRETS_PREFIX;
use tiebeam_api::binding::{Binding, BindingTarget, Bindings, Connection, ConnectionAuth};
use tiebeam_http::AllowedHosts;
use tiebeam_wire::{ClusterVersion, UpgradeNeeded};
use tiebeam_workflow::binding::{TaskName, is_placeholder_name, pattern_problem};
use tiebeam_workflow::limits::ACTIVITY_NAME_BYTES_MAX;

use crate::{keys, topics};

/// Returns the first problem of all entries of a cluster.
pub(crate) fn check(all: &Bindings) -> Result<(), String> {
    for (pattern, binding) in &all.bindings {
        let checked = pattern_problem(pattern).map_or_else(|| check_binding(binding, all), Err);
        checked.map_err(|problem| format!("binding {pattern:?} is not valid: {problem}"))?;
    }

    for (name, connection) in &all.connections {
        check_connection(name, connection).map_err(|problem| format!("connection {name:?} is not valid: {problem}"))?;
    }

    match all.substitutions.keys().find(|name| !is_placeholder_name(name)) {
        Some(name) => Err(format!("substitution {name:?} is not valid: write NAME for ${{NAME}}")),
        None => Ok(()),
    }
}

/// Refuses the connections that a node of an older release couldn't read.
pub(crate) fn check_version(entries: &Bindings, version: ClusterVersion) -> Result<(), UpgradeNeeded> {
    for connection in entries.connections.values() {
        if matches!(connection.auth, Some(ConnectionAuth::SessionKey { .. } | ConnectionAuth::AwsEnvironment)) {
            version.require(ClusterVersion::V4, "a connection with temporary credentials")?;
        }
    }
    Ok(())
}

fn check_binding(binding: &Binding, all: &Bindings) -> Result<(), String> {
    let connection = binding.connection.as_ref().map(|name| {
        all.connections.get(name).ok_or_else(|| format!("it uses the connection {name:?}, which would be missing"))
    });
    let connection = connection.transpose()?;
    let has_key = connection.and_then(|found| found.auth.as_ref()).is_some_and(ConnectionAuth::is_for_storage);

    match &binding.to {
        BindingTarget::Storage(_) if !has_key => {
            Err("a storage needs a connection with auth.access_key, auth.session_key or auth = \"aws_environment\""
                .to_owned())
        }
        BindingTarget::Storage(storage) => {
            if let Some(bucket) = &storage.bucket {
                check_name("bucket", &example(bucket)?, 63)?;
            }
            check_url(&storage.endpoint)
        }
        _ if has_key => Err("only a storage takes a connection with an access key".to_owned()),
        BindingTarget::Url(url) => check_url(&example(url)?),
        BindingTarget::Service(service) => {
            let service = example(service)?;
            let (name, path) = service.split_once('/').unwrap_or((&service, ""));
            format!("/{path}").parse::<Uri>().map_err(|error| format!("the path of the service has an {error}"))?;
            check_name("service", name, tiebeam_api::deployment::NAME_BYTES_MAX)
        }
        _ if connection.is_some() => Err("only a URL, a service and a storage take a connection".to_owned()),
        BindingTarget::Activity(name) => check_name("activity", &example(name)?, ACTIVITY_NAME_BYTES_MAX),
        BindingTarget::Topic(name) => {
            let name = example(name)?;
            check_name("topic", &name, 249).and_then(|()| topics::check_writable(&name))
        }
        BindingTarget::Key(key) => {
            let key = keys::fill(key, |_| Ok("a".to_owned()))?;
            keys::check_writable(&example(&key)?)
        }
        other => Err(format!("this node doesn't know the target {other}")),
    }
}

/// Returns the text of a target for some task.
fn example(target: &str) -> Result<String, String> {
    let filled = TaskName { service: "a".into(), action: "a".into(), name: "a".into() }.fill(target)?;
    if filled.contains(['{', '}']) {
        return Err("its target has an unknown placeholder; there are {service}, {action} and {name}".to_owned());
    }
    Ok(filled)
}

pub(crate) fn check_name(noun: &str, name: &str, bytes_max: usize) -> Result<(), String> {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if (1..=bytes_max).contains(&name.len()) && name.bytes().all(is_legal) && !name.starts_with('.') {
        return Ok(());
    }
    Err(format!("the name of the {noun} must have 1 to {bytes_max} letters, digits, dots, hyphens or underscores"))
}

fn check_url(url: &str) -> Result<(), String> {
    let url: Uri = url.parse().map_err(|error| format!("its URL is malformed: {error}"))?;
    match (url.scheme_str(), url.authority()) {
        (Some("http" | "https"), Some(authority)) if authority.as_str().contains('@') => {
            Err("its URL has a user; give the credentials in a connection".to_owned())
        }
        (Some("http" | "https"), Some(_)) => Ok(()),
        _ => Err("its URL doesn't begin with http:// or https://".to_owned()),
    }
}

fn check_connection(name: &str, connection: &Connection) -> Result<(), String> {
    check_name("connection", name, 64)?;
    AllowedHosts::new(&connection.hosts).map_err(|error| error.to_string())?;

    for header in connection.headers.keys().chain(connection.secrets.keys()) {
        HeaderName::try_from(header).map_err(|_| format!("{header:?} is not the name of a header"))?;
    }
    if let Some((header, _)) = connection.headers.iter().find(|(_, value)| HeaderValue::try_from(*value).is_err()) {
        return Err(format!("the header {header} has a control character"));
    }
    if connection.secret_paths().any(|path| !path.starts_with(SECRETS_PREFIX)) {
        return Err(format!("each secret must be the path of a setting below {SECRETS_PREFIX}, not the secret itself"));
    }

    let request_parts = [&connection.headers, &connection.secrets, &connection.query_secrets];
    match &connection.auth {
        Some(ConnectionAuth::Oauth { url, .. }) => check_url(url),
        Some(ConnectionAuth::Basic { user, .. }) if user.contains(':') => Err("its user has a colon".to_owned()),
        Some(auth) if auth.is_for_storage() && request_parts.iter().any(|given| !given.is_empty()) => {
            Err("a connection with an access key has no headers or parameters".to_owned())
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temporary_credentials_match_golden_bytes_and_need_version_4() {
        for golden in [r#""aws_environment""#, r#"{"session_key":{"id":"a","secret":"b","token":"c"}}"#] {
            let text = format!(r#"{{"connections":{{"c":{{"auth":{golden}}}}}}}"#);
            let entries: Bindings = serde_json::from_str(&text).unwrap();
            assert_eq!(serde_json::to_string(&entries.connections["c"].auth).unwrap(), golden);
            assert!(check_version(&entries, ClusterVersion::V3).is_err());
            assert!(check_version(&entries, ClusterVersion::V4).is_ok());
        }
    }

    #[test]
    fn entries_that_could_never_work_are_refused_without_their_keys() {
        let binding = |pattern: &str, entry: &str| format!(r#"{{"bindings":{{"{pattern}":{entry}}}}}"#);
        let connection = |entry: &str| format!(r#"{{"connections":{{"c":{entry}}}}}"#);
        for (entries, expected) in [
            (binding("arn:aws:lambda:r:1:function:f", r#"{"to":{"topic":"a"}}"#), r#"write "lambda:invoke:f""#),
            (binding("sqs:sendMessage.waitForTaskToken", r#"{"to":{"topic":"a"}}"#), "leave out .sync"),
            (binding("*", r#"{"to":{"url":"a.example/hunter2"}}"#), "its URL"),
            (binding("*", r#"{"to":{"url":"http://a:hunter2@a.example"}}"#), "in a connection"),
            (binding("*", r#"{"to":{"url":"http://a.example/{function}"}}"#), "unknown placeholder"),
            (binding("*", r#"{"to":{"url":"http://a.example"},"connection":"c"}"#), "would be missing"),
            (binding("*", r#"{"to":{"topic":"a b"}}"#), "name of the topic"),
            (binding("*", r#"{"to":{"topic":"kafka.transactions"}}"#), "belongs to the cluster"),
            (binding("*", r#"{"to":{"topic":"tiebeam.delayed.{name}"}}"#), "belongs to the cluster"),
            (binding("*", r#"{"to":{"key":"tiebeam/{Key.id}"}}"#), "belongs to the cluster"),
            (binding("*", r#"{"to":{"storage":{"endpoint":"http://a.example"}}}"#), "auth.access_key"),
            (connection(r#"{"secrets":{"Authorization":"hunter2"}}"#), "not the secret itself"),
            (connection(r#"{"hosts":["https://a.example"]}"#), "is not a host"),
            (r#"{"substitutions":{"${a}":"b"}}"#.to_owned(), "write NAME"),
        ] {
            let problem = check(&serde_json::from_str(&entries).unwrap()).unwrap_err();
            assert!(problem.contains(expected) && !problem.contains("hunter2"), "{entries}: {problem}");
        }
    }
}
