//! The record that tells a node to run one instance.

use std::fmt;

use serde::{Deserialize, Serialize};
use tiebeam_api::deployment::{CommandSpec, DeploymentSpec};
use tiebeam_wire::{Incarnation, NodeId, checksum};

use crate::keys;
use crate::resources::Resources;

/// Tells a node to run one instance until the record is deleted.
///
/// `is_waiting` may change from true to false, and its terms may be completed. For a module the version may change
/// too, which upgrades it in place.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    /// Its id. During an update, a node may have two assignments with the same deployment and instance.
    pub id: AssignmentId,
    /// The node that runs it.
    pub node: NodeId,
    /// The name of the deployment.
    pub deployment: String,
    /// The number of the instance, from 0.
    pub instance: u32,
    /// The version, whose spec is at [`keys::version`]. A deployment that is deleted and created again reuses numbers.
    pub version: u64,
    /// The resources that the instance reserves on its node.
    pub resources: Resources,
    /// Whether it must stop before its successor starts: its version is exclusive, or it hands over its state.
    pub is_exclusive: bool,
    /// Why it was made.
    pub cause: Cause,
    /// Whether it only reserves its place, until its turn comes or its predecessor has stopped. **It must not run.**
    pub is_waiting: bool,
    /// Set if the version is a module.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub module: Option<ModuleAssignment>,
    /// What the orchestrator knows about the version.
    #[serde(default, skip_serializing_if = "Terms::is_empty")]
    pub terms: Terms,
}

/// The facts about its version that an assignment carries. Assignments of earlier releases have the defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Terms {
    /// The digest of the image to run. Without one, the node resolves the tag and reports the result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image_digest: Option<String>,
    /// Whether the version is known to be good, so that it needn't be watched for `update.healthy_after`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_proven: bool,
    /// Whether the version has a volume or a data directory.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_state: bool,
    /// Whether the instance has used its data directory or volumes before. If one is missing, it must not start.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub expects_data: bool,
    /// Whether its node fetches the image or the files while it waits. Its predecessor runs until they are there.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub prefetches: bool,
    /// Set if the node is to run a command once, instead of an instance. The command gets the data of the instance that
    /// the assignment names, and reserves nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<Box<AssignedCommand>>,
}

/// The command of an assignment. Only a node that reports `can_run_commands` gets one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedCommand {
    /// The id of its [`Run`](crate::Run).
    pub run: String,
    /// What the node runs, and for how long at most.
    pub spec: CommandSpec,
    /// The only incarnation of the node that may start it. A later one can't know how far it has got.
    pub incarnation: Incarnation,
}

impl Terms {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// How the instance of a module gets to its version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModuleAssignment {
    /// The checksum of the keys that take effect only at a start. Versions that differ in them need a new instance.
    pub start_checksum: u32,
    /// The percentage of its actors that try the version first. `None` for a version that is known to be good.
    pub canary_percent: Option<u32>,
}

impl ModuleAssignment {
    /// Returns `None` unless `spec` is a module.
    pub(crate) fn of(spec: &DeploymentSpec) -> Option<Self> {
        let keys = (&spec.module.as_ref()?.args, &spec.env, &spec.secrets, spec.exclusive, Resources::of(spec));
        Some(Self { start_checksum: checksum::crc32c(&serde_json::to_vec(&keys).ok()?), canary_percent: None })
    }
}

impl Assignment {
    /// Returns whether its node is to fetch its image or files, without starting it.
    #[must_use]
    pub const fn is_prefetch(&self) -> bool {
        self.is_waiting && self.terms.prefetches
    }

    /// Returns the id of the run, if it assigns a command instead of an instance.
    #[must_use]
    pub fn run(&self) -> Option<&str> {
        self.terms.command.as_ref().map(|command| command.run.as_str())
    }

    /// Returns its key.
    #[must_use]
    pub fn key(&self) -> String {
        format!("{}{}/{}/{}", keys::assignments_of(self.node), self.deployment, self.instance, self.id)
    }
}

/// Identifies an assignment within a cluster for ever. Later assignments have greater ids.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AssignmentId {
    /// The fence of the orchestrator that made it.
    pub fence: u64,
    /// Counts the assignments of that orchestrator.
    pub sequence: u64,
}

impl AssignmentId {
    /// Reads an id such as `17-4`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (fence, sequence) = text.split_once('-')?;
        Some(Self { fence: fence.parse().ok()?, sequence: sequence.parse().ok()? })
    }
}

/// Writes such as `17-4`.
impl fmt::Display for AssignmentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.fence, self.sequence)
    }
}

/// Why an assignment was made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// The instance had no assignment.
    #[default]
    Missing,
    /// The node of its predecessor is lost.
    Lost,
    /// The node of its predecessor is drained or no longer suitable.
    Evicted,
    /// Its predecessor has failed.
    Failed,
    /// Its predecessor has another version.
    Update,
    /// Its predecessor has another version and stops first, since no node has room for both.
    UpdateWithoutRoom,
    /// It spreads the instances more evenly.
    Balance,
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Missing => "the instance had no node",
            Self::Lost => "its node is lost",
            Self::Evicted => "its node is drained or no longer suitable",
            Self::Failed => "it has failed",
            Self::Update => "it had another version",
            Self::UpdateWithoutRoom => "it had another version, and no node has room for both",
            Self::Balance => "the instances were spread unevenly",
        })
    }
}
