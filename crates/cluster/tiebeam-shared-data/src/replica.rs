//! This node's copy of the shared data, and the actor that exchanges changes with the copies of other nodes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_actor::{Actor, Addr, Ctx, ExitReason, Handler, MessageTable, System};
use tiebeam_cluster::Cluster;
use tiebeam_cluster::groups::GroupEvent;
use tiebeam_crdt::replicator::{Config, Event, Output, ShardId, UpdateError};
use tiebeam_crdt::{DotStore, Hlc, ReplicaId, Replicator, Timestamp, Timestamped, WriteError};
use tiebeam_wire::{Incarnation, NodeId};
use tiebeam_world::{TaskGuard, lock};
use tokio::sync::{Notify, watch};

use super::{SHARED_ENTRIES_MAX, SHARED_ENTRY_BYTES_MAX, SharedDataError};

/// How far the timestamps of other nodes may be ahead of this node's clock.
const DRIFT_MAX: Duration = Duration::from_secs(1);

/// The group of all copies.
const GROUP: (&str, &str) = ("tiebeam", "shared-data");

/// Identifies an entry. The order of variants and fields is part of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Key {
    /// What one replica has added to a counter.
    Count {
        counter: String,
        replica: ReplicaId,
    },
    Element {
        set: String,
        element: String,
    },
    Entry {
        map: String,
        key: String,
    },
}

/// The value of an entry. The order of variants is part of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum EntryValue {
    Count { up: u64, down: u64 },
    Element,
    Value(Bytes),
}

type Store = DotStore<Key, Timestamped<EntryValue>>;

pub(super) struct Replica {
    me: ReplicaId,
    system: System,
    state: Mutex<State>,
    /// Wakes the task that waits for the next deadline.
    wake: Notify,
    changes: watch::Sender<u64>,
}

struct State {
    replicator: Replicator<Key, Timestamped<EntryValue>>,
    clock: Hlc,
    peers: BTreeMap<ReplicaId, Addr<ReplicaActor>>,
}

/// Receives the changes of other nodes.
pub(super) struct ReplicaActor {
    replica: Arc<Replica>,
    _expiry: TaskGuard,
}

/// A message of a replicator.
#[derive(Serialize, Deserialize)]
struct Frame {
    from: ReplicaId,
    bytes: Bytes,
}

impl Key {
    pub(super) fn first_count(counter: &str) -> Self {
        let replica = ReplicaId::new(NodeId(0), Incarnation(0));
        Self::Count { counter: counter.to_owned(), replica }
    }

    /// Returns the element of a set, or the key of a map.
    pub(super) fn entry(&self) -> Option<&str> {
        match self {
            Self::Count { .. } => None,
            Self::Element { element: entry, .. } | Self::Entry { key: entry, .. } => Some(entry),
        }
    }

    fn is_in_same_collection(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Count { counter: one, .. }, Self::Count { counter: other, .. })
            | (Self::Element { set: one, .. }, Self::Element { set: other, .. })
            | (Self::Entry { map: one, .. }, Self::Entry { map: other, .. }) => one == other,
            _ => false,
        }
    }
}

impl EntryValue {
    pub(super) fn into_value(self) -> Option<Bytes> {
        match self {
            Self::Value(value) => Some(value),
            Self::Count { .. } | Self::Element => None,
        }
    }
}

impl Replica {
    pub(super) fn new(cluster: &Cluster, system: System) -> Self {
        let me = ReplicaId::new(cluster.node(), cluster.incarnation());
        let config = Config {
            shard_entries_max: SHARED_ENTRIES_MAX,
            delta_bytes_max: SHARED_ENTRY_BYTES_MAX,
            ..Config::default()
        };
        let replicator = Replicator::new(tiebeam_world::now(), me, config, tiebeam_world::random());
        let state = State { replicator, clock: Hlc::new(DRIFT_MAX), peers: BTreeMap::new() };
        Self { me, system, state: Mutex::new(state), wake: Notify::new(), changes: watch::Sender::new(0) }
    }

    pub(super) fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Applies the delta that `change` computes from the shard that contains the collection.
    pub(super) fn change(
        &self,
        collection: &str,
        change: impl FnOnce(&Store, ReplicaId, Timestamp) -> Result<Store, WriteError>,
    ) -> Result<(), SharedDataError> {
        let mut state = self.lock();
        let timestamp = state.clock.timestamp(wall_ms());
        let update = |store: &Store, me| change(store, me, timestamp);
        let updated = state.replicator.update(tiebeam_world::now(), shard_of(collection), update);
        self.process_outputs(&mut state);
        self.wake.notify_one();
        updated.map_err(|error| match error {
            UpdateError::Full { shard_entries_max: limit, .. } => {
                SharedDataError::Full { collection: collection.to_owned(), limit }
            }
            UpdateError::TooLarge { size, delta_bytes_max: limit } => {
                SharedDataError::TooLarge { collection: collection.to_owned(), size, limit }
            }
            // The numbers of writes end at 2^64, and outputs are taken after each event.
            _ => SharedDataError::Stopped,
        })
    }

    /// Passes the entries of a collection from `first` on to `read`, in order.
    pub(super) fn read<T>(
        &self,
        collection: &str,
        first: Key,
        read: impl FnOnce(&mut dyn Iterator<Item = (&Key, &EntryValue)>) -> T,
    ) -> T {
        let state = self.lock();
        let store = state.replicator.shard(shard_of(collection)).expect("shard_of returns an existing shard");
        // Entries of disconnected replicas count as well.
        let found = store.iter_from(&first).take_while(|(key, _)| key.is_in_same_collection(&first));
        read(&mut found.map(|(key, entry)| (key, &entry.value)))
    }

    fn handle(&self, event: Event) {
        let mut state = self.lock();
        if let Err(error) = state.replicator.handle(tiebeam_world::now(), event) {
            tracing::debug!(%error, "event of shared data refused");
        }
        self.process_outputs(&mut state);
        self.wake.notify_one();
    }

    /// Sends messages and reports changes. Keep the lock, otherwise messages could be sent in the wrong order.
    fn process_outputs(&self, state: &mut State) {
        let mut has_changed = false;
        while let Some(output) = state.replicator.take() {
            match output {
                Output::Send { to, bytes } => {
                    // The next comparison of the two copies finds lost changes.
                    let sent = state.peers.get(&to).map(|peer| peer.try_cast(Frame { from: self.me, bytes }));
                    tracing::trace!(%to, ?sent, "shared data sent");
                }
                Output::Changed { change, .. } => {
                    has_changed = true;
                    if let Some(after) = change.after {
                        // The error needs no handling: the clock ignores a timestamp that is too far ahead, and
                        // records that in its count of refusals.
                        let _ = state.clock.observe(wall_ms(), after.timestamp);
                    }
                }
                Output::Expelled(why) => {
                    tracing::error!(?why, "shared data of this node has stopped; restart the node")
                }
                Output::Synced(_) => {}
            }
        }

        if has_changed {
            self.changes.send_modify(|changes| *changes += 1);
        }
    }

    async fn run_timers(self: Arc<Self>) {
        loop {
            let deadline = {
                let mut state = self.lock();
                state.replicator.handle_timeout(tiebeam_world::now());
                self.process_outputs(&mut state);
                state.replicator.deadline()
            };
            tokio::select! {
                () = tiebeam_world::sleep_until_deadline(deadline) => {}
                () = self.wake.notified() => {}
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

impl Actor for ReplicaActor {
    type Args = (Cluster, Arc<Replica>);

    async fn init((cluster, replica): Self::Args, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        // After a crash the group reports all peers again.
        let former = std::mem::take(&mut replica.lock().peers);
        former.into_keys().for_each(|peer| replica.handle(Event::Down(peer)));
        let group = cluster.groups().scope(GROUP.0).group::<Self>(GROUP.1);
        group.monitor(&ctx.addr()).map_err(ExitReason::other)?;
        group.join(&ctx.addr()).map_err(ExitReason::other)?;
        let expiry = tiebeam_world::spawn("node.shared_data", Arc::clone(&replica).run_timers()).into_guard();
        Ok(Self { replica, _expiry: expiry })
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().cast::<Frame>(1).unchecked()
    }
}

impl Handler<Frame> for ReplicaActor {
    type Reply = ();

    async fn handle(&mut self, Frame { from, bytes }: Frame, _: &mut Ctx<Self>) {
        self.replica.handle(Event::Received { from, bytes });
    }
}

impl Handler<GroupEvent> for ReplicaActor {
    type Reply = ();

    async fn handle(&mut self, event: GroupEvent, _: &mut Ctx<Self>) {
        let (GroupEvent::Joined { member, .. } | GroupEvent::Left { member, .. }) = event;
        let peer = ReplicaId::new(member.node, member.incarnation);
        if peer.node == self.replica.me.node {
            return;
        }
        if matches!(event, GroupEvent::Joined { .. }) {
            self.replica.lock().peers.insert(peer, self.replica.system.addr(member));
            self.replica.handle(Event::Up(peer));
        } else {
            self.replica.lock().peers.remove(&peer);
            self.replica.handle(Event::Down(peer));
        }
    }
}

/// All entries of a collection are in one shard, so that they can be read in order.
fn shard_of(collection: &str) -> ShardId {
    ShardId::of(collection.as_bytes(), Config::default().shards)
}

fn wall_ms() -> u64 {
    u64::try_from(tiebeam_world::wall_clock_ms()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::codec;

    use super::*;

    /// Fails if nodes of two versions wouldn't understand each other's entries.
    #[test]
    fn entries_and_frames_are_golden() {
        let replica = ReplicaId::new(NodeId(3), Incarnation(2));
        let entries = [
            (Key::Count { counter: "c".to_owned(), replica }, EntryValue::Count { up: 5, down: 1 }),
            (Key::Element { set: "s".to_owned(), element: "e".to_owned() }, EntryValue::Element),
            (Key::Entry { map: "m".to_owned(), key: "k".to_owned() }, EntryValue::Value(Bytes::from_static(b"v"))),
        ];
        let hex = hex::encode(codec::encode(1, &entries.to_vec()));
        assert_eq!(hex, "0103000163030200050101017301650102016d016b020176");
        let frame = Frame { from: replica, bytes: Bytes::from_static(b"ab") };
        let hex = hex::encode(codec::encode(1, &frame));
        assert_eq!(hex, "010302026162");
    }
}
