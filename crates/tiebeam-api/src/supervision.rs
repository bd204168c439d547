use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A child of a supervisor. The sums cover its process and all actors below it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SupervisedView {
    /// The pid of its supervisor.
    pub supervisor: String,
    /// Its id within the supervisor.
    pub id: String,
    /// Its pid, if it runs.
    pub pid: Option<String>,
    /// Its state: `running`, `failing` in a crash loop, `restarting` or `stopped`.
    pub state: String,
    /// The sum of restarts.
    pub restarts: u64,
    /// When it last failed, in milliseconds since 1970.
    pub last_failure_at_ms: Option<i64>,
    /// Why it last failed.
    pub last_failure: Option<String>,
    /// The number of actors.
    pub actors: u64,
    /// The sum of queued messages.
    pub queue_len: u64,
    /// The sum of the time spent in handlers. One actor that is never idle counts as 100.
    pub busy_percent: u64,
}
