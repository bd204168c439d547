//! Assigns partitions to the members of a consumer group through the key store, on nodes and in clients.
//!
//! ```text
//! groups/members/TOPIC/GROUP/LEASE    one key for each member, which expires with its lease
//! lock groups/TOPIC/GROUP/PARTITION   held by the member that consumes the partition
//! ```
//!
//! Every member reads the same list of members and computes the same assignment, so the group needs no leader. A new
//! owner of a partition waits for its lock until the previous one has finished. If a member pauses for longer than its
//! lease, another member may take over its partitions. The partition's log then refuses the offsets that the paused
//! member commits.

mod declared;
mod group_use;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tiebeam_kv::{Compare, HeldLock, Keys, Kv, KvError, Lease, Op, Pair, Revision, Txn};
use tiebeam_resilience::Backoff;
use tiebeam_topics::catalog::TopicAdmin;
use tiebeam_topics::group::{AnnouncedMember, Assignment, Coordinator, JoinError, Member};
use tiebeam_topics::internal::{GroupUse, InternalGroup};
use tiebeam_wire::checksum;
use tokio::sync::{Mutex, mpsc};

pub(crate) use self::declared::Declaration;
use crate::announced::{Announced, LEASE, MEMBERS, is_announced};

/// The pauses between attempts to reach the key store.
const RETRY: Backoff = Backoff { first: Duration::from_millis(100), max: Duration::from_secs(5) };

/// Assigns partitions through the key store.
pub(crate) struct KvCoordinator {
    kv: Kv,
    catalog: Arc<dyn TopicAdmin>,
    /// The name of the node or client, which operators see in the list of members.
    name: String,
    announced: Mutex<Announced>,
}

impl KvCoordinator {
    pub(crate) fn new(kv: Kv, catalog: Arc<dyn TopicAdmin>, name: &str) -> Self {
        Self { kv, catalog, name: name.to_owned(), announced: Mutex::default() }
    }
}

impl Coordinator for KvCoordinator {
    fn join<'a>(&'a self, topic: &'a str, group: &'a str, partitions: u32) -> BoxFuture<'a, Result<Member, JoinError>> {
        async move {
            let path = format!("{topic}/{group}");
            let mut membership = Membership { kv: self.kv.clone(), name: self.name.clone(), path, partitions };
            let lease = membership.enter().await.map_err(|error| JoinError(Box::new(error)))?;
            // Each partition is assigned and revoked at most once before it is released, so these channels never fill
            // up.
            let (assign, assignments) = mpsc::channel(2 * partitions as usize + 2);
            let (released, releases) = mpsc::channel(partitions as usize + 1);
            tiebeam_world::spawn("topics.coordinator", async move { membership.run(lease, assign, releases).await });
            Ok(Member { assignments, released })
        }
        .boxed()
    }

    fn announce(&self, members: BTreeSet<AnnouncedMember>) -> BoxFuture<'_, Result<(), JoinError>> {
        async move {
            let replaced = self.announced.lock().await.replace(&self.kv, members).await;
            replaced.map_err(|error| JoinError(Box::new(error)))
        }
        .boxed()
    }

    fn members<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, Result<Vec<(String, String)>, JoinError>> {
        async move {
            let prefix = format!("{MEMBERS}{topic}/");
            let pairs = self.kv.list(&prefix).await.map_err(|error| JoinError(Box::new(error)))?;
            let member = |pair: Pair| {
                let (group, _) = pair.key.strip_prefix(&prefix)?.split_once('/')?;
                Some((group.to_owned(), String::from_utf8_lossy(&pair.value).into_owned()))
            };
            Ok(pairs.into_iter().filter_map(member).collect())
        }
        .boxed()
    }

    fn has_announced_members<'a>(&'a self, topic: &'a str, group: &'a str) -> BoxFuture<'a, Result<bool, JoinError>> {
        async move {
            let prefix = format!("{MEMBERS}{topic}/{group}/");
            let pairs = self.kv.list(&prefix).await.map_err(|error| JoinError(Box::new(error)))?;
            Ok(pairs.iter().any(|pair| is_announced(&pair.key[prefix.len()..])))
        }
        .boxed()
    }

    fn declared_groups<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, Result<Vec<String>, JoinError>> {
        declared::groups(&self.kv, &*self.catalog, topic).boxed()
    }

    fn group_use<'a>(&'a self, topic: &'a str, group: InternalGroup<'a>) -> BoxFuture<'a, Result<GroupUse, JoinError>> {
        async move { group_use::read(&self.kv, topic, group).await.map_err(|error| JoinError(Box::new(error))) }.boxed()
    }
}

/// One member of one group.
struct Membership {
    kv: Kv,
    name: String,
    /// `TOPIC/GROUP`.
    path: String,
    partitions: u32,
}

/// A partition that the member has locked.
enum Held {
    Assigned(HeldLock),
    /// The partition was revoked, and the member still processes its last records.
    Revoked(HeldLock),
}

/// Why an assignment has ended.
enum Ended {
    /// The member has left the group.
    Left,
    /// The member must join again.
    LeaseLost,
}

type Waiting = FuturesUnordered<BoxFuture<'static, (u32, Result<HeldLock, KvError>)>>;

impl Membership {
    /// Takes a lease and becomes a member with it.
    async fn enter(&mut self) -> Result<Arc<Lease>, KvError> {
        let lease = self.kv.lease(LEASE).await?;
        let key = self.key(&lease);
        let put = Op::Put { key: key.clone(), value: self.name.clone().into(), lease: Some(lease.id()) };
        self.kv.txn(&Txn { compare: vec![Compare::changed(key, Revision(0))], ..Txn::of(vec![put]) }).await?;
        Ok(Arc::new(lease))
    }

    fn key(&self, lease: &Lease) -> String {
        format!("{MEMBERS}{}/{:016x}", self.path, lease.id().0)
    }

    async fn run(
        &mut self,
        mut lease: Arc<Lease>,
        assign: mpsc::Sender<Assignment>,
        mut released: mpsc::Receiver<u32>,
    ) {
        loop {
            match self.share(&lease, &assign, &mut released).await {
                Ended::Left => {
                    // This releases all locks.
                    if let Err(error) = self.kv.revoke_lease(lease.id()).await {
                        tracing::debug!(group = self.path, %error, "lease can't be revoked, so its locks expire");
                    }
                    return;
                }
                // An error means that the member was dropped, which the next attempt notices.
                Ended::LeaseLost => _ = assign.send(Assignment::Lost).await,
            }

            let mut attempt = 0;
            lease = loop {
                match self.enter().await {
                    Ok(lease) => break lease,
                    Err(_) if released.is_closed() => return,
                    Err(error) => tracing::warn!(group = self.path, %error, "group can't be joined again yet"),
                }
                tiebeam_world::sleep(RETRY.delay(attempt, tiebeam_world::random())).await;
                attempt = attempt.saturating_add(1);
            };
        }
    }

    /// Assigns and revokes partitions as members come and go, for as long as the lease lasts.
    async fn share(
        &self,
        lease: &Arc<Lease>,
        assign: &mpsc::Sender<Assignment>,
        released: &mut mpsc::Receiver<u32>,
    ) -> Ended {
        let me = self.key(lease);
        let prefix = format!("{MEMBERS}{}/", self.path);
        let mut share = Share::new(self, lease, assign);
        let mut watch = None;
        let mut failures = 0;

        loop {
            // The watch starts before the list is read, so that no change in between is missed.
            if watch.is_none() {
                watch = self.kv.watch(Keys::Prefix(prefix.clone()), None).await.ok();
            }
            let (Ok(members), Some(changes)) = (self.kv.list(&prefix).await, &mut watch) else {
                let pause = RETRY.delay(failures, tiebeam_world::random());
                tracing::debug!(group = self.path, ?pause, "members can't be listed or watched, trying again");
                failures = failures.saturating_add(1);
                match tiebeam_world::timeout(pause, lease.ended()).await {
                    Ok(()) => return Ended::LeaseLost,
                    Err(_) => continue,
                }
            };
            failures = 0;

            let members: Vec<String> = members.into_iter().map(|pair| pair.key).collect();
            let wanted = share_of(&me, &members, self.partitions);
            if wanted != share.wanted {
                tracing::debug!(group = self.path, members = members.len(), ?wanted, "share of partitions has changed");
            }
            share.reassign(wanted).await;

            loop {
                let is_settled = tokio::select! {
                    changed = changes.next() => {
                        if changed.is_err() {
                            watch = None;
                        }
                        break;
                    }
                    Some((partition, locked)) = share.waiting.next(), if !share.waiting.is_empty() => {
                        match share.on_lock_result(partition, locked).await {
                            Ok(is_settled) => is_settled,
                            Err(ended) => return ended,
                        }
                    }
                    partition = released.recv() => match partition {
                        None => return Ended::Left,
                        Some(partition) => share.release(partition).await,
                    },
                    () = lease.ended() => return Ended::LeaseLost,
                };
                if !is_settled {
                    break;
                }
            }
        }
    }

    fn lock(&self, partition: u32, lease: &Arc<Lease>) -> BoxFuture<'static, (u32, Result<HeldLock, KvError>)> {
        let kv = self.kv.clone();
        let lease = Arc::clone(lease);
        let name = format!("groups/{}/{partition}", self.path);
        async move { (partition, kv.lock(&name, &lease).await) }.boxed()
    }
}

/// The partitions of a member during one lease.
struct Share<'a> {
    membership: &'a Membership,
    lease: &'a Arc<Lease>,
    assign: &'a mpsc::Sender<Assignment>,
    /// The partitions that are assigned to the member now.
    wanted: BTreeSet<u32>,
    /// The partitions that the member has locked.
    held: BTreeMap<u32, Held>,
    /// The partitions whose locks the member waits for.
    awaited: BTreeSet<u32>,
    /// The requests for these locks.
    waiting: Waiting,
}

impl<'a> Share<'a> {
    fn new(membership: &'a Membership, lease: &'a Arc<Lease>, assign: &'a mpsc::Sender<Assignment>) -> Self {
        Self {
            membership,
            lease,
            assign,
            wanted: BTreeSet::new(),
            held: BTreeMap::new(),
            awaited: BTreeSet::new(),
            waiting: Waiting::new(),
        }
    }

    /// Changes the assignment: revokes partitions that the member loses, and requests the locks of new ones.
    async fn reassign(&mut self, wanted: BTreeSet<u32>) {
        self.wanted = wanted;
        for partition in 0..self.membership.partitions {
            match (self.wanted.contains(&partition), self.held.remove(&partition)) {
                (false, Some(Held::Assigned(lock))) => {
                    tracing::debug!(group = self.membership.path, partition, "partition is another member's, revoking");
                    // An error means that the member was dropped. The channel `released` is closed then too.
                    let _ = self.assign.send(Assignment::Revoked(partition)).await;
                    self.held.insert(partition, Held::Revoked(lock));
                }
                (true, None) if self.awaited.insert(partition) => {
                    tracing::debug!(group = self.membership.path, partition, "waiting for the lock of a partition");
                    self.waiting.push(self.membership.lock(partition, self.lease));
                }
                (_, Some(same)) => _ = self.held.insert(partition, same),
                (_, None) => {}
            }
        }
    }

    /// Handles the result of a request for a lock. Returns `false` if the assignment must be computed again.
    async fn on_lock_result(&mut self, partition: u32, locked: Result<HeldLock, KvError>) -> Result<bool, Ended> {
        self.awaited.remove(&partition);

        match locked {
            Ok(lock) if self.wanted.contains(&partition) => {
                self.held.insert(partition, Held::Assigned(lock));
                let _ = self.assign.send(Assignment::Assigned(partition)).await;
                Ok(true)
            }
            Ok(lock) => {
                tracing::debug!(group = self.membership.path, partition, "partition is no longer wanted, unlocking");
                unlock(lock).await;
                Ok(true)
            }
            Err(error @ (KvError::LeaseEnded | KvError::Refused(_))) => {
                tracing::debug!(group = self.membership.path, partition, %error, "lock is refused, the lease is lost");
                Err(Ended::LeaseLost)
            }
            Err(error) => {
                tracing::debug!(
                    group = self.membership.path, partition, %error,
                    "partition isn't locked, trying again"
                );
                Ok(false)
            }
        }
    }

    /// Unlocks a partition that the member has finished. Returns `false` if the assignment must be computed again.
    async fn release(&mut self, partition: u32) -> bool {
        match self.held.remove(&partition) {
            Some(Held::Revoked(lock)) => {
                unlock(lock).await;
                // The partition may be assigned to this member again by now.
                false
            }
            // The release belongs to an assignment under the previous lease.
            Some(Held::Assigned(lock)) => {
                self.held.insert(partition, Held::Assigned(lock));
                true
            }
            None => true,
        }
    }
}

async fn unlock(lock: HeldLock) {
    if let Err(error) = lock.release().await {
        tracing::debug!(%error, "lock of a partition can't be released, and expires with its lease");
    }
}

/// Returns the partitions of the member `me`. The shares of two members differ by at most one partition. Each partition
/// has its own order of preferred members (rendezvous hashing), so few partitions move when a member joins or leaves.
fn share_of(me: &str, members: &[String], partitions: u32) -> BTreeSet<u32> {
    let count = members.len().max(1);
    let least = partitions as usize / count;
    let more = partitions as usize % count;

    let mut shares = vec![0_usize; members.len()];
    let mut mine = BTreeSet::new();
    let mut above_least = 0;
    for partition in 0..partitions {
        let has_room = |share: usize| share < least || share == least && above_least < more;
        let preference = |member: &str| checksum::crc32c(format!("{member}/{partition}").as_bytes());
        let free = members.iter().enumerate().filter(|(number, _)| has_room(shares[*number]));
        let Some((number, member)) = free.max_by_key(|(_, member)| preference(member)) else { break };

        shares[number] += 1;
        above_least += usize::from(shares[number] > least);

        if member == me {
            mine.insert(partition);
        }
    }
    mine
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails if a partition has no member or two, or if the shares differ by more than one.
    #[test]
    fn partitions_are_assigned_evenly_and_exactly_once() {
        for count in 1..9 {
            let members: Vec<String> = (0..count).map(|n| format!("member-{n}")).collect();
            for partitions in [0, 1, 5, 8, 64] {
                let shares: Vec<_> = members.iter().map(|me| share_of(me, &members, partitions)).collect();
                let all: Vec<u32> = shares.iter().flatten().copied().collect();
                assert_eq!(all.len(), partitions as usize);
                assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), partitions as usize);
                let sizes = shares.iter().map(BTreeSet::len);
                assert!(sizes.clone().max().unwrap() - sizes.min().unwrap() <= 1, "{shares:?}");
            }
        }
        assert_eq!(share_of("other", &["member".to_owned()], 4), BTreeSet::new());
    }

    /// Fails if a new member makes most partitions move.
    #[test]
    fn most_partitions_stay_when_a_member_joins() {
        let members: Vec<String> = (0..5).map(|n| format!("member-{n}")).collect();
        let stay = |me: &String| {
            let before = share_of(me, &members[..4], 64);
            let after = share_of(me, &members, 64);
            before.intersection(&after).count()
        };
        let stayed: usize = members[..4].iter().map(stay).sum();
        assert!(stayed >= 32, "{stayed} of 64 partitions stay");
    }
}
