use tiebeam_admin_client::api::{BackupJobKind, BackupJobStatus, BackupView};
use tiebeam_admin_client::operations::{CreateBackup, ListBackupJobs, ListBackups};
use tiebeam_admin_client::{Client, ErrorKind};

use super::{Declared, Target};
use crate::error::Result;
use crate::resource::{BackupDetails, Pending, Status, TiebeamBackup};

/// How long the operator waits after a backup has failed, before it starts another.
const RETRY_MS: i64 = 60_000;

impl Declared for TiebeamBackup {
    type Details = BackupDetails;

    fn target(&self) -> (&str, Option<&str>) {
        (&self.spec.cluster, None)
    }

    fn status(&self) -> Option<&Status<BackupDetails>> {
        self.status.as_ref()
    }

    async fn correct(&self, target: &Target<'_>, details: &mut BackupDetails) -> Result<Option<Pending>> {
        let Target { context, admin, .. } = target;
        if let Some(id) = &details.backup {
            // A later backup has other data, so it can't take the place of this one.
            return Ok(match find(admin, id).await? {
                Some(backup) if backup.error.is_empty() => None,
                Some(backup) => Some(Pending::new("Failed", backup.error)),
                None => Some(Pending::new("Expired", format!("backup {id} is no longer in the repository"))),
            });
        }

        let jobs = admin.send(ListBackupJobs::new()).await?;
        if let Some(id) = details.attempt.clone() {
            let job = jobs.iter().find(|job| job.kind == BackupJobKind::Backup && job.backup == id);
            if job.is_some_and(|job| job.status == BackupJobStatus::Running) {
                return Ok(Some(Pending::new("Running", format!("backup {id} is being written"))));
            }
            if let Some(backup) = find(admin, &id).await?.filter(|backup| backup.error.is_empty()) {
                *details = BackupDetails { attempt: None, backup: Some(id), bytes: Some(backup.bytes) };
                return Ok(None);
            }
            if let Some(job) = job.filter(|job| tiebeam_world::wall_clock_ms() < job.finished_ms + RETRY_MS) {
                return Ok(Some(Pending::new("Failed", format!("backup {id} {}: {}", job.status, job.error))));
            }
        }

        if let Some(job) = jobs.iter().find(|job| job.status == BackupJobStatus::Running) {
            return Ok(Some(Pending::new("Waiting", format!("waiting for {} {}", job.kind, job.backup))));
        }
        let job = match admin.send(CreateBackup::new().full(self.spec.full)).await {
            Err(error) if error.kind() == ErrorKind::Conflict => {
                return Ok(Some(Pending::new("Blocked", error.to_string())));
            }
            job => job?,
        };

        context.report(self, "Started", format!("started backup {}", job.backup)).await;
        let running = Pending::new("Running", format!("backup {} is being written", job.backup));
        details.attempt = Some(job.backup);
        Ok(Some(running))
    }

    fn owns_object(&self) -> bool {
        false
    }

    async fn remove(&self, _: &Target<'_>) -> Result<()> {
        Ok(())
    }
}

/// Returns a backup of the repository, without reading the manifests of others.
async fn find(admin: &Client, id: &str) -> Result<Option<BackupView>> {
    // The list is in descending order of id, and no id lies between this one and the next text.
    let page = admin.send(ListBackups::new().before(format!("{id}0")).limit(1)).await?;
    Ok(page.into_iter().find(|backup| backup.id == id))
}
