use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Why a request failed, as in RFC 9457.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProblemDetails {
    /// Always `about:blank`: the status is the kind of the problem.
    #[serde(rename = "type")]
    pub kind: String,
    /// The name of the status.
    pub title: String,
    /// The status code of the HTTP answer, such as 404.
    pub status: u16,
    /// What failed, why, and what helps.
    pub detail: String,
    /// The same, for programs of earlier versions.
    pub error: String,
}
