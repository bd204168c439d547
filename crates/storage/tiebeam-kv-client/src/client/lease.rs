use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_wire::Instant;
use tiebeam_world::TaskGuard;
use tokio::sync::watch;

use super::{Kv, KvError, TIMEOUT, unexpected_reply};
use crate::lease_id::LeaseId;
use crate::message::{Command, CommandReply, Query, QueryReply};

/// A lease that is renewed until this value is dropped. Then it expires, and the store deletes the keys attached to it.
#[derive(Debug)]
pub struct Lease {
    id: LeaseId,
    kv: Kv,
    has_ended: watch::Receiver<bool>,
    _keep_alive: TaskGuard,
}

impl Kv {
    /// Takes a lease with a TTL of 1 second to 1 day, and renews it in the background.
    ///
    /// # Errors
    /// Returns [`KvError::Refused`] if the TTL is out of range or the store has too many leases, and
    /// [`KvError::Unreachable`].
    pub fn lease(&self, ttl: Duration) -> BoxFuture<'_, Result<Lease, KvError>> {
        Box::pin(async move {
            let requested_at = tiebeam_world::now();
            let id = self.grant_lease(ttl).await?;
            let (ended, has_ended) = watch::channel(false);
            let kv = self.clone();
            let keep_alive = tiebeam_world::spawn("kv.lease", async move {
                kv.keep_alive_until_ended(id, ttl, requested_at + ttl).await;
                ended.send_replace(true);
            });
            Ok(Lease { id, kv: self.clone(), has_ended, _keep_alive: keep_alive.into_guard() })
        })
    }

    /// Takes a lease without renewing it. Call [`Kv::keep_lease_alive`] to renew it. For callers that can't hold a
    /// [`Lease`], such as HTTP handlers.
    ///
    /// # Errors
    /// Fails as [`Kv::lease`] does.
    pub async fn grant_lease(&self, ttl: Duration) -> Result<LeaseId, KvError> {
        // If the command is applied twice, nobody renews the first lease, and it expires.
        match self.propose(&Command::GrantLease(ttl)).await? {
            CommandReply::LeaseGranted(id) => Ok(id),
            other => Err(unexpected_reply(&other)),
        }
    }

    /// Renews a lease for its full TTL. Returns false if it has ended.
    ///
    /// # Errors
    /// Returns [`KvError::Unreachable`].
    pub async fn keep_lease_alive(&self, id: LeaseId) -> Result<bool, KvError> {
        Ok(self.query(&Query::KeepLeaseAlive(id), TIMEOUT).await? == QueryReply::LeaseKept(true))
    }

    /// Ends a lease and deletes the keys attached to it.
    ///
    /// # Errors
    /// Returns [`KvError`]. The lease then ends when it expires.
    pub async fn revoke_lease(&self, id: LeaseId) -> Result<(), KvError> {
        self.propose(&Command::RevokeLeases(vec![id])).await.map(drop)
    }

    /// Renews a lease until it has ended, or may have. The deadline counts from before each request, and the store's
    /// from after it, so this side gives up first.
    async fn keep_alive_until_ended(&self, id: LeaseId, ttl: Duration, mut expires_at: Instant) {
        loop {
            tiebeam_world::sleep(ttl / 3).await;
            let requested_at = tiebeam_world::now();
            if requested_at >= expires_at {
                tracing::debug!(lease = %id, ?ttl, "lease counts as ended, because it wasn't renewed in time");
                return;
            }
            match self.query(&Query::KeepLeaseAlive(id), expires_at.since(requested_at)).await {
                Ok(QueryReply::LeaseKept(true)) => expires_at = requested_at + ttl,
                Ok(_) => {
                    tracing::debug!(lease = %id, ?ttl, "store says that the lease has ended");
                    return;
                }
                Err(error) => tracing::debug!(lease = %id, %error, "lease can't be renewed, retrying"),
            }
        }
    }
}

impl Lease {
    /// Returns the lease's id, to attach keys to it.
    #[must_use]
    pub const fn id(&self) -> LeaseId {
        self.id
    }

    /// Waits until the lease has ended, or may have ended because the store can't be reached. From then on, the
    /// attached keys may belong to someone else.
    pub async fn ended(&self) {
        tiebeam_world::consume_budget().await;
        // The sender is gone only when the runtime shuts down.
        let _ = self.has_ended.clone().wait_for(|ended| *ended).await;
    }

    /// Ends the lease now, and deletes the keys attached to it.
    ///
    /// # Errors
    /// Returns [`KvError`]. The lease then ends when it expires.
    pub async fn revoke(self) -> Result<(), KvError> {
        self.kv.revoke_lease(self.id).await
    }
}
