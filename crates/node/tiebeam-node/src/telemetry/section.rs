use serde::{Deserialize, Serialize};

/// How the node writes its log. The variable `TIEBEAM_TRACE` sets the filter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct LogSection {
    /// Format of the lines on standard error: `text` or `json`.
    pub format: LogFormat,
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum LogFormat {
    /// Lines for people.
    #[default]
    Text,
    /// One object a line, with the node, the actor and the trace id.
    Json,
}
