//! Why an instance doesn't start, or has ended. The texts go into reports, after their secrets are hidden.

use std::io;
use std::time::Duration;

use tiebeam_actor::ExitReason;
use tiebeam_api::deployment::TimeSpan;
use tiebeam_cluster::leases::LeaseError;
use tiebeam_deployments::NotAllowed;
#[cfg(feature = "docker")]
use tiebeam_docker::DockerError;
use tiebeam_kv::KvError;
use tiebeam_kv::settings::SettingsError;
use tiebeam_resources::Overloaded;
use tiebeam_world::error_chain;

/// Ends the text of a pull that has timed out.
#[cfg(feature = "docker")]
pub(crate) const PULL_TIMEOUT_HINT: &str = "hint: raise image.pull_timeout";

/// Why a run has ended, although the instance wasn't told to stop.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RunError {
    #[error(transparent)]
    Prepare(#[from] PrepareError),
    /// Its actor, port or container has failed, during its start or later.
    #[error("{0}")]
    Exit(ExitReason),
    #[error("it has ended without an error, but should keep running")]
    EndedNormally,
    #[error(transparent)]
    Unhealthy(HealthTimeout),
    #[error("it has lost its lease, because a majority of the voters hasn't renewed it in time")]
    LeaseLost,
    #[error("it needs more memory than resources.memory allows: {0}")]
    OutOfMemory(Box<Self>),
    /// A command has ended by itself, with any status.
    #[error("{reason}")]
    Exited { status: i32, reason: ExitReason },
    #[error("it hasn't ended within its timeout of {0}")]
    TimedOut(TimeSpan),
}

impl RunError {
    /// Returns the status of a command that has ended by itself.
    pub(crate) fn exit_status(&self) -> Option<i32> {
        match self {
            Self::Exited { status, .. } => Some(*status),
            Self::OutOfMemory(cause) => cause.exit_status(),
            _ => None,
        }
    }
}

/// An instance has failed its checks for all of `update.timeout`.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("it wasn't healthy for {timeout:?}: {last_failure}")]
pub(crate) struct HealthTimeout {
    pub(crate) timeout: Duration,
    pub(crate) last_failure: String,
}

/// Why the node hasn't got as far as starting an instance.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PrepareError {
    #[error(transparent)]
    NotAllowed(#[from] NotAllowed),
    #[error(transparent)]
    Overloaded(#[from] Overloaded),
    #[error("this node can't run it")]
    UnsupportedWorkload,
    #[error("versions of its deployment can't be read: {0}")]
    Versions(KvError),
    #[error("it can't get its lease: {0}")]
    Lease(LeaseError),
    #[error("secret {name}: {}", error_chain(.error))]
    Secret { name: String, error: Box<SettingsError> },
    #[error("its token can't be made, because the node can't keep the seed of tokens in its data directory: {error}")]
    TokenSeed { error: io::Error },
    #[error(transparent)]
    UnsetVariable(#[from] UnsetVariable),
    #[error("its files can't be prepared: {}", error_chain(.error))]
    Files { error: io::Error },
    /// The program's user is unknown, or can't use its directories.
    #[error(transparent)]
    Account(io::Error),
    #[error("no TCP port is free: {0}")]
    NoPort(io::Error),
    #[error("this node can't host other nodes")]
    CannotHostNodes,
    #[error("it can't get an identity as a node: {}", error_chain(.error))]
    Identity { error: io::Error },
    #[cfg(feature = "docker")]
    #[error(transparent)]
    Docker(#[from] DockerError),
    #[cfg(feature = "docker")]
    #[error(transparent)]
    Image(#[from] ImageError),
    #[cfg(feature = "docker")]
    #[error(
        "its data is missing: the volume {volume}; hint: restore it, or run tiebeam deploy release {deployment} {node}"
    )]
    MissingVolume { volume: String, deployment: String, node: String },
    #[cfg(feature = "wasm")]
    #[error(transparent)]
    Module(#[from] ModuleError),
}

/// The arguments of an actor or a module name a variable that the instance doesn't have.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{table}.args has {placeholder}, which isn't set")]
pub(crate) struct UnsetVariable {
    pub(crate) table: &'static str,
    pub(crate) placeholder: String,
}

/// Why the node doesn't have the image of a container.
#[cfg(feature = "docker")]
#[derive(Debug, thiserror::Error)]
pub(crate) enum ImageError {
    #[error(transparent)]
    Docker(#[from] DockerError),
    #[error("{error}; {}", PULL_TIMEOUT_HINT)]
    PullTimedOut { error: DockerError },
    #[error("{error}; {why_no_login}")]
    RefusedWithoutLogin { error: Box<DockerError>, why_no_login: String },
    #[error("this node's {image} has another digest than the version: {pull_error}")]
    OtherDigest { image: String, pull_error: Box<Self> },
    #[error("image.login: {}", error_chain(.error))]
    UnreadableLogin { error: Box<SettingsError> },
    #[error("image.login: the secret {path} isn't USER:PASSWORD")]
    MalformedLogin { path: String },
}

/// Why the node doesn't have the compiled module of a version.
#[cfg(feature = "wasm")]
#[derive(Debug, thiserror::Error)]
pub(crate) enum ModuleError {
    #[error("its version is no module")]
    OtherWorkload,
    #[error("the cluster doesn't have its module")]
    Missing,
    #[error("its module can't be read: {}", error_chain(.error))]
    Unreadable { error: KvError },
    #[error(transparent)]
    Invalid(#[from] tiebeam_wasm::InvalidModule),
}
