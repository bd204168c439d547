//! Removes a cluster's old backups, and the packs that no backup needs.
//!
//! Manifests go before packs, so an interruption leaves only unused packs. A new backup takes packs only from a
//! manifest or checkpoint that exists, so a pack that none lists stays unused for good, even if its removal is delayed.

use std::collections::BTreeSet;

use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use tiebeam_subsystem::backup::BackupError;

use crate::blob::PackId;
use crate::checkpoint::is_checkpoint;
use crate::lock::Lock;
use crate::repository::{BACKUPS, DAMAGED, PACKS, PINS, REQUESTS_MAX, Repository, UPLOADS, is_id};

/// How long an unfinished restore keeps its backup, and an unfinished backup its packs: a week.
pub(crate) const PIN_MS: i64 = 7 * 24 * 3_600_000;

/// Which backups of a cluster stay.
pub(crate) struct Retention {
    pub(crate) cluster_id: u64,
    /// How many of the newest.
    pub(crate) count: usize,
    /// And all that began after this time.
    pub(crate) after_ms: i64,
}

/// Returns the name of the object by which the restore `restore` keeps the backup `id`.
pub(crate) fn pin_name(id: &str, restore: u64) -> String {
    format!("{id}.{restore:016x}")
}

impl Retention {
    pub(crate) async fn enforce(&self, repository: &Repository) -> Result<(), BackupError> {
        let Some((lock, now_ms)) = Lock::exclusive(&*repository.store).await? else {
            let reason = "another job is using the repository, or was interrupted within the last five minutes";
            return Err(BackupError::Refused(reason.to_owned()));
        };

        let work = async {
            let pinned = pinned(repository, now_ms).await?;
            for (id, summary) in repository.list_of(self.cluster_id).await?.into_iter().skip(self.count) {
                if summary.started_ms <= self.after_ms && !pinned.contains(&id) {
                    lock.check()?;
                    repository.store.delete(BACKUPS, &id).await?;
                    tracing::info!(backup = id, "old backup was removed");
                }
            }

            repository.store.delete_partial(BACKUPS).await?;
            let resumable = resumable_packs(repository, now_ms).await?;
            remove_unused_packs(repository, resumable, &lock).await
        };
        lock.hold(work).await
    }
}

/// Returns the backups that restores still need, and removes the pins that have expired.
async fn pinned(repository: &Repository, now_ms: i64) -> Result<BTreeSet<String>, BackupError> {
    let mut pinned = BTreeSet::new();
    for pin in repository.store.list(PINS).await? {
        let Some((id, _)) = pin.name.split_once('.').filter(|(id, _)| is_id(id)) else { continue };
        if now_ms.saturating_sub(pin.modified_ms) > PIN_MS {
            tracing::debug!(backup = id, "removing an expired pin of a restore");
            repository.store.delete(PINS, &pin.name).await?;
        } else {
            pinned.insert(id.to_owned());
        }
    }
    Ok(pinned)
}

/// Returns the packs that unfinished backups have recorded, and removes the checkpoints that have expired.
async fn resumable_packs(repository: &Repository, now_ms: i64) -> Result<BTreeSet<PackId>, BackupError> {
    let mut packs = BTreeSet::new();
    for checkpoint in repository.store.list(UPLOADS).await? {
        if !is_checkpoint(&checkpoint.name) {
            continue;
        }
        if now_ms.saturating_sub(checkpoint.modified_ms) > PIN_MS {
            tracing::debug!(checkpoint = %checkpoint.name, "removing an expired checkpoint");
            repository.store.delete(UPLOADS, &checkpoint.name).await?;
            continue;
        }

        match repository.listed_packs(UPLOADS, &checkpoint.name).await {
            Ok(listed) => packs.extend(listed.into_keys()),
            // No backup can use it either.
            Err(BackupError::Damaged(reason)) => {
                tracing::debug!(checkpoint = %checkpoint.name, reason, "damaged checkpoint keeps no packs");
            }
            Err(error) => return Err(error),
        }
    }

    repository.store.delete_partial(UPLOADS).await?;
    Ok(packs)
}

/// Removes the packs that are neither in `used` nor in a backup.
async fn remove_unused_packs(
    repository: &Repository,
    mut used: BTreeSet<PackId>,
    lock: &Lock<'_>,
) -> Result<(), BackupError> {
    let mut unused = [(PACKS, repository.packs(PACKS).await?), (DAMAGED, repository.packs(DAMAGED).await?)];
    for manifest in repository.store.list(BACKUPS).await? {
        if is_id(&manifest.name) {
            // A manifest that can't be read may list any pack, so then none is removed.
            used.extend(repository.listed_packs(BACKUPS, &manifest.name).await?.into_keys());
        }
    }
    for (_, packs) in &mut unused {
        packs.retain(|pack, _| !used.contains(pack));
    }

    lock.check()?;
    repository.store.delete_partial(PACKS).await?;
    for (folder, packs) in unused {
        tracing::debug!(folder, packs = packs.len(), "removing the packs that no backup uses");
        let remove = |pack: PackId| async move { repository.store.delete(folder, &pack.to_string()).await };
        stream::iter(packs.into_keys()).map(Ok).try_for_each_concurrent(REQUESTS_MAX, remove).boxed().await?;
    }
    Ok(())
}
