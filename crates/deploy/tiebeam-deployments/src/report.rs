//! The report that an agent sends to the orchestrator about its node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam_api::deployment::ServiceSpec;
use tiebeam_wire::{Incarnation, Instant, NodeId};

use crate::allowed::Allowed;
use crate::assignment::{Assignment, AssignmentId};
use crate::resources::Resources;
use crate::run::RunOutcome;
use crate::token_report::TokenReport;

/// The longest pause between two reports of an agent.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// How long after its last report a node is lost.
pub const LOST_AFTER: Duration = Duration::from_secs(5);

/// The whole state of a node's instances. Each report replaces the one before, so a lost one does no harm.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The node that reports.
    pub node: NodeId,
    /// Its incarnation. Together with `sent_at`, it orders reports that overtake each other.
    pub incarnation: Incarnation,
    /// The time of the report on the node's monotonic clock.
    pub sent_at: Instant,
    /// The properties of the node that rarely change.
    pub profile: NodeProfile,
    /// The resources that the node's machine or cgroup uses now.
    pub usage: Resources,
    /// Why the node refuses new work, if it does.
    pub overload: Option<String>,
    /// Whether the node is stopping or leaving, so that its instances should move.
    pub is_draining: bool,
    /// The tokens that it has given to its instances. Each report renews them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tokens: Vec<TokenReport>,
    /// All instances that it has, also those without an assignment, until they have stopped.
    pub instances: Vec<InstanceReport>,
    /// The assignments for which it only [fetches](Assignment::is_prefetch) an image or files.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub prefetches: Vec<InstanceReport>,
    /// The commands that it has, until their assignments are gone and they have stopped.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub commands: Vec<CommandReport>,
}

/// The state of a command on its node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CommandReport {
    /// The assignment for which it was started.
    pub assignment: AssignmentId,
    /// The name of its deployment.
    pub deployment: String,
    /// The id of its run.
    pub run: String,
    /// The progress of a pull or a download.
    pub preparing: Option<String>,
    /// The digest of its image, unless that comes from no registry.
    pub image_digest: Option<String>,
    /// Its result, once all its processes have ended.
    pub outcome: Option<RunOutcome>,
    /// The number of lines that it has added to the log, once it has a result.
    pub lines: u64,
}

/// The properties of a node that decide what it can run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeProfile {
    /// The name by which views and messages refer to the node.
    pub name: String,
    /// Its zone; empty for none.
    pub zone: String,
    /// The labels from the node's configuration, which `placement.labels` must match.
    pub labels: BTreeMap<String, String>,
    /// When it started, in milliseconds since 1970. Of equal nodes, the newer one is preferred.
    pub started_at_ms: i64,
    /// The resources that its instances may reserve together.
    pub capacity: Resources,
    /// What the node may run. The planner places nothing else there.
    pub allowed: Allowed,
    /// Whether it has reached a Docker engine.
    pub has_docker: bool,
    /// The [added tables](ServiceSpec::added_tables) of a spec that its release understands.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub tables: BTreeSet<String>,
    /// Whether its release knows [prefetches](Assignment::is_prefetch).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub can_prefetch: bool,
    /// Whether its release knows [commands](crate::AssignedCommand). An earlier one would run one as an instance.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub can_run_commands: bool,
}

impl NodeProfile {
    /// The label that is `true` on confined edges, whatever they report, and by default `false`.
    pub const CONFINED_LABEL: &str = "tiebeam-confined";

    /// The label whose value is the name of the node.
    pub const NODE_LABEL: &str = "tiebeam-node";

    /// Replaces what a confined edge says about its identity by what its certificate proves.
    pub fn confine(&mut self, name: &str) {
        name.clone_into(&mut self.name);
        self.labels.insert(Self::CONFINED_LABEL.to_owned(), "true".to_owned());
    }

    /// Returns whether instances use the rights of their node, as actors, modules, nodes and the code of workflows do.
    pub(crate) fn needs_trust(spec: &ServiceSpec) -> bool {
        spec.runs_actors() || spec.process.node || spec.process.code
    }

    /// Returns whether the node is a confined edge.
    pub(crate) fn is_confined(&self) -> bool {
        self.label(Self::CONFINED_LABEL) == Some("true")
    }

    /// Returns the value of a label, which may be one of the two that every node has.
    #[must_use]
    pub fn label(&self, key: &str) -> Option<&str> {
        let configured = self.labels.get(key).map(String::as_str);
        match key {
            Self::NODE_LABEL => Some(&self.name),
            Self::CONFINED_LABEL => configured.or(Some("false")),
            _ => configured,
        }
    }

    /// Returns the `tables` of this release.
    #[must_use]
    pub fn known_tables() -> BTreeSet<String> {
        ServiceSpec::ADDED_TABLES.iter().chain(ServiceSpec::LATER_TABLES).map(|&table| table.to_owned()).collect()
    }
}

/// The state of one instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceReport {
    /// The assignment for which it was started.
    pub assignment: Assignment,
    /// The state by which the planner judges its health, and so updates and moves.
    pub state: InstanceState,
    /// How often the agent has started it again, or tried to.
    pub restarts: u32,
    /// The last measurement, by which its deployment may scale. Zero between two runs.
    pub load: Load,
    /// Why it last ended, while it keeps crashing. It may be healthy between its crashes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub crash_loop: Option<String>,
    /// Whether its start took longer than its node waits for a successor when it stops.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub starts_slowly: bool,
    /// The progress of its start, and how it runs.
    #[serde(default, skip_serializing_if = "InstanceDetails::is_empty")]
    pub details: InstanceDetails,
}

/// The progress of an instance's start, and how it runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct InstanceDetails {
    /// The progress of a pull or a download. The agent limits its time, and `update.timeout` begins after it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preparing: Option<String>,
    /// The digest of its image, unless that comes from no registry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image_digest: Option<String>,
    /// The address at which it listens on its node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Why the node can't limit it to `resources.memory`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unlimited_memory: Option<String>,
    /// The variables whose secrets were changed or removed after it had read them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outdated_secrets: Vec<String>,
    /// Whether the node has the image or the files. Only a prefetch sets it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_fetched: bool,
}

impl InstanceDetails {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The state of an instance on its node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum InstanceState {
    /// It is being started, waits for its lease, or hasn't passed its checks for `healthy_after` yet.
    Starting,
    /// It passes its checks and is registered.
    Healthy,
    /// It runs, but fails its checks for this reason.
    Unhealthy(String),
    /// It has ended or can't start, for this reason. The agent tries again.
    Failed(String),
    /// It is being stopped.
    Stopping,
    /// It serves with the code of another version, since its upgrade has failed for this reason.
    NotUpgraded(String),
}

/// The load of an instance since the report before, or over the last seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load {
    /// The messages and calls that wait for it or that it handles.
    pub mailbox: u64,
    /// The percentage of time in which it handled a message or a call.
    pub busy_percent: u32,
    /// Its use of the processor, in percent of one core.
    pub cpu_percent: u32,
    /// The calls and messages that it has ever received, without health checks. While this grows, one instance stays.
    pub calls: u64,
}
