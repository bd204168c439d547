//! Finds the versions of settings that were written after a revision.

use std::collections::VecDeque;

use futures::future::BoxFuture;

use super::{PastVersion, Setting};
use crate::client::{Kv, KvError};
use crate::table::{row_key, row_keys};
use crate::txn::{Pair, Revision};

/// Yields each version of each setting once, in the order of their revisions.
///
/// The store's history of changes is short. Versions from before it come from the table of former versions, so one is
/// missed only if its setting has changed more than [`VERSIONS_KEPT`](super::VERSIONS_KEPT) times since.
#[derive(Debug)]
#[doc(hidden)]
pub struct SettingHistory {
    kv: Kv,
    /// All versions up to this revision were returned or are in `ready`.
    seen: Revision,
    ready: VecDeque<(Revision, Setting)>,
}

impl SettingHistory {
    /// Begins after the revision `after`.
    #[must_use]
    pub const fn new(kv: Kv, after: Revision) -> Self {
        Self { kv, seen: after, ready: VecDeque::new() }
    }

    /// Waits for versions, and returns those of whole revisions until there are at least `count` or no more.
    ///
    /// # Errors
    /// Returns [`KvError`]. The next call continues at the same place.
    pub fn next(&mut self, count: usize) -> BoxFuture<'_, Result<Vec<(Revision, Setting)>, KvError>> {
        Box::pin(async move {
            while self.ready.is_empty() {
                self.fill().await?;
            }
            let last = self.ready[count.clamp(1, self.ready.len()) - 1].0;
            let end = self.ready.partition_point(|(revision, _)| *revision <= last);
            Ok(self.ready.drain(..end).collect())
        })
    }

    async fn fill(&mut self) -> Result<(), KvError> {
        match self.kv.wait_for_changes(&row_keys::<Setting>(), &mut self.seen).await {
            Ok(batches) => {
                for batch in batches {
                    let rows = batch.changes.into_iter().filter_map(|change| decode(&change.value?));
                    self.ready.extend(rows.map(|setting| (batch.revision, setting)));
                }
                Ok(())
            }
            Err(KvError::Compacted { .. }) => self.read_tables().await,
            Err(error) => Err(error),
        }
    }

    async fn read_tables(&mut self) -> Result<(), KvError> {
        let page = self.kv.snapshot(&row_keys::<Setting>()).await?;
        let mut found = Vec::new();
        for pair in page.pairs.iter().filter(|pair| pair.revision > self.seen) {
            found.extend(self.versions(pair).await?.into_iter().filter(|(revision, _)| *revision > self.seen));
        }
        found.sort_by_key(|(revision, _)| *revision);
        self.seen = page.revision;
        self.ready = found.into();
        Ok(())
    }

    /// Returns the kept versions up to `current`, each with the revision that wrote it.
    async fn versions(&self, current: &Pair) -> Result<Vec<(Revision, Setting)>, KvError> {
        let Some(newest) = decode(&current.value) else { return Ok(Vec::new()) };
        let prefix = format!("{}@", Setting::row_key(newest.node.as_deref(), &newest.path));
        let mut versions = Vec::new();
        let mut written_at = current.created;
        // The transaction that writes a version also stores its predecessor as a former version.
        for pair in self.kv.list(&row_key::<PastVersion>(&prefix)).await? {
            let former = decode(&pair.value).filter(|former| former.version < newest.version);
            versions.extend(former.map(|former| (written_at, former)));
            written_at = pair.revision;
        }
        versions.push((current.revision, newest));
        Ok(versions)
    }
}

fn decode(row: &[u8]) -> Option<Setting> {
    serde_json::from_slice(row).ok()
}
