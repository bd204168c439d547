//! The whole file of a deployment: a [`DeploymentSpec`] and the tables that need cluster version 4.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

use super::command::CommandSpec;
use super::module::ModuleSpec;
use super::quantity::{Count, TimeSpan};
use super::rights::RightSpec;
use super::spec::{
    ActorSpec, ContainerSpec, DeploymentSpec, HealthSpec, PlacementSpec, ProgramSpec, ResourcesSpec, ScaleSpec,
    UpdateSpec,
};

/// Describes a service that the cluster keeps running, with all keys of a deployment's file.
///
/// It dereferences to its `DeploymentSpec`, whose keys stand beside the others in TOML and JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ServiceSpec {
    /// The keys that every release understands.
    #[serde(flatten)]
    pub base: DeploymentSpec,
    /// The host names and paths at which the ingress offers it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expose: Option<ExposeSpec>,
    /// Set if its instances take TCP connections.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tcp: Option<TcpSpec>,
    /// The files that the cluster delivers to the nodes of a program.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<FilesSpec>,
    /// How a program is started and stopped.
    #[serde(default, skip_serializing_if = "is_default")]
    pub process: ProcessSpec,
    /// How the image of a container is pulled.
    #[serde(default, skip_serializing_if = "is_default")]
    pub image: ImageSpec,
    /// Set if each instance of a program has a directory that stays on its node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<DataSpec>,
    /// How the volumes of a container are used.
    #[serde(default, skip_serializing_if = "is_default")]
    pub volumes: VolumesSpec,
    /// What its instances may do. If set, each of them gets a token with these rights alone. Needs cluster version 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rights: Option<Vec<RightSpec>>,
    /// A command that must succeed once before any instance of a new version starts. Needs cluster version 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pre_deploy: Option<CommandSpec>,
    /// How long the cluster waits for the calls of its instances. Needs cluster version 5.
    #[serde(default, skip_serializing_if = "is_default")]
    pub timeouts: TimeoutsSpec,
}

impl ServiceSpec {
    /// The names of the tables that cluster version 4 has added to those of a [`DeploymentSpec`].
    pub const ADDED_TABLES: [&'static str; 7] = ["expose", "tcp", "files", "process", "image", "data", "volumes"];

    /// The names of the tables that cluster version 5 has added.
    pub const LATER_TABLES: &'static [&'static str] = &["rights", "pre_deploy", "timeouts"];

    /// Returns whether both differ at most in `count` and `scale`, so that no instance has to be replaced.
    #[must_use]
    pub fn is_same_version(&self, other: &Self) -> bool {
        self.base.is_same_version(&other.base) && *self == Self { base: self.base.clone(), ..other.clone() }
    }

    /// Returns the names of the tables that it has besides those of `base`. Earlier releases can't read them.
    pub fn added_tables(&self) -> impl Iterator<Item = &'static str> + use<> {
        let Self { base: _, expose, tcp, files, process, image, data, volumes, rights, pre_deploy, timeouts } = self;
        let tables = [
            ("expose", expose.is_some()),
            ("tcp", tcp.is_some()),
            ("files", files.is_some()),
            ("process", !is_default(process)),
            ("image", !is_default(image)),
            ("data", data.is_some()),
            ("volumes", !is_default(volumes)),
            ("rights", rights.is_some()),
            ("pre_deploy", pre_deploy.is_some()),
            ("timeouts", !is_default(timeouts)),
        ];
        tables.into_iter().filter_map(|(name, is_set)| is_set.then_some(name))
    }

    /// Returns whether its instances listen at a port, for HTTP or for TCP.
    #[must_use]
    pub fn has_port(&self) -> bool {
        self.serves_http() || self.tcp.is_some()
    }

    /// Returns whether its instances have a volume or a data directory, so that each stays with its node.
    #[must_use]
    pub fn has_state(&self) -> bool {
        self.data.is_some() || self.container.as_ref().is_some_and(|container| !container.volumes.is_empty())
    }

    /// Returns the names of the volumes that an instance needs for itself.
    pub fn unshared_volumes(&self) -> impl Iterator<Item = &String> {
        self.volumes.exclusive.iter()
    }
}

impl From<DeploymentSpec> for ServiceSpec {
    fn from(base: DeploymentSpec) -> Self {
        Self { base, ..Self::default() }
    }
}

impl Deref for ServiceSpec {
    type Target = DeploymentSpec;

    fn deref(&self) -> &DeploymentSpec {
        &self.base
    }
}

impl DerefMut for ServiceSpec {
    fn deref_mut(&mut self) -> &mut DeploymentSpec {
        &mut self.base
    }
}

/// Where the ingress offers a deployment. It claims each of its paths at each of its hosts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct ExposeSpec {
    /// Host names in lower case and without a port, which may begin with `*.`; empty for any host.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    /// Prefixes of whole path segments, such as `/lab`; empty for all paths.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<String>,
    /// Whether anybody may call it. Otherwise a caller needs the right to this service.
    pub public: bool,
    /// Whether the prefix is removed from the path that an instance sees.
    pub strip_prefix: bool,
    /// Whether its instances speak HTTP/2 without TLS, as gRPC servers do.
    pub http2: bool,
}

/// How a deployment takes TCP connections. A program listens at the port in its variable `PORT`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct TcpSpec {
    /// The port at which nodes accept connections for it. Default: the cluster chooses one, and keeps it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// The port inside a container at which it listens.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container_port: Option<u16>,
}

/// The files of a program, which the cluster stores.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct FilesSpec {
    /// The SHA-256 of their archive, in lower-case hexadecimal digits.
    pub sha256: String,
}

/// How a program is started and stopped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct ProcessSpec {
    /// Its working directory: an absolute path, or a path within its delivered files or else its data directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub directory: Option<String>,
    /// The name of the user as which it runs. Default: that of its node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The processes that are asked to stop.
    #[serde(skip_serializing_if = "is_default")]
    pub stop: StopTarget,
    /// The signal that asks its main process to stop. Default: SIGTERM, or SIGINT for a node. Needs cluster version 5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signal: Option<StopSignal>,
    /// Whether it is a Tiebeam node, which gets an identity in this cluster.
    #[serde(skip_serializing_if = "is_default")]
    pub node: bool,
    /// Whether it has durable actors or workflows, for which it connects to its node. Needs cluster version 5.
    #[serde(skip_serializing_if = "is_default")]
    pub code: bool,
}

/// A signal that asks a program to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub enum StopSignal {
    /// What most programs expect.
    #[serde(rename = "SIGTERM")]
    Terminate,
    /// As Ctrl-C. PostgreSQL then doesn't wait for its clients.
    #[serde(rename = "SIGINT")]
    Interrupt,
    /// With this, nginx and PHP-FPM finish their requests.
    #[serde(rename = "SIGQUIT")]
    Quit,
}

/// The processes of a program that get SIGTERM.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum StopTarget {
    /// The main process, which ends its children itself.
    #[default]
    Main,
    /// Its whole process group.
    Group,
}

/// How the image of a container is pulled.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct ImageSpec {
    /// The path of the setting below `tiebeam/secrets/` that holds `user:password` for the registry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub login: Option<String>,
    /// When the registry is asked.
    pub pull: PullPolicy,
    /// How long a pull may take. It doesn't count towards `update.timeout`. Default: 30m.
    pub pull_timeout: TimeSpan,
}

impl Default for ImageSpec {
    fn default() -> Self {
        Self { login: None, pull: PullPolicy::Missing, pull_timeout: TimeSpan::from_secs(30 * 60) }
    }
}

/// When a node asks the registry what the tag of an image means.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum PullPolicy {
    /// Only if it has no image with that tag.
    #[default]
    Missing,
    /// For each new version of the deployment.
    Always,
}

/// How the volumes of a container are used.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct VolumesSpec {
    /// The volumes that no other instance on the same node may have, of this deployment or of another.
    pub exclusive: Vec<String>,
}

/// How long the cluster waits for the calls of a deployment's instances.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct TimeoutsSpec {
    /// How long the ingress waits until a response begins. Default: `services.answer_timeout_ms` of its node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answer: Option<TimeSpan>,
    /// How long an instance that is to stop may finish its calls and connections before it gets its signal. Default:
    /// a limit for each kind of call.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drain: Option<TimeSpan>,
}

/// The directory in which an instance of a program keeps its data. Each instance number has its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct DataSpec {
    /// The environment variable that holds its path. Default: `DATA_DIR`.
    pub variable: String,
}

impl Default for DataSpec {
    fn default() -> Self {
        Self { variable: "DATA_DIR".to_owned() }
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// All keys side by side. Through `serde(flatten)`, an error would name neither its key nor the known ones.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "the keys of a deployment")]
struct Keys {
    name: String,
    count: Option<Count>,
    #[serde(default)]
    exclusive: bool,
    program: Option<ProgramSpec>,
    container: Option<ContainerSpec>,
    actor: Option<ActorSpec>,
    module: Option<ModuleSpec>,
    #[serde(default)]
    env: BTreeMap<String, String>,
    #[serde(default)]
    secrets: BTreeMap<String, String>,
    #[serde(default)]
    placement: PlacementSpec,
    #[serde(default)]
    resources: ResourcesSpec,
    #[serde(default)]
    health: HealthSpec,
    #[serde(default)]
    update: UpdateSpec,
    scale: Option<ScaleSpec>,
    expose: Option<ExposeSpec>,
    tcp: Option<TcpSpec>,
    files: Option<FilesSpec>,
    #[serde(default)]
    process: ProcessSpec,
    #[serde(default)]
    image: ImageSpec,
    data: Option<DataSpec>,
    #[serde(default)]
    volumes: VolumesSpec,
    rights: Option<Vec<RightSpec>>,
    pre_deploy: Option<CommandSpec>,
    #[serde(default)]
    timeouts: TimeoutsSpec,
}

impl<'de> Deserialize<'de> for ServiceSpec {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let keys = Keys::deserialize(deserializer)?;
        let base = DeploymentSpec {
            name: keys.name,
            count: keys.count,
            exclusive: keys.exclusive,
            program: keys.program,
            container: keys.container,
            actor: keys.actor,
            module: keys.module,
            env: keys.env,
            secrets: keys.secrets,
            placement: keys.placement,
            resources: keys.resources,
            health: keys.health,
            update: keys.update,
            scale: keys.scale,
        };

        Ok(Self {
            base,
            expose: keys.expose,
            tcp: keys.tcp,
            files: keys.files,
            process: keys.process,
            image: keys.image,
            data: keys.data,
            volumes: keys.volumes,
            rights: keys.rights,
            pre_deploy: keys.pre_deploy,
            timeouts: keys.timeouts,
        })
    }
}
