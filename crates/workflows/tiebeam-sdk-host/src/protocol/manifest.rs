//! The answer to `hello`, in which a program declares its code.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::Deserialize;
use tiebeam_durable::HttpMethod;
use tiebeam_durable_code::actor::Signature;
use tiebeam_durable_code::limits::{NAME_BYTES_MAX, TOPIC_NAME_BYTES_MAX};

use super::{Json, VERSIONS};
use crate::error::SessionEnd;
use crate::limits::{HANG_TIMEOUT_MAX, NAMES_MAX};

/// Tiebeam's own kinds and workflows begin with this.
const RESERVED_PREFIX: &str = "tiebeam.";

/// Shortest time that a program may ask for in which it answers nothing. Below it, the program is refused.
const HANG_TIMEOUT_MIN: Duration = Duration::from_secs(1);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Manifest {
    pub(crate) version: u32,
    /// The language and the version of the SDK, for the log.
    pub(crate) sdk: String,
    pub(crate) purpose: Purpose,
    pub(crate) hang_timeout_ms: u64,
    pub(crate) kinds: Vec<Kind>,
    pub(crate) workflows: Vec<String>,
}

/// Why a program has connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Purpose {
    Serve,
    /// Its workflows are compared with the journals of unfinished instances. Nothing is run or written.
    Replay,
}

/// A kind of durable actors.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Kind {
    pub(crate) name: String,
    pub(crate) version: u32,
    pub(crate) has_fold: bool,
    pub(crate) has_migration: bool,
    pub(crate) is_exposed: bool,
    pub(crate) events_topic: Option<String>,
    pub(crate) methods: Vec<Method>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Method {
    pub(crate) name: String,
    /// Whether it can change nothing.
    pub(crate) is_read: bool,
    /// Set if callers from outside may use it.
    pub(crate) http: Option<HttpSignature>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct HttpSignature {
    docs: String,
    /// The JSON Schemas of the object with its arguments, and of its reply.
    arguments: Json,
    reply: Json,
}

impl Manifest {
    pub(crate) fn check(&self) -> Result<(), SessionEnd> {
        if !VERSIONS.contains(&self.version) {
            let version = self.version;
            return Err(SessionEnd::Refused(format!("it speaks version {version}, and the node only {VERSIONS:?}")));
        }
        if !(HANG_TIMEOUT_MIN..=HANG_TIMEOUT_MAX).contains(&self.hang_timeout()) {
            let expected = format!("{HANG_TIMEOUT_MIN:?} to {HANG_TIMEOUT_MAX:?}");
            return Err(SessionEnd::Refused(format!(
                "its hang timeout is {:?}, expected {expected}",
                self.hang_timeout()
            )));
        }
        if self.kinds.is_empty() && self.workflows.is_empty() {
            return Err(SessionEnd::Refused("it has neither durable actors nor workflows".to_owned()));
        }

        check_names("SDK", [&self.sdk])?;
        check_names("workflow", &self.workflows)?;
        check_names("kind", self.kinds.iter().map(|kind| &kind.name))?;
        self.kinds.iter().try_for_each(Kind::check)
    }

    pub(crate) const fn hang_timeout(&self) -> Duration {
        Duration::from_millis(self.hang_timeout_ms)
    }
}

impl Kind {
    fn check(&self) -> Result<(), SessionEnd> {
        check_names("method", self.methods.iter().map(|method| &method.name))?;

        let Some(topic) = &self.events_topic else { return Ok(()) };
        let is_plain = topic.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
        if !is_plain || !(1..=TOPIC_NAME_BYTES_MAX).contains(&topic.len()) {
            return Err(SessionEnd::Refused(format!("the events of {} can't go to a topic {topic:.300?}", self.name)));
        }
        Ok(())
    }

    pub(crate) fn method(&self, name: &str) -> Option<&Method> {
        self.methods.iter().find(|method| method.name == name)
    }

    pub(crate) fn http_methods(&self) -> impl Iterator<Item = HttpMethod> {
        self.methods.iter().filter_map(|method| {
            let HttpSignature { docs, arguments, reply } = method.http.as_ref()?;
            let signature =
                Signature { docs: docs.clone(), arguments: arguments.to_string(), reply: reply.to_string() };
            Some(HttpMethod { kind: self.name.clone(), name: method.name.clone(), signature })
        })
    }
}

fn check_names<'a>(what: &str, names: impl IntoIterator<Item = &'a String>) -> Result<(), SessionEnd> {
    let mut seen = BTreeSet::new();
    for name in names {
        let problem = if !(1..=NAME_BYTES_MAX).contains(&name.len()) {
            format!("the name of a {what} has {} bytes, expected 1 to {NAME_BYTES_MAX}", name.len())
        } else if name.starts_with(RESERVED_PREFIX) || name.contains(char::is_control) {
            format!("no {what} can have the name {name:?}")
        } else if !seen.insert(name) {
            format!("it has the {what} {name:?} twice")
        } else if seen.len() > NAMES_MAX {
            format!("it has more than {NAMES_MAX} names of a {what}")
        } else {
            continue;
        };
        return Err(SessionEnd::Refused(problem));
    }
    Ok(())
}
