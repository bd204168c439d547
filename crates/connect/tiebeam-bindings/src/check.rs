//! Refuses bindings and connections that could never work. No message quotes a URL or a header, which may hold keys.

use http::{HeaderName, HeaderValue, Uri};
use tiebeam_api::SECRETS_PREFIX;
use tiebeam_api::binding::{Binding, BindingTarget, Bindings, Connection, ConnectionAuth};
use tiebeam_http::AllowedHosts;
use tiebeam_wire::{ClusterVersion, UpgradeNeeded};
use tiebeam_workflow::binding::{TaskName, is_placeholder_name, pattern_problem};
use tiebeam_workflow::limits::ACTIVITY_NAME_BYTES_MAX;

use crate::invalid::{InvalidEntry, Mistake};
use crate::{keys, topics};

/// Returns the first problem of all entries of a cluster.
pub(crate) fn check(all: &Bindings) -> Result<(), InvalidEntry> {
    for (pattern, binding) in &all.bindings {
        let checked = match pattern_problem(pattern) {
            Some(reason) => Err(Mistake::Pattern { reason }),
            None => check_binding(binding, all),
        };
        checked.map_err(|cause| InvalidEntry::Binding { pattern: pattern.clone(), cause })?;
    }

    for (name, connection) in &all.connections {
        check_connection(name, connection).map_err(|cause| InvalidEntry::Connection { name: name.clone(), cause })?;
    }

    match all.substitutions.keys().find(|name| !is_placeholder_name(name)) {
        Some(name) => Err(InvalidEntry::Substitution { name: name.clone() }),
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

fn check_binding(binding: &Binding, all: &Bindings) -> Result<(), Mistake> {
    let connection = binding
        .connection
        .as_ref()
        .map(|name| all.connections.get(name).ok_or_else(|| Mistake::MissingConnection { name: name.clone() }));
    let connection = connection.transpose()?;
    let has_key = connection.and_then(|found| found.auth.as_ref()).is_some_and(ConnectionAuth::is_for_storage);

    match &binding.to {
        BindingTarget::Storage(_) if !has_key => Err(Mistake::MissingAccessKey),
        BindingTarget::Storage(storage) => {
            if let Some(bucket) = &storage.bucket {
                check_name("bucket", &example(bucket)?, 63)?;
            }
            check_url(&storage.endpoint)
        }
        _ if has_key => Err(Mistake::UnusedAccessKey),
        BindingTarget::Url(url) => check_url(&example(url)?),
        BindingTarget::Service(service) => {
            let service = example(service)?;
            let (name, path) = service.split_once('/').unwrap_or((&service, ""));
            format!("/{path}").parse::<Uri>().map_err(Mistake::ServicePath)?;
            check_name("service", name, tiebeam_api::deployment::NAME_BYTES_MAX)
        }
        _ if connection.is_some() => Err(Mistake::UnusedConnection),
        BindingTarget::Activity(name) => check_name("activity", &example(name)?, ACTIVITY_NAME_BYTES_MAX),
        BindingTarget::Topic(name) => {
            let name = example(name)?;
            check_name("topic", &name, 249)?;
            Ok(topics::check_writable(&name)?)
        }
        BindingTarget::Key(key) => {
            let key = keys::fill(key, |_| Ok("a".to_owned()))?;
            Ok(keys::check_writable(&example(&key)?)?)
        }
        other => Err(Mistake::UnknownTarget { target: other.to_string() }),
    }
}

/// Returns the text of a target for some task.
fn example(target: &str) -> Result<String, Mistake> {
    let task = TaskName { service: "a".into(), action: "a".into(), name: "a".into() };
    let filled = task.fill(target).map_err(|reason| Mistake::Placeholder { reason })?;
    if filled.contains(['{', '}']) {
        return Err(Mistake::UnknownPlaceholder);
    }
    Ok(filled)
}

pub(crate) fn check_name(noun: &'static str, name: &str, bytes_max: usize) -> Result<(), Mistake> {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if (1..=bytes_max).contains(&name.len()) && name.bytes().all(is_legal) && !name.starts_with('.') {
        return Ok(());
    }
    Err(Mistake::Name { noun, bytes_max })
}

fn check_url(url: &str) -> Result<(), Mistake> {
    let url: Uri = url.parse().map_err(Mistake::MalformedUrl)?;
    match (url.scheme_str(), url.authority()) {
        (Some("http" | "https"), Some(authority)) if authority.as_str().contains('@') => Err(Mistake::UserInUrl),
        (Some("http" | "https"), Some(_)) => Ok(()),
        _ => Err(Mistake::UrlScheme),
    }
}

fn check_connection(name: &str, connection: &Connection) -> Result<(), Mistake> {
    check_name("connection", name, 64)?;
    AllowedHosts::new(&connection.hosts)?;

    for header in connection.headers.keys().chain(connection.secrets.keys()) {
        HeaderName::try_from(header).map_err(|_| Mistake::HeaderName { header: header.clone() })?;
    }
    if let Some((header, _)) = connection.headers.iter().find(|(_, value)| HeaderValue::try_from(*value).is_err()) {
        return Err(Mistake::HeaderValue { header: header.clone() });
    }
    if connection.secret_paths().any(|path| !path.starts_with(SECRETS_PREFIX)) {
        return Err(Mistake::SecretPath);
    }

    let request_parts = [&connection.headers, &connection.secrets, &connection.query_secrets];
    match &connection.auth {
        Some(ConnectionAuth::Oauth { url, .. }) => check_url(url),
        Some(ConnectionAuth::Basic { user, .. }) if user.contains(':') => Err(Mistake::ColonInUser),
        Some(auth) if auth.is_for_storage() && request_parts.iter().any(|given| !given.is_empty()) => {
            Err(Mistake::HeadersWithAccessKey)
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
            let problem = check(&serde_json::from_str(&entries).unwrap()).unwrap_err().to_string();
            assert!(problem.contains(expected) && !problem.contains("hunter2"), "{entries}: {problem}");
        }
    }
}
