//! Reads the store's changes once for all watches of a handle and its clones, so ten thousand watches cost the store as
//! much as one.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard};

use tiebeam_log::{Client, Route};
use tiebeam_world::lock;
use tiebeam_world::shards::TaskGroup;
use tokio::sync::mpsc;

use super::TIMEOUT;
use crate::change::Changes;
use crate::message::{Query, QueryReply, decode, encode};
use crate::txn::{Keys, Revision};

#[derive(Debug)]
pub(super) struct ChangeFeed {
    client: Client,
    route: Route,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The revision up to which changes were delivered; none while nobody subscribes.
    delivered: Option<Revision>,
    next: u64,
    subscribers: HashMap<u64, Subscriber>,
    /// Subscribers by the single key and by the prefix that they watch.
    by_key: HashMap<String, Vec<u64>>,
    by_prefix: HashMap<String, Vec<u64>>,
    /// The number of distinct prefixes of each length in bytes.
    prefix_lengths: BTreeMap<usize, usize>,
    by_range: Vec<u64>,
}

#[derive(Debug)]
struct Subscriber {
    keys: Keys,
    /// The subscriber has already seen all changes up to this revision.
    seen: Revision,
    changes: mpsc::Sender<Changes>,
}

/// Receives changes as they arrive. It ends when too many changes are queued or when the feed can't continue. The
/// history has what was missed.
#[derive(Debug)]
pub(super) struct Subscription {
    feed: Arc<ChangeFeed>,
    id: u64,
    pub(super) changes: mpsc::Receiver<Changes>,
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.feed.state().remove(self.id);
    }
}

impl ChangeFeed {
    pub(super) fn new(client: Client, route: Route) -> Self {
        Self { client, route, state: Mutex::default() }
    }

    pub(super) fn subscriber_count(&self) -> usize {
        self.state().subscribers.len()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Subscribes to the changes of `keys` after `seen`. Returns none if the feed has passed that revision.
    pub(super) fn subscribe(self: &Arc<Self>, keys: &Keys, seen: Revision) -> Option<Subscription> {
        let mut state = self.state();
        match state.delivered {
            Some(delivered) if delivered > seen => return None,
            Some(_) => {}
            None => {
                state.delivered = Some(seen);
                // Most changes concern no watch. On a shard they wake no worker.
                drop(TaskGroup::movable().spawn("kv.change_feed", Box::pin(Arc::clone(self).run(seen))));
            }
        }
        let (sender, changes) = mpsc::channel(QUEUED_REVISIONS_MAX);
        let id = state.add(Subscriber { keys: keys.clone(), seen, changes: sender });
        Some(Subscription { feed: Arc::clone(self), id, changes })
    }

    /// Returns the store's revision if it is below `seen`, which means that the store was restored from an older
    /// backup. Returns none if that isn't the case or the store can't be reached.
    pub(super) async fn regressed_revision(&self, seen: Revision) -> Option<Revision> {
        let query = encode(&Query::Get(String::new()));
        let revision = |answer: &[u8]| match decode(answer) {
            Ok(QueryReply::Pairs { revision, .. }) => Some(revision),
            _ => None,
        };
        // Any replica can show that the store has reached `seen`. If this one hasn't, only the leader knows the store's
        // revision.
        let stale = self.client.query_stale(&self.route, &query, TIMEOUT).await.ok()??;
        if revision(&stale)? >= seen {
            return None;
        }
        revision(&self.client.query(&self.route, &query, TIMEOUT).await.ok()?).filter(|now| *now < seen)
    }

    /// Delivers all changes after `delivered` until nobody subscribes.
    async fn run(self: Arc<Self>, mut delivered: Revision) {
        loop {
            let query = encode(&Query::Changes { keys: None, after: delivered, waits: true });
            let answer = self.client.query_stale(&self.route, &query, TIMEOUT).await;
            let reply = answer.map(|answer| answer.map(|answer| decode(&answer)));
            let has_regressed = matches!(reply, Ok(None)) && self.regressed_revision(delivered).await.is_some();

            let mut state = self.state();
            match reply {
                Ok(Some(Ok(QueryReply::Changes { upto, changes }))) => {
                    changes.iter().for_each(|changes| state.deliver(changes));
                    delivered = upto;
                }
                // There were no changes, or no replica can be reached. Both can last long.
                Ok(None) | Err(_) if !has_regressed => {}
                // The feed fell too far behind, or the store was restored from an older backup. Each watch continues
                // from the history.
                _ => {
                    tracing::debug!(delivered = delivered.0, has_regressed, "change feed lost its position");
                    state.subscribers.clear();
                }
            }

            if state.subscribers.is_empty() {
                *state = State { next: state.next, ..State::default() };
                return;
            }
            state.delivered = Some(delivered);
        }
    }
}

impl State {
    fn add(&mut self, subscriber: Subscriber) -> u64 {
        let id = self.next;
        self.next += 1;
        match &subscriber.keys {
            Keys::One(key) => self.by_key.entry(key.clone()).or_default().push(id),
            Keys::Prefix(prefix) => {
                let ids = self.by_prefix.entry(prefix.clone()).or_default();
                if ids.is_empty() {
                    *self.prefix_lengths.entry(prefix.len()).or_default() += 1;
                }
                ids.push(id);
            }
            Keys::Range(..) => self.by_range.push(id),
        }
        self.subscribers.insert(id, subscriber);
        id
    }

    fn remove(&mut self, id: u64) {
        let Some(subscriber) = self.subscribers.remove(&id) else { return };
        match subscriber.keys {
            Keys::One(key) => _ = remove_id(&mut self.by_key, &key, id),
            Keys::Prefix(prefix) => {
                if remove_id(&mut self.by_prefix, &prefix, id)
                    && let Some(count) = self.prefix_lengths.get_mut(&prefix.len())
                {
                    *count -= 1;
                    if *count == 0 {
                        self.prefix_lengths.remove(&prefix.len());
                    }
                }
            }
            Keys::Range(..) => self.by_range.retain(|other| *other != id),
        }
    }

    /// Sends each subscriber the changes of its keys, all changes of a revision at once.
    fn deliver(&mut self, changes: &Changes) {
        let mut indexes_by_subscriber: BTreeMap<u64, Vec<usize>> = BTreeMap::new();
        for (index, change) in changes.changes.iter().enumerate() {
            let prefixes =
                self.prefix_lengths.keys().filter_map(|length| self.by_prefix.get(change.key.get(..*length)?));
            let ranges = self.by_range.iter().filter(|id| self.subscribers[id].keys.contains(&change.key));
            for id in self.by_key.get(&change.key).into_iter().chain(prefixes).flatten().chain(ranges) {
                indexes_by_subscriber.entry(*id).or_default().push(index);
            }
        }

        for (id, indexes) in indexes_by_subscriber {
            let subscriber = &self.subscribers[&id];
            if changes.revision <= subscriber.seen {
                continue;
            }

            let matching = indexes.into_iter().map(|index| changes.changes[index].clone()).collect();
            // A slow subscriber is dropped, and its watch continues from the history at its own pace.
            if subscriber.changes.try_send(Changes { revision: changes.revision, changes: matching }).is_err() {
                tracing::debug!(revision = changes.revision.0, "watch leaves the change feed: it is slow or has ended");
                self.remove(id);
            }
        }
    }
}

/// Removes a subscriber from a key's list. Returns whether the list is empty now.
fn remove_id(ids: &mut HashMap<String, Vec<u64>>, key: &str, id: u64) -> bool {
    let Some(of_key) = ids.get_mut(key) else { return false };
    of_key.retain(|other| *other != id);
    let is_last = of_key.is_empty();
    if is_last {
        ids.remove(key);
    }
    is_last
}

/// The number of revisions that a subscriber may have queued before it is dropped.
const QUEUED_REVISIONS_MAX: usize = 256;
