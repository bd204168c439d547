//! A registry that connected nodes replicate: a replicator, the visible entries, and which actor of this node owns
//! which entry.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_actor::Pid;
use tiebeam_crdt::replicator::{Config, Event, EventError, Expulsion, Output, ShardId, UpdateError};
use tiebeam_crdt::{Change, Hlc, LwwMap, ReplicaId, Replicator, Timestamped};
use tiebeam_wire::{Incarnation, Instant, NodeId, codec};
use tiebeam_world::{lock, undo};
use tokio::sync::Notify;

use crate::context::{NodeContext, on_actor_exit};
#[doc(hidden)]
pub use crate::deprecated::replicated::*;
use crate::visible_entries::{RegistryKey, VisibleEntries};

/// How far the timestamps of other nodes may be ahead of the wall clock.
const DRIFT_MAX: Duration = Duration::from_secs(1);
/// The maximum size of a registered name in bytes. A longer one is refused.
pub const NAME_BYTES_MAX: usize = 255;

/// Defines the entries of a registry.
pub trait RegistrySchema: Send + Sync + 'static {
    /// Identifies an entry in the replicated state.
    type Key: RegistryKey + fmt::Debug + Serialize + DeserializeOwned;
    /// The value that is registered under a key, and replicated with it.
    type Value: Clone + PartialEq + fmt::Debug + Send + Serialize + DeserializeOwned + 'static;
    /// Identifies a set of entries that can be watched together.
    type Topic: RegistryKey;
    /// Identifies an entry within its topic.
    type Entry: RegistryKey;

    /// The node with this registry.
    type Node: NodeContext + ?Sized;

    /// The lane of the registry's frames.
    const LANE: u8;
    /// The name in log messages.
    const NAME: &'static str;

    /// Returns the topic of an entry, and its name within the topic.
    fn locate(key: &Self::Key) -> (Self::Topic, Self::Entry);

    /// Returns the owner of an entry. If several nodes write the same key, one entry wins and becomes visible; the
    /// owners of the others lose it.
    fn owner(key: &Self::Key, value: &Self::Value) -> Pid;

    /// Returns the registry of this type.
    fn registry(node: &Self::Node) -> &ReplicatedRegistry<Self>
    where
        Self: Sized;

    /// Returns whether an entry stays while its node drains. Those through which new work finds the node don't.
    fn outlasts_drain(key: &Self::Key) -> bool {
        let _ = key;
        false
    }

    /// Called when an actor of this node loses an entry to another one.
    fn on_loss(node: &Self::Node, lost: &EntryLoss<Self::Key>) {
        let _ = (node, lost);
    }

    /// Called after the entries of an actor that ended were removed.
    fn on_actor_exit(node: &Self::Node, pid: Pid) {
        let _ = (node, pid);
    }
}

/// Describes why an entry could not be registered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ClusterRegistryError {
    /// The actor has ended, or belongs to another node. Only its own node can register an actor.
    #[error("{pid} is not a process of this node")]
    NoProc {
        /// The actor that was to be registered.
        pid: Pid,
    },
    /// A name or the metadata is too long.
    #[error("{what} has {size} bytes, more than the limit of {limit}")]
    TooLarge {
        /// Which part is too long.
        what: &'static str,
        /// Its size in bytes.
        size: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The registry has its maximum number of entries: 10,000 in each of 64 shards.
    #[error("shard is full, the limit is {limit} entries")]
    Full {
        /// The maximum number of entries in a shard.
        limit: usize,
    },
    /// The node is about to leave, see `Cluster::drain`.
    #[error("node is about to leave")]
    Draining,
    /// The other nodes have removed this incarnation permanently. The node must be restarted.
    #[error("this incarnation of the node was removed by the others")]
    Stopped,
}

impl ClusterRegistryError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Full { .. })
    }
}

/// Reports that an actor of this node lost an entry, because the entry of another one replaced it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryLoss<K> {
    /// The key of the lost entry.
    pub key: K,
    /// The actor that lost it.
    pub pid: Pid,
    /// The actor that has it now.
    pub winner: Pid,
}

/// The state of a registry. Does no IO.
pub struct RegistryState<S: RegistrySchema> {
    replicator: Replicator<S::Key, Timestamped<S::Value>>,
    clock: Hlc,
    /// The entries that are visible at present.
    pub entries: VisibleEntries<S::Topic, S::Entry, S::Value>,
    /// The owners of this node's entries.
    owners: BTreeMap<S::Key, Pid>,
    keys_by_actor: BTreeMap<Pid, BTreeSet<S::Key>>,
    /// Actors whose end is awaited. Each is awaited once, however many entries it has.
    watched_actors: BTreeSet<Pid>,
    outbox: VecDeque<(ReplicaId, Bytes)>,
    lost: VecDeque<EntryLoss<S::Key>>,
    expelled: Option<Expulsion>,
    /// Whether another process has written with this incarnation.
    is_duplicate: bool,
    /// Whether this node has stopped registering entries, because it leaves.
    is_draining: bool,
    config: Config,
}

impl<S: RegistrySchema> fmt::Debug for RegistryState<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RegistryState").field("owned", &self.owners.len()).finish_non_exhaustive()
    }
}

impl<S: RegistrySchema> RegistryState<S> {
    pub(crate) fn new(now: Instant, me: ReplicaId, config: Config, seed: u64) -> Self {
        Self {
            replicator: Replicator::new(now, me, config, seed),
            clock: Hlc::new(DRIFT_MAX),
            entries: VisibleEntries::default(),
            owners: BTreeMap::new(),
            keys_by_actor: BTreeMap::new(),
            watched_actors: BTreeSet::new(),
            outbox: VecDeque::new(),
            lost: VecDeque::new(),
            expelled: None,
            is_duplicate: false,
            is_draining: false,
            config,
        }
    }

    pub(crate) fn handle(&mut self, now: Instant, wall_ms: u64, event: Event) -> Result<(), EventError> {
        let handled = self.replicator.handle(now, event);
        self.process_outputs(now, wall_ms);
        self.withdraw_lost(now, wall_ms);
        handled
    }

    pub(crate) fn handle_timeout(&mut self, now: Instant, wall_ms: u64) {
        self.replicator.handle_timeout(now);
        self.process_outputs(now, wall_ms);
    }

    /// Registers an entry for an actor of this node, and replaces this node's former entry with the same key. Returns
    /// whether the caller must start to await the end of the actor.
    pub(crate) fn put(
        &mut self,
        now: Instant,
        wall_ms: u64,
        pid: Pid,
        key: &S::Key,
        value: S::Value,
    ) -> Result<bool, ClusterRegistryError> {
        if self.is_draining && !S::outlasts_drain(key) {
            return Err(ClusterRegistryError::Draining);
        }
        let timestamp = self.clock.timestamp(wall_ms);
        let shard = self.shard_of(key);
        let put = self.replicator.update(now, shard, |map, me| map.put_beside(me, timestamp, key.clone(), value));
        put.map_err(|error| self.update_error(&error))?;
        if let Some(former) = self.owners.insert(key.clone(), pid)
            && former != pid
        {
            self.remove_owned_key(former, key);
        }
        self.keys_by_actor.entry(pid).or_default().insert(key.clone());
        self.process_outputs(now, wall_ms);
        Ok(self.watched_actors.insert(pid))
    }

    /// Removes this node's entry with a key. Returns whether there was one.
    pub(crate) fn withdraw(&mut self, now: Instant, wall_ms: u64, key: &S::Key) -> bool {
        let Some(pid) = self.owners.remove(key) else { return false };
        self.remove_owned_key(pid, key);
        let shard = self.shard_of(key);
        // Only an expelled replica refuses this, and its entries have been removed by the other nodes.
        let _ = self.replicator.update(now, shard, |map, me| Ok(map.withdraw(me, key)));
        self.process_outputs(now, wall_ms);
        true
    }

    /// Removes the entries of this node and refuses new ones, except those that outlast a drain.
    pub(crate) fn withdraw_all(&mut self, now: Instant, wall_ms: u64) {
        self.is_draining = true;
        let keys: Vec<_> = self.owners.keys().filter(|key| !S::outlasts_drain(key)).cloned().collect();
        for key in keys {
            self.withdraw(now, wall_ms, &key);
        }
    }

    /// Removes all entries of an actor.
    pub(crate) fn ended(&mut self, now: Instant, wall_ms: u64, pid: Pid) {
        self.watched_actors.remove(&pid);
        for key in self.keys_by_actor.get(&pid).cloned().unwrap_or_default() {
            self.withdraw(now, wall_ms, &key);
        }
    }

    /// Removes the entries of another node, here and eventually everywhere. If it still runs, it restores them.
    pub(crate) fn remove_entries_of(&mut self, now: Instant, wall_ms: u64, replica: ReplicaId) {
        for shard in (0..self.config.shards).map(ShardId) {
            // Only an expelled replica refuses a removal, and no node listens to it.
            let _ = self.replicator.update(now, shard, |map, _| Ok(map.remove_values_of(replica)));
            self.process_outputs(now, wall_ms);
        }
    }

    /// Returns whether an entry of `replica` is stored, visible or not.
    #[must_use]
    pub fn has_entries_of(&self, replica: ReplicaId) -> bool {
        self.shards().any(|shard| shard.has_values_of(replica))
    }

    /// Returns the incarnations of `node` that have ever registered something, unless they are forgotten.
    #[must_use]
    pub fn incarnations_of(&self, node: NodeId) -> BTreeSet<Incarnation> {
        self.shards().flat_map(|shard| shard.context().incarnations_of(node)).collect()
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.replicator.deadline()
    }

    /// Returns the owner of this node's entry with a key.
    #[must_use]
    pub fn owner(&self, key: &S::Key) -> Option<Pid> {
        self.owners.get(key).copied()
    }

    /// Checks the invariants.
    #[cfg(test)]
    pub(crate) fn check(&self) {
        self.replicator.check();
        let of_pids = self.keys_by_actor.iter().flat_map(|(pid, keys)| keys.iter().map(|key| (key.clone(), *pid)));
        assert_eq!(of_pids.collect::<BTreeMap<_, _>>(), self.owners, "keys of actors and owners of keys");
    }

    fn remove_owned_key(&mut self, pid: Pid, key: &S::Key) {
        if let Some(keys) = self.keys_by_actor.get_mut(&pid) {
            keys.remove(key);
            if keys.is_empty() {
                self.keys_by_actor.remove(&pid);
            }
        }
    }

    /// Handles the outputs of the replicator that need no IO.
    fn process_outputs(&mut self, now: Instant, wall_ms: u64) {
        while let Some(output) = self.replicator.take() {
            match output {
                Output::Send { to, bytes } => self.outbox.push_back((to, bytes)),
                Output::Changed { change: Change { key, before, after }, .. } => {
                    if after.is_none() && before.is_some_and(|removed| self.restore(now, &key, removed)) {
                        continue;
                    }
                    if let Some(after) = &after {
                        // The clock counts timestamps that are too far ahead, but doesn't follow them.
                        let _ = self.clock.observe(wall_ms, after.timestamp);
                        self.record_loss(&key, &after.value);
                    }

                    let (topic, entry) = S::locate(&key);
                    self.entries.set(&topic, &entry, after.map(|after| after.value));
                }
                Output::Expelled(why) => {
                    tracing::debug!(kind = S::NAME, ?why, "registry stops replicating: this replica is expelled");
                    self.is_duplicate = why == Expulsion::Duplicate;
                    self.expelled = Some(why);
                }
                Output::Synced(_) => {}
            }
        }
    }

    /// Writes an entry of this node again that another node has removed, because it took this one for departed. Returns
    /// whether it did. The entry keeps its timestamp, so that it wins and loses the same conflicts as before.
    fn restore(&mut self, now: Instant, key: &S::Key, removed: Timestamped<S::Value>) -> bool {
        if self.owner(key) != Some(S::owner(key, &removed.value)) {
            return false;
        }

        let Timestamped { timestamp, value } = removed;
        let shard = self.shard_of(key);
        let restored = self.replicator.update(now, shard, |map, me| map.put_beside(me, timestamp, key.clone(), value));
        tracing::debug!(kind = S::NAME, ?key, ?restored, "another node has removed an entry of this one");
        restored.is_ok()
    }

    fn shards(&self) -> impl Iterator<Item = &LwwMap<S::Key, S::Value>> {
        (0..self.config.shards).filter_map(|shard| self.replicator.shard(ShardId(shard)))
    }

    fn record_loss(&mut self, key: &S::Key, after: &S::Value) {
        let winner = S::owner(key, after);
        if let Some(pid) = self.owner(key).filter(|pid| *pid != winner) {
            self.lost.push_back(EntryLoss { key: key.clone(), pid, winner });
        }
    }

    /// Removes the entries that lost a conflict, so that they don't reappear when the winner's entry is removed: their
    /// owners were notified of the loss.
    fn withdraw_lost(&mut self, now: Instant, wall_ms: u64) {
        let lost: Vec<S::Key> = self.lost.iter().map(|lost| lost.key.clone()).collect();
        for key in lost {
            self.withdraw(now, wall_ms, &key);
        }
    }

    fn shard_of(&self, key: &S::Key) -> ShardId {
        ShardId::of(&codec::encode(1, key), self.config.shards)
    }

    fn update_error(&self, error: &UpdateError) -> ClusterRegistryError {
        match error {
            UpdateError::Full { shard_entries_max, .. } => ClusterRegistryError::Full { limit: *shard_entries_max },
            UpdateError::TooLarge { size, delta_bytes_max } => {
                ClusterRegistryError::TooLarge { what: "entry", size: *size, limit: *delta_bytes_max }
            }
            // Numbers for writes run out only after 2^64, and outputs are handled after each event.
            _ => ClusterRegistryError::Stopped,
        }
    }
}

/// A registry with its lock and its IO.
pub struct ReplicatedRegistry<S: RegistrySchema> {
    state: Mutex<RegistryState<S>>,
    /// Wakes the task that waits for the next deadline.
    wake: Notify,
}

impl<S: RegistrySchema> fmt::Debug for ReplicatedRegistry<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReplicatedRegistry").field("name", &S::NAME).finish_non_exhaustive()
    }
}

impl<S: RegistrySchema> ReplicatedRegistry<S> {
    /// Creates an empty registry.
    #[must_use]
    pub fn new(me: ReplicaId, config: Config) -> Self {
        let state = RegistryState::new(tiebeam_world::now(), me, config, tiebeam_world::random());
        Self { state: Mutex::new(state), wake: Notify::new() }
    }

    /// Does the same as [`ReplicatedRegistry::apply`], then wakes the task that waits for the next deadline.
    fn apply_and_wake<T>(
        &self,
        node: &S::Node,
        change: impl FnOnce(&mut RegistryState<S>) -> T,
    ) -> (T, VecDeque<EntryLoss<S::Key>>) {
        let performed = self.apply(node, change);
        self.wake.notify_one();
        performed
    }

    /// Applies `change`, then sends the resulting messages in order. Also returns the entries that were lost.
    fn apply<T>(
        &self,
        node: &S::Node,
        change: impl FnOnce(&mut RegistryState<S>) -> T,
    ) -> (T, VecDeque<EntryLoss<S::Key>>) {
        let mut state = lock(&self.state);
        let result = change(&mut state);
        // Keep the lock, otherwise messages could be sent in the wrong order.
        while let Some((to, bytes)) = state.outbox.pop_front() {
            // A peer that isn't connected compares its state when it connects.
            node.send_to_registry(to, S::LANE, bytes);
        }
        let lost = std::mem::take(&mut state.lost);
        if let Some(why) = state.expelled.take() {
            tracing::error!(
                kind = S::NAME,
                ?why,
                "other nodes have removed this incarnation of the node, restart the node"
            );
        }
        (result, lost)
    }

    /// Applies an event: a frame was received, or a node appeared or disappeared.
    pub fn handle(&self, node: &S::Node, event: Event) {
        let (now, wall_ms) = clocks();
        let (handled, lost) = self.apply_and_wake(node, |state| state.handle(now, wall_ms, event));
        if let Err(error) = handled {
            tracing::debug!(kind = S::NAME, %error, "event of a replica refused");
        }
        for lost in lost {
            S::on_loss(node, &lost);
        }
    }

    /// Returns the keys of the stored entries that `is_selected` accepts, visible or not.
    pub fn stored_keys(&self, is_selected: &dyn Fn(&S::Key) -> bool) -> Vec<S::Key> {
        let state = lock(&self.state);
        state.shards().flat_map(LwwMap::iter).map(|(key, _)| key).filter(|key| is_selected(key)).cloned().collect()
    }

    /// Removes an entry of another node, here and eventually everywhere.
    pub fn remove_foreign(&self, node: &S::Node, key: &S::Key) {
        let (now, wall_ms) = clocks();
        self.apply_and_wake(node, |state| {
            let shard = state.shard_of(key);
            // Only an expelled replica refuses a removal, and no node listens to it.
            let _ = state.replicator.update(now, shard, |map, _| Ok(map.remove(key)));
            state.process_outputs(now, wall_ms);
        });
    }

    /// Makes this node send only its own entries, as a confined edge must.
    pub fn restrict(&self) {
        lock(&self.state).replicator.restrict();
    }

    /// Handles a frame of a confined edge, which may write only the entries that it owns and that `permits` allows.
    pub fn receive_confined(&self, node: &S::Node, from: ReplicaId, bytes: &[u8], permits: &dyn Fn(&S::Key) -> bool) {
        let may_write = |key: &S::Key, entry: &Timestamped<S::Value>| {
            let owner = S::owner(key, &entry.value);
            ReplicaId::new(owner.node, owner.incarnation) == from && permits(key)
        };

        let (now, wall_ms) = clocks();
        let (received, _losses) = self.apply_and_wake(node, |state| {
            let received = state.replicator.receive_restricted(now, from, bytes, &may_write);
            state.process_outputs(now, wall_ms);
            received
        });
        if let Err(error) = received {
            tracing::debug!(kind = S::NAME, %error, "frame of a confined edge refused");
        }
    }

    /// Replaces or removes this node's entry with a key, as `change` decides after reading the state. An error leaves
    /// the state unchanged.
    #[expect(clippy::missing_errors_doc, reason = "the errors are those of `change`")]
    pub fn change<E: From<ClusterRegistryError>>(
        &self,
        node: &Arc<S::Node>,
        pid: Pid,
        key: &S::Key,
        change: impl FnOnce(&RegistryState<S>) -> Result<Option<S::Value>, E>,
    ) -> Result<(), E> {
        let (now, wall_ms) = clocks();
        let mut is_new_entry = false;
        let (changed, _) = self.apply_and_wake(node, |state| match change(state)? {
            Some(value) => {
                is_new_entry = state.owner(key) != Some(pid);
                state.put(now, wall_ms, pid, key, value).map_err(E::from)
            }
            None => {
                state.withdraw(now, wall_ms, key);
                Ok(false)
            }
        });
        let is_new_actor = changed?;

        // An entry of the node itself ends when the code that has made it says so.
        if pid.serial == 0 {
            return Ok(());
        }
        if is_new_actor {
            drop(on_actor_exit(node, pid, move |node| S::registry(node).ended(node, pid)));
        }
        if is_new_entry {
            undo::record(S::NAME, || Self::take_back(Arc::clone(node), pid, key.clone()));
        }
        Ok(())
    }

    /// Removes an entry, unless another actor has it by now.
    async fn take_back(node: Arc<S::Node>, pid: Pid, key: S::Key) {
        let (now, wall_ms) = clocks();
        S::registry(&node).apply_and_wake(&node, |state| {
            if state.owner(&key) == Some(pid) {
                state.withdraw(now, wall_ms, &key);
            }
        });
    }

    /// Removes this node's entry with a key. Returns whether there was one.
    pub fn withdraw(&self, node: &S::Node, key: &S::Key) -> bool {
        let (now, wall_ms) = clocks();
        let (has_withdrawn, _losses) = self.apply_and_wake(node, |state| state.withdraw(now, wall_ms, key));
        has_withdrawn
    }

    /// Removes the entries of this node and refuses new ones, except those that outlast a drain.
    pub fn withdraw_all(&self, node: &S::Node) {
        let (now, wall_ms) = clocks();
        self.apply_and_wake(node, |state| state.withdraw_all(now, wall_ms));
    }

    /// Removes the entries of another node, here and eventually everywhere. If it still runs, it restores them.
    pub fn remove_entries_of(&self, node: &S::Node, replica: ReplicaId) {
        let (now, wall_ms) = clocks();
        self.apply_and_wake(node, |state| state.remove_entries_of(now, wall_ms, replica));
    }

    fn ended(&self, node: &S::Node, pid: Pid) {
        let (now, wall_ms) = clocks();
        self.apply_and_wake(node, |state| state.ended(now, wall_ms, pid));
        S::on_actor_exit(node, pid);
    }

    /// Returns whether this replica has stopped, because another process has written with the same incarnation.
    #[must_use]
    pub fn is_duplicate(&self) -> bool {
        lock(&self.state).is_duplicate
    }

    /// Gives `read` access to the state.
    pub fn read<T>(&self, read: impl FnOnce(&mut RegistryState<S>) -> T) -> T {
        read(&mut lock(&self.state))
    }
}

/// Returns the events for a new incarnation of a node: earlier ones are forgotten permanently.
pub fn new_incarnation_events(up: ReplicaId, appeared: fn(ReplicaId) -> Event) -> impl Iterator<Item = Event> {
    // The first incarnation has none before it.
    let earlier = up.incarnation.0.checked_sub(1).filter(|earlier| *earlier > 0);
    let forget = earlier.map(|earlier| Event::Forget(ReplicaId::new(up.node, Incarnation(earlier))));
    forget.into_iter().chain([appeared(up)])
}

/// The operations of a registry that don't depend on the type of its entries.
///
/// The crate that defines a [`RegistrySchema`] has a static of it. Crates that use this static don't compile the
/// registry again.
pub struct RegistryOperations<N: ?Sized> {
    /// Calls [`run`].
    pub run: fn(Arc<N>) -> BoxFuture<'static, ()>,
    /// Calls [`ReplicatedRegistry::handle`].
    pub handle: fn(&N, Event),
    /// Calls [`ReplicatedRegistry::withdraw_all`].
    pub withdraw_all: fn(&N),
    /// Calls [`ReplicatedRegistry::remove_entries_of`].
    pub remove_entries_of: fn(&N, ReplicaId),
}

impl<N: NodeContext + ?Sized> RegistryOperations<N> {
    /// Returns the operations of the registry that `S` describes.
    #[must_use]
    pub const fn of<S: RegistrySchema<Node = N>>() -> Self {
        Self {
            run: |node| Box::pin(run::<S>(node)),
            handle: |node, event| S::registry(node).handle(node, event),
            withdraw_all: |node| S::registry(node).withdraw_all(node),
            remove_entries_of: |node, replica| S::registry(node).remove_entries_of(node, replica),
        }
    }
}

impl<N: ?Sized> fmt::Debug for RegistryOperations<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RegistryOperations").finish_non_exhaustive()
    }
}

/// Runs the due actions of a registry. Runs for ever.
pub async fn run<S: RegistrySchema>(node: Arc<S::Node>) {
    let registry = S::registry(&node);
    loop {
        let (now, wall_ms) = clocks();
        let expired = registry.apply(&node, |state| {
            state.handle_timeout(now, wall_ms);
            state.deadline()
        });
        tokio::select! {
            () = tiebeam_world::sleep_until_deadline(expired.0) => {}
            () = registry.wake.notified() => {}
        }
    }
}

fn clocks() -> (Instant, u64) {
    (tiebeam_world::now(), u64::try_from(tiebeam_world::wall_clock_ms()).unwrap_or(0))
}

/// Checks the length of a name.
///
/// # Errors
/// [`ClusterRegistryError::TooLarge`] if it has more than 255 bytes.
pub fn check_name(what: &'static str, name: &str) -> Result<(), ClusterRegistryError> {
    match name.len() {
        size if size > NAME_BYTES_MAX => Err(ClusterRegistryError::TooLarge { what, size, limit: NAME_BYTES_MAX }),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
