//! Reads and checks the declaration of a Kafka bridge.

use std::ops::RangeInclusive;
use std::time::Duration;

use serde::Deserialize;
use tiebeam_api::deployment::TimeSpan;
use tiebeam_bridge::{
    BridgeError, Declaration, Direction, InvalidBridge, Local, Pattern, Secrets, Selection, Template,
};

use crate::brokers::{Brokers, Mechanism, TIMEOUT_DEFAULT, Tls};

const TIMEOUTS: RangeInclusive<Duration> = Duration::from_secs(2)..=Duration::from_mins(5);
const REFRESH_INTERVALS: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_mins(5);
const REFRESH_DEFAULT: Duration = Duration::from_secs(5);

/// A checked declaration.
#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) direction: Direction,
    /// The topics that are read, on whichever side that is.
    pub(crate) selection: Selection,
    /// The names of the topics that are written.
    pub(crate) template: Template,
    /// The groups whose offsets are translated.
    pub(crate) groups: Option<Pattern>,
    /// The pause between two looks for new topics, partitions and offsets of groups.
    pub(crate) refresh: Duration,
    timeout: Duration,
    written: Written,
}

/// The settings as the file has them. Credentials are the paths of settings.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    brokers: Vec<String>,
    topic: Option<String>,
    topics: Option<String>,
    groups: Option<String>,
    user: Option<String>,
    password: Option<String>,
    mechanism: Option<Mechanism>,
    tls: Option<WrittenTls>,
    #[serde(default, deserialize_with = "TimeSpan::deserialize_verbatim")]
    timeout: Option<TimeSpan>,
    #[serde(default, deserialize_with = "TimeSpan::deserialize_verbatim")]
    refresh: Option<TimeSpan>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenTls {
    ca: Option<String>,
    certificate: Option<String>,
    key: Option<String>,
}

impl Settings {
    pub(crate) fn new(declaration: &Declaration) -> Result<Self, InvalidBridge> {
        let written: Written = declaration.settings()?;
        written.check_connection().map_err(|(setting, reason)| declaration.invalid(setting, reason))?;
        // A key without a value would be taken for a missing one, and the connection would not be encrypted.
        if declaration.settings.get("tls").is_some_and(serde_json::Value::is_null) {
            return Err(declaration.invalid("tls", "it has no value; hint: `tls: {}` trusts the system's authorities"));
        }
        if written.topic.is_some() && written.topics.is_some() {
            return Err(declaration.invalid("", "it has both `topic` and `topics`"));
        }

        let (selection, template) = match declaration.direction {
            Direction::Inbound => inbound_names(declaration, &written)?,
            Direction::Outbound => outbound_names(declaration, &written)?,
        };
        let groups = written.groups.as_deref().map(Pattern::new).transpose();

        let duration = |setting, span: Option<TimeSpan>, default, range: RangeInclusive<Duration>| {
            let outside =
                || declaration.invalid(setting, format!("it must be {:?} to {:?}", range.start(), range.end()));
            let value = span.map_or(default, TimeSpan::duration);
            if range.contains(&value) { Ok(value) } else { Err(outside()) }
        };

        Ok(Self {
            direction: declaration.direction,
            selection,
            template,
            groups: groups.map_err(|reason| declaration.invalid("groups", reason))?,
            refresh: duration("refresh", written.refresh, REFRESH_DEFAULT, REFRESH_INTERVALS)?,
            timeout: duration("timeout", written.timeout, TIMEOUT_DEFAULT, TIMEOUTS)?,
            written,
        })
    }

    pub(crate) fn addresses(&self) -> String {
        self.written.brokers.join(",")
    }

    pub(crate) fn secrets(&self) -> Vec<String> {
        let of_tls = self.written.tls.iter().flat_map(|tls| [&tls.ca, &tls.certificate, &tls.key]);
        of_tls.chain([&self.written.password]).flatten().cloned().collect()
    }

    pub(crate) fn brokers(&self, secrets: &Secrets) -> Result<Brokers, BridgeError> {
        let value = |path: &Option<String>| path.as_ref().map(|path| secrets.get(path).map(str::to_owned)).transpose();
        let mut brokers = Brokers::new(self.addresses()).timeout(self.timeout);
        if let Some(tls) = &self.written.tls {
            brokers =
                brokers.tls(Tls { ca: value(&tls.ca)?, identity: value(&tls.certificate)?.zip(value(&tls.key)?) });
        }
        if let Some((user, password)) = self.written.user.as_ref().zip(value(&self.written.password)?) {
            brokers = brokers.sasl(self.written.mechanism.unwrap_or_default(), user, password);
        }
        Ok(brokers)
    }
}

impl Written {
    /// The error has the setting and the reason.
    fn check_connection(&self) -> Result<(), (&'static str, String)> {
        let refuse = |setting, reason: &str| Err((setting, reason.to_owned()));
        if self.brokers.is_empty() {
            return refuse("brokers", "it needs at least one HOST:PORT");
        }
        // The address isn't quoted, since it may be a URL with a password.
        if let Some(index) = self.brokers.iter().position(|address| !is_address(address)) {
            return refuse("brokers", &format!("entry {} isn't HOST:PORT, such as kafka.example:9092", index + 1));
        }

        match (self.user.as_deref(), &self.password, self.mechanism) {
            (Some(""), ..) => return refuse("user", "it is empty"),
            (Some(_), None, _) => return refuse("user", "it needs `password`, the path of a setting"),
            (None, Some(_), _) => return refuse("password", "it needs `user`"),
            (None, _, Some(_)) => return refuse("mechanism", "it needs `user` and `password`"),
            _ => {}
        }

        match &self.tls {
            Some(tls) if tls.certificate.is_some() != tls.key.is_some() => {
                refuse("tls", "`certificate` and `key` need each other")
            }
            _ => Ok(()),
        }
    }
}

fn is_address(address: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte);
    address.rsplit_once(':').is_some_and(|(host, port)| {
        !host.is_empty() && host.bytes().all(is_allowed) && port.parse::<u16>().is_ok_and(|port| port > 0)
    })
}

fn inbound_names(declaration: &Declaration, written: &Written) -> Result<(Selection, Template), InvalidBridge> {
    let selection = match (&written.topic, &written.topics, &declaration.local) {
        (Some(topic), ..) => Selection::one(topic).map_err(|reason| declaration.invalid("topic", reason))?,
        (_, Some(pattern), Local::Topics(_)) => {
            Selection::Matching(Pattern::new(pattern).map_err(|reason| declaration.invalid("topics", reason))?)
        }
        (_, Some(_), Local::Topic(_)) => {
            return Err(declaration.invalid("topics", "a pattern needs `to.topics`, a template such as \"{topic}\""));
        }
        (None, None, _) => return Err(declaration.invalid("", "it needs `topic`, or `topics` with a pattern")),
    };

    let template = match &declaration.local {
        Local::Topic(topic) => Template::Fixed(topic.clone()),
        Local::Topics(text) => Template::new(text).map_err(|reason| InvalidBridge(format!("to.topics: {reason}")))?,
    };
    Ok((selection, template))
}

fn outbound_names(declaration: &Declaration, written: &Written) -> Result<(Selection, Template), InvalidBridge> {
    if written.groups.is_some() {
        return Err(declaration.invalid("groups", "only a bridge from Kafka translates the offsets of groups"));
    }

    let template = match (&written.topic, &written.topics, &declaration.local) {
        (Some(topic), _, Local::Topic(_)) => Template::fixed(topic).map_err(|why| declaration.invalid("topic", why))?,
        (Some(_), _, Local::Topics(_)) => {
            return Err(declaration.invalid("topic", "a pattern needs `topics`, a template such as \"{topic}\""));
        }
        (_, Some(text), _) => Template::new(text).map_err(|reason| declaration.invalid("topics", reason))?,
        (None, None, _) => Template::same(),
    };

    let selection = match &declaration.local {
        Local::Topic(topic) => Selection::One(topic.clone()),
        Local::Topics(pattern) => {
            Selection::Matching(Pattern::new(pattern).map_err(|why| InvalidBridge(format!("from.topics: {why}")))?)
        }
    };
    Ok((selection, template))
}
