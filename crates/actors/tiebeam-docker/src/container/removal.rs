//! Removes a container when its actor ends, in whichever way.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;

use crate::claims::Claim;
use crate::error::{DockerError, ObjectKind};
use crate::handle::ContainerHandle;

/// The request that creates a container. It returns the id.
type Creation = BoxFuture<'static, Result<String, DockerError>>;

pub(super) struct Removal {
    handle: ContainerHandle,
    /// Moves into the task that removes the container in the background.
    claim: Option<Claim>,
    /// Unset until the start has adopted the container or begins to create it. A start that fails earlier must leave a
    /// running container for the next attempt to adopt.
    is_due: bool,
    /// Set while the engine creates the container.
    creation: Option<Creation>,
}

impl Removal {
    pub(super) async fn claim(handle: &ContainerHandle) -> Result<Self, DockerError> {
        let claim = handle.0.engine.claims.claim(ObjectKind::Container, &handle.0.name).await?;
        Ok(Self { handle: handle.clone(), claim: Some(claim), is_due: false, creation: None })
    }

    pub(super) const fn set_due(&mut self) {
        self.is_due = true;
    }

    /// Awaits `creation`. If the start is interrupted, the removal awaits it instead: the engine goes on with the
    /// request, so an earlier removal would find nothing.
    pub(super) async fn await_creation(&mut self, creation: Creation) -> Result<String, DockerError> {
        let created = self.creation.insert(creation).await;
        self.creation = None;
        created
    }

    /// Stops the container, awaits `before_removal`, and removes it. After a failure, dropping this tries again.
    pub(super) async fn remove(&mut self, grace: Duration, before_removal: impl Future<Output = ()>) {
        self.begin();
        if !self.is_due {
            return;
        }
        let container = &self.handle.0.name;
        match self.handle.0.engine.remove_container_after(container, grace, before_removal).await {
            Ok(()) => self.is_due = false,
            Err(error) => tracing::warn!(container, %error, "can't remove a container: trying again in the background"),
        }
    }

    fn begin(&mut self) {
        self.handle.0.running.send_replace(None);
        if let Some(claim) = &self.claim {
            claim.set_ending();
        }
        if self.is_due && self.handle.0.is_left_running.swap(false, Ordering::Relaxed) {
            tracing::debug!(container = self.handle.0.name, "leaving a container running for a later start");
            self.is_due = false;
        }
    }
}

impl Drop for Removal {
    fn drop(&mut self) {
        self.begin();
        // Without a runtime the program is ending, and its next start adopts the container.
        if !self.is_due || tokio::runtime::Handle::try_current().is_err() {
            return;
        }

        let ContainerHandle(shared) = self.handle.clone();
        let claim = self.claim.take();
        let creation = self.creation.take();
        tiebeam_world::spawn("docker.remove", async move {
            if let Some(creation) = creation {
                let created = creation.await;
                tracing::debug!(container = shared.name, ?created, "waited for a creation before the removal");
            }

            if let Err(error) = shared.engine.remove_container_with_retries(&shared.name, Duration::ZERO).await {
                tracing::error!(container = shared.name, %error, "gave up removing a container, which may still run");
            }
            drop(claim);
        });
    }
}
