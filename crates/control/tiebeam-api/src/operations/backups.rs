use crate::operation::format::{Json, NoContent};
use crate::{BackupJobView, BackupView};

crate::operations! {
    tag = "backups";

    /// Returns a page of the backups in this node's repository, the newest first.
    ListBackups: GET "/api/backups" -> Json<Vec<BackupView>> {
        role: Viewer,
        optional {
            /// The id of the last backup of the page before.
            before: String,
            /// The largest number of backups, at most 1,000. Default: 100.
            limit: u32,
        }
    }

    /// Starts a backup on this node.
    ///
    /// The answer comes when the job has begun. The list of jobs shows how it ends. The status is 409 while another job
    /// runs.
    CreateBackup: POST "/api/backups" -> Json<BackupJobView> {
        role: Administrator,
        optional {
            /// Whether all data is read and sent, also what the previous backup has. Default: false.
            full: bool,
        }
    }

    /// Starts to check every byte of a backup.
    VerifyBackup: POST "/api/backups/{id}/verify" -> Json<BackupJobView> {
        role: Administrator,
        path {
            /// The id of the backup.
            id: String,
        }
    }

    /// Starts to restore a backup into an empty cluster, or one of its topics into any cluster.
    ///
    /// The same request continues a restore that has failed or was interrupted.
    RestoreBackup: POST "/api/backups/{id}/restore" -> Json<BackupJobView> {
        role: Administrator,
        path {
            /// The id of the backup.
            id: String,
        }
        optional {
            /// The only topic to restore, with its groups.
            topic: String,
            /// The name that this topic gets. Default: the one that it had.
            target: String,
            /// Whether all that acts outside the cluster stays paused until the drill is ended. Default: false.
            drill: bool,
        }
    }

    /// Ends a drill: routes, schedules, deployments, workflows and backups run. Bridges are resumed one by one.
    ///
    /// The status is 409 if there is no drill, or if its restore hasn't finished.
    EndDrill: DELETE "/api/backup-drill" -> NoContent {
        role: Administrator,
    }

    /// Opens a cluster that `backup.closed_until_restored` holds closed, without a restore.
    ///
    /// An open cluster stays as it is. The status is 409 while a restore of everything hasn't finished.
    OpenCluster: DELETE "/api/backup-closure" -> NoContent {
        role: Administrator,
    }

    /// Returns the cluster's last 50 backups, verifications and restores with their progress, the newest first.
    ListBackupJobs: GET "/api/backup-jobs" -> Json<Vec<BackupJobView>> {
        role: Viewer,
    }
}
