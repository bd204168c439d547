//! The two steps that change a cluster's data: its restore from a backup, and raising its version.

use tiebeam_admin_client::api::{BackupJobKind, BackupJobStatus};
use tiebeam_admin_client::operations::{FinalizeUpgrade, GetUpgrade, ListBackupJobs, RestoreBackup};
use tiebeam_admin_client::{Client, ErrorKind};

use super::run::Run;
use crate::error::{Error, Result, optional};
use crate::resource::Pending;

/// How long the operator waits after a restore has failed, before it continues it.
const RETRY_MS: i64 = 30_000;
/// The hint for a restore into the volumes that an earlier resource with the same name has left.
pub(super) const RETAINED_VOLUMES: &str =
    "hint: a restore needs another name, or the deletion of the old volume claims";

impl Run<'_> {
    /// Starts or continues the restore. The cluster's list of jobs is the only record of how far it is.
    pub(super) async fn restore(&mut self, admin: &Client) -> Result<Option<Pending>> {
        let Some(restore) = self.cluster.spec.restore.as_ref() else { return Ok(None) };
        let id = &restore.backup;
        let version = optional(admin.send(GetUpgrade::new()).await)?.map(|view| view.version);
        let Some(request) = restore_request(id, restore.drill, version) else {
            return Ok(Some(Pending::new("Waiting", "restore.drill needs cluster version 4")));
        };

        let restoring = Pending::new("Restoring", format!("restoring backup {id}"));
        let jobs = admin.send(ListBackupJobs::new()).await?;
        match jobs.iter().find(|job| job.kind == BackupJobKind::Restore && job.backup == *id) {
            Some(job) if job.status == BackupJobStatus::Succeeded => {
                self.state.restored = Some(id.clone());
                self.report("Restored", format!("restored backup {id}")).await;
            }
            Some(job) if job.status == BackupJobStatus::Failed && self.now_ms < job.finished_ms + RETRY_MS => {
                return Ok(Some(Pending::new("Failed", format!("backup {id} can't be restored: {}", job.error))));
            }
            // This job, or the backup that a schedule makes of the empty cluster.
            _ if jobs.iter().any(|job| job.status == BackupJobStatus::Running) => {}
            _ => {
                admin.send(request).await.map_err(|error| match error.kind() {
                    ErrorKind::Conflict if error.to_string().contains("empty") => {
                        Error::Invalid(format!("{error}; {RETAINED_VOLUMES}"))
                    }
                    _ => error.into(),
                })?;
                self.report("Restoring", &*restoring.message).await;
            }
        }
        Ok(Some(restoring))
    }

    /// Keeps a rollback from returning to an image that can't read a raised version. A single core raises it by itself.
    fn note_version(&mut self, version: u32) {
        let image = self.state.group(None).filter_map(|core| self.pod_states.get(&core.id)).find(|pod| pod.is_ready());
        let image = image.and_then(|pod| pod.image.clone());
        if let (true, Some(image), Some(stable)) = (version > self.state.version, image, &mut self.state.rollout.stable)
        {
            stable.image = image;
        }
        self.state.version = self.state.version.max(version);
    }

    /// Returns the cluster's version, after raising it if the spec asks for that and nothing else is under way.
    pub(super) async fn raise_version(&mut self, admin: &Client) -> Result<u32> {
        let wanted = self.cluster.spec.upgrade.cluster_version;
        let view = optional(admin.send(GetUpgrade::new()).await)?;
        // The release before cluster versions has version 2.
        let (version, newest) = view.as_ref().map_or((2, 2), |view| (view.version, view.newest));
        self.note_version(version);

        let Some(wanted) = wanted.filter(|wanted| *wanted != version && self.pending(None).is_none()) else {
            return Ok(version);
        };

        let invalid = |why: String| Err(Error::Invalid(format!("upgrade.clusterVersion is {wanted}, but {why}")));
        let outcome = match view.and_then(|view| view.obstacles.into_iter().next()) {
            _ if wanted < version => invalid(format!("the cluster has version {version}, which can't be lowered")),
            _ if wanted != newest => invalid(format!("the newest version of the image is {newest}")),
            Some(obstacle) => Ok(Some(Pending::new("Blocked", format!("version can't be raised: {obstacle}")))),
            None => {
                admin.send(FinalizeUpgrade::new()).await?;
                self.report("VersionRaised", format!("raised the cluster version to {wanted}")).await;
                return Ok(wanted);
            }
        };
        self.note(None, outcome);
        Ok(version)
    }
}

/// Returns the request for `spec.restore`; `None` for a drill before cluster version 4. Earlier releases don't know its
/// parameter, and must not get to restore without it.
fn restore_request(backup: &str, drill: Option<bool>, version: Option<u32>) -> Option<RestoreBackup> {
    let request = RestoreBackup::new(backup);
    match drill {
        Some(true) if version.is_none_or(|version| version < 4) => None,
        Some(true) => Some(request.drill(drill)),
        Some(false) | None => Some(request),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drill_is_never_requested_as_an_ordinary_restore() {
        let sent = |drill, version| restore_request("b", drill, version).map(|request| request.drill);
        assert_eq!([None, Some(3), Some(4)].map(|version| sent(Some(true), version)), [None, None, Some(Some(true))]);
        assert_eq!([None, Some(false)].map(|drill| sent(drill, Some(3))), [Some(None); 2]);
    }
}
