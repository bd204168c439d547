//! Reads every byte of a backup, and checks it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use tiebeam_subsystem::backup::BackupError;

use crate::blob::{self, Blob, PackId};
use crate::manifest::Contents;
use crate::progress::Progress;
use crate::repository::{DAMAGED, PACKS, REQUESTS_MAX, Repository};

/// How many damaged pieces an error names.
const NAMED_MAX: usize = 3;

/// Checks the backup `id`, and marks its damaged packs, so that the next backup sends their pieces again.
pub(crate) async fn verify(repository: &Repository, id: &str, progress: &Progress) -> Result<(), BackupError> {
    let contents = repository.manifest(id).await?.contents;
    let packs = contents.by_pack();
    progress.set_total(packs.values().flat_map(BTreeMap::values).map(|blob| u64::from(blob.bytes)).sum());
    progress.report("checking the pieces");

    let checks = stream::iter(packs).map(|(pack, blobs)| check(repository, pack, blobs, progress));
    let found: Vec<Option<PackId>> = checks.buffer_unordered(REQUESTS_MAX).try_collect().boxed().await?;
    let damaged: BTreeSet<PackId> = found.into_iter().flatten().collect();
    if damaged.is_empty() {
        return Ok(());
    }

    let mut hint = "the next backup sends them again";
    for pack in &damaged {
        if let Err(error) = repository.store.put(DAMAGED, &pack.to_string(), Bytes::new()).await {
            tracing::debug!(backup = id, %pack, %error, "pack can't be marked as damaged");
            hint = "make a new backup with `tiebeam backup create --full`";
            break;
        }
    }
    Err(damage(id, &contents, &damaged, hint))
}

/// Returns `pack` if one of `blobs` is damaged.
async fn check(
    repository: &Repository,
    pack: PackId,
    blobs: BTreeMap<u32, Blob>,
    progress: &Progress,
) -> Result<Option<PackId>, BackupError> {
    let bytes = repository.store.get(PACKS, &pack.to_string(), None).await?.unwrap_or_default();
    let size = blobs.values().map(|blob| u64::from(blob.bytes)).sum();
    let keys = repository.keys.clone();
    let is_intact = move |blob: &Blob| {
        let frame = bytes.get(blob.range().start as usize..blob.range().end as usize);
        frame.and_then(|frame| blob.unpack(frame, &keys)).is_some()
    };
    let is_intact = blob::compute(move || blobs.values().all(is_intact)).await?;
    progress.add_done(size);
    Ok((!is_intact).then_some(pack))
}

/// Describes which pieces of the backup `id` are in the packs `damaged`.
pub(crate) fn damage(id: &str, contents: &Contents, damaged: &BTreeSet<PackId>, hint: &str) -> BackupError {
    let mut affected = contents.sources.iter().flat_map(|(source, pieces)| {
        let pieces = pieces.iter().filter(|(_, blob)| damaged.contains(&blob.pack));
        pieces.map(move |(name, blob)| format!("{source} {name:?} in {PACKS}/{}", blob.pack))
    });
    let named: Vec<String> = affected.by_ref().take(NAMED_MAX).collect();
    let count = named.len() + affected.count();
    let named = named.join(", ");
    BackupError::Damaged(format!(
        "backup {id} is damaged: {count} of its pieces are in packs that are changed, incomplete or missing, such as \
         {named}; hint: {hint}"
    ))
}
