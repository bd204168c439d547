//! Topics in backups: their settings, their records at the original offsets, and their consumers and producers.
//!
//! A backup isn't taken at one moment, so its order decides what holds after a restore:
//!
//! 1. **Consumers and the jobs of queues**, before anything else in the backup. Whatever a consumer did before it
//!    committed is in the backup, and no offset lies beyond the records.
//! 2. **Queues of delayed records**, in the order in which a record passes them. It is found at least once.
//! 3. **The ends of all other partitions**, together with the counts of their producers. The source of a flow follows
//!    its target, so the target has no result whose cause is missing, and the flow skips exactly those that it has.
//!    The flow's checkpoints are read with the end of its target, and its dead letters follow like its source.
//!
//! Topics in memory are saved without records. In a cluster with transactions, no commit is decided during step 3, and
//! the offsets that transactions have moved since step 1 are read again. So each transaction is saved whole or not at
//! all.
//!
//! Deletions of records wait from before step 1 until the records are copied. If one gets through all the same, and
//! takes records that a saved consumer or a transaction may need, the backup begins again.

mod events;
mod export;
mod format;
mod hold;
mod positions;
mod records;
mod restore;

use std::collections::BTreeMap;

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_subsystem::backup::{BackupError, BackupReader, BackupSource, BackupWriter, Restore};
use tiebeam_topics::Offset;
use tiebeam_wire::{ClusterVersion, GroupId};

pub use self::events::EventBackup;
use self::export::Export;
use self::hold::Hold;
use self::restore::Import;
use crate::backup_holds::Held;
use crate::node_topics::NodeTopics;

/// Exports the topics of a cluster to backups, and restores them.
#[derive(Debug)]
pub struct TopicBackup(NodeTopics);

impl TopicBackup {
    /// Makes the source for any node.
    #[must_use]
    pub const fn new(node: NodeTopics) -> Self {
        Self(node)
    }
}

/// What the export gets from its preparation, from cluster version 4 on.
struct Prepared {
    deletions: Hold,
    /// The first record of each partition that a saved consumer has yet to read.
    unread: BTreeMap<GroupId, Offset>,
}

impl BackupSource for TopicBackup {
    fn name(&self) -> &'static str {
        "topics"
    }

    fn prepare_export<'a>(&'a self, to: &'a dyn BackupWriter) -> BoxFuture<'a, Result<(), BackupError>> {
        async move {
            let mut deletions = None;
            if self.0.cluster.version() >= ClusterVersion::V4 {
                deletions = Some(Hold::take(self.0.catalog().kv(), Held::Deletions).await?);
            }
            // Each commit has then either moved its offsets before they are read, or leaves a note.
            hold::forget_moved(self.0.catalog().kv()).await?;
            export::finish_commits(&self.0).await?;
            let unread = Export::new(&self.0, to).await?.consumers().await?;
            if let Some(deletions) = deletions {
                to.set_prepared(Box::new(Prepared { deletions, unread }));
            }
            Ok(())
        }
        .boxed()
    }

    fn export<'a>(&'a self, to: &'a dyn BackupWriter) -> BoxFuture<'a, Result<(), BackupError>> {
        async move {
            let prepared = to.take_prepared().and_then(|prepared| prepared.downcast::<Prepared>().ok());
            let waited = crate::staged::wait_for_commits(self.0.catalog().kv()).await;
            waited.map_err(|error| BackupError::Failed(error.to_string()))?;
            export::finish_commits(&self.0).await?;
            let mut export = Export::new(&self.0, to).await?;
            export.topics().await?;
            let Some(prepared) = prepared else { return Ok(()) };
            let Prepared { deletions, unread } = *prepared;
            export.require_records(&unread)?;
            // The records are complete, even if the hold has ended early.
            deletions.release().await.map(drop)
        }
        .boxed()
    }

    fn check_restore<'a>(
        &'a self,
        from: &'a dyn BackupReader,
        restore: &'a Restore,
    ) -> BoxFuture<'a, Result<(), BackupError>> {
        async move { Import::new(&self.0, from, restore).await?.check().await }.boxed()
    }

    fn restore<'a>(
        &'a self,
        from: &'a dyn BackupReader,
        restore: &'a Restore,
    ) -> BoxFuture<'a, Result<(), BackupError>> {
        async move { Import::new(&self.0, from, restore).await?.run().await }.boxed()
    }

    fn check_complete<'a>(
        &'a self,
        from: &'a dyn BackupReader,
        restore: &'a Restore,
    ) -> BoxFuture<'a, Result<(), BackupError>> {
        async move { Import::new(&self.0, from, restore).await?.check_complete().await }.boxed()
    }

    fn finish_restore<'a>(&'a self, restore: &'a Restore) -> BoxFuture<'a, Result<(), BackupError>> {
        let released = self.0.catalog().release_restored(restore.id);
        released.map(|result| result.map_err(|error| BackupError::failed("topics can't be released", &error))).boxed()
    }
}
