//! Workflows, their definitions and durable actors in backups: the snapshots of all partitions, from one consistent cut.
//!
//! ```text
//! PARTITION/N        the parts of a partition's snapshot, in order
//! PARTITION/count    how many there are, in decimal digits
//! ```

use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, try_join_all};
use tiebeam_subsystem::backup::{BackupError, BackupReader, BackupSource, BackupWriter, Restore};
use tiebeam_workflow::{Contents, PartitionExport, TransferError, Workflows};

/// How often an export begins, since it ends when a partition changes its leader; and the pause in between.
const ATTEMPTS: u32 = 5;
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Exports the workflows of a cluster to backups, and restores them.
#[derive(Debug)]
pub struct WorkflowBackup(pub Workflows);

/// Why an attempt to export has failed.
enum Failure {
    Cluster(TransferError),
    Repository(BackupError),
}

fn failed(error: TransferError) -> BackupError {
    match error {
        TransferError::NotEmpty(_) => BackupError::Refused(format!(
            "{error}, which came during the restore; hint: restore into a new cluster before applications start"
        )),
        error => BackupError::failed("workflows can't be read or written", &error),
    }
}

fn piece_name(partition: u32, number: u64) -> String {
    format!("{partition:02}/{number:08}")
}

/// An attempt that has failed may have left further pieces.
fn count_name(partition: u32) -> String {
    format!("{partition:02}/count")
}

async fn export_partition(mut export: PartitionExport<'_>, to: &dyn BackupWriter) -> Result<Contents, Failure> {
    let mut count = 0;
    while let Some(piece) = export.next_piece().await.map_err(Failure::Cluster)? {
        to.put(piece_name(export.partition, count), piece).await.map_err(Failure::Repository)?;
        count += 1;
    }
    to.put(count_name(export.partition), count.to_string().into()).await.map_err(Failure::Repository)?;
    Ok(export.contents)
}

impl WorkflowBackup {
    async fn export_once(&self, token: u64, to: &dyn BackupWriter) -> Result<(), Failure> {
        let exports = self.0.freeze(token).await.map_err(Failure::Cluster)?;
        let exports: Vec<_> = exports.into_iter().map(|export| export_partition(export, to).boxed()).collect();
        for contents in try_join_all(exports).await? {
            to.count("workflows", contents.instances);
            to.count("definitions", contents.definitions);
        }

        // A cluster into which the backup is restored must have been founded with this number.
        to.count("workflow_partitions", self.0.partition_count().into());
        Ok(())
    }

    /// Refuses the backup of a cluster with another number of partitions, in which instances have other places.
    fn check_partition_count(&self, from: &dyn BackupReader) -> Result<(), BackupError> {
        let saved = from.list("").iter().filter(|piece| piece.name.ends_with("/count")).count();
        let own = self.0.partition_count();
        // Without any, the restore reports the missing pieces.
        if saved == 0 || saved == own as usize {
            return Ok(());
        }
        Err(BackupError::Refused(format!(
            "backup has {saved} partitions of workflows, and this cluster has {own}; hint: restore into a new cluster \
             with cluster.workflow_partitions = {saved}"
        )))
    }

    async fn restore_partition(&self, partition: u32, from: &dyn BackupReader, id: u64) -> Result<(), BackupError> {
        let name = count_name(partition);
        let count = String::from_utf8_lossy(&from.get(&name).await?).parse::<u64>();
        let count = count.map_err(|_| BackupError::Damaged(format!("piece {name} of workflows is no number")))?;
        let mut restore = self.0.restore_partition(partition, id);
        for number in 0..count {
            restore.push(&from.get(&piece_name(partition, number)).await?).await.map_err(failed)?;
        }
        restore.finish().await.map_err(failed)
    }
}

impl BackupSource for WorkflowBackup {
    fn name(&self) -> &'static str {
        "workflows"
    }

    fn export<'a>(&'a self, to: &'a dyn BackupWriter) -> BoxFuture<'a, Result<(), BackupError>> {
        Box::pin(async move {
            to.report("workflows".to_owned());
            let mut attempt = 1;
            loop {
                let token = tiebeam_world::random();
                let result = self.export_once(token, to).await;
                self.0.release(token).await;

                match result {
                    Ok(()) => return Ok(()),
                    Err(Failure::Cluster(error @ TransferError::Lost(_))) if attempt < ATTEMPTS => {
                        to.report(format!("workflows, again because {error}"));
                    }
                    Err(Failure::Cluster(error)) => return Err(failed(error)),
                    Err(Failure::Repository(error)) => return Err(error),
                }

                attempt += 1;
                tiebeam_world::sleep(RETRY_PAUSE).await;
            }
        })
    }

    fn check_restore<'a>(
        &'a self,
        from: &'a dyn BackupReader,
        _: &'a Restore,
    ) -> BoxFuture<'a, Result<(), BackupError>> {
        Box::pin(async move {
            self.check_partition_count(from)?;
            match self.0.contents().await.map_err(failed)? {
                Contents { instances: 0, definitions: 0, has_actors: false, .. } => Ok(()),
                Contents { instances: 0, definitions: 0, .. } => Err(BackupError::Refused(
                    "cluster isn't empty: it has durable actors, or had some; hint: restore into a new cluster before applications start"
                        .to_owned(),
                )),
                Contents { instances, definitions, .. } => Err(BackupError::Refused(format!(
                    "cluster isn't empty: it has {instances} workflows and {definitions} definitions; hint: restore \
                     into a new cluster before applications start"
                ))),
            }
        })
    }

    fn restore<'a>(
        &'a self,
        from: &'a dyn BackupReader,
        restore: &'a Restore,
    ) -> BoxFuture<'a, Result<(), BackupError>> {
        from.report("workflows".to_owned());
        let each =
            (0..self.0.partition_count()).map(|partition| self.restore_partition(partition, from, restore.id).boxed());
        try_join_all(each.collect::<Vec<_>>()).map(|result| result.map(drop)).boxed()
    }

    fn starts_work(&self) -> bool {
        true
    }

    fn finish_restore<'a>(&'a self, restore: &'a Restore) -> BoxFuture<'a, Result<(), BackupError>> {
        self.0.start_restored(restore.id).map(|result| result.map_err(failed)).boxed()
    }
}
