//! Finds and reads what a repository holds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use tiebeam_subsystem::backup::BackupError;

use crate::blob::{self, PackId};
use crate::keys::{KeyId, Keys};
use crate::manifest::{Contents, Envelope, HEAD_BYTES_MAX, Manifest, Summary};
use crate::section::BackupSection;
use crate::store::{self, Object, Retries, Store};

pub(crate) const BACKUPS: &str = "backups";
pub(crate) const PACKS: &str = "packs";
pub(crate) const PINS: &str = "pins";
pub(crate) const UPLOADS: &str = "uploads";
pub(crate) const DAMAGED: &str = "damaged";

/// How many requests a job sends to the store at once.
pub(crate) const REQUESTS_MAX: usize = 8;

#[derive(Clone)]
pub(crate) struct Repository {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) keys: Keys,
}

/// A backup in a list.
pub(crate) struct Listed {
    pub(crate) id: String,
    pub(crate) key: Option<KeyId>,
    /// An error if the manifest is damaged or has a newer format.
    pub(crate) summary: Result<Summary, BackupError>,
}

/// Makes the id of a backup, such as `20261226-133015-9f3c2a1b`. Ids sort by time: the last part begins with the
/// milliseconds, in three hexadecimal digits.
pub(crate) fn new_id(now_ms: i64) -> String {
    let digits: String = tiebeam_units::format_timestamp(now_ms).chars().filter(char::is_ascii_digit).collect();
    let millisecond = now_ms.rem_euclid(1_000);
    let random = tiebeam_world::random() % (1 << 20);
    format!("{}-{}-{millisecond:03x}{random:05x}", &digits[..8], &digits[8..14])
}

/// Returns whether `text` has the form of an id. Nothing else becomes the name of an object.
pub(crate) fn is_id(text: &str) -> bool {
    let is_hex = |part: &str| part.bytes().all(|byte| byte.is_ascii_hexdigit());
    text.split('-').map(str::len).eq([8, 6, 8]) && text.split('-').all(is_hex)
}

impl Repository {
    /// Opens the repository that a checked section names.
    pub(crate) async fn open(section: &BackupSection, retries: Retries) -> Result<Self, BackupError> {
        let keys = section.keys().map_err(|error| BackupError::Refused(error.to_string()))?;
        Ok(Self { store: store::open(section, retries).await?, keys })
    }

    /// Returns up to `limit` backups of all clusters whose ids are less than `before`, the newest first.
    pub(crate) async fn list(&self, before: Option<&str>, limit: usize) -> Result<Vec<Listed>, BackupError> {
        let mut objects = self.store.list(BACKUPS).await?;
        objects.retain(|object| is_id(&object.name) && before.is_none_or(|before| object.name.as_str() < before));
        objects.sort_unstable_by(|a, b| b.name.cmp(&a.name));
        objects.truncate(limit);
        let read = stream::iter(objects).map(|object| self.summary(object)).buffered(REQUESTS_MAX);
        Ok(read.try_collect::<Vec<_>>().boxed().await?.into_iter().flatten().collect())
    }

    /// Returns none if the backup was removed meanwhile.
    async fn summary(&self, Object { name: id, bytes, .. }: Object) -> Result<Option<Listed>, BackupError> {
        let range = Some(0..HEAD_BYTES_MAX as u64).filter(|head| head.end < bytes);
        let head = self.store.get(BACKUPS, &id, range).await?;
        Ok(head.map(|head| Listed {
            key: Envelope::key_in_head(&id, &head),
            summary: Summary::decode(&id, &head).map(|(summary, _)| summary),
            id,
        }))
    }

    /// Returns the backups of one cluster, the newest first.
    pub(crate) async fn list_of(&self, cluster_id: u64) -> Result<Vec<(String, Summary)>, BackupError> {
        let all = self.list(None, usize::MAX).await?.into_iter();
        let mut own: Vec<_> = all.filter_map(|listed| Some((listed.id, listed.summary.ok()?))).collect();
        own.retain(|(_, summary)| summary.cluster_id == cluster_id);
        own.sort_by_key(|(_, summary)| std::cmp::Reverse(summary.sequence));
        Ok(own)
    }

    pub(crate) async fn manifest(&self, id: &str) -> Result<Manifest, BackupError> {
        let bytes = self.stored_manifest(BACKUPS, id).await?;
        let id = id.to_owned();
        let keys = self.keys.clone();
        blob::compute(move || Manifest::open(&id, &bytes, &keys)).await?
    }

    /// Returns the key that has encrypted the backup `id`, if any.
    pub(crate) async fn key_of(&self, id: &str) -> Result<Option<KeyId>, BackupError> {
        Ok(Envelope::key_in_head(id, &self.stored_manifest(BACKUPS, id).await?))
    }

    /// As [`Repository::check_encryption`], for the first backup after the restore of one with the key `restored`.
    pub(crate) fn check_encryption_after_restore(&self, restored: KeyId) -> Result<(), BackupError> {
        if self.keys.current_id().is_some() || self.keys.contains(restored) {
            return Ok(());
        }
        Err(BackupError::Refused(format!(
            "cluster was restored from an encrypted backup, but this node has no backup.encryption_key; hint: set it, \
             or list key {restored} in backup.encryption_keys_previous to end the encryption"
        )))
    }

    /// Returns the packs that a manifest in `folder` lists, whichever key it has.
    pub(crate) async fn listed_packs(&self, folder: &str, name: &str) -> Result<BTreeMap<PackId, u64>, BackupError> {
        let bytes = self.stored_manifest(folder, name).await?;
        let name = name.to_owned();
        blob::compute(move || Manifest::packs(&name, &bytes)).await?
    }

    /// Returns a manifest in `folder` with only its intact pieces, for a new backup to use. Returns none if it is damaged
    /// or has another key than the current one, so that a backup never needs more than one key.
    pub(crate) async fn reusable(&self, folder: &str, name: &str) -> Result<Option<Manifest>, BackupError> {
        let Some(bytes) = self.store.get(folder, name, None).await? else { return Ok(None) };

        let name = name.to_owned();
        let keys = self.keys.clone();
        let open = move || {
            let key = Envelope::decode(&name, &bytes).ok()?.map(|envelope| envelope.key);
            if key != keys.current_id() {
                tracing::warn!(previous = name, "backup.encryption_key has changed, so all data is sent again");
                return None;
            }
            Manifest::open(&name, &bytes, &keys).ok()
        };
        let Some(mut manifest) = blob::compute(open).await? else { return Ok(None) };

        let mut lost = self.incomplete_packs(&manifest.contents).await?;
        lost.extend(self.packs(DAMAGED).await?.into_keys());
        if !lost.is_empty() {
            tracing::debug!(folder, packs = lost.len(), "pieces in damaged or incomplete packs aren't reused");
        }
        for pieces in manifest.contents.sources.values_mut() {
            pieces.retain(|_, blob| !lost.contains(&blob.pack));
        }
        Ok(Some(manifest))
    }

    /// Refuses to follow the encrypted backup `previous` with an unencrypted one, unless its key is listed as a previous
    /// key. Otherwise one core whose key was forgotten would reveal all data.
    pub(crate) async fn check_encryption(&self, previous: &str) -> Result<(), BackupError> {
        if self.keys.current_id().is_some() {
            return Ok(());
        }
        let bytes = self.stored_manifest(BACKUPS, previous).await?;
        let id = previous.to_owned();
        match blob::compute(move || Envelope::decode(&id, &bytes)).await?? {
            Some(envelope) if !self.keys.contains(envelope.key) => Err(BackupError::Refused(format!(
                "the cluster's last backup {previous} is encrypted, but this node has no backup.encryption_key; hint: \
                 set it, or list that key in backup.encryption_keys_previous to end the encryption"
            ))),
            _ => Ok(()),
        }
    }

    async fn stored_manifest(&self, folder: &str, name: &str) -> Result<Bytes, BackupError> {
        let missing = || BackupError::Refused(format!("there is no backup {name}; hint: tiebeam backup list"));
        self.store.get(folder, name, None).await?.ok_or_else(missing)
    }

    /// Returns the packs in `folder`, with their sizes.
    pub(crate) async fn packs(&self, folder: &str) -> Result<BTreeMap<PackId, u64>, BackupError> {
        let objects = self.store.list(folder).await?.into_iter();
        Ok(objects.filter_map(|object| Some((PackId::parse(&object.name)?, object.bytes))).collect())
    }

    /// Returns the packs of `contents` that are missing or have another size.
    pub(crate) async fn incomplete_packs(&self, contents: &Contents) -> Result<BTreeSet<PackId>, BackupError> {
        let found = self.packs(PACKS).await?;
        Ok(contents
            .packs
            .iter()
            .filter(|(pack, bytes)| found.get(pack) != Some(bytes))
            .map(|(pack, _)| *pack)
            .collect())
    }
}
