//! Restores a backup, or continues a restore that was interrupted.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use tiebeam_subsystem::Context;
use tiebeam_subsystem::backup::{BackupError, BackupSource, Restore, RestoreScope, SavedReaders};

use crate::drill::{Drill, WHAT_IS_PAUSED};
use crate::manifest::{Contents, Manifest};
use crate::progress::Progress;
use crate::reader::SourceReader;
use crate::repository::{PINS, Repository};
use crate::retention::pin_name;
use crate::state::{Claim, State, UnfinishedRestore};
use crate::verify::damage;

/// The source that can restore a single topic.
const TOPICS: &str = "topics";
/// How many unfinished restores of topics are remembered. The oldest is forgotten.
const UNFINISHED_MAX: usize = 100;

/// One attempt of a restore.
pub(crate) struct Restorer<'a> {
    pub(crate) repository: &'a Repository,
    pub(crate) backup: &'a str,
    /// The topic's name in the backup, and its new name; none to restore everything.
    pub(crate) topic: Option<(String, String)>,
    /// Whether all that acts outside the cluster stays paused afterwards.
    pub(crate) is_drill: bool,
    pub(crate) context: &'a Context,
    pub(crate) cluster_version: u32,
    pub(crate) sources: &'a [Arc<dyn BackupSource>],
    pub(crate) claim: &'a Claim,
    pub(crate) progress: &'a Progress,
}

impl Restorer<'_> {
    pub(crate) async fn run(&self) -> Result<(), BackupError> {
        let Self { repository, backup, claim, progress, .. } = *self;
        let manifest = repository.manifest(backup).await?;
        let key = repository.key_of(backup).await?;
        let readers = self.readers(&manifest)?;
        if self.topic.is_none() {
            self.check_packs(&manifest.contents).await?;
            progress.set_total(manifest.summary.bytes);
        }

        let earlier =
            claim.state().restores.into_iter().find(|begun| begun.backup == backup && begun.topic == self.topic);
        let scope = self.topic.clone().map(|(name, target)| RestoreScope::Topic { name, target });
        let id = earlier.as_ref().map_or_else(tiebeam_world::random, |earlier| earlier.id);
        let mut restore = Restore::new(id, scope.unwrap_or(RestoreScope::Everything));
        restore.resumed = earlier.is_some();
        tracing::debug!(backup, restore = id, resumed = restore.resumed, drill = self.is_drill, "restore begins");

        self.check_drill(&restore).await?;
        if !restore.resumed {
            self.begin(&readers, &restore, id).await?;
        }

        // This fails where the repository can only be read; the missing lock has caused a warning then.
        if let Err(error) = repository.store.put(PINS, &pin_name(backup, id), Bytes::new()).await {
            tracing::debug!(backup, %error, "backup can't be pinned, restoring it without a pin");
        }

        restore.readers = self.saved_readers(&manifest).await?;
        let restored = earlier.map(|earlier| earlier.restored).unwrap_or_default();
        for (source, reader) in &readers {
            if restored.contains(source.name()) && source.check_complete(reader, &restore).await.is_ok() {
                tracing::debug!(
                    backup,
                    source = source.name(),
                    "source is skipped: an earlier attempt has restored it"
                );
                progress.add_done(reader.pieces.values().map(|blob| u64::from(blob.bytes)).sum());
                continue;
            }

            progress.report(source.name());
            source.restore(reader, &restore).await?;
            let record_progress = |state: &mut State| {
                for unfinished in state.restores.iter_mut().filter(|unfinished| unfinished.id == id) {
                    unfinished.restored.insert(source.name().to_owned());
                }
            };
            claim.update(record_progress).await?;
        }

        for (source, reader) in &readers {
            source.check_complete(reader, &restore).await?;
        }
        self.warn_about_topic(&manifest).await;

        progress.report("putting the data to use");
        self.put_to_use(&readers, &restore).await?;
        if self.topic.is_none() {
            crate::closure::open(self.context).await?;
        }

        let finish = |state: &mut State| {
            state.restores.retain(|unfinished| unfinished.id != id);
            if self.topic.is_none() {
                // Earlier backups are those of an empty cluster, so the next one is due.
                state.attempt_ms = 0;
                state.success_ms = 0;
                state.restored_key = key;
            }
        };
        claim.update(finish).await?;
        if let Err(error) = repository.store.delete(PINS, &pin_name(backup, id)).await {
            tracing::debug!(backup, %error, "pin of the backup stays until it expires");
        }
        Ok(())
    }

    /// Checks that the cluster can take the data, and records that the restore `id` has begun.
    async fn begin(&self, readers: &[Part<'_>], restore: &Restore, id: u64) -> Result<(), BackupError> {
        self.progress.report("checking the cluster");
        for (source, reader) in readers {
            source.check_restore(reader, restore).await?;
        }

        if self.is_drill {
            let drill = Drill { backup: self.backup.to_owned(), restore: id, postponed: None };
            drill.write(&self.context.kv).await?;
        }
        self.claim.update(|state| self.remember(&mut state.restores, id)).await
    }

    /// Reads the routes and bridges of the backup. A single topic can be restored even if they are damaged.
    async fn saved_readers(&self, manifest: &Manifest) -> Result<Option<SavedReaders>, BackupError> {
        let mut readers = SavedReaders::default();
        readers.started_ms = manifest.summary.started_ms;

        // These bytes are read again when they are restored, and count then.
        let uncounted = Progress::new(self.progress.view(), Arc::default());
        for source in self.sources {
            let Some(pieces) = manifest.contents.sources.get(source.name()) else { continue };
            let reader = SourceReader { repository: self.repository, pieces, progress: &uncounted };
            match source.saved_readers(&reader).await {
                Ok(keys) => readers.keys.extend(keys),
                Err(BackupError::Damaged(reason)) if self.topic.is_some() => {
                    self.progress.warn(format!("routes and bridges continue at the saved offsets: {reason}"));
                    return Ok(None);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(Some(readers))
    }

    /// Says what a single topic lacks, since the other sources aren't restored with it.
    async fn warn_about_topic(&self, manifest: &Manifest) {
        let Some((name, target)) = &self.topic else { return };
        for source in self.sources {
            let Some(pieces) = manifest.contents.sources.get(source.name()) else { continue };
            let reader = SourceReader { repository: self.repository, pieces, progress: self.progress };
            match source.topic_warning(&reader, name, target).await {
                Ok(None) => {}
                Ok(Some(warning)) => self.progress.warn(warning),
                Err(error) => self.progress.warn(format!("topic {target} may lack its schemas: {error}")),
            }
        }
    }

    /// Refuses to continue a drill as an ordinary restore, or the reverse.
    async fn check_drill(&self, restore: &Restore) -> Result<(), BackupError> {
        if self.topic.is_some() {
            return Ok(());
        }
        let reason = match Drill::read(&self.context.kv).await? {
            Some(_) if !self.is_drill => "cluster is paused for a drill; hint: continue its restore with --drill",
            None if self.is_drill && restore.resumed => {
                "restore has begun without --drill, so parts may run already; hint: begin with a new cluster"
            }
            _ => return Ok(()),
        };
        Err(BackupError::Refused(reason.to_owned()))
    }

    async fn put_to_use(&self, parts: &[Part<'_>], restore: &Restore) -> Result<(), BackupError> {
        let mut postponed = BTreeSet::new();
        for (source, _) in parts {
            if self.is_drill && source.starts_work() {
                postponed.insert(source.name().to_owned());
            } else {
                source.finish_restore(restore).await?;
            }
        }
        if self.is_drill {
            let drill = Drill { backup: self.backup.to_owned(), restore: restore.id, postponed: Some(postponed) };
            drill.write(&self.context.kv).await?;
            self.progress.warn(format!("{WHAT_IS_PAUSED}; `tiebeam backup resume` ends the drill"));
        }
        Ok(())
    }

    /// Returns the sources that take part, in their order, with their pieces.
    fn readers<'a>(&'a self, manifest: &'a Manifest) -> Result<Vec<Part<'a>>, BackupError> {
        let Self { repository, backup, progress, .. } = *self;
        let needed = manifest.summary.cluster_version;
        let version = self.cluster_version;
        if needed > version {
            return Err(BackupError::Refused(format!(
                "backup {backup} is of cluster version {needed}, but this cluster has version {version}; hint: \
                 upgrade it"
            )));
        }

        let is_wanted = |name: &str| self.topic.is_none() || name == TOPICS;
        let is_known = |name: &str| self.sources.iter().any(|source| source.name() == name);
        if let Some(name) = manifest.contents.sources.keys().find(|name| is_wanted(name) && !is_known(name)) {
            return Err(BackupError::Refused(format!(
                "backup {backup} has data of {name:?}, which this node can't restore; hint: use the release \
                 that made it"
            )));
        }

        let wanted = self.sources.iter().filter(|source| is_wanted(source.name()));
        let part = |source: &'a Arc<dyn BackupSource>| {
            let pieces = manifest.contents.sources.get(source.name())?;
            Some((&**source, SourceReader { repository, pieces, progress }))
        };
        let parts: Vec<_> = wanted.filter_map(part).collect();
        if parts.is_empty() {
            return Err(BackupError::Refused(format!("backup {backup} has no such data")));
        }
        Ok(parts)
    }

    /// Finds missing packs while the cluster is still empty.
    async fn check_packs(&self, contents: &Contents) -> Result<(), BackupError> {
        let incomplete = self.repository.incomplete_packs(contents).await?;
        if incomplete.is_empty() {
            Ok(())
        } else {
            Err(damage(self.backup, contents, &incomplete, "use another backup"))
        }
    }

    /// Adds this restore. It replaces one that had the same target, which must have been deleted since.
    fn remember(&self, restores: &mut Vec<UnfinishedRestore>, id: u64) {
        let target = |topic: &Option<(String, String)>| topic.as_ref().map(|(_, target)| target.clone());
        restores.retain(|one| target(&one.topic) != target(&self.topic));
        let backup = self.backup.to_owned();
        let topic = self.topic.clone();
        restores.insert(0, UnfinishedRestore { id, backup, topic, restored: BTreeSet::new() });
        restores.truncate(UNFINISHED_MAX);
    }
}

type Part<'a> = (&'a dyn BackupSource, SourceReader<'a>);
