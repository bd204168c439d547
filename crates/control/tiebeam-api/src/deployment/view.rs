use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::command::CommandRunView;

/// A deployment and the state of its instances.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct DeploymentView {
    /// The name in the deployment's spec, by which other operations select it.
    pub name: String,
    /// The workload, such as `container nginx:1.27`.
    pub runs: String,
    /// The version that its instances run, or are being updated to.
    pub version: u64,
    /// Whether it has the instances that it should have. If it hasn't, `waiting_for` tells why.
    pub state: DeploymentState,
    /// The number of instances that it should have.
    pub desired: u32,
    /// The number of healthy instances, of any version.
    pub healthy: u32,
    /// The number of healthy instances of `version`.
    pub up_to_date: u32,
    /// How the count is chosen: `fixed`, `each node`, or such as `0 to 8 by lag`.
    pub scaling: String,
    /// The condition that the deployment waits for; empty if it is running.
    pub waiting_for: String,
    /// The newest update, if it has failed.
    pub rolled_back: Option<RollbackView>,
    /// What it claims at the ingress, such as `shop.example.org/api`, `*/lab` or `tcp :6379`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<String>,
    /// The nodes that are down and have the data of instances, which wait for them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub awaited_nodes: Vec<String>,
    /// Whether a node pulls an image or downloads files for an instance that hasn't failed, or runs `[pre_deploy]`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub preparing: bool,
}

/// The state of a deployment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum DeploymentState {
    /// It has exactly the instances that it should have, and all are healthy.
    Running,
    /// Instances are being started, replaced or stopped.
    #[default]
    Updating,
    /// An instance can't be placed, isn't healthy, has failed or keeps crashing.
    Degraded,
    /// It was deleted, and its instances are stopping.
    Deleting,
}

impl fmt::Display for DeploymentState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Running => "running",
            Self::Updating => "updating",
            Self::Degraded => "degraded",
            Self::Deleting => "deleting",
        })
    }
}

/// An update that has failed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct RollbackView {
    /// The version that didn't become healthy.
    pub version: u64,
    /// Why it didn't.
    pub reason: String,
}

/// A deployment with its instances and versions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct DeploymentDetails {
    /// The state and the counts of the deployment, as the list of deployments has them.
    pub deployment: DeploymentView,
    /// Its instances in order of number; at most 1,000, and then those that aren't healthy are preferred.
    pub instances: Vec<DeployedInstanceView>,
    /// Its instances that have no node, by reason.
    pub unplaced: Vec<UnplacedView>,
    /// The versions that are kept, the newest first.
    pub versions: Vec<DeploymentVersionView>,
    /// For each node, the numbers of the instances whose data it has, also of those that don't run now.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub data: BTreeMap<String, Vec<u32>>,
    /// The unfinished and the recent runs of its commands, the newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub runs: Vec<CommandRunView>,
}

/// An instance of a deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct DeployedInstanceView {
    /// Its number, from 0.
    pub instance: u32,
    /// The version of the deployment that it runs, which may be an earlier one during an update.
    pub version: u64,
    /// The name of its node.
    pub node: String,
    /// `assigned`, `starting`, `healthy`, `unhealthy`, `failed`, `stopping`, or `lost` if its node doesn't report.
    pub state: String,
    /// Why it isn't healthy, if that is known.
    pub reason: String,
    /// How often its node has restarted it.
    pub restarts: u32,
    /// Whether it stays on its node, since it has a volume or a data directory there.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_data: bool,
    /// The address at which it listens on its node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Why it isn't limited to `resources.memory`, if it isn't.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unlimited_memory: Option<String>,
    /// The variables whose secrets were changed or removed after it had read them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outdated_secrets: Vec<String>,
}

/// Instances that have no node for the same reason.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct UnplacedView {
    /// How many they are.
    pub instances: u32,
    /// Why no node can run them.
    pub reason: String,
}

/// A version of a deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct DeploymentVersionView {
    /// Its number, from 1.
    pub version: u64,
    /// The workload of this version, such as `container nginx:1.27`.
    pub runs: String,
    /// The digest of its image, once a node has pulled that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image_digest: Option<String>,
    /// The caller that applied it.
    pub by: String,
    /// When it was applied, in milliseconds since 1970.
    pub at_ms: i64,
}

/// The result of a change of a deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct AppliedView {
    /// The version that the instances are to run.
    pub version: u64,
    /// Whether anything has changed.
    pub changed: bool,
}

/// A node that can run instances.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct HostView {
    /// The id of the node, as the list of members has it.
    pub node: u64,
    /// The name of the node, as the instances of a deployment refer to it.
    pub name: String,
    /// The labels from the node's configuration, by which deployments select nodes.
    pub labels: BTreeMap<String, String>,
    /// Whether it has reported in the last seconds.
    pub up: bool,
    /// Whether it is to run no instances.
    pub draining: bool,
    /// The number of instances that it runs or is assigned, for each deployment.
    pub instances: BTreeMap<String, u32>,
    /// A sentence for each deployment that would have no healthy instance if it stopped now.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stop_obstacles: Vec<String>,
}

/// Output of the instances of a deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct LogPage {
    /// The lines, the oldest first.
    pub lines: Vec<LogLineView>,
    /// The parameter `after` that returns the lines after these.
    pub next: String,
    /// The nodes that didn't answer, each with the reason.
    pub unreachable: Vec<String>,
}

/// A line that an instance has written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct LogLineView {
    /// When its node read it, in milliseconds since 1970.
    pub at_ms: i64,
    /// The name of that node.
    pub node: String,
    /// The number of the instance.
    pub instance: u32,
    /// The version of the instance.
    pub version: u64,
    /// What the instance has written, cut off after 4,096 bytes.
    pub text: String,
    /// The id of the run, if a command has written the line. `instance` has no meaning then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run: Option<String>,
}

impl LogLineView {
    /// Returns what has written the line: an instance such as `#2`, or the id of a run.
    #[must_use]
    pub fn writer(&self) -> String {
        self.run.clone().unwrap_or_else(|| format!("#{}", self.instance))
    }
}
