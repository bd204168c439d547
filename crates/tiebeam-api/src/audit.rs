use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A request that changes something.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditEntry {
    /// When it was answered, in milliseconds since 1970.
    pub at_ms: i64,
    /// The name of the user or program that sent it.
    pub by: String,
    /// Its HTTP method.
    pub method: String,
    /// The path with its parameters.
    pub path: String,
    /// The status of the answer.
    pub status: u16,
}
