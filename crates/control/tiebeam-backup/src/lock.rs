//! Keeps retention away from a repository while any cluster writes or reads a backup there.
//!
//! A job writes its own lock and then lists the others, so of two jobs at least one sees the other. A job that finds an
//! exclusive lock waits; retention that finds any lock gives up. This needs no conditional writes. Locks are written
//! again while they are held, and their age is measured by the store's clock alone.

use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use tiebeam_subsystem::backup::BackupError;
use tiebeam_wire::Instant;

use crate::progress::Progress;
use crate::store::Store;

const LOCKS: &str = "locks";
const SHARED: &str = "shared-";
const EXCLUSIVE: &str = "exclusive-";

const RENEW_INTERVAL: Duration = Duration::from_secs(15);
/// A holder that couldn't renew its lock for this long stops, well before others ignore the lock. It is longer than
/// the retries of a request, with a renewal before and after them.
const VALID_FOR: Duration = Duration::from_secs(200);
/// Others ignore a lock of this age.
pub(crate) const STALE_AFTER: Duration = Duration::from_secs(300);
const WAIT_INTERVAL: Duration = Duration::from_secs(1);
/// How long a job waits for a request whose failure does no harm.
pub(crate) const CLEANUP_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) struct Lock<'a> {
    store: &'a dyn Store,
    name: String,
    /// When the last successful write began.
    renewed: Mutex<Instant>,
}

/// The locks of other jobs.
struct Others {
    /// The time of the store.
    now_ms: i64,
    live: Vec<String>,
    stale: Vec<String>,
}

impl<'a> Lock<'a> {
    /// Takes a lock for writing or reading a backup. Waits while retention runs.
    pub(crate) async fn shared(store: &'a dyn Store, progress: &Progress) -> Result<Self, BackupError> {
        progress.report("locking the repository");
        let lock = Self::write(store, SHARED).await?;
        while lock.others().await?.live.iter().any(|name| name.starts_with(EXCLUSIVE)) {
            progress.report("waiting until old backups are removed from the repository");
            tiebeam_world::sleep(WAIT_INTERVAL).await;
            lock.renew().await?;
        }
        Ok(lock)
    }

    /// Takes the lock for removing data, and returns it with the time of the store; none if the repository is in use.
    pub(crate) async fn exclusive(store: &'a dyn Store) -> Result<Option<(Self, i64)>, BackupError> {
        let lock = Self::write(store, EXCLUSIVE).await?;
        let others = lock.others().await;
        let Some(others) = others.as_ref().ok().filter(|others| others.live.is_empty()) else {
            if let Ok(others) = &others {
                tracing::debug!(locks = ?others.live, "nothing is removed: other jobs hold locks of the repository");
            }
            lock.release().await;
            return others.map(|_| None);
        };
        for name in &others.stale {
            // It does no harm if it stays.
            match store.delete(LOCKS, name).await {
                Ok(()) => tracing::debug!(lock = %name, "stale lock was removed"),
                Err(error) => tracing::debug!(lock = %name, %error, "stale lock can't be removed"),
            }
        }
        Ok(Some((lock, others.now_ms)))
    }

    /// Runs `work` while it renews the lock, then releases the lock. Drops `work` if the lock is lost.
    pub(crate) async fn hold<T>(&self, work: impl Future<Output = Result<T, BackupError>>) -> Result<T, BackupError> {
        let renew = async {
            loop {
                tiebeam_world::sleep(RENEW_INTERVAL).await;
                // A failure matters only when it has lasted.
                match tiebeam_world::timeout(RENEW_INTERVAL, self.renew()).await {
                    Ok(Ok(())) => {}
                    Ok(Err(error)) => tracing::debug!(lock = %self.name, %error, "lock can't be renewed"),
                    Err(_) => tracing::debug!(lock = %self.name, "renewal of the lock has timed out"),
                }
                self.check()?;
            }
        };

        let result = tokio::select! {
            biased;
            lost = renew => lost,
            result = work => result,
        };
        self.release().await;
        result
    }

    /// Fails unless the lock was held without a gap.
    pub(crate) fn check(&self) -> Result<(), BackupError> {
        if tiebeam_world::now().since(*tiebeam_world::lock(&self.renewed)) < VALID_FOR {
            return Ok(());
        }
        let reason =
            format!("lock of the repository wasn't renewed for {VALID_FOR:?}; hint: check that it can be written");
        Err(BackupError::Failed(reason))
    }

    async fn write(store: &'a dyn Store, kind: &str) -> Result<Self, BackupError> {
        let name = format!("{kind}{:016x}", tiebeam_world::random());
        let lock = Self { store, name, renewed: Mutex::new(tiebeam_world::now()) };
        lock.renew().await.map(|()| lock)
    }

    async fn renew(&self) -> Result<(), BackupError> {
        let began = tiebeam_world::now();
        self.store.put(LOCKS, &self.name, Bytes::new()).await?;
        self.check()?;
        *tiebeam_world::lock(&self.renewed) = began;
        Ok(())
    }

    async fn others(&self) -> Result<Others, BackupError> {
        let locks = self.store.list(LOCKS).await?;
        let unlisted = || BackupError::Failed("repository doesn't list the lock that was just written".to_owned());
        let now_ms = locks.iter().find(|lock| lock.name == self.name).ok_or_else(unlisted)?.modified_ms;
        let mut others = Others { now_ms, live: Vec::new(), stale: Vec::new() };
        let is_lock = |name: &str| name.starts_with(SHARED) || name.starts_with(EXCLUSIVE);
        for lock in locks.into_iter().filter(|lock| lock.name != self.name && is_lock(&lock.name)) {
            let is_stale = now_ms.saturating_sub(lock.modified_ms) > STALE_AFTER.as_millis() as i64;
            if is_stale {
                others.stale.push(lock.name);
            } else {
                others.live.push(lock.name);
            }
        }
        Ok(others)
    }

    async fn release(&self) {
        match tiebeam_world::timeout(CLEANUP_TIMEOUT, self.store.delete(LOCKS, &self.name)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "lock of the repository stays until it is stale"),
            Err(_) => tracing::warn!("repository doesn't answer, so its lock stays until it is stale"),
        }
    }
}

/// Runs `work`, which only reads backups, under a shared lock. If the repository can't be written, it runs without one:
/// what is read is checked anyway.
pub(crate) async fn while_reading(
    store: &dyn Store,
    progress: &Progress,
    work: impl Future<Output = Result<(), BackupError>>,
) -> Result<(), BackupError> {
    match Lock::shared(store, progress).await {
        Ok(lock) => lock.hold(work).await,
        Err(error) => {
            progress.warn(format!("repository isn't locked, so another cluster may remove this backup: {error}"));
            work.await
        }
    }
}
