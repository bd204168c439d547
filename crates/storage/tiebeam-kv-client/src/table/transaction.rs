use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_resilience::Backoff;

use super::{Row, TableError, decode, index_key, row_key};
use crate::client::{Kv, KvError};
use crate::txn::{Compare, Keys, Op, Revision, Txn, TxnReply};

/// How often a transaction is tried when others change the same rows.
const ATTEMPTS: u32 = 100;
const BACKOFF: Backoff =
    Backoff { first: std::time::Duration::from_millis(1), max: std::time::Duration::from_millis(100) };

/// Reads and writes rows atomically. A transaction may touch 128 keys; each index entry of a written row counts as one.
#[derive(Debug)]
pub struct Transaction {
    kv: Kv,
    /// The values that were read, with the revisions of their last changes.
    reads: BTreeMap<String, (Option<Bytes>, Revision)>,
    /// The new values, or none for deleted keys.
    writes: BTreeMap<String, Option<Bytes>>,
}

impl Kv {
    /// Runs `act` as one optimistic transaction: its writes are applied only if nothing that it read has changed by
    /// then. Otherwise `act` runs again, so it should have no other effects, and should own what it captures.
    ///
    /// # Errors
    /// Returns the error of `act`, after which nothing was written, [`TableError::Overtaken`] or [`KvError`].
    pub async fn transaction<T: Send>(
        &self,
        act: impl for<'a> Fn(&'a mut Transaction) -> BoxFuture<'a, Result<T, TableError>> + Send + Sync,
    ) -> Result<T, TableError> {
        Ok(self.transaction_with_revision(act).await?.0)
    }

    /// As [`Kv::transaction`], for an `act` that fails with an error of the caller's.
    ///
    /// # Errors
    /// As [`Kv::transaction`].
    pub async fn try_transaction<T: Send, E: From<TableError>>(
        &self,
        act: impl for<'a> Fn(&'a mut Transaction) -> BoxFuture<'a, Result<T, E>> + Send + Sync,
    ) -> Result<T, E> {
        Ok(self.transaction_with_revision(act).await?.0)
    }

    /// As [`Kv::try_transaction`], and also returns the revision at which the writes were applied.
    pub(crate) async fn transaction_with_revision<T: Send, E: From<TableError>>(
        &self,
        act: impl for<'a> Fn(&'a mut Transaction) -> BoxFuture<'a, Result<T, E>> + Send + Sync,
    ) -> Result<(T, Revision), E> {
        tiebeam_world::consume_budget().await;
        let mut retries = RetryBackoff::default();
        loop {
            let mut rows = self.begin_transaction();
            let result = act(&mut rows).await?;
            if let Some(revision) = rows.commit().await.map_err(TableError::from)? {
                return Ok((result, revision));
            }
            retries.wait().await?;
        }
    }

    pub(crate) fn begin_transaction(&self) -> Transaction {
        Transaction { kv: self.clone(), reads: BTreeMap::new(), writes: BTreeMap::new() }
    }
}

/// Counts and delays the retries of a transaction.
#[derive(Default)]
pub(super) struct RetryBackoff(u32);

impl RetryBackoff {
    /// Waits before the next try, longer each time. Fails after the last try.
    pub(super) async fn wait(&mut self) -> Result<(), TableError> {
        tiebeam_world::sleep(BACKOFF.delay(self.0, tiebeam_world::random())).await;
        self.0 += 1;
        tracing::debug!(attempt = self.0, attempts_max = ATTEMPTS, "rows that a transaction read have changed");
        if self.0 < ATTEMPTS { Ok(()) } else { Err(TableError::Overtaken(ATTEMPTS)) }
    }
}

impl Transaction {
    /// Returns the row of `key`, including changes by this transaction.
    ///
    /// # Errors
    /// Returns [`TableError`].
    pub async fn read<R: Row>(&mut self, key: &str) -> Result<Option<R>, TableError> {
        tiebeam_world::consume_budget().await;
        let key = row_key::<R>(key);
        let value = self.get(&key).await?;
        value.map(|value| decode(&key, &value)).transpose()
    }

    /// Writes `row`, and replaces the row with the same key.
    ///
    /// # Errors
    /// Returns [`TableError`].
    pub async fn write<R: Row>(&mut self, row: &R) -> Result<(), TableError> {
        let key = row.key();
        self.remove_row::<R>(&key).await?;
        for (index, value) in row.indexes() {
            self.writes.insert(index_key::<R>(index, &value, &key), Some(key.clone().into()));
        }
        let text = serde_json::to_vec(row).map_err(|source| TableError::Row { key: key.clone(), source })?;
        self.writes.insert(row_key::<R>(&key), Some(text.into()));
        Ok(())
    }

    /// Deletes the row of `key`. Returns whether it existed.
    ///
    /// # Errors
    /// Returns [`TableError`].
    pub async fn delete<R: Row>(&mut self, key: &str) -> Result<bool, TableError> {
        self.remove_row::<R>(key).await
    }

    /// Deletes a row with its index entries.
    async fn remove_row<R: Row>(&mut self, key: &str) -> Result<bool, TableError> {
        let Some(before) = self.read::<R>(key).await? else { return Ok(false) };
        for (index, value) in before.indexes() {
            self.writes.insert(index_key::<R>(index, &value, key), None);
        }
        self.writes.insert(row_key::<R>(key), None);
        Ok(true)
    }

    async fn get(&mut self, key: &str) -> Result<Option<Bytes>, KvError> {
        if let Some(written) = self.writes.get(key) {
            return Ok(written.clone());
        }
        if let Some((value, _)) = self.reads.get(key) {
            return Ok(value.clone());
        }
        let pair = self.kv.get(key).await?;
        let seen = pair.map_or((None, Revision(0)), |pair| (Some(pair.value), pair.revision));
        self.reads.insert(key.to_owned(), seen.clone());
        Ok(seen.0)
    }

    /// Removes the write of `key`, and returns its value.
    pub(crate) fn take_write(&mut self, key: &str) -> Option<Bytes> {
        self.writes.remove(key).flatten()
    }

    /// Returns the client, and the writes under the condition that nothing that was read has changed.
    pub(crate) fn into_parts(self) -> (Kv, Txn) {
        let Self { kv, reads, writes } = self;
        let compare = reads.into_iter().map(|(key, (_, revision))| Compare::changed(key, revision)).collect();
        let act = |(key, value): (String, Option<Bytes>)| match value {
            Some(value) => Op::put(key, value),
            None => Op::Delete(Keys::One(key)),
        };
        let txn = Txn { compare, ..Txn::of(writes.into_iter().map(act).collect()) };
        (kv, txn)
    }

    /// Applies the writes and returns their revision, or none if something that was read has changed.
    pub(super) async fn commit(self) -> Result<Option<Revision>, KvError> {
        let (kv, txn) = self.into_parts();
        match kv.txn(&txn).await? {
            TxnReply::Done(revision) => Ok(Some(revision)),
            TxnReply::Conflict(_) => Ok(None),
            TxnReply::Invalid(reason) => Err(KvError::Refused(reason)),
        }
    }
}
