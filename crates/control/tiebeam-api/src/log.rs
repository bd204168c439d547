use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::UnansweredNode;

/// The path of the setting whose directives are added to the log filter with which a node has started.
pub const LOG_FILTER_SETTING: &str = "tiebeam/log/filter";

/// The severity of a log line. A more severe level is greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum LogLevel {
    /// Single steps.
    #[default]
    Trace,
    /// Details of one module.
    Debug,
    /// The life cycle of the node and its parts.
    Info,
    /// Something unexpected that was handled.
    Warn,
    /// Someone must act.
    Error,
}

/// The text is not the name of a log level.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected error, warn, info, debug or trace")]
#[non_exhaustive]
pub struct ParseLogLevelError;

impl LogLevel {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Trace => "trace",
            Self::Debug => "debug",
            Self::Info => "info",
            Self::Warn => "warn",
            Self::Error => "error",
        }
    }
}

impl fmt::Display for LogLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for LogLevel {
    type Err = ParseLogLevelError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut all = [Self::Trace, Self::Debug, Self::Info, Self::Warn, Self::Error].into_iter();
        all.find(|level| level.as_str().eq_ignore_ascii_case(text)).ok_or(ParseLogLevelError)
    }
}

/// A log line. A node with `log.format = "json"` writes the same objects to standard error.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LogLine {
    /// The time by the clock of its node, in RFC 3339 with microseconds, in UTC.
    pub time: String,
    /// The severity, by which log filters select lines.
    pub level: LogLevel,
    /// The name of the node; none if the process has no node yet, or has several and no actor wrote the line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The module that wrote it, as log filters name it.
    pub target: String,
    /// The text of the line, without the values that `fields` has.
    pub message: String,
    /// The pid of the actor that wrote it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub actor: Option<String>,
    /// The type of that actor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub actor_type: Option<String>,
    /// The trace id of its request, in 32 hexadecimal digits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace: Option<String>,
    /// The names of its `tracing` spans, the outermost first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub spans: Vec<String>,
    /// The fields of the line and of its spans. Of fields with the same name, the innermost is kept.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub fields: BTreeMap<String, Value>,
}

/// Log lines of several nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LogPage {
    /// The lines, the oldest first.
    pub lines: Vec<LogLine>,
    /// The number of older lines that match but exceed the limit. In a stream, it also counts the lines that a node
    /// dropped before they were read, whether they match or not.
    pub omitted: u64,
    /// The nodes whose lines are missing.
    pub unanswered: Vec<UnansweredNode>,
    /// The position after this page, at which a stream can continue.
    pub cursor: String,
}

/// The log filters of several nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LogFilters {
    /// The filter in effect, by the name of its node.
    pub filters: BTreeMap<String, String>,
    /// The nodes that didn't answer, or whose programs have a filter of their own.
    pub unanswered: Vec<UnansweredNode>,
}
