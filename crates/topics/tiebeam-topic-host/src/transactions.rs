//! Keeps the state of transactions in the key store, and ends those that their producers have left.
//!
//! ```text
//! kafka/transactions/ID    the coordinator's entry, for Kafka's clients and for programs
//! ```

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join};
use tiebeam_kv::{Compare, EpochCause, Keys, Kv, KvError, KvState, OPS_MAX, Op, Pair, Revision, Txn, TxnReply};
use tiebeam_subsystem::Replicas;
use tiebeam_topics::transaction::store::{Change, Stored, TransactionStore};
use tiebeam_wire::{ClusterVersion, GroupId};
use tiebeam_world::error_chain;

use crate::backup_holds::{Held, moved_prefix, note_moved};
use crate::node_topics::NodeTopics;

const PREFIX: &str = "kafka/transactions/";

/// How often the leader of the key store looks for abandoned transactions.
const SCAN_INTERVAL: Duration = Duration::from_secs(2);

/// Beyond 20,000 ids it looks less often, since it reads them all.
const PAUSE_PER_ID: Duration = Duration::from_micros(100);

/// How often the leader of the key store looks for orphans in an epoch that a recovery has begun. One look isn't
/// enough, because the recovery may still be under way.
const ORPHAN_SCAN_INTERVAL: Duration = Duration::from_secs(60);

/// How long a commit waits for a backup before its producer has to ask again, and how often it looks.
const HOLD_TIMEOUT: Duration = Duration::from_secs(5);
const HOLD_POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub(crate) struct KvTransactions(pub(crate) Kv);

impl KvTransactions {
    /// Runs `then` if `key` has `revision`. Returns the store's revision afterwards.
    async fn write_if(&self, key: &str, revision: u64, then: Vec<Op>) -> Result<Option<u64>, String> {
        let txn = Txn { compare: vec![Compare::changed(key, Revision(revision))], ..Txn::of(then) };
        match self.0.txn(&txn).await.map_err(unavailable)? {
            TxnReply::Done(revision) => Ok(Some(revision.0)),
            TxnReply::Conflict(_) => Ok(None),
            TxnReply::Invalid(reason) => Err(reason),
        }
    }

    async fn wait_for_backup(&self) -> Result<(), String> {
        let began = tiebeam_world::now();
        while Held::Commits.is_held(&self.0).await.map_err(unavailable)? {
            if tiebeam_world::now().since(began) > HOLD_TIMEOUT {
                tracing::debug!("a backup still holds commits back, so the producer has to ask again");
                return Err("a backup holds commits back while it reads the ends of partitions".to_owned());
            }
            tiebeam_world::sleep(HOLD_POLL_INTERVAL).await;
        }
        Ok(())
    }
}

impl TransactionStore for KvTransactions {
    fn load<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<Stored>, String>> {
        Box::pin(async move { Ok(self.0.get(&format!("{PREFIX}{id}")).await.map_err(unavailable)?.map(stored)) })
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<(String, Stored)>, String>> {
        Box::pin(async move {
            let pairs = self.0.list(PREFIX).await.map_err(unavailable)?;
            Ok(pairs.into_iter().map(|pair| (pair.key[PREFIX.len()..].to_owned(), stored(pair))).collect())
        })
    }

    fn change<'a>(&'a self, id: &'a str, revision: u64, change: Change) -> BoxFuture<'a, Result<Option<u64>, String>> {
        Box::pin(async move {
            let key = format!("{PREFIX}{id}");
            let others = match change {
                Change::Put(value) => return self.write_if(&key, revision, vec![Op::put(&key, value)]).await,
                Change::Delete => {
                    let both = vec![Op::Delete(Keys::One(key.clone())), Op::Delete(Keys::Prefix(moved_prefix(id)))];
                    return self.write_if(&key, revision, both).await;
                }
                Change::PutOthers(others) => others,
            };

            for part in others.chunks(OPS_MAX) {
                let puts = part.iter().map(|(key, value)| Op::put(key, value.clone())).collect();
                if self.write_if(&key, revision, puts).await?.is_none() {
                    return Ok(None);
                }
            }
            Ok(Some(revision))
        })
    }

    fn commit<'a>(
        &'a self,
        id: &'a str,
        revision: u64,
        value: Bytes,
        groups: &'a BTreeSet<String>,
    ) -> BoxFuture<'a, Result<Option<u64>, String>> {
        Box::pin(async move {
            let mut txn = Txn::put_if(format!("{PREFIX}{id}"), Revision(revision), value);
            txn.compare.push(Compare::changed(Held::Commits.key(), Revision(0)));
            if !groups.is_empty() {
                txn.then.push(note_moved(id, groups));
            }
            match self.0.txn(&txn).await.map_err(unavailable)? {
                TxnReply::Done(revision) => Ok(Some(revision.0)),
                // After either conflict, the coordinator reads the entry and decides again.
                TxnReply::Conflict(_) => self.wait_for_backup().await.map(|()| None),
                TxnReply::Invalid(reason) => Err(reason),
            }
        })
    }
}

/// Returns whether the cluster knows any transactional id.
#[cfg(feature = "backup")]
pub(crate) async fn are_used(kv: &Kv) -> Result<bool, KvError> {
    Ok(!kv.range(&Keys::Prefix(PREFIX.to_owned()), "", 1).await?.pairs.is_empty())
}

fn stored(pair: Pair) -> Stored {
    Stored { revision: pair.revision.0, bytes: pair.value }
}

#[expect(clippy::needless_pass_by_value, reason = "it is passed to map_err")]
fn unavailable(error: KvError) -> String {
    error_chain(&error)
}

/// Ends abandoned transactions while this node leads the key store. Never returns.
pub(crate) async fn end_abandoned(node: NodeTopics, replicas: Replicas) {
    join(end_expired(&node, &replicas), end_orphans(&node, &replicas)).await;
}

async fn end_orphans(node: &NodeTopics, replicas: &Replicas) {
    let coordinator = node.topics().transaction_coordinator(None);
    // The epoch of the last look that reached all partitions, and the epoch that has had two.
    let mut scanned = None;
    let mut finished = None;
    loop {
        tiebeam_world::tick(SCAN_INTERVAL).await;
        let epoch = node.catalog().kv().known_epoch().filter(|epoch| epoch.cause == EpochCause::Recovery);
        let leader = replicas.get::<KvState>(GroupId::META).and_then(|meta| meta.leader());
        if epoch.is_none() || epoch == finished || leader != Some(node.cluster.node()) {
            continue;
        }

        match coordinator.end_orphans().await {
            Ok(()) if scanned == epoch => finished = epoch,
            Ok(()) => scanned = epoch,
            Err(error) => tracing::debug!(%error, "not all partitions can be searched for lost transactions yet"),
        }
        tiebeam_world::sleep(ORPHAN_SCAN_INTERVAL).await;
    }
}

async fn end_expired(node: &NodeTopics, replicas: &Replicas) {
    let coordinator = node.topics().transaction_coordinator(None);
    let me = node.cluster.node();
    let mut pause = SCAN_INTERVAL;
    loop {
        tiebeam_world::tick(pause).await;
        let is_leader = replicas.get::<KvState>(GroupId::META).is_some_and(|meta| meta.leader() == Some(me));
        // A wrong clock would abort all transactions.
        if let Some(now_ms) = node.cluster.clock().verified_now_ms()
            && is_leader
            && node.cluster.version() >= ClusterVersion::V3
        {
            match coordinator.end_abandoned(now_ms).await {
                Ok(ids) => pause = SCAN_INTERVAL.max(PAUSE_PER_ID.saturating_mul(ids.try_into().unwrap_or(u32::MAX))),
                Err(error) => tracing::debug!(%error, "transactions can't be listed, trying again"),
            }
        }
    }
}
