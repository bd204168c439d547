//! Carries invalidations between nodes through the key store.
//!
//! An invalidation overwrites the key `tiebeam/caches/NAME`, and nodes read it from the store's history of changes. If
//! the history no longer has all that a node has missed, the key's revision still shows which caches are affected.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tiebeam_cluster::Cluster;
use tiebeam_kv_client::{Changes, Keys, Kv, KvError, Revision};
use tiebeam_views::reserved::CACHES_PREFIX as PREFIX;
use tiebeam_wire::ClusterVersion;
use tokio::sync::Mutex;

use crate::digest::Digest;
use crate::error::{InvalidateError, check_name};
use crate::tables::Tables;

/// How often a node with caches confirms that it has missed no invalidation.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after an error of the store.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The number of keys in one write. Longer lists take several.
const KEYS_PER_WRITE: usize = 1_000;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Invalidation {
    /// The id and the incarnation of the node that wrote it, which has dropped its own entries before.
    from: (u64, u64),
    /// None stands for all keys.
    keys: Option<Vec<Digest>>,
}

/// Sends and receives the invalidations of one node.
#[derive(Debug)]
pub(crate) struct Invalidations {
    kv: Kv,
    cluster: Cluster,
    tables: Arc<Tables>,
    /// All invalidations up to this revision are applied. It outlasts restarts of the task that follows them.
    applied: Mutex<Revision>,
}

impl Invalidations {
    pub(crate) fn new(kv: Kv, cluster: Cluster, tables: Arc<Tables>) -> Self {
        Self { kv, cluster, tables, applied: Mutex::default() }
    }

    /// Drops the entries of `keys`, or all entries, on this node, and stores the invalidation for the others.
    pub(crate) fn send<'a>(
        &'a self,
        name: &'a str,
        keys: Option<&'a [Digest]>,
    ) -> BoxFuture<'a, Result<(), InvalidateError>> {
        Box::pin(async move {
            check_name(name)?;
            self.drop_entries(name, keys).await;
            self.cluster_version().await?.require(ClusterVersion::V3, "invalidating a cache on other nodes")?;
            let parts: Vec<_> = match keys {
                Some(keys) => keys.chunks(KEYS_PER_WRITE).map(|keys| Some(keys.to_vec())).collect(),
                None => vec![None],
            };
            for keys in parts {
                let json = serde_json::to_vec(&Invalidation { from: self.sender(), keys });
                self.kv.put(&format!("{PREFIX}{name}"), json.expect("numbers and texts are valid JSON")).await?;
            }
            Ok(())
        })
    }

    /// Returns the cluster's version. An edge that has just started waits for it while the key store answers.
    async fn cluster_version(&self) -> Result<ClusterVersion, KvError> {
        loop {
            match tiebeam_world::timeout(RETRY_PAUSE, self.cluster.known_version()).await {
                Ok(version) => return Ok(version),
                Err(_) => _ = self.kv.revision().await?,
            }
        }
    }

    /// Applies the invalidations of other nodes. Never returns.
    pub(crate) async fn follow(&self) {
        let mut applied = self.applied.lock().await;
        loop {
            let Err(error) = self.follow_from(&mut applied).await;
            tracing::debug!(%error, "invalidations of caches can't be followed; trying again");
            tiebeam_world::sleep(RETRY_PAUSE).await;
        }
    }

    async fn follow_from(&self, applied: &mut Revision) -> Result<Infallible, KvError> {
        let keys = Keys::Prefix(PREFIX.to_owned());
        loop {
            let asked_at = tiebeam_world::now();
            self.catch_up(&keys, applied).await?;
            self.tables.confirmation.set(asked_at);

            // Any replica answers these requests, so they deliver quickly but prove nothing.
            loop {
                let mut seen = *applied;
                let waited = tiebeam_world::now().since(asked_at);
                let Some(rest) = CONFIRM_INTERVAL.checked_sub(waited) else { break };

                let changes = tiebeam_world::timeout(rest, self.kv.wait_for_changes(&keys, &mut seen)).await;
                let Ok(Ok(changes)) = changes else {
                    *applied = seen;
                    break;
                };
                self.apply(changes).await;
                *applied = seen;
            }
        }
    }

    /// Applies all invalidations that were stored before the call.
    async fn catch_up(&self, keys: &Keys, applied: &mut Revision) -> Result<(), KvError> {
        let newest = self.kv.revision().await?;
        if newest < *applied {
            // The store has lost revisions, and with them the knowledge of what was invalidated.
            tracing::debug!(applied = applied.0, newest = newest.0, "store has lost revisions, clearing all caches");
            for table in self.tables.all() {
                table.invalidate(None).await;
            }
            *applied = newest;
        }

        while *applied < newest {
            // A node that has just opened its first cache has no use for the history.
            let history =
                if *applied == Revision(0) { None } else { Some(self.kv.changes_after(keys, *applied).await) };
            *applied = match history {
                Some(Ok((upto, changes))) => {
                    self.apply(changes).await;
                    upto
                }
                None | Some(Err(KvError::Compacted { .. })) => self.clear_changed(keys, *applied).await?,
                Some(Err(error)) => return Err(error),
            };
        }
        Ok(())
    }

    /// Empties the caches that had any invalidation after a revision. Returns the revision up to which that holds.
    async fn clear_changed(&self, keys: &Keys, after: Revision) -> Result<Revision, KvError> {
        let page = self.kv.snapshot(keys).await?;
        for pair in page.pairs.iter().filter(|pair| pair.revision > after) {
            self.drop_entries(&pair.key[PREFIX.len()..], None).await;
        }
        Ok(page.revision)
    }

    async fn apply(&self, changes: Vec<Changes>) {
        for change in changes.into_iter().flat_map(|batch| batch.changes) {
            // Anything that can't be understood invalidates all entries, which is never wrong.
            let invalidation = change.value.and_then(|json| serde_json::from_slice::<Invalidation>(&json).ok());
            if invalidation.as_ref().is_none_or(|invalidation| invalidation.from != self.sender()) {
                let keys = invalidation.and_then(|invalidation| invalidation.keys);
                self.drop_entries(&change.key[PREFIX.len()..], keys.as_deref()).await;
            }
        }
    }

    async fn drop_entries(&self, name: &str, keys: Option<&[Digest]>) {
        if let Some(table) = self.tables.get(name) {
            table.invalidate(keys).await;
        }
    }

    fn sender(&self) -> (u64, u64) {
        (self.cluster.node().0, self.cluster.incarnation().0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of different versions must agree on these bytes, and on the digests of keys.
    #[test]
    fn invalidation_matches_golden_bytes() {
        let golden = r#"{"from":[1,7],"keys":["3bc0d31a4f14f996d0648eb824227f6ea58f10558371932bda617dbbecf12092"]}"#;
        let invalidation = Invalidation { from: (1, 7), keys: Some(vec![Digest::of("tea").unwrap()]) };
        assert_eq!(serde_json::to_string(&invalidation).unwrap(), golden);
        assert_eq!(serde_json::from_str::<Invalidation>(golden).unwrap(), invalidation);
        assert_eq!(PREFIX, "tiebeam/caches/");
    }
}
