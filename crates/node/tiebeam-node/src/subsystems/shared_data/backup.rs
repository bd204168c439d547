//! Shared data in backups. A piece is named `SHARD/N`, and a restore merges it as it would the data of a peer.

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tiebeam_shared_data::SharedData;
use tiebeam_shared_data::host::{self, PieceError, all_shards};
use tiebeam_subsystem::backup::{BackupError, BackupReader, BackupSource, BackupWriter, Restore};
use tiebeam_wire::ClusterVersion;

use crate::handle::Handle;

/// Exports the copy of this core, and restores into it.
pub(super) struct SharedDataBackup(pub(super) Handle);

impl SharedDataBackup {
    async fn data(&self) -> Result<SharedData, BackupError> {
        self.0.shared_data().await.map_err(|error| BackupError::failed("shared data isn't available", &error))
    }

    async fn export_shards(&self, to: &dyn BackupWriter) -> Result<(), BackupError> {
        // Until the upgrade is final, the earlier release must be able to restore each backup.
        if self.0.cluster().version() < ClusterVersion::V5 {
            if self.0.shared_data.get().is_some_and(|data| host::entry_count(data) > 0) {
                to.warn("shared data is left out until `tiebeam upgrade finalize` has run".to_owned());
            }
            return Ok(());
        }

        let data = self.data().await?;
        for id in all_shards() {
            let snapshot = host::snapshot(&data, id);
            for (number, piece) in snapshot.pieces().enumerate() {
                to.put(format!("{:02}/{number:08}", id.0), piece).await?;
            }
            if snapshot.entries() > 0 {
                to.count("shared entries", snapshot.entries() as u64);
            }
        }
        Ok(())
    }

    async fn restore_shards(&self, from: &dyn BackupReader, restore: &Restore) -> Result<(), BackupError> {
        let data = self.data().await?;
        if !restore.resumed && host::entry_count(&data) > 0 {
            from.warn(
                "the cluster has shared data already: its counters add to the restored ones, and its values win"
                    .to_owned(),
            );
        }

        for id in all_shards() {
            for piece in from.list(&format!("{:02}/", id.0)) {
                host::merge(&data, id, &from.get(&piece.name).await?).map_err(|error| {
                    let reason = format!("piece {} of shared data can't be restored: {error}", piece.name);
                    match error {
                        PieceError::Damaged(_) => BackupError::Damaged(reason),
                        _ => BackupError::Failed(reason),
                    }
                })?;
            }
        }
        data.flush().await.map_err(|error| BackupError::failed("restored shared data isn't stored", &error))
    }
}

impl BackupSource for SharedDataBackup {
    fn name(&self) -> &'static str {
        "shared-data"
    }

    fn is_listed_when_empty(&self) -> bool {
        false
    }

    fn export<'a>(&'a self, to: &'a dyn BackupWriter) -> BoxFuture<'a, Result<(), BackupError>> {
        self.export_shards(to).boxed()
    }

    fn check_restore<'a>(&'a self, _: &'a dyn BackupReader, _: &'a Restore) -> BoxFuture<'a, Result<(), BackupError>> {
        // The data is merged as after a split, so the cluster may have some already.
        let checked = self.0.cluster().version().require(ClusterVersion::V5, "restoring shared data");
        std::future::ready(checked.map_err(|error| BackupError::Refused(error.to_string()))).boxed()
    }

    fn restore<'a>(
        &'a self,
        from: &'a dyn BackupReader,
        restore: &'a Restore,
    ) -> BoxFuture<'a, Result<(), BackupError>> {
        from.report("shared data".to_owned());
        self.restore_shards(from, restore).boxed()
    }
}
