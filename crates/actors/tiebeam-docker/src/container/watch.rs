//! Notices when a container becomes healthy or ends.
//!
//! An event only causes the state to be read, and the state is also read without events. So a lost event delays the
//! news, and a restart of the engine needs no special case.

use std::collections::HashMap;

use bollard::errors::Error as ClientError;
use bollard::models::{ContainerState, EventMessage, HealthStatusEnum};
use bollard::query_parameters::EventsOptions;
use futures::StreamExt;
use futures::stream::BoxStream;
use tiebeam_world::{lock, sleep, timeout};

use crate::engine::{INSPECT_INTERVAL, RETRY_PAUSE};
use crate::exit::ContainerExit;
use crate::handle::ContainerHandle;

pub(super) struct Watch {
    handle: ContainerHandle,
    id: String,
    events: Option<BoxStream<'static, Result<EventMessage, ClientError>>>,
}

impl Watch {
    pub(super) const fn new(handle: ContainerHandle, id: String) -> Self {
        Self { handle, id, events: None }
    }

    /// Returns at once for a container without a health check, even if it has ended: that is a crash, not a failed
    /// start.
    pub(super) async fn until_healthy(&mut self) -> Result<(), ContainerExit> {
        loop {
            let state = self.state().await.ok_or(ContainerExit::Removed)?;
            let Some(health) = &state.health else { return Ok(()) };
            if let Some(exit) = ContainerExit::from_state(&state) {
                // The engine calls every ended container unhealthy, also one that has passed a check.
                let has_passed = health.log.iter().flatten().any(|check| check.exit_code == Some(0));
                return if has_passed { Ok(()) } else { Err(exit) };
            }
            if health.status != Some(HealthStatusEnum::STARTING) {
                return Ok(());
            }
            self.wait_for_event().await;
        }
    }

    pub(super) async fn until_exit(mut self) -> ContainerExit {
        loop {
            let Some(state) = self.state().await else { return ContainerExit::Removed };
            if let Some(exit) = ContainerExit::from_state(&state) {
                return exit;
            }
            self.wait_for_event().await;
        }
    }

    /// Waits until the engine answers. Returns `None` if the container is removed.
    async fn state(&mut self) -> Option<ContainerState> {
        let container = &self.handle.0.name;
        let mut has_failed = false;

        loop {
            match self.handle.0.engine.inspect(&self.id).await {
                Ok(found) => {
                    if has_failed {
                        tracing::info!(container, "the Docker Engine answers again");
                    }
                    return found?.state.map(|state| self.redacted(state));
                }
                Err(error) if !has_failed => {
                    tracing::warn!(container, %error, "can't read the state of a container: assuming that it runs");
                    has_failed = true;
                }
                Err(error) => tracing::debug!(container, %error, "still can't read the state of a container"),
            }

            sleep(RETRY_PAUSE).await;
        }
    }

    fn redacted(&self, mut state: ContainerState) -> ContainerState {
        for check in state.health.iter_mut().flat_map(|health| &mut health.log).flatten() {
            check.output = check.output.take().map(&**lock(&self.handle.0.logs.redact));
        }
        state
    }

    /// Returns when the state may have changed.
    async fn wait_for_event(&mut self) {
        if self.events.is_none()
            && let Ok(client) = self.handle.0.engine.client().await
        {
            let actions = ["die", "destroy", "health_status"].map(str::to_owned).to_vec();
            let filters =
                HashMap::from([("container".to_owned(), vec![self.id.clone()]), ("event".to_owned(), actions)]);
            // Past events too, because one may have happened since the state was read.
            let options = EventsOptions { since: Some("1".to_owned()), until: None, filters: Some(filters) };
            self.events = Some(client.events(Some(options)).boxed());
        }
        if let Some(events) = &mut self.events
            && matches!(timeout(INSPECT_INTERVAL, events.next()).await, Ok(Some(Ok(_))) | Err(_))
        {
            return;
        }
        self.events = None;
        sleep(RETRY_PAUSE).await;
    }
}
