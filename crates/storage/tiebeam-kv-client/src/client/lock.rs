//! Distributed locks and leader election.

use bytes::Bytes;

use super::{Kv, KvError, Lease};
use crate::txn::{Compare, Keys, Op, Pair, Revision, Test, Txn, TxnReply};

/// A lock or leadership that this caller holds until it releases it or the lease ends.
#[derive(Debug)]
pub struct HeldLock {
    kv: Kv,
    key: String,
    created: Revision,
}

impl Kv {
    /// Waits for the lock `name` and acquires it. Callers acquire it in the order in which they asked.
    ///
    /// A holder can be paused for longer than its lease lasts, and learn late that someone else holds the lock. The
    /// protected resource must therefore refuse a request whose [`HeldLock::fence`] is smaller than one that it has
    /// seen.
    ///
    /// Neither an error nor dropping the future leaves the queue: the lease may still acquire the lock. Call this again
    /// with the same lease, or revoke the lease.
    ///
    /// # Errors
    /// Returns [`KvError::LeaseEnded`] if `lease` ends while this waits, [`KvError::Refused`] if it had already ended,
    /// [`KvError::Unreachable`] if the store has had no leader for 20 s, or another [`KvError`].
    pub async fn lock(&self, name: &str, lease: &Lease) -> Result<HeldLock, KvError> {
        self.campaign(name, Bytes::new(), lease).await
    }

    /// Runs for the leadership `name` and waits until this caller is elected. Others read `value` with [`Kv::holder`].
    ///
    /// # Errors
    /// Fails as [`Kv::lock`] does.
    pub async fn campaign(
        &self,
        name: &str,
        value: impl Into<Bytes> + Send,
        lease: &Lease,
    ) -> Result<HeldLock, KvError> {
        let key = format!("{}{:016x}", queue_prefix(name), lease.id().0);
        let enqueue = Op::Put { key: key.clone(), value: value.into(), lease: Some(lease.id()) };
        let absent = Compare { key: key.clone(), test: Test::Created(Revision(0)) };
        let created = match self.txn(&Txn { compare: vec![absent], ..Txn::of(vec![enqueue]) }).await {
            Ok(TxnReply::Done(revision)) => revision,
            Ok(TxnReply::Conflict(found)) => found.first().map(|pair| pair.created).ok_or(KvError::LeaseEnded)?,
            Ok(TxnReply::Invalid(reason)) => return Err(KvError::Refused(reason)),
            Err(error) => return Err(error),
        };

        loop {
            let (revision, waiting) = self.lock_queue(name).await?;
            if !waiting.iter().any(|pair| pair.created == created && pair.key == key) {
                return Err(KvError::LeaseEnded);
            }
            let Some(before) = waiting.into_iter().rfind(|pair| pair.created < created) else {
                return Ok(HeldLock { kv: self.clone(), key, created });
            };

            // Each caller watches only the one before it, so a release wakes one caller and not all.
            let mut watch = self.watch(Keys::One(before.key), Some(revision)).await?;
            tokio::select! {
                changed = watch.next_requiring_leader() => match changed {
                    Ok(_) | Err(KvError::Compacted { .. }) => {}
                    Err(error) => return Err(error),
                },
                () = lease.ended() => return Err(KvError::LeaseEnded),
            }
        }
    }

    /// Returns the value and the fencing token of the holder of the lock or leadership `name`, or none if nobody holds
    /// it.
    ///
    /// # Errors
    /// Returns [`KvError`].
    pub async fn holder(&self, name: &str) -> Result<Option<(Bytes, Revision)>, KvError> {
        let (_, waiting) = self.lock_queue(name).await?;
        Ok(waiting.into_iter().next().map(|pair| (pair.value, pair.created)))
    }

    /// Returns the holder and all waiters, in order, and a revision from which changes to this queue can be watched.
    async fn lock_queue(&self, name: &str) -> Result<(Revision, Vec<Pair>), KvError> {
        // The revision is read first, so a watch from there sees all changes that happen while the queue is read.
        let revision = self.range(&Keys::One(String::new()), "", 0).await?.revision;
        let prefix = queue_prefix(name);
        let mut waiting = self.list(&prefix).await?;
        waiting.retain(|pair| is_directly_below(&prefix, &pair.key));
        waiting.sort_unstable_by_key(|pair| pair.created);
        Ok((revision, waiting))
    }
}

impl HeldLock {
    /// Returns the fencing token, which grows with each holder.
    #[must_use]
    pub const fn fence(&self) -> Revision {
        self.created
    }

    /// Releases the lock to the next caller in the queue.
    ///
    /// # Errors
    /// Returns [`KvError`]. The lock is then released when its lease ends.
    pub async fn release(self) -> Result<(), KvError> {
        let mine = Compare { key: self.key.clone(), test: Test::Created(self.created) };
        let release = Txn { compare: vec![mine], ..Txn::of(vec![Op::Delete(Keys::One(self.key))]) };
        self.kv.txn(&release).await.map(drop)
    }
}

fn queue_prefix(name: &str) -> String {
    format!("seats/{name}/")
}

/// Returns whether `key` is `prefix` and one more part. The keys of a lock or barrier `a/b` have the prefix of `a`,
/// too.
pub(super) fn is_directly_below(prefix: &str, key: &str) -> bool {
    key.strip_prefix(prefix).is_some_and(|rest| !rest.contains('/'))
}
