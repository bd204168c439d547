//! Fetches the image or the files of an assignment that waits, while its predecessor still serves.

use std::sync::Arc;

use tiebeam_deployments::{InstanceReport, InstanceState};
use tiebeam_world::{TaskGuard, random, sleep};
use tracing::Instrument as _;

use crate::error::PrepareError;
use crate::files;
use crate::instance::Instance;
use crate::runner::BACKOFF;

/// A fetch that is repeated until it succeeds, or until this value is dropped.
pub(crate) struct Prefetch {
    /// Holds the progress. It never runs.
    instance: Arc<Instance>,
    _task: TaskGuard,
}

impl Prefetch {
    pub(crate) fn start(instance: Instance) -> Self {
        let instance = Arc::new(instance);
        tracing::debug!(%instance, "assignment waits for its predecessor, and fetches its image or files meanwhile");
        let span = tracing::debug_span!("deployment", deployment = %instance.assignment.deployment);
        let fetch = fetch_until_done(Arc::clone(&instance)).instrument(span);
        let task = tiebeam_world::spawn("agent.prefetch", fetch).into_guard();
        Self { instance, _task: task }
    }

    pub(crate) fn report(&self) -> InstanceReport {
        self.instance.report()
    }

    /// Gives the digest to the instance that starts, so that it needn't ask the registry again.
    pub(crate) fn hand_over(self, instance: &Instance) {
        let digest = self.report().details.image_digest;
        instance.update_details(|details| details.image_digest = digest);
    }
}

async fn fetch_until_done(instance: Arc<Instance>) {
    let mut failures = 0;
    while let Err(error) = fetch(&instance).await {
        instance.set_state(InstanceState::Failed(error.to_string()));
        let pause = BACKOFF.delay(failures, random());
        tracing::debug!(%instance, failures, ?pause, "prefetch has failed, retrying");
        sleep(pause).await;
        failures += 1;
        instance.count_restart();
    }

    tracing::debug!(%instance, "prefetch is complete");
    instance.set_preparing(None);
    instance.set_state(InstanceState::Starting);
    instance.update_details(|details| details.is_fetched = true);
    instance.host.changes.send_replace(());
}

async fn fetch(instance: &Instance) -> Result<(), PrepareError> {
    instance.host.allowed().permit(&instance.spec)?;
    #[cfg(feature = "docker")]
    if let Some(container) = &instance.spec.container {
        crate::containers::fetch_image(instance, container).await?;
    }
    files::fetch(instance).await.map(drop)
}
