use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, RwLock};
use std::time::Duration;

use tiebeam_world::{TaskGuard, read_lock, write_lock};

use super::{Row, Table, TableError, decode_row, row_keys};
use crate::client::KvError;
use crate::txn::Revision;

/// How long a mirror waits after an error before it reads the table again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A copy of a table in this node's memory that follows the store with a short delay. Reads are local, so they are fast
/// and work without a majority.
pub struct Mirror<R> {
    rows: Rows<R>,
    _follower: TaskGuard,
}

type Rows<R> = Arc<RwLock<BTreeMap<String, Arc<R>>>>;

impl<R: Row> fmt::Debug for Mirror<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mirror").field("table", &R::TABLE).finish_non_exhaustive()
    }
}

impl<R: Row> Table<R> {
    /// Reads all rows into memory, and follows their changes until the mirror is dropped.
    ///
    /// # Errors
    /// Returns [`TableError`] if the rows can't be read now.
    pub async fn mirror(&self) -> Result<Mirror<R>, TableError> {
        let (first, revision) = self.load().await?;
        let rows: Rows<R> = Arc::new(RwLock::new(first));
        let table = self.clone();
        let followed = Arc::clone(&rows);
        let follower = tiebeam_world::spawn("kv.mirror", async move { table.follow(followed, revision).await });
        Ok(Mirror { rows, _follower: follower.into_guard() })
    }

    async fn load(&self) -> Result<(BTreeMap<String, Arc<R>>, Revision), TableError> {
        let page = self.kv.snapshot(&row_keys::<R>()).await?;
        let keyed = |pair| decode_row::<R>(pair).map(|row| (row.key(), Arc::new(row)));
        Ok((page.pairs.iter().map(keyed).collect::<Result<_, _>>()?, page.revision))
    }

    async fn follow(self, rows: Rows<R>, mut revision: Revision) {
        loop {
            let Err(error) = self.apply_changes(&rows, revision).await;
            if !matches!(error, TableError::Kv(KvError::Compacted { .. })) {
                tracing::warn!(table = R::TABLE, %error, "mirror can't follow its table; reading all rows again");
                tiebeam_world::sleep(RETRY_PAUSE).await;
            }

            // The error isn't logged, because it may name a key.
            let Ok((loaded, loaded_at)) = self.load().await else {
                tracing::debug!(table = R::TABLE, "mirror can't read its table, and keeps its rows");
                continue;
            };
            tracing::debug!(table = R::TABLE, revision = loaded_at.0, "mirror has read all rows again");
            *write_lock(&rows) = loaded;
            revision = loaded_at;
        }
    }

    async fn apply_changes(&self, rows: &Rows<R>, revision: Revision) -> Result<std::convert::Infallible, TableError> {
        let mut changed = self.watch_after(Some(revision)).await?;
        loop {
            let changes = changed.next().await?;
            // Readers see all rows of a transaction change at once.
            let mut rows = write_lock(rows);
            for change in changes {
                match change.row {
                    Some(row) => rows.insert(change.key, Arc::new(row)),
                    None => rows.remove(&change.key),
                };
            }
        }
    }
}

impl<R: Row> Mirror<R> {
    /// Returns the row of `key`.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<Arc<R>> {
        read_lock(&self.rows).get(key).cloned()
    }

    /// Returns the rows for which `matches` returns true, in order of key.
    #[must_use]
    pub fn select(&self, matches: impl Fn(&R) -> bool) -> Vec<Arc<R>> {
        let rows = read_lock(&self.rows);
        rows.values().filter(|row| matches(row)).cloned().collect()
    }
}
