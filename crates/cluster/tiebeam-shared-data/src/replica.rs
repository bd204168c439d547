//! This node's copy of the shared data.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_cluster::Cluster;
use tiebeam_crdt::replicator::{Config, Event, Output, ShardId, UpdateError, stored};
use tiebeam_crdt::{CausalContext, Dot, Hlc, ReplicaId, Replicator, StaleChunkError, Timestamped, WriteError};
use tiebeam_world::lock;
use tokio::sync::{Notify, watch};

use crate::count::Writer;
use crate::entry::{Chunk, EntryValue, Key, Shard, shard_of};
use crate::error::{SHARED_BYTES_MAX, SHARED_ENTRIES_MAX, SHARED_ENTRY_BYTES_MAX, SharedDataError};
use crate::size::ShardSize;

/// How far the timestamps of other nodes may be ahead of this node's clock.
const DRIFT_MAX: Duration = Duration::from_secs(1);

/// The copy of another node.
pub(crate) trait Peer: Send + Sync {
    /// Sends a message of the replicator, or drops it. The next comparison of the two copies finds lost changes.
    fn send(&self, bytes: Bytes);

    /// Asks the peer to fetch and store everything that `digests` cover. Yields whether it has.
    fn store(&self, digests: Vec<u64>, timeout: Duration) -> BoxFuture<'static, bool>;

    /// Asks the peer for the next part of a shard that a copy with the context `seen` lacks.
    fn fetch(&self, shard: ShardId, seen: &CausalContext, after: Option<Dot>) -> BoxFuture<'static, Option<Chunk>>;
}

pub(crate) struct Replica {
    pub(crate) me: ReplicaId,
    pub(crate) cluster: Cluster,
    state: Mutex<State>,
    /// Wakes the task that waits for the next deadline.
    wake: Notify,
    /// Grows with each change of the data.
    revision: watch::Sender<u64>,
    /// Notifies when a peer comes, goes, or has sent all that it had.
    peer_changes: watch::Sender<()>,
}

struct State {
    replicator: Replicator<Key, Timestamped<EntryValue>>,
    clock: Hlc,
    peers: BTreeMap<ReplicaId, Arc<dyn Peer>>,
    /// The sum of the digests at the current revision.
    digest: u64,
    sizes: BTreeMap<ShardId, ShardSize>,
}

impl Replica {
    pub(crate) fn new(cluster: &Cluster) -> Self {
        let me = ReplicaId::new(cluster.node(), cluster.incarnation());
        let config = Config {
            shard_entries_max: SHARED_ENTRIES_MAX,
            delta_bytes_max: SHARED_ENTRY_BYTES_MAX,
            ..Config::default()
        };
        let replicator = Replicator::new(tiebeam_world::now(), me, config, tiebeam_world::random());
        let digest = sum(stored::digests(&replicator));
        Self {
            me,
            cluster: cluster.clone(),
            state: Mutex::new(State {
                replicator,
                clock: Hlc::new(DRIFT_MAX),
                peers: BTreeMap::new(),
                digest,
                sizes: BTreeMap::new(),
            }),
            wake: Notify::new(),
            revision: watch::Sender::new(0),
            peer_changes: watch::Sender::new(()),
        }
    }

    pub(crate) fn revision(&self) -> u64 {
        *self.revision.borrow()
    }

    pub(crate) fn watch_revision(&self) -> watch::Receiver<u64> {
        self.revision.subscribe()
    }

    /// Applies the delta that `change` computes from the shard that contains the collection.
    pub(crate) fn change(
        &self,
        collection: &str,
        change: impl FnOnce(&Shard, Writer) -> Result<Shard, WriteError>,
    ) -> Result<(), SharedDataError> {
        let updated = self.with_state(|state| {
            let timestamp = state.clock.timestamp(wall_ms());
            let update = |shard: &Shard, replica| change(shard, Writer { replica, timestamp });
            state.replicator.update(tiebeam_world::now(), shard_of(collection), update)
        });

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

    /// Passes the shard that contains the collection to `read`.
    pub(crate) fn read<T>(&self, collection: &str, read: impl FnOnce(&Shard) -> T) -> T {
        self.read_shard(shard_of(collection), read)
    }

    pub(crate) fn read_shard<T>(&self, id: ShardId, read: impl FnOnce(&Shard) -> T) -> T {
        read(self.lock().replicator.shard(id).expect("all ids of shards come from the same configuration"))
    }

    /// Merges data from a disk or a backup.
    pub(crate) fn merge(&self, id: ShardId, part: &Shard) {
        self.with_state(|state| stored::merge(&mut state.replicator, id, part));
    }

    pub(crate) fn add_peer(&self, id: ReplicaId, peer: Arc<dyn Peer>) {
        self.lock().peers.insert(id, peer);
        self.handle(Event::Up(id));
        self.peer_changes.send_replace(());
    }

    pub(crate) fn remove_peer(&self, id: ReplicaId) {
        self.lock().peers.remove(&id);
        self.handle(Event::Down(id));
        self.peer_changes.send_replace(());
    }

    pub(crate) fn peers(&self) -> BTreeMap<ReplicaId, Arc<dyn Peer>> {
        self.lock().peers.clone()
    }

    pub(crate) fn watch_peers(&self) -> watch::Receiver<()> {
        self.peer_changes.subscribe()
    }

    /// Returns whether everything has arrived that `peer` had when the two met.
    pub(crate) fn has_synced_from(&self, peer: ReplicaId) -> bool {
        self.lock().replicator.has_synced_from(peer)
    }

    /// Sends the waiting changes, and returns the digest of each shard.
    pub(crate) fn push_now(&self) -> Vec<u64> {
        self.with_state(|state| {
            stored::push_now(&mut state.replicator);
            stored::digests(&state.replicator).to_vec()
        })
    }

    pub(crate) fn merge_chunk(&self, id: ShardId, chunk: &Chunk) -> Result<(), StaleChunkError> {
        self.with_state(|state| stored::merge_chunk(&mut state.replicator, id, chunk))
    }

    /// Refuses an addition to the shard of `collection` if that holds too many bytes.
    pub(crate) fn make_room(&self, collection: &str, bytes: usize) -> Result<(), SharedDataError> {
        let id = shard_of(collection);
        let mut state = self.lock();
        let State { replicator, sizes, .. } = &mut *state;
        let shard = replicator.shard(id).expect("all ids of shards come from the same configuration");

        if sizes.entry(id).or_default().admit(shard, bytes, SHARED_BYTES_MAX) {
            return Ok(());
        }
        Err(SharedDataError::NoRoom { collection: collection.to_owned(), limit: SHARED_BYTES_MAX })
    }

    pub(crate) fn handle(&self, event: Event) {
        if let Err(error) = self.with_state(|state| state.replicator.handle(tiebeam_world::now(), event)) {
            tracing::debug!(%error, "event of shared data refused");
        }
    }

    /// Sends changes and digests when they are due. Never returns.
    pub(crate) async fn run_timers(self: Arc<Self>) {
        loop {
            let deadline = {
                let mut state = self.lock();
                state.replicator.handle_timeout(tiebeam_world::now());
                self.process_outputs(&mut state);
                state.replicator.deadline()
            };
            tokio::select! {
                biased;
                () = self.wake.notified() => {}
                () = tiebeam_world::sleep_until_deadline(deadline) => {}
            }
        }
    }

    /// Lets `change` use the replicator, and does what that asks for.
    fn with_state<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.lock();
        let deadline = state.replicator.deadline();
        let result = change(&mut state);

        self.process_outputs(&mut state);
        if state.replicator.deadline() != deadline {
            self.wake.notify_one();
        }
        result
    }

    /// Sends messages and reports changes. Keep the lock, otherwise messages could be sent in the wrong order.
    fn process_outputs(&self, state: &mut State) {
        while let Some(output) = state.replicator.take() {
            match output {
                Output::Send { to, bytes } => {
                    if let Some(peer) = state.peers.get(&to) {
                        peer.send(bytes);
                    }
                }
                Output::Changed { change, .. } => {
                    if let Some(after) = change.after {
                        // The error needs no handling: the clock ignores a timestamp that is too far ahead, and
                        // records that in its count of refusals.
                        let _ = state.clock.observe(wall_ms(), after.timestamp);
                    }
                }
                Output::Expelled(why) => {
                    tracing::error!(?why, "shared data of this node has stopped; restart the node");
                }
                Output::Synced(peer) => {
                    tracing::trace!(%peer, "shared data of a peer has arrived");
                    self.peer_changes.send_replace(());
                }
            }
        }

        // `Output::Changed` leaves out the entries of replicas that aren't connected.
        let digest = sum(stored::digests(&state.replicator));
        if std::mem::replace(&mut state.digest, digest) != digest {
            self.revision.send_modify(|revision| *revision += 1);
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

fn sum(digests: &[u64]) -> u64 {
    digests.iter().copied().fold(0, u64::wrapping_add)
}

pub(crate) fn wall_ms() -> u64 {
    u64::try_from(tiebeam_world::wall_clock_ms()).unwrap_or(0)
}
