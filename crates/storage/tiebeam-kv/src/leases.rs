//! Leases delete the keys attached to them when nobody renews them.
//!
//! The log records when a lease is granted and when it ends. Only the leader knows when each lease expires, by its own
//! monotonic clock and in memory, so renewing a hundred thousand leases writes nothing. A new leader restarts every
//! lease with its full TTL. A lease may therefore last longer than its TTL, but never shorter.
//!
//! Further reading: "Leases: An Efficient Fault-Tolerant Mechanism for Distributed File Cache Consistency" (Gray and
//! Cheriton, 1989).

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, HashMap, HashSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam_kv_client::{LEASE_MAX, LEASE_MIN, LEASES_MAX, LeaseId};
use tiebeam_wire::Instant;
use tiebeam_world::lock;
use tokio::sync::Notify;

use crate::paged::PagedMap;

/// All leases, and the keys attached to them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Leases {
    granted: PagedMap<LeaseId, GrantedLease>,
    /// Exists only in memory: each replica has its own.
    #[serde(skip)]
    timers: LeaseTimers,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct GrantedLease {
    ttl: Duration,
    keys: BTreeSet<String>,
}

/// Why a lease isn't granted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum GrantError {
    #[error("lease TTL {0:?} is not valid: use {LEASE_MIN:?} to {LEASE_MAX:?}")]
    Ttl(Duration),
    #[error("too many leases: the store has {LEASES_MAX}, which is the limit")]
    TooMany,
}

impl Leases {
    /// Grants a lease. Its timer starts now if this replica leads.
    pub(crate) fn grant(&mut self, id: LeaseId, ttl: Duration) -> Result<(), GrantError> {
        if !(LEASE_MIN..=LEASE_MAX).contains(&ttl) {
            return Err(GrantError::Ttl(ttl));
        }
        if self.granted.len() >= LEASES_MAX {
            return Err(GrantError::TooMany);
        }
        self.granted.insert(id, GrantedLease { ttl, keys: BTreeSet::new() });
        self.timers.add(id, ttl);
        Ok(())
    }

    /// Ends a lease and returns the keys that were attached to it.
    pub(crate) fn revoke(&mut self, id: LeaseId) -> BTreeSet<String> {
        self.timers.remove(id);
        self.granted.remove(&id).map(|granted| granted.keys).unwrap_or_default()
    }

    pub(crate) fn count(&self) -> usize {
        self.granted.len()
    }

    pub(crate) fn contains(&self, id: LeaseId) -> bool {
        self.granted.get(&id).is_some()
    }

    /// Attaches a key to a lease.
    pub(crate) fn attach(&mut self, id: LeaseId, key: &str) {
        if let Some(granted) = self.granted.get_mut(&id) {
            granted.keys.insert(key.to_owned());
        }
    }

    /// Detaches a key from a lease.
    pub(crate) fn detach(&mut self, id: LeaseId, key: &str) {
        if let Some(granted) = self.granted.get_mut(&id) {
            granted.keys.remove(key);
        }
    }

    /// Renews a lease for its full TTL. Returns false if the lease has ended.
    pub(crate) fn keep_alive(&self, id: LeaseId) -> bool {
        self.granted.get(&id).is_some_and(|granted| self.timers.keep_alive(id, granted.ttl))
    }

    /// Starts the timers of a new leader, with the full TTL of each lease.
    pub(crate) fn start_timers(&self) -> LeaseTimers {
        let now = tiebeam_world::now();
        let mut deadlines = Deadlines::default();
        for (id, granted) in self.granted.iter() {
            deadlines.add(*id, now + granted.ttl);
        }
        *self.timers.deadlines() = Some(deadlines);
        self.timers.clone()
    }

    /// Takes over the leases of a snapshot and keeps this replica's timers.
    pub(crate) fn restore_grants(&mut self, others: Self) {
        self.granted = others.granted;
    }
}

/// When each lease expires. Only the leader fills it.
#[derive(Clone, Default)]
pub(crate) struct LeaseTimers {
    deadlines: Arc<Mutex<Option<Deadlines>>>,
    /// Wakes the task that waits for the next expiry when a lease is added.
    lease_added: Arc<Notify>,
}

#[derive(Default)]
struct Deadlines {
    expires_at: HashMap<LeaseId, Instant>,
    /// Each lease once. Its time may be too early, since renewals change only `expires_at`.
    queue: BinaryHeap<Reverse<(Instant, LeaseId)>>,
    /// Expired leases whose end is being written to the log. They can't be renewed any more.
    revoking: HashSet<LeaseId>,
}

// Timers are not replicated, so they don't count when states are compared.
impl PartialEq for LeaseTimers {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for LeaseTimers {}

impl fmt::Debug for LeaseTimers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LeaseTimers")
    }
}

impl LeaseTimers {
    /// Stops the timers, because this replica no longer leads.
    pub(crate) fn stop(&self) {
        *self.deadlines() = None;
    }

    /// Removes up to `max` leases that have expired at `now`, and returns when the next one may expire, if any lease is
    /// left. Returns `None` if the timers were stopped.
    pub(crate) fn take_expired(&self, now: Instant, max: usize) -> Option<(Vec<LeaseId>, Option<Instant>)> {
        self.deadlines().as_mut().map(|deadlines| deadlines.take_expired(now, max))
    }

    /// Waits until a lease was added. Cancel safe.
    pub(crate) async fn lease_added(&self) {
        self.lease_added.notified().await;
    }

    fn deadlines(&self) -> MutexGuard<'_, Option<Deadlines>> {
        lock(&self.deadlines)
    }

    fn add(&self, id: LeaseId, ttl: Duration) {
        if let Some(deadlines) = &mut *self.deadlines() {
            deadlines.add(id, tiebeam_world::now() + ttl);
            self.lease_added.notify_one();
        }
    }

    fn keep_alive(&self, id: LeaseId, ttl: Duration) -> bool {
        // A new leader that has no timers yet will restart all leases with their full TTL.
        let Some(deadlines) = &mut *self.deadlines() else { return true };
        if deadlines.revoking.contains(&id) {
            return false;
        }
        deadlines.expires_at.insert(id, tiebeam_world::now() + ttl);
        true
    }

    fn remove(&self, id: LeaseId) {
        if let Some(deadlines) = &mut *self.deadlines() {
            deadlines.expires_at.remove(&id);
            deadlines.revoking.remove(&id);
        }
    }
}

impl Deadlines {
    fn add(&mut self, id: LeaseId, until: Instant) {
        self.expires_at.insert(id, until);
        self.queue.push(Reverse((until, id)));
    }

    /// Removes up to `max` expired leases, and returns when to look again, if any lease is left.
    fn take_expired(&mut self, now: Instant, max: usize) -> (Vec<LeaseId>, Option<Instant>) {
        let mut expired = Vec::new();
        while let Some(&Reverse((at, id))) = self.queue.peek() {
            if at > now || expired.len() >= max {
                return (expired, Some(at));
            }

            self.queue.pop();
            match self.expires_at.get(&id) {
                // The lease was revoked in the meantime.
                None => {}
                Some(&until) if until > now => self.queue.push(Reverse((until, id))),
                Some(_) => {
                    self.expires_at.remove(&id);
                    self.revoking.insert(id);
                    expired.push(id);
                }
            }
        }
        (expired, None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(ms: u64) -> Instant {
        Instant { nanos: ms * 1_000_000 }
    }

    #[test]
    fn renewed_lease_does_not_expire() {
        let mut deadlines = Deadlines::default();
        deadlines.add(LeaseId(1), at(1000));
        deadlines.add(LeaseId(2), at(1500));
        assert_eq!(deadlines.take_expired(at(999), 9), (vec![], Some(at(1000))));
        deadlines.expires_at.insert(LeaseId(1), at(2000));
        assert_eq!(deadlines.take_expired(at(1600), 9), (vec![LeaseId(2)], Some(at(2000))));
        assert_eq!(deadlines.take_expired(at(2000), 9), (vec![LeaseId(1)], None));
        assert!(deadlines.revoking.contains(&LeaseId(1)), "an expired lease can't be renewed");
    }

    #[test]
    fn leases_expire_in_batches() {
        let mut deadlines = Deadlines::default();
        (0..5).for_each(|id| deadlines.add(LeaseId(id), at(id)));
        assert_eq!(deadlines.take_expired(at(9), 3).0.len(), 3);
        assert_eq!(deadlines.take_expired(at(9), 3), (vec![LeaseId(3), LeaseId(4)], None));
    }
}
