//! Runs one job, shows its progress, and records its outcome.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use tiebeam_api::{BackupJobKind, BackupJobStatus, BackupJobView};
use tiebeam_subsystem::Context;
use tiebeam_subsystem::backup::{BackupError, BackupSource};

use crate::empty_cluster::{WOULD_DISPLACE, has_backups, is_empty};
use crate::lock::while_reading;
use crate::progress::{Progress, truncated};
use crate::repository::{PINS, Repository};
use crate::restore::Restorer;
use crate::retention::Retention;
use crate::section::BackupSection;
use crate::state::Claim;
use crate::store::Retries;
use crate::writer::{Mode, NewBackup};
use crate::{verify, writer};

/// How often a job shows its progress.
const PUBLISH_INTERVAL: Duration = Duration::from_secs(1);

/// What a job does.
#[derive(Clone, Debug)]
pub(crate) enum Request {
    Backup(Mode),
    Verify,
    /// With the topic's name in the backup and its new name, or everything.
    Restore(Option<(String, String)>),
    /// Restores everything, and leaves paused what would call other systems.
    Drill,
}

/// What all jobs of a node use.
pub(crate) struct Environment {
    pub(crate) section: BackupSection,
    pub(crate) context: Context,
    /// In the order in which they are restored.
    pub(crate) sources: Vec<Arc<dyn BackupSource>>,
}

/// A job that the cluster has recorded as running.
pub(crate) struct Job {
    pub(crate) request: Request,
    pub(crate) claim: Claim,
    pub(crate) progress: Progress,
}

impl Job {
    pub(crate) async fn run(self, environment: &Environment) {
        let BackupJobView { kind, backup, .. } = self.progress.view();
        tracing::info!(%kind, backup, "job has begun");

        let result = tokio::select! {
            biased;
            lost = self.claim.lost() => Err(lost),
            result = self.work(environment, &backup).boxed() => result,
            never = self.publish_progress() => match never {},
        };

        let mut view = self.progress.view();
        view.finished_ms = environment.context.cluster.clock().now_ms();
        view.activity.clear();
        match result {
            Ok(()) => {
                tracing::info!(%kind, backup, bytes = view.bytes, sent_bytes = view.sent_bytes, "job has succeeded");
                view.status = BackupJobStatus::Succeeded;
            }
            Err(error) => {
                tracing::error!(%kind, backup, %error, "job has failed");
                view.status = BackupJobStatus::Failed;
                view.error = truncated(error.to_string());
            }
        }

        if let Err(error) = self.claim.finish(view).await {
            tracing::warn!(%kind, backup, %error, "outcome of the job isn't recorded, so it counts as interrupted");
        }
    }

    async fn publish_progress(&self) -> std::convert::Infallible {
        let mut published = self.progress.view();
        loop {
            tiebeam_world::sleep(PUBLISH_INTERVAL).await;
            let view = self.progress.view();
            if view == published {
                continue;
            }
            // If failures last, the claim ends.
            match self.claim.publish(&view).await {
                Ok(()) => published = view,
                Err(error) => tracing::debug!(backup = %view.backup, %error, "progress of the job can't be published"),
            }
        }
    }

    /// Removes what a failed backup has sent but not recorded in its checkpoint. Otherwise each attempt would add data to
    /// the repository. No backup is removed.
    async fn clean_up_after_failure(&self, repository: &Repository) {
        let state = self.claim.state();
        // The first job is this one.
        let previous = state.jobs.iter().skip(1).find(|job| job.kind == BackupJobKind::Backup);
        if previous.is_none_or(|job| job.status == BackupJobStatus::Succeeded) {
            return;
        }
        self.progress.report("removing the data of failed backups");
        let keep_all = Retention { cluster_id: state.cluster_id, count: usize::MAX, after_ms: i64::MIN };
        if let Err(error) = keep_all.enforce(repository).await {
            tracing::info!(%error, "data of failed backups stays in the repository for now");
        }
    }

    /// Takes a new id if the repository has a backup with this cluster's id that another cluster has made. Returns
    /// whether it has. Clusters share their id if one was started from copies of the other's data directories.
    async fn renew_shared_id(&self, repository: &Repository, backup: &str) -> Result<bool, BackupError> {
        let mut state = self.claim.state();
        let own = repository.list_of(state.cluster_id).await?;
        let foreign = own.iter().find(|(id, summary)| summary.sequence > state.sequence && *id != state.attempt);
        state.sequence = own.first().map_or(0, |(_, newest)| newest.sequence);

        if let Some((id, _)) = foreign {
            state.cluster_id = tiebeam_world::random().max(1);
            state.sequence = 0;
            self.progress.warn(format!(
                "another cluster has made backup {id} under this cluster's id; this one has a new id now, and no \
                 longer removes its earlier backups"
            ));
        }

        backup.clone_into(&mut state.attempt);
        self.claim.update(|stored| *stored = state).await?;
        Ok(foreign.is_some())
    }

    /// Waits until the repository answers. Meanwhile the job shows the error, which may be one of the configuration.
    async fn open_repository(&self, section: &BackupSection) -> Result<Repository, BackupError> {
        let repository = Repository::open(section, Retries::Lasting).await?;
        let probe = Repository::open(section, Retries::Brief).await?;
        if let Err(error) = probe.store.list(PINS).await {
            self.progress.report(format!("waiting for the repository: {error}"));
            repository.store.list(PINS).await?;
        }
        Ok(repository)
    }

    async fn work(&self, environment: &Environment, backup: &str) -> Result<(), BackupError> {
        let Environment { section, context, sources } = environment;
        let Self { claim, progress, .. } = self;
        let repository = &self.open_repository(section).boxed().await?;
        let cluster_version = context.cluster.version().0;

        let restore = |topic: Option<(String, String)>| {
            let is_drill = matches!(self.request, Request::Drill);
            let restorer =
                Restorer { repository, backup, topic, cluster_version, sources, claim, progress, context, is_drill };
            while_reading(&*repository.store, progress, async move { restorer.run().await }.boxed())
        };

        match self.request.clone() {
            Request::Backup(mode) => self.back_up(environment, repository, backup, cluster_version, mode).boxed().await,
            Request::Verify => {
                while_reading(&*repository.store, progress, verify::verify(repository, backup, progress).boxed()).await
            }
            Request::Restore(topic) => restore(topic).await,
            Request::Drill => restore(None).await,
        }
    }

    /// Writes a backup, and then removes those that are no longer to be kept.
    async fn back_up(
        &self,
        environment: &Environment,
        repository: &Repository,
        backup: &str,
        cluster_version: u32,
        mode: Mode,
    ) -> Result<(), BackupError> {
        let Environment { section, context, sources } = environment;
        let Self { claim, progress, .. } = self;

        let is_first = claim.state().success_ms == 0;
        if is_first && has_backups(repository).boxed().await? && is_empty(sources).boxed().await? {
            return Err(BackupError::Refused(WOULD_DISPLACE.to_owned()));
        }
        if is_first && let Some(key) = claim.state().restored_key {
            repository.check_encryption_after_restore(key)?;
        }

        self.clean_up_after_failure(repository).boxed().await;
        self.renew_shared_id(repository, backup).boxed().await?;

        let cluster_id = claim.state().cluster_id;
        let clock = context.cluster.clock();
        let new = NewBackup { id: backup, cluster_id, cluster_version, mode, clock, sources };
        writer::write(repository, &new, progress).boxed().await?;
        if self.renew_shared_id(repository, backup).boxed().await? {
            let reason = "a copy of this cluster has made a backup at the same time, and may remove this one; \
              hint: run it again";
            return Err(BackupError::Failed(reason.to_owned()));
        }

        progress.report("removing old backups");
        let after_ms = match (section.keep_ms, new.clock.verified_now_ms()) {
            (0, _) => i64::MAX,
            (keep_ms, Some(now_ms)) => now_ms.saturating_sub_unsigned(keep_ms),
            (_, None) => i64::MIN,
        };
        tracing::debug!(backup, keep = section.keep, after_ms, "keeping the newest backups, and those after this time");
        let retention = Retention { cluster_id, count: section.keep as usize, after_ms };
        if let Err(error) = retention.enforce(repository).boxed().await {
            progress.warn(format!("old data stays in the repository until a later backup: {error}"));
        }
        Ok(())
    }
}
