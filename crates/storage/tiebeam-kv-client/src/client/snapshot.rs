use std::collections::BTreeMap;

use futures::future::BoxFuture;

use super::poll::into_changes;
use super::{Kv, KvError, LIST_PAGE_PAIRS, Page, TIMEOUT};
use crate::change::Changes;
use crate::message::Query;
use crate::txn::{Keys, Pair, Revision};

impl Kv {
    /// Returns all of `keys` as they were at one revision, however many they are. Use it for backups. Keys that are
    /// attached to a lease are left out, since the lease isn't part of the copy.
    ///
    /// The pairs are read in pages while others write. All changes since the first page are then applied to what was
    /// read.
    ///
    /// # Errors
    /// Returns [`KvError::Compacted`] if the store has already dropped some of these changes, in which case a retry can
    /// help, or another [`KvError`].
    pub fn snapshot<'a>(&'a self, keys: &'a Keys) -> BoxFuture<'a, Result<Page, KvError>> {
        Box::pin(async move {
            let mut pairs_by_key: BTreeMap<String, Pair> = BTreeMap::new();
            let mut first = None;
            let last = loop {
                let after = pairs_by_key.last_key_value().map_or("", |(key, _)| key);
                let page = self.range(keys, after, LIST_PAGE_PAIRS).await?;
                first.get_or_insert(page.revision);
                if page.pairs.is_empty() {
                    break page.revision;
                }
                pairs_by_key.extend(page.pairs.into_iter().map(|pair| (pair.key.clone(), pair)));
            };

            let mut upto = first.unwrap_or(last);
            while upto < last {
                upto = self.apply_changes(&mut pairs_by_key, keys, upto).await?;
            }

            let pairs = pairs_by_key.into_values().filter(|pair| pair.lease.is_none()).collect();
            Ok(Page { revision: upto, pairs })
        })
    }

    /// Returns about a megabyte of the changes of `keys` after a revision, and the revision up to which they are
    /// complete. The read is linearizable.
    ///
    /// # Errors
    /// Returns [`KvError::Compacted`] if the store has dropped the next one, or another [`KvError`].
    #[doc(hidden)]
    pub async fn changes_after(&self, keys: &Keys, after: Revision) -> Result<(Revision, Vec<Changes>), KvError> {
        into_changes(self.query(&Query::Changes { keys: Some(keys.clone()), after, waits: false }, TIMEOUT).await?)
    }

    /// Applies the store's changes after a revision to `pairs_by_key`, and returns the revision reached.
    async fn apply_changes(
        &self,
        pairs_by_key: &mut BTreeMap<String, Pair>,
        keys: &Keys,
        after: Revision,
    ) -> Result<Revision, KvError> {
        let (upto, changes) = self.changes_after(keys, after).await?;
        for batch in changes {
            let revision = batch.revision;
            for change in batch.changes {
                let before = pairs_by_key.remove(&change.key);
                let Some(value) = change.value else { continue };
                let created = before.map_or(revision, |before| before.created);
                pairs_by_key.insert(
                    change.key.clone(),
                    Pair { key: change.key, value, revision, created, lease: change.lease },
                );
            }
        }
        Ok(upto)
    }
}
