//! What the admin API says about models.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::UnansweredNode;

/// The models of a cluster, and the nodes that can load them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ModelList {
    /// The models in the order of their names.
    pub models: Vec<ModelView>,
    /// The nodes in the order of their names.
    pub nodes: Vec<ModelNode>,
    /// The nodes that are up and didn't answer.
    pub unanswered: Vec<UnansweredNode>,
}

/// A model with its replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ModelView {
    /// The name by which requests select the model.
    pub name: String,
    /// The version in its stored spec. During a change, replicas may have another one.
    pub version: String,
    /// What it does: `embedding`, `classification` or `chat`.
    pub task: String,
    /// `onnx` or `server`.
    pub engine: String,
    /// The commit of its repository.
    pub commit: Option<String>,
    /// What one replica reserves.
    pub memory_bytes: u64,
    /// On how many nodes it is to be loaded while it is in use.
    pub replicas_wanted: u32,
    /// Whether it stays loaded.
    pub pinned: bool,
    /// Who has added it.
    pub by: String,
    /// When that was, in milliseconds since 1970.
    pub at_ms: i64,
    /// Its replicas, also those of a former or a coming version.
    pub replicas: Vec<ModelReplica>,
    /// The last failure on each node, for a day.
    pub failures: Vec<ModelFailure>,
    /// Its jobs that have no result yet; none if their queue doesn't answer.
    pub pending_jobs: Option<u64>,
    /// Why no node can load it, if only drained nodes or none have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unplaced: Option<String>,
}

/// A model on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ModelReplica {
    /// The name of the node that has the replica.
    pub node: String,
    /// The model's version.
    pub version: String,
    /// How far the replica is on its way from fetching to draining. It takes requests when it is ready.
    pub state: ModelReplicaState,
    /// The requests that wait for it or are being answered.
    pub requests: u64,
}

/// The states of a replica, in their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ModelReplicaState {
    /// Its files are downloaded or verified.
    #[default]
    Fetching,
    /// It waits for room in the node's budget.
    Waiting,
    /// Its engine is starting, and doesn't answer requests yet.
    Loading,
    /// It answers requests.
    Ready,
    /// It finishes its requests, and is then unloaded.
    Draining,
}

/// Why a model couldn't be loaded on a node, or why its engine has ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ModelFailure {
    /// The name of the node on which the model has failed.
    pub node: String,
    /// What has failed and why, as text for people.
    pub error: String,
    /// Whether the node's last attempt to load it has failed.
    pub unresolved: bool,
}

/// A node that can load models.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ModelNode {
    /// The name of the node, as replicas and failures refer to it.
    pub node: String,
    /// The memory that its models may reserve together.
    pub budget_bytes: u64,
    /// The memory that they have reserved.
    pub reserved_bytes: u64,
}

/// How far the loading of a model is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ModelProgress {
    /// Whether the operation is done. If not, the loading goes on, and the caller is to repeat the request.
    pub done: bool,
    /// The replicas of this version.
    pub replicas: Vec<ModelReplica>,
    /// The bytes that the nodes have downloaded for it so far.
    pub downloaded_bytes: u64,
}

/// A request on the slow path.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ModelJob {
    /// The id by which its result is fetched.
    pub id: String,
    /// Whether the job is still pending, has a `result`, or has an `error`.
    pub state: ModelJobState,
    /// The model's answer, if it has succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<Value>,
    /// The reason, if it has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The states of a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ModelJobState {
    /// It waits or runs.
    #[default]
    Pending,
    /// It has a result.
    Succeeded,
    /// It has an error.
    Failed,
}

/// Writes the node and the state.
impl fmt::Display for ModelReplica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.node, self.state)
    }
}

impl fmt::Display for ModelReplicaState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Fetching => "fetching",
            Self::Waiting => "waiting",
            Self::Loading => "loading",
            Self::Ready => "ready",
            Self::Draining => "draining",
        })
    }
}
