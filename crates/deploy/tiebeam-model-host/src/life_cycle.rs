//! The life of a replica: it fetches its files, reserves its memory, starts its engine, serves, and drains.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tiebeam_api::model::ModelReplicaState::{Draining, Waiting};
use tiebeam_api::model::OnnxSpec;
use tiebeam_deployments::{Allowed, NotAllowed};
use tiebeam_models::ModelErrorKind;
use tiebeam_subsystem::Context;
use tiebeam_wire::Instant;
use tiebeam_world::{now, timeout};

use crate::budget::{Decision, Usage};
use crate::control::NodeAttributes;
use crate::engine::Engine;
use crate::engine::server::{self, Server};
use crate::file_cache::{FetchError, FileCache};
use crate::replicas::Owner;
use crate::scheduler::Scheduler;
use crate::section::ModelsSection;

/// How often a replica that waits for room asks again. Others become idle without an event.
const ROOM_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long a replica waits for room if only the slow path needs it, or nobody any longer.
const ROOM_WAIT_MAX: Duration = Duration::from_secs(10);

/// What the replicas of a node need.
pub(crate) struct LifeCycle {
    pub(crate) context: Context,
    pub(crate) section: ModelsSection,
    pub(crate) allowed: Allowed,
    pub(crate) attributes: NodeAttributes,
    pub(crate) files: FileCache,
}

/// Why a replica hasn't become ready.
#[derive(Debug, thiserror::Error)]
enum ReplicaError {
    #[error("this node doesn't know its engine")]
    UnknownEngine,
    #[error("its program was built without the feature onnx")]
    WithoutOnnx,
    #[error("its [env] has ${{FILES}}, but it has no [files]")]
    NoFiles,
    #[error(transparent)]
    NotAllowed(#[from] NotAllowed),
    #[error("it has no folder {}", .folder.display())]
    NoFolder { folder: PathBuf },
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error("pinned models or its former version leave no room for it")]
    NoRoom,
    #[error(transparent)]
    Server(#[from] server::StartError),
    #[cfg(feature = "onnx")]
    #[error(transparent)]
    Onnx(#[from] crate::engine::onnx::LoadError),
}

impl LifeCycle {
    pub(crate) fn budget_bytes(&self) -> u64 {
        match self.section.memory_bytes {
            0 => (self.context.resources.capacity().memory_bytes / 2) >> 20 << 20,
            bytes => bytes,
        }
    }

    pub(crate) async fn run(self: Arc<Self>, owner: Owner) {
        if let Err(error) = self.load_and_serve(&owner).await {
            fail(&owner, error.to_string());
        }
    }

    async fn load_and_serve(&self, owner: &Owner) -> Result<(), ReplicaError> {
        let spec = &owner.declaration.spec;
        tracing::debug!(model = %spec.name, build = %owner.declaration.build, "replica starts, and prepares its files");
        let is_draining = |usage: &Usage| usage.state == Draining;
        let folder = tokio::select! {
            folder = self.fetch(owner) => folder?,
            () = wait_until(owner, is_draining) => return Ok(()),
        };
        if !self.reserve(owner).await? {
            return Ok(());
        }

        let began = now();
        match (&spec.onnx, &spec.server) {
            (Some(onnx), _) => self.serve_onnx(owner, onnx, folder).await?,
            (None, Some(server)) => {
                let server = tokio::select! {
                    server = Server::start(&self.context.system, spec, server.clone(), &folder) => server?,
                    () = wait_until(owner, is_draining) => return Ok(()),
                };
                serve(owner, server, began).await;
            }
            (None, None) => return Err(ReplicaError::UnknownEngine),
        }
        Ok(())
    }

    /// Checks what can be checked before other models make room, and returns the model's folder.
    async fn fetch(&self, owner: &Owner) -> Result<PathBuf, ReplicaError> {
        let spec = &owner.declaration.spec;
        let snapshot = owner.declaration.snapshot.as_ref();
        let own = spec.files.as_ref().and_then(|files| files.folder.as_ref()).map(PathBuf::from);
        let folder = own.clone().or_else(|| snapshot.map(|snapshot| self.files.folder(snapshot))).unwrap_or_default();

        if let Some(server) = &spec.server {
            if spec.files.is_none() && spec.env.values().any(|value| value.contains("${FILES}")) {
                return Err(ReplicaError::NoFiles);
            }
            let command = server::command(&spec.name, server, &folder);
            self.allowed.permit_command(&command, &server::variables(spec, &folder))?;
        } else if cfg!(not(feature = "onnx")) {
            return Err(ReplicaError::WithoutOnnx);
        }

        if own.as_deref().is_some_and(|folder| !Path::is_dir(folder)) {
            return Err(ReplicaError::NoFolder { folder });
        }
        if let Some((repository, snapshot)) =
            spec.files.as_ref().and_then(|files| files.repository.as_ref()).zip(snapshot)
        {
            self.files.fetch(repository, snapshot, &owner.downloaded).await?;
        }
        Ok(folder)
    }

    /// Waits for room in the budget. Returns whether the replica has got it.
    async fn reserve(&self, owner: &Owner) -> Result<bool, ReplicaError> {
        owner.enter(Waiting);
        tracing::debug!(model = %owner.declaration.spec.name, "replica has its files, and asks for room in the budget");
        loop {
            let changed = owner.replicas.changed.notified();
            let usage = owner.usage();
            let is_needed = usage.is_pinned || (usage.is_urgent() && usage.idle_time(now()) < ROOM_WAIT_MAX);
            if usage.state == Draining {
                return Ok(false);
            } else if !is_needed && now().since(usage.since) > ROOM_WAIT_MAX {
                tracing::debug!(model = %owner.declaration.spec.name, "replica gives up: it got no room in time");
                owner.refuse(ModelErrorKind::Overloaded.because("models of the fast path need its room"));
                return Ok(false);
            }

            match owner.reserve(self.budget_bytes()) {
                Decision::Load => return Ok(true),
                Decision::NoRoom => return Err(ReplicaError::NoRoom),
                Decision::Wait(_) => drop(timeout(ROOM_POLL_INTERVAL, changed).await),
            }
        }
    }

    /// The load isn't interrupted: the replica must keep its reservation until the memory is free.
    #[cfg(feature = "onnx")]
    async fn serve_onnx(&self, owner: &Owner, onnx: &OnnxSpec, folder: PathBuf) -> Result<(), ReplicaError> {
        use crate::engine::onnx::{Onnx, Setup};

        let cores = (self.context.resources.capacity().cpu_millis as usize / 1_000).max(1);
        let setup = Setup {
            spec: owner.declaration.spec.clone(),
            onnx: onnx.clone(),
            uses_own_layers: owner.declaration.uses_own_layers,
            library: self.section.onnx_runtime.clone(),
            folder,
            cores,
            checks_limit: owner.is_trial,
        };

        let began = now();
        let engine = Box::pin(Onnx::start(&self.context.system, setup)).await?;
        serve(owner, engine, began).await;
        Ok(())
    }

    #[cfg(not(feature = "onnx"))]
    async fn serve_onnx(&self, _: &Owner, _: &OnnxSpec, _: PathBuf) -> Result<(), ReplicaError> {
        Err(ReplicaError::WithoutOnnx)
    }
}

/// Serves requests until the replica has drained, or its engine has ended.
async fn serve(owner: &Owner, engine: impl Engine, began: Instant) {
    let spec = &owner.declaration.spec;
    let load_time = now().since(began);
    let scheduler = Arc::new(Scheduler::new(engine, Arc::clone(&owner.metrics)));
    owner.set_ready(Arc::<Scheduler<_>>::clone(&scheduler), load_time);
    tracing::info!(model = spec.name, version = spec.version, ?load_time, "model is loaded");

    let drained = async {
        wait_until(owner, |usage| usage.state == Draining).await;
        scheduler.shed_slow();
        wait_until(owner, |usage| usage.requests == 0).await;
    };
    tokio::select! {
        error = scheduler.run() => fail(owner, error),
        () = drained => {}
    }

    scheduler.engine.stop().await;
    tracing::info!(model = spec.name, version = spec.version, "model is unloaded");
}

fn fail(owner: &Owner, error: String) {
    let spec = &owner.declaration.spec;
    tracing::warn!(model = spec.name, version = spec.version, error, "model has failed on this node");
    owner.fail(error);
}

async fn wait_until(owner: &Owner, condition: impl Fn(&Usage) -> bool) {
    loop {
        let changed = owner.replicas.changed.notified();
        if condition(&owner.usage()) {
            return;
        }
        changed.await;
    }
}
