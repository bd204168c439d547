mod check;
mod request;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::engine::Engine;
use crate::handle::ContainerHandle;

/// The default time between the stop signal and SIGKILL, as in Docker.
pub(crate) const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Describes a container. [`Docker::container`](crate::Docker::container) creates it.
///
/// Values that can't work are refused when the container starts. Clones share one [`ContainerHandle`].
#[derive(Clone)]
#[must_use]
pub struct ContainerSpec {
    pub(crate) handle: ContainerHandle,
    pub(crate) image: String,
    pub(crate) may_pull: bool,
    command: Vec<String>,
    env: BTreeMap<String, String>,
    labels: BTreeMap<String, String>,
    pub(crate) port: Option<u16>,
    pub(crate) networks: BTreeSet<String>,
    aliases: BTreeSet<String>,
    machine_name: Option<String>,
    /// Pairs of a volume's name and its path in the container.
    pub(crate) volumes: BTreeSet<(String, String)>,
    user: Option<String>,
    is_read_only: bool,
    has_init: bool,
    cpus: Option<f64>,
    memory_bytes: Option<u64>,
    pids: Option<u32>,
    health: Option<HealthCheck>,
    ignores_image_health: bool,
    pub(crate) start_timeout: Duration,
    pub(crate) stop_timeout: Duration,
}

impl ContainerSpec {
    pub(crate) fn new(engine: Arc<Engine>, name: String, image: String) -> Self {
        Self {
            handle: ContainerHandle::new(engine, name),
            image,
            may_pull: false,
            command: Vec::new(),
            env: BTreeMap::new(),
            labels: BTreeMap::new(),
            port: None,
            networks: BTreeSet::new(),
            aliases: BTreeSet::new(),
            machine_name: None,
            volumes: BTreeSet::new(),
            user: None,
            is_read_only: false,
            has_init: false,
            cpus: None,
            memory_bytes: None,
            pids: None,
            health: None,
            ignores_image_health: false,
            start_timeout: Duration::from_secs(60),
            stop_timeout: STOP_TIMEOUT,
        }
    }

    /// Returns the container's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.handle.0.name
    }

    /// Returns the handle that shows the container's state and output once it is started.
    #[must_use]
    pub fn handle(&self) -> ContainerHandle {
        self.handle.clone()
    }

    /// Pulls the image if the engine lacks it, without credentials. By default a missing image fails the start.
    pub fn pull_if_missing(self) -> Self {
        Self { may_pull: true, ..self }
    }

    /// Replaces the image's `CMD`. Its `ENTRYPOINT` stays.
    pub fn command(self, command: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { command: command.into_iter().map(Into::into).collect(), ..self }
    }

    /// Sets an environment variable. Its value appears in no label and in no error.
    pub fn env(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.env.insert(name.into(), value.into());
        self
    }

    /// Passes the output of the container and of its health check through `redact`, for example to hide secrets, before
    /// it reaches the log, the handle or an exit reason. Clones of this spec share it, as they share the handle.
    pub fn redact(self, redact: impl Fn(String) -> String + Send + 'static) -> Self {
        *tiebeam_world::lock(&self.handle.0.logs.redact) = Box::new(redact);
        self
    }

    /// Sets a label. Keys that begin with `tiebeam.` are reserved.
    pub fn label(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.labels.insert(key.into(), value.into());
        self
    }

    /// Publishes this TCP port of the container at a free port of 127.0.0.1: [`Running::address`](crate::Running).
    pub fn port(self, port: u16) -> Self {
        Self { port: Some(port), ..self }
    }

    /// Joins a network, which must exist. Without one the container joins the engine's default network.
    pub fn network(mut self, name: impl Into<String>) -> Self {
        self.networks.insert(name.into());
        self
    }

    /// Adds a host name by which other containers in its networks reach this one.
    pub fn alias(mut self, name: impl Into<String>) -> Self {
        self.aliases.insert(name.into());
        self
    }

    /// Lets the container reach the engine's machine by this host name.
    pub fn machine_name(self, name: impl Into<String>) -> Self {
        Self { machine_name: Some(name.into()), ..self }
    }

    /// Returns whether `network` resolves [aliases](Self::alias). The engine refuses them in its own networks.
    #[must_use]
    pub fn has_aliases(network: &str) -> bool {
        !["bridge", "none"].contains(&network)
    }

    /// Mounts a named volume, which must exist, at the absolute `path`. Paths of the host can't be mounted.
    pub fn volume(mut self, name: impl Into<String>, path: impl Into<String>) -> Self {
        self.volumes.insert((name.into(), path.into()));
        self
    }

    /// Runs as `USER` or `USER:GROUP`, by name or number, instead of as the image's user.
    pub fn user(self, user: impl Into<String>) -> Self {
        Self { user: Some(user.into()), ..self }
    }

    /// Makes the root file system read-only. Volumes stay writable.
    pub fn read_only(self) -> Self {
        Self { is_read_only: true, ..self }
    }

    /// Runs the program below the engine's init process, which reaps zombies. Without it the program is process 1, and
    /// ignores SIGTERM unless it handles that signal.
    pub fn init(self) -> Self {
        Self { has_init: true, ..self }
    }

    /// Limits the processors that it uses: 0.5 is half of one. At least 0.01.
    pub fn cpus(self, cpus: f64) -> Self {
        Self { cpus: Some(cpus), ..self }
    }

    /// Limits its memory, swap included. At least 6 MiB.
    pub fn memory(self, bytes: u64) -> Self {
        Self { memory_bytes: Some(bytes), ..self }
    }

    /// Limits the number of its processes and threads.
    pub fn pids(self, count: u32) -> Self {
        Self { pids: Some(count), ..self }
    }

    /// Replaces the image's `HEALTHCHECK`.
    pub fn health(self, check: HealthCheck) -> Self {
        Self { health: Some(check), ..self }
    }

    /// Turns the image's `HEALTHCHECK` off, for a command other than the server that it checks.
    pub fn without_health_check(self) -> Self {
        Self { health: None, ignores_image_health: true, ..self }
    }

    /// Sets how long the start waits for the first passed health check. The default is 60 s.
    pub fn start_timeout(self, start_timeout: Duration) -> Self {
        Self { start_timeout, ..self }
    }

    /// Sets the time between the stop signal and SIGKILL, rounded up to seconds. The default is 10 s, the limit a day.
    pub fn stop_timeout(self, stop_timeout: Duration) -> Self {
        Self { stop_timeout, ..self }
    }
}

/// Leaves out the environment and the commands, which may hold secrets.
impl fmt::Debug for ContainerSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ContainerSpec").field("name", &self.name()).field("image", &self.image).finish_non_exhaustive()
    }
}

/// Describes a command that the engine runs inside a container. Exit code 0 means healthy.
///
/// Failures count only after the check has passed once. [`ContainerSpec::start_timeout`] limits the wait for that.
#[derive(Clone, Debug)]
#[must_use]
pub struct HealthCheck {
    command: Vec<String>,
    interval: Duration,
    timeout: Duration,
    failures: u32,
}

impl HealthCheck {
    /// Runs `command`, without a shell, every 2 s for at most 5 s. Three failures in a row end the container.
    pub fn command(command: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let command = command.into_iter().map(Into::into).collect();
        Self { command, interval: Duration::from_secs(2), timeout: Duration::from_secs(5), failures: 3 }
    }

    /// Sets the pause between two checks.
    pub fn interval(self, interval: Duration) -> Self {
        Self { interval, ..self }
    }

    /// Sets the time after which a check counts as failed.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sets how many failures in a row end the container.
    pub fn failures(self, failures: u32) -> Self {
        Self { failures, ..self }
    }
}
