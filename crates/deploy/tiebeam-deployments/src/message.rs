//! The requests between nodes.

use serde::{Deserialize, Serialize};

use crate::report::Report;

/// The most lines in the answer to a [`LogRequest`]. A higher number is refused.
pub const LOG_LINES_MAX: u32 = 1_000;

/// A request to the orchestrator. Its answer is empty; any other node answers with an error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Request {
    /// An agent reports.
    Report(Box<Report>),
    /// A call waits for the deployment of this name, which may have been scaled to zero.
    Wake(String),
}

/// A question for the orchestrator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Question {
    /// Asks for the views of all deployments.
    Deployments,
    /// Asks for the details of the deployment with this name, without its versions; `null` if there is none.
    Details(String),
    /// Asks for the views of all nodes that have reported.
    Hosts,
}

/// Asks an agent for the output of its instances. The answer is a list of [`LogLine`]s, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogRequest {
    /// The name of the deployment.
    pub deployment: String,
    /// The revision that created its record. Versions that were stored earlier belong to a deleted deployment.
    pub created: u64,
    /// The only instance whose lines are wanted.
    pub instance: Option<u32>,
    /// Asks for the first lines after this sequence number. Without it, the answer has the last lines.
    pub after: Option<u64>,
    /// The largest number of lines, at most [`LOG_LINES_MAX`].
    pub limit: u32,
    /// The only version whose lines are wanted. Earlier releases ignore it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// The only run of a command whose lines are wanted. Earlier releases ignore it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<String>,
}

/// A line that an instance has written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLine {
    /// Grows with each line of the node.
    pub sequence: u64,
    /// When the node read it, in milliseconds since 1970.
    pub at_ms: i64,
    /// The number of the instance.
    pub instance: u32,
    /// The version of the instance.
    pub version: u64,
    /// The text with its secrets hidden, cut to 4,096 bytes.
    pub text: String,
    /// The id of the run, if a command has written it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<String>,
}
