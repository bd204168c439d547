use std::time::Duration;

use futures::future::BoxFuture;

use super::{Kv, KvError, TIMEOUT};
use crate::change::Changes;
use crate::message::{Query, QueryReply, decode, encode};
use crate::txn::{Keys, Revision};

/// The pause after an answer that only covers other keys. A replica answers at each change of any key, so without it a
/// busy store would get one request from each node for each write.
const UNRELATED_PAUSE: Duration = Duration::from_millis(100);

impl Kv {
    /// Returns the store's revision. The read is linearizable.
    ///
    /// # Errors
    /// Returns [`KvError`].
    #[doc(hidden)]
    pub async fn revision(&self) -> Result<Revision, KvError> {
        Ok(self.query_pairs(&Query::Get(String::new())).await?.revision)
    }

    /// Waits until `keys` have changed after the revision `seen`, returns the changes, and advances `seen`. Cancel
    /// safe.
    ///
    /// Unlike a [`Watch`](crate::Watch), this doesn't transfer the changes of all other keys, so every node can afford
    /// it. While other keys change, the answer comes up to 100 ms later.
    ///
    /// # Errors
    /// Returns [`KvError::Compacted`] if changes were dropped or the store is behind `seen`, or another [`KvError`].
    #[doc(hidden)]
    pub fn wait_for_changes<'a>(
        &'a self,
        keys: &'a Keys,
        seen: &'a mut Revision,
    ) -> BoxFuture<'a, Result<Vec<Changes>, KvError>> {
        Box::pin(async move {
            loop {
                let (upto, changes) = self.poll_changes(keys, *seen).await?;
                *seen = upto;
                if !changes.is_empty() {
                    return Ok(changes);
                }
                tiebeam_world::sleep(UNRELATED_PAUSE).await;
            }
        })
    }

    /// Waits until at least one of `keys` exists. It costs as little as [`Kv::wait_for_changes`].
    ///
    /// # Errors
    /// Returns [`KvError`].
    #[doc(hidden)]
    pub fn wait_for_any<'a>(&'a self, keys: &'a Keys) -> BoxFuture<'a, Result<(), KvError>> {
        Box::pin(async move {
            loop {
                let mut page = self.range(keys, "", 1).await?;
                if !page.pairs.is_empty() {
                    return Ok(());
                }
                self.wait_for_changes(keys, &mut page.revision).await?;
            }
        })
    }

    async fn poll_changes(&self, keys: &Keys, after: Revision) -> Result<(Revision, Vec<Changes>), KvError> {
        let query = encode(&Query::Changes { keys: Some(keys.clone()), after, waits: true });
        let Some(answer) = self.client.query_stale(&self.route, &query, TIMEOUT).await? else {
            // The replica is also silent if it is cut off, or if the store has lost revisions.
            return match self.revision().await? {
                now if now < after => Err(KvError::Compacted { first: Revision(now.0 + 1) }),
                now if now > after => self.changes_after(keys, after).await,
                now => Ok((now, Vec::new())),
            };
        };
        into_changes(decode(&answer)?)
    }
}

pub(super) fn into_changes(reply: QueryReply) -> Result<(Revision, Vec<Changes>), KvError> {
    match reply {
        QueryReply::Changes { upto, changes } => Ok((upto, changes)),
        QueryReply::Compacted { first } => Err(KvError::Compacted { first }),
        other => Err(KvError::Refused(format!("unexpected answer: {other:?}"))),
    }
}
