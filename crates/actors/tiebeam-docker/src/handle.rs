use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use bollard::models::{ContainerCpuStats, ContainerStatsResponse};
use bollard::query_parameters::StatsOptions;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use tiebeam_world::lock;
use tokio::sync::watch;

use crate::engine::Engine;
use crate::error::{DockerError, ObjectKind};
use crate::exit::ContainerExit;
use crate::logs::{LogLine, Logs};

/// Shows the state and the output of a supervised container. It stays valid when the container is restarted.
#[derive(Clone)]
pub struct ContainerHandle(pub(crate) Arc<Shared>);

pub(crate) struct Shared {
    pub(crate) engine: Arc<Engine>,
    pub(crate) name: String,
    pub(crate) running: watch::Sender<Option<Running>>,
    pub(crate) last_exit: Mutex<Option<ContainerExit>>,
    pub(crate) is_left_running: AtomicBool,
    pub(crate) logs: Logs,
}

/// Describes a container that runs and has passed its health check, if it has one.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Running {
    /// The engine's id of the container. Each restart creates a new container.
    pub id: String,
    /// Where the [port](crate::ContainerSpec::port) is published. Each restart may choose another port.
    pub address: Option<SocketAddr>,
    /// Whether the container ran before its actor started.
    pub is_adopted: bool,
}

/// Tells what a container uses.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub struct Usage {
    /// The processors that were busy with it during about a second: 0.5 is half of one.
    pub cpus: f64,
    /// Its memory, without the file cache that the kernel frees first.
    pub memory_bytes: u64,
}

impl ContainerHandle {
    pub(crate) fn new(engine: Arc<Engine>, name: String) -> Self {
        Self(Arc::new(Shared {
            engine,
            name,
            running: watch::Sender::default(),
            last_exit: Mutex::default(),
            is_left_running: AtomicBool::new(false),
            logs: Logs::new(),
        }))
    }

    /// Returns the container, if it runs now.
    #[must_use]
    pub fn current(&self) -> Option<Running> {
        self.0.running.borrow().clone()
    }

    /// Waits until the container runs, without a time limit.
    pub async fn running(&self) -> Running {
        let mut changes = self.0.running.subscribe();
        loop {
            if let Some(running) = changes.borrow_and_update().clone() {
                return running;
            }
            // Can't fail, because this handle owns the sender.
            let _ = changes.changed().await;
        }
    }

    /// Waits until no actor supervises the container, and its removal is over. After a kill, that goes on in the
    /// background, for a minute if the engine fails.
    pub async fn released(&self) {
        self.0.engine.claims.released(ObjectKind::Container, &self.0.name).await;
    }

    /// Returns why the container last ended by itself.
    #[must_use]
    pub fn last_exit(&self) -> Option<ContainerExit> {
        lock(&self.0.last_exit).clone()
    }

    /// Returns the last 1,024 lines of output, also those from before a restart of the container.
    #[must_use]
    pub fn logs(&self) -> Vec<LogLine> {
        self.0.logs.recent()
    }

    /// Returns the lines of output from now on. A subscriber that lags by more than 1,024 lines misses the oldest.
    pub fn subscribe(&self) -> BoxStream<'static, LogLine> {
        self.0.logs.subscribe()
    }

    /// Makes the next end of the actor leave the container running, so that a later start adopts it. Call it before
    /// the program stops for an upgrade.
    pub fn leave_running(&self) {
        self.0.is_left_running.store(true, Ordering::Relaxed);
    }

    /// Measures the container's use of CPU and memory, which takes one or two seconds.
    ///
    /// # Errors
    /// If the container doesn't run, or the engine doesn't answer.
    pub fn usage(&self) -> BoxFuture<'_, Result<Usage, DockerError>> {
        Box::pin(async {
            let Shared { engine, name, .. } = &*self.0;
            let not_running = || DockerError::NotRunning { name: name.clone() };
            let id = self.current().ok_or_else(not_running)?.id;
            let options = StatsOptions { stream: false, one_shot: false };
            let mut stats = engine.client().await?.stats(&id, Some(options)).boxed();
            let stats = engine.find(&format!("measure the container {name}"), stats.try_next()).await?;
            stats.flatten().and_then(Usage::from_stats).ok_or_else(not_running)
        })
    }
}

impl Usage {
    /// Calculates as `docker stats` does. The statistics of an ended container are empty.
    fn from_stats(stats: ContainerStatsResponse) -> Option<Self> {
        let times = |cpu: &ContainerCpuStats| Some((cpu.cpu_usage.as_ref()?.total_usage?, cpu.system_cpu_usage?));
        let cpu = stats.cpu_stats?;
        let memory = stats.memory_stats?;
        let (own_before, system_before) = times(&stats.precpu_stats?)?;
        let (own_after, system_after) = times(&cpu)?;
        let own_time = own_after.saturating_sub(own_before);
        let system_time = system_after.saturating_sub(system_before).max(1);
        let share = own_time as f64 / system_time as f64;

        let details = memory.stats.unwrap_or_default();
        // The names in cgroup v1 and v2.
        let cache = details.get("total_inactive_file").or_else(|| details.get("inactive_file"));
        let memory_bytes = memory.usage?.saturating_sub(cache.copied().unwrap_or_default());

        Some(Self { cpus: share * f64::from(cpu.online_cpus?), memory_bytes })
    }
}

impl fmt::Debug for ContainerHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ContainerHandle").field("name", &self.0.name).field("running", &self.current()).finish()
    }
}
