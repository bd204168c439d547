//! Revokes expired leases on the leader.

use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_kv_client::LEASE_MAX;
use tiebeam_kv_client::message::{Command, encode};
use tiebeam_log::Group;

use crate::leases::LeaseTimers;
use crate::state::KvState;

/// Ends expired leases whenever this replica leads. Run it beside each replica of a store; it never returns.
pub fn expire_leases(group: Group<KvState>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        loop {
            let term = group.wait_until_leader().await;
            let timers = group.read(|state| state.leases().start_timers());
            tracing::debug!(group = %group.id(), ?term, "new leader gives each lease its full TTL");

            tokio::select! {
                () = group.deposed(term) => {}
                () = revoke_expired(&group, &timers) => {}
            }
            timers.stop();
            tracing::debug!(group = %group.id(), ?term, "replica no longer watches the expiry of leases");
        }
    })
}

/// Revokes leases as they expire. Returns when this replica can't do so any more.
async fn revoke_expired(group: &Group<KvState>, timers: &LeaseTimers) {
    let early = if tiebeam_world::mutation("end-leases-early") { LEASE_MAX } else { Duration::ZERO };
    loop {
        let now = tiebeam_world::now() + early;
        let Some((expired, next)) = timers.take_expired(now, REVOKED_PER_ENTRY_MAX) else { return };
        if expired.is_empty() {
            let until_next = next.map_or(LEASE_MAX, |next| next.since(now));
            // After either event the next expiry must be determined again.
            let _ = tiebeam_world::timeout(until_next, timers.lease_added()).await;
            continue;
        }

        tracing::debug!(group = %group.id(), leases = ?expired, "revoking leases that weren't renewed in time");
        if let Err(error) = group.propose(encode(&Command::RevokeLeases(expired))).await {
            tracing::debug!(%error, "expired leases were not revoked; the next leader revokes them");
            return;
        }
    }
}

/// The largest number of leases that one log entry revokes.
const REVOKED_PER_ENTRY_MAX: usize = 1_000;
