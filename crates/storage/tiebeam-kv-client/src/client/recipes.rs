//! Counters and barriers, built from transactions and watches alone.

use super::lock::is_directly_below;
use super::{Kv, KvError, Lease};
use crate::txn::{Compare, Keys, Op, Revision, Test, Txn, TxnReply};

impl Kv {
    /// Adds `by` to a counter and returns the sum. Each call counts exactly once. The key holds decimal digits; a
    /// missing key counts as 0.
    ///
    /// # Errors
    /// Returns [`KvError::Refused`] if the key holds anything else or the sum exceeds 64 bits, and [`KvError`].
    pub async fn add(&self, key: &str, by: i64) -> Result<i64, KvError> {
        loop {
            let pair = self.get(key).await?;
            let (now, revision) = match &pair {
                Some(pair) => (std::str::from_utf8(&pair.value).ok().and_then(|text| text.parse().ok()), pair.revision),
                None => (Some(0), Revision(0)),
            };
            let Some(sum) = now.and_then(|now: i64| now.checked_add(by)) else {
                return Err(KvError::Refused(format!("{by} can't be added to the value of key {key:?}")));
            };
            if let TxnReply::Done(_) = self.txn(&Txn::put_if(key, revision, sum.to_string())).await? {
                return Ok(sum);
            }
        }
    }

    /// Waits at the barrier `name` until `count` callers, each with its own lease, have arrived. The barrier then stays
    /// open, and later callers pass at once. A caller whose lease ends no longer counts.
    ///
    /// # Errors
    /// Returns [`KvError::LeaseEnded`] if `lease` ends while this waits, and [`KvError`].
    pub async fn barrier(&self, name: &str, count: usize, lease: &Lease) -> Result<(), KvError> {
        let open = format!("barriers/{name}/open");
        let waiting = format!("barriers/{name}/waits/");
        let mine = format!("{waiting}{}", lease.id());
        let all = Keys::Prefix(format!("barriers/{name}/"));

        let arrive = Op::Put { key: mine.clone(), value: "".into(), lease: Some(lease.id()) };
        let mut seen = match self.txn(&Txn::of(vec![arrive])).await? {
            TxnReply::Done(revision) => revision,
            other => return Err(KvError::Refused(format!("{other:?}"))),
        };

        loop {
            let arrived = self.list(&format!("barriers/{name}/")).await?;
            if arrived.iter().any(|pair| pair.key == open) {
                return self.delete(Keys::One(mine)).await.map(drop);
            }

            if arrived.iter().filter(|pair| is_directly_below(&waiting, &pair.key)).count() >= count {
                let absent = Compare { key: open.clone(), test: Test::Created(Revision(0)) };
                // A failed comparison means that another caller has opened the barrier.
                self.txn(&Txn { compare: vec![absent], ..Txn::of(vec![Op::put(&open, "")]) }).await?;
                continue;
            }

            let mut watch = self.watch(all.clone(), Some(seen)).await?;
            tokio::select! {
                changed = watch.next_requiring_leader() => match changed {
                    Ok(changes) => seen = changes.revision,
                    Err(KvError::Compacted { first }) => seen = Revision(first.0 - 1),
                    Err(error) => return Err(error),
                },
                () = lease.ended() => return Err(KvError::LeaseEnded),
            }
        }
    }
}
