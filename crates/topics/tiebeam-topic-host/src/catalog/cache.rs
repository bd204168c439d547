//! The topics that were looked up.
//!
//! An entry may lack the changes of a few seconds, but it doesn't outlive its topic, whose name may be used again at
//! once. It is used only if it or the list of deleted groups was read within [`DELETION_DELAY`], and a deletion returns
//! only after that time. So a client pays one read for all its topics, and none while it is idle.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_kv::Revision;
use tiebeam_topics::catalog::TopicEntry;
use tiebeam_wire::Instant;
use tiebeam_world::ReadMostly;

use super::deleted_groups::DeletedGroups;

/// How long a topic stays in the cache. Another node may change it meanwhile.
const CACHED_FOR: Duration = Duration::from_secs(5);

/// How long a deleted topic may still be found in a cache.
pub(super) const DELETION_DELAY: Duration = Duration::from_millis(250);

/// How long a lookup waits for the list of deleted groups. Producers must continue while the key store has no leader.
const CHECK_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a lookup waits for the key store if it has an old entry to return instead.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct Cache {
    state: ReadMostly<State>,
    /// Held by the one lookup that reads the deleted groups.
    checking: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct State {
    topics: HashMap<String, Cached>,
    deleted: DeletedGroups,
    /// Lookups that begin before this time rely on `deleted`.
    checked_until: Instant,
    /// Until this time old entries are not renewed, because the key store gave no answer.
    silent_until: Instant,
}

#[derive(Clone, Debug)]
pub(super) struct Cached {
    pub(super) entry: Arc<TopicEntry>,
    /// The revision that wrote the entry.
    pub(super) revision: Revision,
    /// When the request began that read or wrote it.
    pub(super) since: Instant,
}

impl Cached {
    pub(super) fn is_fresh(&self) -> bool {
        tiebeam_world::now().since(self.since) < CACHED_FOR
    }

    pub(super) fn is_among(&self, deleted: &DeletedGroups) -> bool {
        self.entry.meta.partitions.first().is_some_and(|partition| deleted.contains(partition.group))
    }
}

impl Cache {
    /// Returns the entry of `topic`, however old, unless the topic is deleted. `read_deleted` is called if that must be
    /// checked. The caller must [renew](Cache::renew) an entry that isn't fresh.
    pub(super) async fn get<F>(&self, topic: &str, read_deleted: impl FnOnce() -> F) -> Option<Cached>
    where
        F: Future<Output = Option<DeletedGroups>>,
    {
        let asked = tiebeam_world::now();
        let is_checked = || asked < self.state.read().checked_until;
        let since = self.state.read().topics.get(topic)?.since;

        // The renewal finds a deletion too, so a check before it would only cost a round trip.
        let will_be_renewed = asked.since(since) >= CACHED_FOR && asked >= self.state.read().silent_until;
        if asked.since(since) >= DELETION_DELAY && !will_be_renewed && !is_checked() {
            let _checking = self.checking.lock().await;
            if !is_checked() {
                let start = tiebeam_world::now();
                let deleted = tiebeam_world::timeout(CHECK_TIMEOUT, read_deleted()).await.ok().flatten();
                let mut state = self.state.write();
                state.checked_until = start + if deleted.is_some() { DELETION_DELAY } else { CACHED_FOR };
                if let Some(deleted) = deleted {
                    state.topics.retain(|_, cached| !cached.is_among(&deleted));
                    state.deleted = deleted;
                }
            }
        }
        self.state.read().topics.get(topic).cloned()
    }

    /// Returns the result of `read`, which renews an old entry; `None` if the key store doesn't answer, or didn't a
    /// moment ago.
    pub(super) async fn renew<T>(&self, read: impl Future<Output = T>) -> Option<T> {
        if tiebeam_world::now() < self.state.read().silent_until {
            return None;
        }
        let answer = tiebeam_world::timeout(RENEWAL_TIMEOUT, read).await.ok();
        if answer.is_none() {
            self.state.write().silent_until = tiebeam_world::now() + CACHED_FOR;
        }
        answer
    }

    /// Keeps `new`, unless its answer was overtaken by a later change or by the topic's deletion. A topic that is being
    /// restored isn't kept, since no lookup may return it.
    pub(super) fn insert(&self, new: Cached) {
        let mut state = self.state.write();
        let name = &new.entry.meta.name;
        if new.entry.settings.restore.is_some() {
            state.topics.remove(name);
        } else if !new.is_among(&state.deleted) && state.topics.get(name).is_none_or(|old| old.revision <= new.revision)
        {
            state.topics.insert(name.clone(), new);
        }
    }

    pub(super) fn remove(&self, topic: &str) {
        self.state.write().topics.remove(topic);
    }

    pub(super) fn retain(&self, keep: impl Fn(&Cached) -> bool) {
        self.state.write().topics.retain(|_, cached| keep(cached));
    }
}

#[cfg(test)]
mod tests {
    use std::future::{Ready, pending, ready};

    use tiebeam_topics::catalog::PartitionMeta;
    use tiebeam_topics::settings::TopicConfig;
    use tiebeam_wire::GroupId;

    use super::*;

    fn cached(group: u64) -> Cached {
        let partitions = vec![PartitionMeta { group: GroupId(group), replicas: Vec::new() }];
        let entry = Arc::new(TopicEntry::new("t".to_owned(), partitions, TopicConfig::default()));
        Cached { entry, revision: Revision(group), since: tiebeam_world::now() }
    }

    fn not_read() -> Ready<Option<DeletedGroups>> {
        panic!("the deleted groups were read without need")
    }

    #[tokio::test(start_paused = true)]
    async fn deleted_topic_is_gone_after_the_delay_and_a_late_answer_does_not_bring_it_back() {
        let cache = Cache::default();
        let late = cached(7);
        let mut deleted = DeletedGroups::default();
        cache.insert(cached(7));
        assert!(cache.get("t", not_read).await.is_some());
        deleted.insert(GroupId(7));
        tiebeam_world::sleep(DELETION_DELAY).await;
        assert!(cache.get("t", || ready(Some(deleted))).await.is_none());
        cache.insert(late);
        assert!(cache.get("t", not_read).await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn old_entry_is_checked_for_its_deletion_only_if_it_is_not_renewed() {
        let cache = Cache::default();
        cache.insert(cached(7));
        tiebeam_world::sleep(CACHED_FOR).await;
        assert!(!cache.get("t", not_read).await.unwrap().is_fresh());

        assert_eq!(cache.renew(pending::<()>()).await, None);
        let mut deleted = DeletedGroups::default();
        deleted.insert(GroupId(7));
        assert!(cache.get("t", || ready(Some(deleted))).await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn key_store_that_does_not_answer_delays_only_one_lookup() {
        let cache = Cache::default();
        cache.insert(cached(7));
        tiebeam_world::sleep(DELETION_DELAY).await;
        assert!(cache.get("t", pending).await.is_some());
        assert!(cache.get("t", not_read).await.is_some());
        assert_eq!([cache.renew(pending()).await, cache.renew(ready(1)).await], [None, None]);
        tiebeam_world::sleep(CACHED_FOR).await;
        assert_eq!(cache.renew(ready(1)).await, Some(1));
    }
}
