//! Schedules in backups: one piece for each, with the value of its key.
//!
//! They are exported before the workflows. A run that starts in between is due again after a restore, and finds its
//! instance.

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tiebeam_kv::{Keys, Kv};
use tiebeam_subsystem::backup::{BackupError, BackupReader, BackupSource, BackupWriter, Restore};

use crate::error::ScheduleError;
use crate::store::{self, RECORDS, StoredSchedule};

/// Exports the schedules of a cluster to backups, and restores them.
pub(crate) struct ScheduleBackup(pub(crate) Kv);

impl ScheduleBackup {
    async fn export_all(&self, to: &dyn BackupWriter) -> Result<(), BackupError> {
        for pair in self.0.list(RECORDS).await.map_err(failed)? {
            StoredSchedule::decode(&pair.key, &pair.value).map_err(failed)?;
            to.count("schedules", 1);
            to.put(store::name_of(&pair.key).to_owned(), pair.value).await?;
        }
        Ok(())
    }

    async fn check_empty(&self) -> Result<(), BackupError> {
        let page = self.0.range(&Keys::Prefix(RECORDS.to_owned()), "", 1).await.map_err(failed)?;
        let Some(name) = page.pairs.first().map(|pair| store::name_of(&pair.key)) else { return Ok(()) };
        Err(BackupError::Refused(format!("cluster isn't empty: it has schedules, such as {name:?}")))
    }

    async fn restore_all(&self, from: &dyn BackupReader) -> Result<(), BackupError> {
        for piece in from.list("") {
            let key = store::key(&piece.name);
            let mut schedule = StoredSchedule::decode(&key, &from.get(&piece.name).await?).map_err(failed)?;
            schedule.is_restoring = true;
            // An interrupted restore may have written it.
            while self.0.get(&key).await.map_err(failed)?.is_none()
                && !store::create(&self.0, &schedule).await.map_err(failed)?
            {}
        }
        Ok(())
    }

    async fn release_all(&self) -> Result<(), ScheduleError> {
        for pair in self.0.list(RECORDS).await? {
            loop {
                let (mut schedule, revision) = match store::read(&self.0, store::name_of(&pair.key)).await {
                    Err(ScheduleError::NotFound(_)) => break,
                    read => read?,
                };
                if !std::mem::take(&mut schedule.is_restoring) || store::replace(&self.0, &schedule, revision).await? {
                    break;
                }
            }
        }
        Ok(())
    }
}

impl BackupSource for ScheduleBackup {
    fn name(&self) -> &'static str {
        "schedules"
    }

    fn export<'a>(&'a self, to: &'a dyn BackupWriter) -> BoxFuture<'a, Result<(), BackupError>> {
        self.export_all(to).boxed()
    }

    fn check_restore<'a>(&'a self, _: &'a dyn BackupReader, _: &'a Restore) -> BoxFuture<'a, Result<(), BackupError>> {
        self.check_empty().boxed()
    }

    fn restore<'a>(&'a self, from: &'a dyn BackupReader, _: &'a Restore) -> BoxFuture<'a, Result<(), BackupError>> {
        self.restore_all(from).boxed()
    }

    fn finish_restore<'a>(&'a self, _: &'a Restore) -> BoxFuture<'a, Result<(), BackupError>> {
        async { self.release_all().await.map_err(failed) }.boxed()
    }
}

fn failed(error: impl Into<ScheduleError>) -> BackupError {
    match error.into() {
        error @ ScheduleError::Damaged(_) => BackupError::Damaged(error.to_string()),
        error => BackupError::failed("schedules can't be read or written", &error),
    }
}
