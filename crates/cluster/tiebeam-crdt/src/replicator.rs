//! Replicates the stores of nodes: sends local changes to peers, compares states, and requests missing data.
//!
//! Does no IO: the caller passes the time and events ([`Event`]), and performs the resulting actions ([`Output`]). The
//! state is divided into a fixed number of shards, each a [`DotStore`].
//!
//! **Protocol.**
//! - [`Replicator::update`] changes a shard. Its delta is sent to every peer within [`Config::batch_interval`],
//!   together with other deltas of that time. It is sent once and not stored: comparing states finds losses.
//! - Every one to two seconds, and at once with a new peer, the digests of all shards are sent to a few peers in turn.
//!   A peer with different digests sends its causal context, and receives the missing data in chunks. So lost,
//!   duplicated or delayed messages cost only time.
//! - A peer that is up is visible and exchanges data. A peer that is down does neither, and its entries are hidden. A
//!   later incarnation of a node replaces the earlier one.
//! - A visible replica need not be a peer: its entries arrive through others, because states are compared as a whole.
//!   Its own changes would reach others only by comparison, so it asks one peer to forward them
//!   ([`Event::ForwardedBy`]).
//! - The entries of a forgotten replica are removed, and refused if a peer still sends them. The fact that it was
//!   forgotten is part of the state, so that nodes that were away learn of it.
//! - A forgotten replica that still runs is notified by every replica that it contacts.
//! - A replica stops permanently when it learns that it was forgotten, or that somebody else has written under its id
//!   ([`Output::Expelled`]). Its node must restart with the next incarnation.
//!
//! **Limits.** [`Config`] contains the limits and their effects. For each peer, only a few words per shard are stored.
//! Only changes for watchers are never dropped: one event causes at most as many changes as there are values, and the
//! next event is refused until they were taken. Every node refuses to add values to a shard that is full. So a shard
//! exceeds its limit only by what nodes add before they learn of each other's values.
//!
//! **Limitations.** Changes of different keys have no order, and there is no guaranteed delay. Two nodes that stay
//! connected agree a few round trips after they have exchanged digests.
#![doc = include_str!("replicator.md")]

mod config;
mod errors;
mod message;
mod peers;
mod push;
mod repair;
mod restricted;
#[doc(hidden)]
pub mod stored;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_wire::Instant;
use tiebeam_wire::codec;

pub use config::{Config, Stats};
pub use errors::{EventError, UpdateError};
#[doc(hidden)]
pub use message::is_digest;
pub use message::{MESSAGE_VERSION, ShardId};

use crate::replica::mix;
use crate::{Change, DotStore, ReplicaId, Value, VisibleReplicas, WriteError};
use message::Message;
use repair::ShardRequest;

/// An event that the replicator must process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The replica is a reachable peer: its entries are visible, and data is exchanged with it. Entries that arrived
    /// earlier through others become visible at once.
    Up(ReplicaId),
    /// The replica is unreachable: its entries are hidden until it is up again.
    Down(ReplicaId),
    /// The replica is running but isn't a peer of this one: its entries are visible as others send them, and no data
    /// is exchanged with it.
    Visible(ReplicaId),
    /// This peer is asked to forward local changes to its own peers. `None` if all replicas that need them are peers.
    /// Takes effect while the replica is up.
    ForwardedBy(Option<ReplicaId>),
    /// The replica and earlier incarnations of its node are permanently gone. Requires consensus, or the start of a
    /// later incarnation.
    Forget(ReplicaId),
    /// A peer sent `bytes`.
    Received {
        /// The sender, as the connection identifies it.
        from: ReplicaId,
        /// The content of an [`Output::Send`] of its replicator.
        bytes: Bytes,
    },
}

/// An action that the caller must perform, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output<K, V> {
    /// Send `bytes` to a peer. The message may be dropped if the connection is full or lost.
    Send {
        /// The peer that is to get the bytes as [`Event::Received`].
        to: ReplicaId,
        /// The message with its version byte.
        bytes: Bytes,
    },
    /// Notify watchers that the visible value of a key has changed.
    Changed {
        /// The shard of the key.
        shard: ShardId,
        /// The former and the new value.
        change: Change<K, V>,
    },
    /// Everything that this peer had when it sent its digests has arrived here. Reported once each time the peer comes
    /// up.
    Synced(ReplicaId),
    /// This replica must not write any more. It sends and accepts nothing from now on.
    Expelled(Expulsion),
}

/// Describes why a replica must stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expulsion {
    /// The replica was forgotten.
    Forgotten,
    /// A peer has seen writes under this replica's id that it never made. It has lost its state, or another replica
    /// uses the same id.
    Duplicate,
}

/// The state of a peer that is up.
#[derive(Clone, Debug, Default)]
struct Peer {
    /// The digests of the peer that differed when it last sent them, without those that have become equal here. `None`
    /// before the first ones.
    differing_digests: Option<BTreeMap<ShardId, u64>>,
    synced: bool,
}

/// Replicates the shards of this node with those of its peers. Deterministic: equal inputs produce equal outputs.
#[derive(Debug)]
pub struct Replicator<K, V> {
    me: ReplicaId,
    config: Config,
    shards: Vec<DotStore<K, V>>,
    /// The digest of each shard, which is updated with each change because every comparison needs all of them.
    digests: Vec<u64>,
    visible: VisibleReplicas,
    peers: BTreeMap<ReplicaId, Peer>,
    forwarded_by: Option<ReplicaId>,
    /// Local changes that wait to be sent, merged for each shard.
    pending: BTreeMap<ShardId, DotStore<K, V>>,
    pending_deltas: usize,
    pending_bytes: usize,
    flush_due: Option<Instant>,
    digest_due: Instant,
    /// The peer that last received digests.
    last_digest_peer: Option<ReplicaId>,
    requests: BTreeMap<ShardId, ShardRequest>,
    expelled: bool,
    /// Whether its peers accept only its own parts; see [`restricted`].
    is_restricted: bool,
    random: u64,
    outputs: VecDeque<Output<K, V>>,
    stats: Stats,
}

impl<K, V> Replicator<K, V>
where
    K: Ord + Clone + Serialize + DeserializeOwned,
    V: Value + Serialize + DeserializeOwned,
{
    /// Creates the replicator of `me` with empty shards. `seed` randomizes the times at which nodes compare their
    /// states.
    ///
    /// # Panics
    /// If `config` is inconsistent, see [`Config::check`].
    #[must_use]
    pub fn new(now: Instant, me: ReplicaId, config: Config, seed: u64) -> Self {
        config.check();

        let shards: Vec<_> = std::iter::repeat_with(DotStore::default).take(usize::from(config.shards)).collect();
        Self {
            me,
            digests: shards.iter().map(DotStore::digest).collect(),
            shards,
            visible: VisibleReplicas::only([me]),
            peers: BTreeMap::new(),
            forwarded_by: None,
            pending: BTreeMap::new(),
            pending_deltas: 0,
            pending_bytes: 0,
            flush_due: None,
            digest_due: now + config.digest_interval_min,
            last_digest_peer: None,
            requests: BTreeMap::new(),
            expelled: false,
            is_restricted: false,
            random: seed,
            outputs: VecDeque::new(),
            stats: Stats::default(),
            config,
        }
    }

    /// Processes an event.
    ///
    /// # Errors
    /// [`EventError`]. Only [`EventError::OutputsFull`] is worth a retry. Refused messages are counted, and their
    /// content will arrive again.
    pub fn handle(&mut self, now: Instant, event: Event) -> Result<(), EventError> {
        self.check_ready()?;

        match event {
            Event::Up(replica) => {
                self.up(replica)?;
                if self.is_restricted {
                    self.send_own_parts((0..self.config.shards).map(ShardId).collect());
                }
                Ok(())
            }
            Event::Down(replica) => {
                self.down(replica);
                Ok(())
            }
            Event::Visible(replica) => self.make_visible(replica),
            Event::ForwardedBy(peer) => {
                self.forwarded_by = peer;
                Ok(())
            }
            Event::Forget(replica) => {
                self.forget(replica);
                Ok(())
            }
            Event::Received { from, bytes } => {
                let received = self.receive(now, from, &bytes);
                self.stats.refused += u64::from(received.is_err());
                received
            }
        }
    }

    /// Changes a shard by the delta that `change` creates from its state and this replica's id, and sends the delta to
    /// every peer.
    ///
    /// # Errors
    /// [`UpdateError`]; then nothing was changed.
    pub fn update(
        &mut self,
        now: Instant,
        shard: ShardId,
        change: impl FnOnce(&DotStore<K, V>, ReplicaId) -> Result<DotStore<K, V>, WriteError>,
    ) -> Result<(), UpdateError> {
        let delta = self.checked_delta(shard, change)?;
        if delta.is_bottom() {
            return Ok(());
        }
        let bytes = codec::encode(MESSAGE_VERSION, &delta).len();
        let delta_bytes_max = self.config.delta_bytes_max;
        if bytes > delta_bytes_max {
            return Err(UpdateError::TooLarge { size: bytes, delta_bytes_max });
        }
        self.stats.updates += 1;
        self.apply(shard, |store, visible| store.merge_reporting_visible(&delta, visible));
        self.push(now, shard, &delta, bytes);
        Ok(())
    }

    /// Performs the actions that are due. Call it at [`Replicator::deadline`]; later or additional calls are harmless.
    pub fn handle_timeout(&mut self, now: Instant) {
        if self.expelled {
            return;
        }
        if self.flush_due.is_some_and(|due| due <= now) {
            self.flush();
        }
        if self.digest_due <= now {
            self.begin_digest_round(now);
        }
    }

    /// Returns the next action. Call it after each event until it returns `None`.
    pub fn take(&mut self) -> Option<Output<K, V>> {
        self.outputs.pop_front()
    }

    /// Returns when [`Replicator::handle_timeout`] must next be called, or `None` if only an event can change anything.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        if self.expelled || self.peers.is_empty() {
            return None;
        }
        Some(self.flush_due.map_or(self.digest_due, |due| due.min(self.digest_due)))
    }

    /// Returns a shard, if it exists. [`Replicator::visible`] selects its visible entries.
    #[must_use]
    pub fn shard(&self, shard: ShardId) -> Option<&DotStore<K, V>> {
        self.shards.get(usize::from(shard.0))
    }

    /// Returns the replicas whose entries are visible: this one, its peers, and other running ones.
    #[must_use]
    pub const fn visible(&self) -> &VisibleReplicas {
        &self.visible
    }

    /// Returns whether `peer` is up and everything that it had when it sent its digests has arrived here.
    #[must_use]
    pub fn has_synced_from(&self, peer: ReplicaId) -> bool {
        self.peers.get(&peer).is_some_and(|peer| peer.synced)
    }

    /// Returns the counters and the current size of the state.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let held = self.shards.iter().map(DotStore::value_count).sum();
        let ranges = self.shards.iter().map(|shard| shard.context().dots().ranges().count()).sum();
        let forgotten = self.shards.iter().map(|shard| shard.context().forgotten().count()).max().unwrap_or(0);
        Stats { held, ranges, forgotten, peers: self.peers.len(), ..self.stats }
    }

    /// Checks the invariants.
    ///
    /// # Panics
    /// If one is violated.
    pub fn check(&self) {
        for shard in &self.shards {
            shard.check();
        }
        assert!(self.digests.iter().copied().eq(self.shards.iter().map(DotStore::digest)), "digests of the shards");
        assert!(self.visible.contains(self.me), "this replica is visible to itself");
        assert!(self.peers.keys().all(|peer| self.visible.contains(*peer)), "peers are visible");
        assert!(self.peers.len() <= self.config.peers_max, "{} peers", self.peers.len());
        assert!(
            self.requests_in_flight() <= self.config.requests_max,
            "{} requests in flight",
            self.requests_in_flight()
        );
        assert!(self.requests.values().all(|request| self.peers.contains_key(&request.peer)), "requests go to peers");
        assert!(self.pending_bytes <= self.config.message_bytes_max, "{} bytes pending", self.pending_bytes);
        assert_eq!(self.pending.is_empty(), self.flush_due.is_none(), "pending changes have a flush deadline");
    }

    fn checked_delta(
        &self,
        shard: ShardId,
        change: impl FnOnce(&DotStore<K, V>, ReplicaId) -> Result<DotStore<K, V>, WriteError>,
    ) -> Result<DotStore<K, V>, UpdateError> {
        let waiting = self.outputs.len();
        let outputs_max = self.config.outputs_max;
        if self.expelled {
            return Err(UpdateError::Expelled);
        }
        if waiting >= outputs_max {
            return Err(UpdateError::OutputsFull { waiting, outputs_max });
        }
        let store = self.shard(shard).ok_or(UpdateError::Shard { shard, shards: self.shards.len() })?;
        let delta = change(store, self.me)?;
        let shard_entries_max = self.config.shard_entries_max;
        if store.value_count() >= shard_entries_max && store.grows_by(&delta) {
            return Err(UpdateError::Full { shard, shard_entries_max });
        }
        Ok(delta)
    }

    fn check_ready(&self) -> Result<(), EventError> {
        let waiting = self.outputs.len();
        let outputs_max = self.config.outputs_max;
        if waiting >= outputs_max {
            return Err(EventError::OutputsFull { waiting, outputs_max });
        }
        if self.expelled {
            return Err(EventError::Expelled);
        }
        Ok(())
    }

    /// Decodes the message of a peer, and checks that its shards exist.
    fn decode(&mut self, from: ReplicaId, bytes: &[u8]) -> Result<Message<K, V>, EventError> {
        if !self.peers.contains_key(&from) {
            if self.is_forgotten(from) {
                self.send_forgotten(from);
            }
            return Err(EventError::UnknownSender { from });
        }

        let message = codec::decode::<Message<K, V>>(MESSAGE_VERSION, bytes);
        let message = message.map_err(|source| EventError::Decode { from, source })?;

        let shards = self.shards.len();
        let found = message.min_shard_count();
        if found > shards || matches!(message, Message::Digest(_)) && found != shards {
            return Err(EventError::ShardCount { from, found, shards });
        }
        Ok(message)
    }

    fn receive(&mut self, now: Instant, from: ReplicaId, bytes: &[u8]) -> Result<(), EventError> {
        match self.decode(from, bytes)? {
            Message::Deltas(deltas) => self.on_deltas(now, from, &deltas),
            Message::Forward(deltas) => self.on_forward(now, from, deltas),
            Message::Digest(digests) => self.on_digest(now, from, &digests),
            Message::Request { shard, seen, after } => self.on_request(now, from, shard, &seen, after),
            Message::Response { shard, after, chunk } => return self.on_response(now, from, shard, after, &chunk),
        }
        Ok(())
    }

    /// Lets `merge` change a shard, and reports the changes. Stops if the state contains this replica as forgotten.
    fn apply(
        &mut self,
        shard: ShardId,
        merge: impl FnOnce(&mut DotStore<K, V>, &VisibleReplicas) -> Vec<Change<K, V>>,
    ) {
        let Some(store) = self.shards.get_mut(usize::from(shard.0)) else { return };
        let changes = merge(store, &self.visible);
        self.digests[usize::from(shard.0)] = store.digest();
        let forgotten = store.context().is_forgotten(self.me);
        self.outputs.extend(changes.into_iter().map(|change| Output::Changed { shard, change }));
        if forgotten {
            self.expel(Expulsion::Forgotten);
        }
    }

    fn expel(&mut self, why: Expulsion) {
        if !self.expelled {
            self.expelled = true;
            self.outputs.push_back(Output::Expelled(why));
        }
    }

    /// Sends `message` to all of `to`. Drops it if too many outputs are waiting, as the network might.
    fn send(&mut self, to: &[ReplicaId], bytes: &Bytes) {
        for to in to {
            if self.outputs.len() < self.config.outputs_max {
                self.stats.sent += 1;
                self.stats.sent_bytes += bytes.len() as u64;
                self.outputs.push_back(Output::Send { to: *to, bytes: bytes.clone() });
            } else {
                self.stats.dropped += 1;
            }
        }
    }

    fn next_random(&mut self) -> u64 {
        self.random = self.random.wrapping_add(1);
        mix(self.random)
    }
}
