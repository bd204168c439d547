use futures::future::BoxFuture;
use tiebeam_wire::ClusterVersion;
use tiebeam_world::lock;

use super::{Kv, KvError, TIMEOUT, unexpected_reply};
use crate::epoch::{BeginEpoch, EPOCH_QUERY, Epoch, EpochCause};
use crate::message::{CommandReply, decode};

impl Kv {
    /// Returns the cluster's epoch; `None` before cluster version 4. The read is linearizable.
    ///
    /// Store its number with what you remember about the cluster, such as an offset. If the number differs later, the
    /// cluster may have lost writes meanwhile.
    ///
    /// # Errors
    /// Returns [`KvError`].
    pub fn epoch(&self) -> BoxFuture<'_, Result<Option<Epoch>, KvError>> {
        Box::pin(async move {
            let mut epoch = self.read_epoch().await?;
            if epoch.is_none() && self.client.cluster_version(TIMEOUT).await.is_ok_and(|now| now >= ClusterVersion::V4)
            {
                // The first epoch begins with the first write at version 4, and there may have been none.
                match self.begin_epoch(EpochCause::First, 0).await {
                    Ok(()) => epoch = self.read_epoch().await?,
                    // The leader doesn't know of the version yet.
                    Err(KvError::Refused(_)) => {}
                    Err(error) => return Err(error),
                }
            }

            if let Some(epoch) = epoch {
                // An id from before the first epoch isn't unique among clusters.
                self.session.close_below(epoch.first);
            }
            *lock(&self.known_epoch) = epoch;
            Ok(epoch)
        })
    }

    /// Returns the last result of [`Kv::epoch`], which a node keeps current. A cache is valid while this stays the
    /// same.
    #[must_use]
    #[doc(hidden)]
    pub fn known_epoch(&self) -> Option<Epoch> {
        *lock(&self.known_epoch)
    }

    /// Returns the epoch that any replica has reached. It needs no majority.
    ///
    /// # Errors
    /// Returns [`KvError::Unreachable`] if no replica can be reached.
    #[doc(hidden)]
    pub async fn stale_epoch(&self) -> Result<Option<Epoch>, KvError> {
        into_epoch(&self.client.query_stale(&self.route, EPOCH_QUERY, TIMEOUT).await?.unwrap_or_default())
    }

    /// Begins an epoch whose number is at least `number_min`.
    ///
    /// # Errors
    /// Returns [`KvError::Refused`] before cluster version 4, or another [`KvError`].
    #[doc(hidden)]
    pub fn begin_epoch(&self, cause: EpochCause, number_min: u64) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(async move {
            let mut begin = BeginEpoch::now(cause, &self.client.clock());
            begin.number_min = begin.number_min.max(number_min);
            match decode(&self.client.propose(&self.route, begin.encode(), TIMEOUT).await?)? {
                CommandReply::Done => Ok(()),
                CommandReply::Refused(reason) => Err(KvError::Refused(reason)),
                other => Err(unexpected_reply(&other)),
            }
        })
    }

    async fn read_epoch(&self) -> Result<Option<Epoch>, KvError> {
        into_epoch(&self.client.query(&self.route, EPOCH_QUERY, TIMEOUT).await?)
    }
}

/// A replica with an older program gives an empty answer.
fn into_epoch(answer: &[u8]) -> Result<Option<Epoch>, KvError> {
    if answer.is_empty() { Ok(None) } else { Ok(decode(answer)?) }
}
