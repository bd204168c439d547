//! Simulates a network that loses, duplicates, delays and partitions, and nodes that crash and restart. A run only
//! depends on its seed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use tiebeam_crdt::replicator::{Config, Event, Expulsion, Output, ShardId};
use tiebeam_crdt::{ReplicaId, Replicator, VisibleReplicas};
use tiebeam_wire::{Incarnation, Instant, NodeId};

pub(crate) const SHARDS: u16 = 3;

/// Returns small limits, so that short runs reach them.
pub(crate) fn config() -> Config {
    Config {
        shards: SHARDS,
        chunk_dots_max: 3,
        requests_max: 2,
        digest_peers_max: 2,
        batch_deltas_max: 4,
        ..Config::default()
    }
}

pub(crate) fn at(ms: u64) -> Instant {
    Instant { nanos: ms * 1_000_000 }
}

/// The probability of faults, in percent of the messages.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Faults {
    pub(crate) lost: u64,
    pub(crate) duplicated: u64,
    pub(crate) delay_ms_max: u64,
}

struct Message {
    due: Instant,
    from: ReplicaId,
    to: ReplicaId,
    bytes: Bytes,
}

pub(crate) struct Node {
    pub(crate) replicator: Replicator<String, ()>,
    /// The visible entries, reconstructed from the reported changes.
    pub(crate) watched: BTreeSet<(ShardId, String)>,
    /// All reported changes in order: the key, and whether it was added.
    pub(crate) changes: Vec<(String, bool)>,
    pub(crate) synced: Vec<ReplicaId>,
    pub(crate) expelled: Option<Expulsion>,
}

pub(crate) struct Network {
    pub(crate) now: Instant,
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    pub(crate) faults: Faults,
    config: Config,
    running: BTreeMap<NodeId, Incarnation>,
    messages: Vec<Message>,
    split: BTreeSet<NodeId>,
    /// The leaves, which aren't connected to each other.
    leaves: BTreeSet<NodeId>,
    random: u64,
    pub(crate) sent: u64,
}

impl Network {
    pub(crate) fn new(nodes: u64, seed: u64, config: Config) -> Self {
        let mut network = Self {
            now: at(0),
            nodes: BTreeMap::new(),
            faults: Faults { lost: 0, duplicated: 0, delay_ms_max: 1 },
            config,
            running: BTreeMap::new(),
            messages: Vec::new(),
            split: BTreeSet::new(),
            leaves: BTreeSet::new(),
            random: seed,
            sent: 0,
        };
        (0..nodes).for_each(|node| network.start(NodeId(node)));
        network
    }

    /// Creates hubs that are connected to all nodes, and leaves that are only connected to hubs. The first hub
    /// forwards the changes of leaves. The ids of leaves follow those of hubs.
    pub(crate) fn star(hubs: u64, leaves: u64, seed: u64, config: Config) -> Self {
        let mut network = Self::new(hubs, seed, config);
        for leaf in (hubs..hubs + leaves).map(NodeId) {
            network.leaves.insert(leaf);
            network.start(leaf);
            network.event(leaf, Event::ForwardedBy(Some(network.replica(NodeId(0)))));
        }
        network
    }

    /// Starts a node with its next incarnation and an empty state.
    pub(crate) fn start(&mut self, node: NodeId) {
        let incarnation = Incarnation(self.running.get(&node).map_or(1, |last| last.0 + 1));
        self.start_as(ReplicaId::new(node, incarnation));
    }

    pub(crate) fn start_as(&mut self, replica: ReplicaId) {
        let seed = self.random();
        let replicator = Replicator::new(self.now, replica, self.config, seed);
        self.running.insert(replica.node, replica.incarnation);
        let watched = BTreeSet::new();
        let changes = Vec::new();
        let synced = Vec::new();
        self.nodes.insert(replica.node, Node { replicator, watched, changes, synced, expelled: None });
        self.split.remove(&replica.node);
        self.connect(replica.node);
    }

    /// Stops a node without notice. Its peers detect it.
    pub(crate) fn crash(&mut self, node: NodeId) {
        self.nodes.remove(&node);
        self.disconnect(node);
    }

    /// Disconnects a node from all others. Both sides detect it.
    pub(crate) fn cut(&mut self, node: NodeId) {
        self.split.insert(node);
        self.disconnect(node);
    }

    /// Ends all partitions.
    pub(crate) fn heal(&mut self) {
        for node in std::mem::take(&mut self.split) {
            self.connect(node);
        }
    }

    pub(crate) fn replica(&self, node: NodeId) -> ReplicaId {
        ReplicaId::new(node, self.running[&node])
    }

    pub(crate) fn alive(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    pub(crate) fn event(&mut self, node: NodeId, event: Event) {
        let now = self.now;
        if let Some(running) = self.nodes.get_mut(&node) {
            let _ = running.replicator.handle(now, event);
            self.perform(node);
        }
    }

    pub(crate) fn add(&mut self, node: NodeId, key: &str) {
        let now = self.now;
        let shard = ShardId::of(key.as_bytes(), SHARDS);
        if let Some(running) = self.nodes.get_mut(&node) {
            let _ = running.replicator.update(now, shard, |set, me| set.add(me, key.to_owned()));
            self.perform(node);
        }
    }

    pub(crate) fn remove(&mut self, node: NodeId, key: &str) {
        let now = self.now;
        let shard = ShardId::of(key.as_bytes(), SHARDS);
        if let Some(running) = self.nodes.get_mut(&node) {
            let _ = running.replicator.update(now, shard, |set, _| Ok(set.remove(&key.to_owned())));
            self.perform(node);
        }
    }

    /// Advances the time, event by event.
    pub(crate) fn run(&mut self, time: Duration) {
        let end = self.now + time;
        loop {
            let due = self.nodes.values().filter_map(|node| node.replicator.deadline());
            let next = due.chain(self.messages.iter().map(|message| message.due)).min();
            let Some(next) = next.filter(|next| *next <= end) else { break };
            self.now = next.max(self.now);
            self.deliver();
            for node in self.alive() {
                let now = self.now;
                if let Some(running) = self.nodes.get_mut(&node) {
                    running.replicator.handle_timeout(now);
                }
                self.perform(node);
            }
        }
        self.now = end;
    }

    /// Returns the entries that are visible on a node, in order.
    pub(crate) fn seen(&self, node: NodeId) -> BTreeSet<(ShardId, String)> {
        let replicator = &self.nodes[&node].replicator;
        let shards = (0..SHARDS).map(ShardId);
        shards.flat_map(|shard| keys(replicator, shard, replicator.visible())).collect()
    }

    pub(crate) fn random(&mut self) -> u64 {
        // SplitMix64.
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let bits = (self.random ^ (self.random >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        bits ^ (bits >> 31)
    }

    pub(crate) fn chance(&mut self, percent: u64) -> bool {
        self.random() % 100 < percent
    }

    fn connect(&mut self, node: NodeId) {
        for other in self.alive().into_iter().filter(|other| *other != node) {
            if !self.split.contains(&other) {
                let apart = self.leaves.contains(&node) && self.leaves.contains(&other);
                let event = if apart { Event::Visible } else { Event::Up };
                self.event(other, event(self.replica(node)));
                self.event(node, event(self.replica(other)));
            }
        }
    }

    fn disconnect(&mut self, node: NodeId) {
        let replica = self.replica(node);
        for other in self.alive().into_iter().filter(|other| *other != node) {
            self.event(other, Event::Down(replica));
            self.event(node, Event::Down(self.replica(other)));
        }
    }

    fn deliver(&mut self) {
        let now = self.now;
        let (mut due, rest) = std::mem::take(&mut self.messages).into_iter().partition::<Vec<_>, _>(|l| l.due <= now);
        self.messages = rest;
        due.sort_by_key(|message| message.due);
        for Message { from, to, bytes, .. } in due {
            // Messages from or to an earlier incarnation, or across a partition, are lost, as on a closed connection.
            let reachable = |replica: ReplicaId| {
                self.running[&replica.node] == replica.incarnation && !self.split.contains(&replica.node)
            };
            let apart = self.leaves.contains(&from.node) && self.leaves.contains(&to.node);
            assert!(!apart, "{from} sends to {to}, which is not a peer");
            if reachable(from) && reachable(to) {
                self.event(to.node, Event::Received { from, bytes });
            }
        }
    }

    fn perform(&mut self, node: NodeId) {
        let Some(running) = self.nodes.get_mut(&node) else { return };
        running.replicator.check();
        let from = ReplicaId::new(node, self.running[&node]);
        let mut sends = Vec::new();
        while let Some(output) = running.replicator.take() {
            match output {
                Output::Send { to, bytes } => sends.push((to, bytes)),
                Output::Changed { shard, change } => {
                    let entry = (shard, change.key.clone());
                    let is_added = change.after.is_some();
                    let is_new = if is_added { running.watched.insert(entry) } else { running.watched.remove(&entry) };
                    assert!(is_new, "{node} reported the same change of {:?} twice", change.key);
                    running.changes.push((change.key, is_added));
                }
                Output::Synced(peer) => running.synced.push(peer),
                Output::Expelled(why) => running.expelled = Some(why),
            }
        }
        for (to, bytes) in sends {
            self.sent += 1;
            let Faults { lost, duplicated, delay_ms_max } = self.faults;
            let copies = if self.chance(lost) { 0 } else { 1 + u64::from(self.chance(duplicated)) };
            for _ in 0..copies {
                let delay = Duration::from_millis(1 + self.random() % delay_ms_max.max(1));
                self.messages.push(Message { due: self.now + delay, from, to, bytes: bytes.clone() });
            }
        }
    }
}

pub(crate) fn keys(
    replicator: &Replicator<String, ()>,
    shard: ShardId,
    visible: &VisibleReplicas,
) -> Vec<(ShardId, String)> {
    let store = replicator.shard(shard).expect("a shard of the configuration");
    store.iter_visible(visible).map(|(key, ())| (shard, key.clone())).collect()
}
