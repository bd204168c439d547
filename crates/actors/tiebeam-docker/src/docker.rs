use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bollard::query_parameters::{ListContainersOptions, ListNetworksOptions};
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::engine::{Engine, Labels, NAME_LABEL, OWNER_LABEL};
use crate::error::{DockerError, ObjectKind};
use crate::image::Image;
use crate::resource::{NetworkSpec, Resource, VolumeSpec};
use crate::spec::{ContainerSpec, STOP_TIMEOUT};

/// Names a Docker Engine and the owner of the objects that this program creates in it.
///
/// The owner is any text that stays the same when the program restarts, and that no other running program uses on the
/// same engine. Create one `Docker` for it, and clone that.
#[derive(Clone, Debug)]
pub struct Docker {
    engine: Arc<Engine>,
}

impl Docker {
    /// Where an engine listens by default.
    pub const SOCKET: &str = "/var/run/docker.sock";

    /// Uses the engine at the Unix socket `socket`. Connects only when it is needed.
    pub fn new(socket: impl Into<PathBuf>, owner: impl Into<String>) -> Self {
        Self { engine: Arc::new(Engine::new(socket.into(), owner.into())) }
    }

    /// Uses the engine at [`Docker::SOCKET`].
    pub fn local(owner: impl Into<String>) -> Self {
        Self::new(Self::SOCKET, owner)
    }

    /// Describes a container. `name` is its name in the engine, and its host name in networks.
    pub fn container(&self, name: impl Into<String>, image: impl Into<String>) -> ContainerSpec {
        ContainerSpec::new(Arc::clone(&self.engine), name.into(), image.into())
    }

    /// Names an image, to pull it with a login or to follow its progress.
    pub fn image(&self, name: impl Into<String>) -> Image {
        Image::new(Arc::clone(&self.engine), name.into())
    }

    /// Describes a bridge network.
    pub fn network(&self, name: impl Into<String>) -> NetworkSpec {
        NetworkSpec::new(Resource::network(&self.engine, &name.into()))
    }

    /// Describes a named volume.
    pub fn volume(&self, name: impl Into<String>) -> VolumeSpec {
        VolumeSpec::new(Resource::volume(&self.engine, &name.into()))
    }

    /// Checks that the engine answers, and returns the version of the API in use, such as `1.41`.
    ///
    /// # Errors
    /// If the engine doesn't answer, or is older than Docker 20.10.
    pub fn version(&self) -> BoxFuture<'_, Result<String, DockerError>> {
        Box::pin(async {
            let client = self.engine.client().await?;
            self.engine.request("answer a ping", client.ping()).await?;
            Ok(client.client_version().to_string())
        })
    }

    /// Creates a network unless one of this name exists, whoever owns it. For networks that no supervisor owns.
    ///
    /// # Errors
    /// If the name is invalid, or the engine refuses or doesn't answer.
    pub fn ensure_network(&self, name: &str) -> BoxFuture<'static, Result<(), DockerError>> {
        let network = Resource::network(&self.engine, name);
        async move { network.ensure().await.map(drop) }.boxed()
    }

    /// Creates a volume unless one of this name exists, whoever owns it. For volumes that no supervisor owns.
    ///
    /// # Errors
    /// If the name is invalid, or the engine refuses or doesn't answer.
    pub fn ensure_volume(&self, name: &str) -> BoxFuture<'static, Result<(), DockerError>> {
        let volume = Resource::volume(&self.engine, name);
        async move { volume.ensure().await.map(drop) }.boxed()
    }

    /// Returns whether a volume of this name exists, whoever owns it.
    ///
    /// # Errors
    /// If the name is invalid, or the engine refuses or doesn't answer.
    pub fn has_volume(&self, name: &str) -> BoxFuture<'static, Result<bool, DockerError>> {
        let volume = Resource::volume(&self.engine, name);
        async move { volume.find().await.map(|found| found.is_some()) }.boxed()
    }

    /// Stops and removes the owner's container `name`, if it exists. It is killed if it hasn't ended after
    /// `stop_timeout`. If its removal is under way already, this waits for that.
    ///
    /// # Errors
    /// If a child supervises the container, or the engine refuses or doesn't answer for a minute.
    pub fn remove_container<'a>(
        &'a self,
        name: &'a str,
        stop_timeout: Duration,
    ) -> BoxFuture<'a, Result<(), DockerError>> {
        Box::pin(async move {
            let claim = self.engine.claims.claim(ObjectKind::Container, name).await?;
            claim.set_ending();
            self.engine.remove_container_with_retries(name, stop_timeout).await
        })
    }

    /// Removes the owner's containers and unused networks that no child supervises and that `keep` doesn't name, and
    /// returns their names. Containers get 10 s to stop. Volumes are never removed.
    ///
    /// Call it after the children have started, or name them in `keep`: it would remove what they are about to adopt.
    ///
    /// # Errors
    /// If the engine refuses or doesn't answer. Some orphans may have been removed.
    pub fn remove_orphans<'a>(&'a self, keep: &'a [String]) -> BoxFuture<'a, Result<Vec<String>, DockerError>> {
        Box::pin(async move {
            let engine = &self.engine;
            let client = self.engine.client().await?;
            let filters = Some(HashMap::from([("label".to_owned(), vec![format!("{OWNER_LABEL}={}", engine.owner)])]));
            let claim_orphan = |kind, name: &str, labels: Option<&Labels>| {
                let is_orphan = engine.owns(name, labels) && !keep.iter().any(|kept| kept == name);
                if !is_orphan {
                    return None;
                }
                let claim = engine.claims.try_claim(kind, name)?;
                claim.set_ending();
                Some(claim)
            };

            let options = ListContainersOptions { all: true, filters: filters.clone(), ..Default::default() };
            let containers = engine.request("list containers", client.list_containers(Some(options))).await?;
            let mut removals = Vec::new();
            for container in &containers {
                let labels = container.labels.as_ref();
                if let Some(name) = labels.and_then(|labels| labels.get(NAME_LABEL))
                    && container.names.iter().flatten().any(|path| path.strip_prefix('/') == Some(name))
                    && let Some(claim) = claim_orphan(ObjectKind::Container, name, labels)
                {
                    removals.push(async move {
                        let _claim = claim;
                        engine.remove_container(name, STOP_TIMEOUT).await.map(|()| name.clone())
                    });
                }
            }
            let mut removed = futures::future::try_join_all(removals).await?;

            let list = client.list_networks(Some(ListNetworksOptions { filters }));
            for network in engine.request("list networks", list).await? {
                let name = network.name.unwrap_or_default();
                if let Some(_claim) = claim_orphan(ObjectKind::Network, &name, network.labels.as_ref())
                    && Resource::network(engine, &name).remove_if_unused().await?
                {
                    removed.push(name);
                }
            }

            removed.sort();
            if !removed.is_empty() {
                tracing::info!(owner = engine.owner, ?removed, "removed orphans from the Docker Engine");
            }
            Ok(removed)
        })
    }
}
