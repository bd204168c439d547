//! The followers that one node has in one partition, each with the changes that it hasn't read yet.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};

use tiebeam_world::lock;
use tokio::sync::Notify;

use crate::effects::ActorId;
use crate::limits::FOLLOWER_BACKLOG_MAX;
use crate::protocol::{ActorChange, Change};

/// The size of the changes that may wait for one follower. The followers of an actor share this memory.
const BACKLOG_BYTES_MAX: usize = 1024 * 1024;

/// The most actors that one request adds to a session or removes from it.
const WATCH_ACTORS_MAX: usize = 512;

#[derive(Default)]
pub(crate) struct Subscriptions {
    state: Mutex<State>,
    /// Wakes the task of the session when an actor has got its first follower or lost its last.
    pub(crate) changed: Notify,
}

#[derive(Default)]
struct State {
    actors: BTreeMap<ActorId, Followers>,
    /// The actors about which the session isn't up to date.
    unreported: BTreeSet<ActorId>,
    last_id: u64,
    has_task: bool,
}

#[derive(Default)]
struct Followers {
    inboxes: BTreeMap<u64, Arc<Inbox>>,
    /// Whether a session has confirmed that it sends the actor's changes.
    is_watched: bool,
}

/// The place of one follower. It leaves when this is dropped.
pub(crate) struct Subscription {
    all: Arc<Subscriptions>,
    pub(crate) actor: ActorId,
    id: u64,
    inbox: Arc<Inbox>,
}

#[derive(Default)]
struct Inbox {
    backlog: Mutex<Backlog>,
    filled: Notify,
}

#[derive(Default)]
struct Backlog {
    changes: VecDeque<Arc<Change>>,
    bytes: usize,
    has_overflowed: bool,
}

/// What a follower finds in its inbox.
pub(crate) enum Received {
    Change(Arc<Change>),
    /// Changes were dropped, because the follower was too slow.
    Overflow,
}

/// What the session must tell its engine.
pub(crate) struct Report {
    pub(crate) added: Vec<ActorId>,
    pub(crate) removed: Vec<ActorId>,
}

impl Subscriptions {
    /// Adds a follower. Calls `start_task` if no task serves the followers.
    pub(crate) fn subscribe(self: &Arc<Self>, actor: ActorId, start_task: impl FnOnce()) -> Subscription {
        let mut state = lock(&self.state);
        if !state.actors.contains_key(&actor) {
            state.unreported.insert(actor.clone());
            self.changed.notify_one();
        }

        state.last_id += 1;
        let id = state.last_id;
        let inbox = Arc::new(Inbox::default());
        state.actors.entry(actor.clone()).or_default().inboxes.insert(id, Arc::clone(&inbox));

        if !std::mem::replace(&mut state.has_task, true) {
            start_task();
        }
        Subscription { all: Arc::clone(self), actor, id, inbox }
    }

    pub(crate) fn count(&self) -> usize {
        lock(&self.state).actors.values().map(|followers| followers.inboxes.len()).sum()
    }

    pub(crate) fn is_empty(&self) -> bool {
        lock(&self.state).actors.is_empty()
    }

    /// Prepares for a new session, which knows no actor. Returns false if there is no follower; the task must end then.
    pub(crate) fn begin_session(&self) -> bool {
        let mut state = lock(&self.state);
        state.unreported = state.actors.keys().cloned().collect();
        for followers in state.actors.values_mut() {
            followers.is_watched = false;
        }
        state.has_task = !state.actors.is_empty();
        state.has_task
    }

    pub(crate) fn take_report(&self) -> Option<Report> {
        let mut state = lock(&self.state);
        let actors: Vec<ActorId> = std::iter::from_fn(|| state.unreported.pop_first()).take(WATCH_ACTORS_MAX).collect();
        if actors.is_empty() {
            return None;
        }
        let (added, removed) = actors.into_iter().partition(|actor| state.actors.contains_key(actor));
        Some(Report { added, removed })
    }

    /// Gives a change to the followers of its actor. It never waits for them.
    pub(crate) fn deliver(&self, (actor, change): ActorChange) {
        let mut state = lock(&self.state);
        let Some(followers) = state.actors.get_mut(&actor) else { return };
        followers.is_watched |= matches!(change, Change::Head(_));

        let change = Arc::new(change);
        for inbox in followers.inboxes.values() {
            lock(&inbox.backlog).push(Arc::clone(&change));
            inbox.filled.notify_one();
        }
    }
}

impl Backlog {
    fn push(&mut self, change: Arc<Change>) {
        if self.changes.len() >= FOLLOWER_BACKLOG_MAX || self.bytes > BACKLOG_BYTES_MAX {
            *self = Self { has_overflowed: true, ..Self::default() };
        }
        self.bytes += change.bytes();
        self.changes.push_back(change);
    }
}

impl Subscription {
    /// Waits until the engine sends the changes of the actor to this node.
    pub(crate) async fn wait_until_watched(&self) {
        while !lock(&self.all.state).actors.get(&self.actor).is_some_and(|followers| followers.is_watched) {
            self.wait().await;
        }
    }

    pub(crate) fn try_receive(&self) -> Option<Received> {
        let mut backlog = lock(&self.inbox.backlog);
        if std::mem::take(&mut backlog.has_overflowed) {
            return Some(Received::Overflow);
        }

        let Some(change) = backlog.changes.pop_front() else {
            // An idle follower keeps no memory from a burst.
            backlog.changes.shrink_to(8);
            return None;
        };
        backlog.bytes -= change.bytes();
        Some(Received::Change(change))
    }

    /// Waits until something may have arrived. Cancel safe.
    pub(crate) async fn wait(&self) {
        self.inbox.filled.notified().await;
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut state = lock(&self.all.state);
        let Some(followers) = state.actors.get_mut(&self.actor) else { return };
        followers.inboxes.remove(&self.id);

        if followers.inboxes.is_empty() {
            state.actors.remove(&self.actor);
            state.unreported.insert(self.actor.clone());
            self.all.changed.notify_one();
        }
    }
}
