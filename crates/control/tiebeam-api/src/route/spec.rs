use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::deployment::TimeSpan;

/// Describes a route: which records or events go where, and in which form.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RouteSpec {
    /// The name of the route: 1 to 63 lower-case letters, digits, `-` and `_`, beginning with a letter or a digit.
    pub name: String,
    /// The records or events that it reads.
    pub from: RouteSource,
    /// Where the records are sent: to a topic, a workflow, an actor, a model, a service or a webhook.
    pub to: RouteTarget,
    /// A JSONata expression that selects records. Default: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<String>,
    /// A JSONata expression whose result is sent as JSON. Default: the value is sent as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transform: Option<String>,
    /// A JSONata expression whose result is the id of the workflow instance. A record whose id is in use starts nothing.
    /// Default: the record's idempotency key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workflow_id: Option<String>,
    /// Headers of the requests to a webhook or a service.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// Further headers, each with the path of the setting below `tiebeam/secrets/` that holds its value.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<String, String>,
    /// Where a new route begins. Default: at the end.
    #[serde(default)]
    pub start: RouteStart,
    /// Whether it sends nothing for now. It keeps its offsets.
    #[serde(default)]
    pub paused: bool,
    /// How many records of a partition are sent at a time, never two with the same key. Default: 1. A route to a topic
    /// sends batches instead.
    #[serde(default = "default_concurrency")]
    pub concurrency: u32,
    /// The pause before each further attempt. Default: 100 ms, 1 s and 10 s.
    #[serde(default = "default_retries")]
    pub retries: Vec<TimeSpan>,
    /// How long one attempt may take. Default: 30 s.
    #[serde(default = "default_timeout")]
    pub timeout: TimeSpan,
}

/// The input of a route.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RouteSource {
    /// The records of this topic.
    Topic(String),
    /// The events of these kinds. A kind includes those below it: `node` includes `node.joined`.
    Events(Vec<String>),
}

/// The receiver of a route.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[non_exhaustive]
pub enum RouteTarget {
    /// Each record is published to this topic.
    Topic(String),
    /// Each record starts an instance of this deployed definition.
    Workflow(String),
    /// Each record starts an instance of the workflow that an application has registered under this name.
    WorkflowCode(String),
    /// Each record is posted to this deployment: `NAME` or `NAME/PATH`.
    Service(String),
    /// Each record is posted to this URL.
    Webhook(String),
    /// Each record is the arguments of a call of a durable actor: `KIND/METHOD` for the actor with the record's key, or
    /// `KIND/KEY/METHOD`.
    Actor(String),
    /// Each record is a request to a model, on the slow path.
    Model {
        /// The name of the model that answers the requests.
        name: String,
        /// The topic that gets each answer, with the key and the headers of the record.
        topic: String,
    },
}

/// The first record of a new route.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RouteStart {
    /// The oldest record that is kept.
    Beginning,
    /// The first record that is published after the route was applied.
    #[default]
    End,
}

impl RouteSpec {
    /// Describes a route that sends all records as they are.
    #[must_use]
    pub fn new(name: impl Into<String>, from: RouteSource, to: RouteTarget) -> Self {
        Self {
            name: name.into(),
            from,
            to,
            filter: None,
            transform: None,
            workflow_id: None,
            headers: BTreeMap::new(),
            secrets: BTreeMap::new(),
            start: RouteStart::default(),
            paused: false,
            concurrency: default_concurrency(),
            retries: default_retries(),
            timeout: default_timeout(),
        }
    }
}

impl RouteTarget {
    /// Returns whether each record starts a workflow.
    #[must_use]
    pub const fn is_workflow(&self) -> bool {
        matches!(self, Self::Workflow(_) | Self::WorkflowCode(_))
    }

    /// Returns the topic to which the route publishes.
    #[must_use]
    pub fn topic(&self) -> Option<&str> {
        match self {
            Self::Topic(topic) | Self::Model { topic, .. } => Some(topic),
            _ => None,
        }
    }
}

impl fmt::Display for RouteSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Topic(topic) => write!(f, "topic {topic}"),
            Self::Events(kinds) => write!(f, "events {}", kinds.join(", ")),
        }
    }
}

/// Leaves out paths and queries, which may hold credentials.
impl fmt::Display for RouteTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Topic(topic) => write!(f, "topic {topic}"),
            Self::Workflow(name) | Self::WorkflowCode(name) => write!(f, "workflow {name}"),
            Self::Service(service) => write!(f, "service {}", service.split('/').next().unwrap_or_default()),
            Self::Actor(method) => write!(f, "actor {method}"),
            Self::Model { name, topic } => write!(f, "model {name}, topic {topic}"),
            Self::Webhook(url) => {
                let url: http::Uri = url.parse().unwrap_or_default();
                write!(f, "webhook {}://{}", url.scheme_str().unwrap_or_default(), url.host().unwrap_or_default())?;
                url.port().map_or(Ok(()), |port| write!(f, ":{port}"))
            }
        }
    }
}

const fn default_concurrency() -> u32 {
    1
}

fn default_retries() -> Vec<TimeSpan> {
    [100, 1_000, 10_000].map(|ms| TimeSpan { ms }).to_vec()
}

const fn default_timeout() -> TimeSpan {
    TimeSpan::from_secs(30)
}
