use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::module::ModuleSpec;
use super::quantity::{Count, Cpu, Memory, TimeSpan};

/// Describes a service that the cluster keeps running. It has exactly one of `program`, `container`, `actor` and
/// `module`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeploymentSpec {
    /// Its name, under which its instances are registered as a service.
    pub name: String,
    /// The number of instances, or `each-node`. Default: 1, unless there is a `scale`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<Count>,
    /// Whether an instance number never runs twice at a time.
    #[serde(default)]
    pub exclusive: bool,
    /// The program that each instance runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub program: Option<ProgramSpec>,
    /// The container that each instance runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container: Option<ContainerSpec>,
    /// The actor that each instance runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub actor: Option<ActorSpec>,
    /// The WebAssembly module that each instance runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub module: Option<ModuleSpec>,
    /// Environment variables with their values.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, String>,
    /// Environment variables, each with the path of the setting below `tiebeam/secrets/` that holds its value.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<String, String>,
    /// The nodes on which it may run.
    #[serde(default)]
    pub placement: PlacementSpec,
    /// The CPU and memory that each instance needs.
    #[serde(default)]
    pub resources: ResourcesSpec,
    /// How an instance is checked.
    #[serde(default)]
    pub health: HealthSpec,
    /// How instances are replaced.
    #[serde(default)]
    pub update: UpdateSpec,
    /// How the number of instances follows the load.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scale: Option<ScaleSpec>,
}

impl DeploymentSpec {
    /// Returns what its instances run; none only if it isn't [valid](Self::check).
    #[must_use]
    pub const fn workload(&self) -> Option<Workload<'_>> {
        match (&self.program, &self.container, &self.actor, &self.module) {
            (Some(program), None, None, None) => Some(Workload::Program(program)),
            (None, Some(container), None, None) => Some(Workload::Container(container)),
            (None, None, Some(actor), None) => Some(Workload::Actor(actor)),
            (None, None, None, Some(module)) => Some(Workload::Module(module)),
            _ => None,
        }
    }

    /// Returns the count with which it starts: `count`, the minimum of `scale`, or 1.
    #[must_use]
    pub fn initial_count(&self) -> Count {
        self.count.unwrap_or_else(|| Count::Fixed(self.scale.as_ref().map_or(1, |scale| scale.min)))
    }

    /// Returns whether both differ at most in `count` and `scale`, so that no instance has to be replaced.
    #[must_use]
    pub fn is_same_version(&self, other: &Self) -> bool {
        *self == Self { count: self.count, scale: self.scale.clone(), ..other.clone() }
    }

    /// Returns whether its instances are actors within their nodes.
    #[must_use]
    pub const fn runs_actors(&self) -> bool {
        self.actor.is_some() || self.module.is_some()
    }

    /// Returns whether its instances are called over HTTP.
    #[must_use]
    pub fn serves_http(&self) -> bool {
        match self.workload() {
            Some(Workload::Program(program)) => program.protocol == Protocol::Http,
            Some(Workload::Container(container)) => container.port.is_some(),
            _ => false,
        }
    }

    /// Returns whether its instances are called with messages.
    #[must_use]
    pub fn serves_messages(&self) -> bool {
        match self.workload() {
            Some(Workload::Program(program)) => !matches!(program.protocol, Protocol::None | Protocol::Http),
            Some(Workload::Actor(_) | Workload::Module(_)) => true,
            _ => false,
        }
    }
}

/// The program, container, actor or module that the instances of a deployment run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload<'a> {
    /// A program of the node's machine.
    Program(&'a ProgramSpec),
    /// A container.
    Container(&'a ContainerSpec),
    /// An actor that the node offers.
    Actor(&'a ActorSpec),
    /// A WebAssembly module that the cluster stores.
    Module(&'a ModuleSpec),
}

/// Writes the kind and the name, such as `container nginx:1.27`. Arguments are left out, since they may be private.
impl fmt::Display for Workload<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Program(program) => write!(f, "program {}", program.command.first().map_or("", String::as_str)),
            Self::Container(container) => write!(f, "container {}", container.image),
            Self::Actor(actor) => write!(f, "actor {}", actor.offer),
            Self::Module(module) => write!(f, "module {:.12}", module.sha256),
        }
    }
}

/// A program of the node's machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ProgramSpec {
    /// The program and its arguments. No shell reads them.
    pub command: Vec<String>,
    /// How it is called.
    #[serde(default)]
    pub protocol: Protocol,
}

/// How a program is called.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Protocol {
    /// It takes no calls.
    #[default]
    None,
    /// With one JSON value in each line of its standard streams.
    JsonLines,
    /// With lines of text on its standard streams.
    Lines,
    /// With length-prefixed frames on its standard streams.
    Frames,
    /// Over HTTP, at the port in its variable `PORT`.
    Http,
}

/// A container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ContainerSpec {
    /// The image that the container runs, such as `nginx:1.27`.
    pub image: String,
    /// Replaces the image's command, unless it is empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub command: Vec<String>,
    /// The port inside the container at which it serves HTTP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// The names of the networks that it joins.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<String>,
    /// The names of volumes, each with the path at which it is mounted.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub volumes: BTreeMap<String, String>,
    /// The user as which it runs. Default: that of the image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Whether its root file system is read-only.
    #[serde(default)]
    pub read_only: bool,
}

/// An actor that nodes offer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ActorSpec {
    /// The name under which it is offered.
    pub offer: String,
    /// The arguments with which each instance starts. `${NAME}` in them stands for the value of that variable.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub args: Value,
}

/// The nodes on which instances may run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PlacementSpec {
    /// The labels that a node must have.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The zones, one of which a node must be in; empty for any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub zones: Vec<String>,
}

/// The resources that are reserved for each instance on its node. A container is also limited to them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ResourcesSpec {
    /// Processor cores.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu: Option<Cpu>,
    /// Memory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<Memory>,
}

/// How an instance is checked. Without `http` and `call`, it must run, and its HTTP port must accept connections.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct HealthSpec {
    /// A path at which it must answer `GET` with success.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http: Option<String>,
    /// A request that it must answer without an error.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub call: Option<Value>,
    /// The time between checks. Default: 2s.
    pub interval: TimeSpan,
}

impl Default for HealthSpec {
    fn default() -> Self {
        Self { http: None, call: None, interval: TimeSpan::from_secs(2) }
    }
}

/// How instances are replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct UpdateSpec {
    /// How long a new instance must pass its checks to be healthy. Default: 2s.
    pub healthy_after: TimeSpan,
    /// The update is rolled back if a new instance isn't healthy after this time. Default: 60s.
    pub timeout: TimeSpan,
    /// How long an instance may take to stop before it is killed. Default: 10s.
    pub stop_timeout: TimeSpan,
}

impl Default for UpdateSpec {
    fn default() -> Self {
        let seconds = TimeSpan::from_secs;
        Self { healthy_after: seconds(2), timeout: seconds(60), stop_timeout: seconds(10) }
    }
}

/// How the number of instances follows the load.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ScaleSpec {
    /// The smallest number of instances, which may be 0.
    pub min: u32,
    /// The largest number of instances.
    pub max: u32,
    /// The measure of load.
    pub by: ScaleBy,
    /// The load that each instance should have, in the unit of `by`.
    pub target: u64,
    /// The topic whose lag counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// The consumer group whose lag counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
}

/// A measure of load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ScaleBy {
    /// The records that a consumer group hasn't committed.
    Lag,
    /// The messages and calls that wait for an instance.
    Mailbox,
    /// The percentage of time in which an instance handles a message or a call.
    Busyness,
    /// The use of the processor, in percent of one core.
    Cpu,
}
