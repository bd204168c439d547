//! Reproduces failures of other implementations (delta_crdt and horde for Elixir) and common mistakes of replicated
//! sets.

use std::collections::BTreeSet;
use std::time::Duration;

use tiebeam_crdt::replicator::{Event, Expulsion, UpdateError};
use tiebeam_crdt::{AwSet, Dot, LwwMap, StaleChunkError, VisibleReplicas, WriteError};
use tiebeam_wire::NodeId;

use crate::network::{Network, config};
use crate::subjects::{dot, replica, timestamp};

const SETTLE: Duration = Duration::from_secs(30);

fn set(parts: &[&AwSet<&'static str>]) -> AwSet<&'static str> {
    let mut set = AwSet::new();
    parts.iter().for_each(|part| drop(set.merge(part)));
    set
}

/// delta_crdt issue 90: a delta that was garbage collected before its delivery was lost forever. Here, deltas aren't
/// stored at all, and comparing states finds missing additions and removals.
#[test]
fn delta_crdt_90_lost_delta_is_repaired() {
    let mut network = Network::new(3, 1, config());
    network.add(NodeId(0), "stays");
    network.add(NodeId(0), "goes");
    network.run(SETTLE);
    network.faults.lost = 100;
    network.add(NodeId(0), "lost");
    network.run(Duration::from_millis(100));
    network.remove(NodeId(1), "goes");
    network.run(Duration::from_millis(100));
    network.faults.lost = 0;
    network.run(SETTLE);
    for node in network.alive() {
        let seen: Vec<String> = network.seen(node).into_iter().map(|(_, key)| key).collect();
        assert_eq!(BTreeSet::from_iter(seen), BTreeSet::from(["lost".to_owned(), "stays".to_owned()]), "{node}");
    }
}

/// delta_crdt issue 65: a partial response covered more than it contained, so that an existing key was removed. Here,
/// a chunk only covers the dots that it names.
#[test]
fn delta_crdt_65_partial_answer_removes_nothing_that_it_does_not_name() {
    let mut sender = AwSet::new();
    for element in ["a", "b", "c", "d"] {
        sender.update(|set| set.add(replica(1), element)).unwrap();
    }
    let receiver = sender.clone();
    sender.merge(&sender.remove(&"c"));
    for dots_max in 1..4 {
        let mut receiver = receiver.clone();
        let first = sender.chunk(receiver.context(), None, dots_max);
        receiver.merge_chunk(&first, &VisibleReplicas::All).unwrap();
        assert!(receiver.contains(&"d") && receiver.contains(&"a"), "{dots_max} dots per chunk");
    }
}

/// The same with a response for a replica that has seen more. Marking its dots as seen would lose the values forever.
#[test]
fn chunk_for_a_replica_that_has_seen_more_is_refused() {
    let mut sender = AwSet::new();
    let (seen, _) = sender.update(|set| set.add(replica(1), "a")).unwrap();
    sender.update(|set| set.add(replica(1), "b")).unwrap();
    let chunk = sender.chunk(seen.context(), None, 10);
    let mut empty = AwSet::new();
    assert_eq!(empty.merge_chunk(&chunk, &VisibleReplicas::All), Err(StaleChunkError));
    assert!(empty.is_bottom());
    empty.merge_chunk(&sender.chunk(empty.context(), None, 10), &VisibleReplicas::All).unwrap();
    assert_eq!(empty, sender);
}

/// horde issue 207: after a node was removed, its processes were duplicated, because the remaining nodes saw its
/// entries disappear and return at different times. Here, each node sees them disappear once, when the node goes down,
/// whenever it learns that the node was removed.
#[test]
fn horde_207_removal_of_a_node_is_reported_once_on_every_node() {
    let mut network = Network::new(4, 1, config());
    let gone = NodeId(3);
    let keys = ["foo1", "foo2", "foo3"];
    keys.iter().for_each(|key| network.add(gone, key));
    network.add(NodeId(0), "other");
    network.run(SETTLE);
    let changes_before: Vec<usize> = network.nodes.values().map(|node| node.changes.len()).collect();
    // The node's last messages are still in flight when it crashes, and are duplicated. The remaining nodes learn
    // about the removal at different times.
    network.faults.duplicated = 100;
    network.faults.delay_ms_max = 300;
    network.add(gone, "last words");
    network.run(Duration::from_millis(55));
    let replica = network.replica(gone);
    network.crash(gone);
    for node in [NodeId(1), NodeId(0), NodeId(2)] {
        network.run(Duration::from_secs(2));
        network.event(node, Event::Forget(replica));
    }
    network.start(gone);
    network.run(SETTLE);
    for (node, before) in network.nodes.iter().zip(changes_before).map(|((_, node), before)| (node, before)).take(3) {
        let changes: Vec<_> = node.changes[before..].iter().filter(|(key, _)| keys.contains(&key.as_str())).collect();
        let expected: Vec<_> = changes.iter().map(|(key, _)| (key.clone(), false)).collect();
        assert_eq!(changes, expected.iter().collect::<Vec<_>>(), "no entry reappears");
        assert_eq!(changes.len(), keys.len(), "each entry is removed once");
        assert_eq!(node.watched.len(), 1, "{:?}", node.watched);
    }
}

/// A node that was disconnected when another one was removed still has its entries, and sends them.
#[test]
fn dead_replica_is_not_resurrected_by_a_node_that_was_disconnected() {
    let mut network = Network::new(3, 1, config());
    network.add(NodeId(2), "dead");
    network.run(SETTLE);
    network.cut(NodeId(1));
    let dead = network.replica(NodeId(2));
    network.crash(NodeId(2));
    network.event(NodeId(0), Event::Forget(dead));
    network.run(SETTLE);
    network.heal();
    network.run(SETTLE);
    for node in network.alive() {
        let replicator = &network.nodes[&node].replicator;
        assert_eq!(replicator.stats().held, 0, "{node} holds nothing of it, hidden or not");
    }
    assert!(network.nodes[&NodeId(0)].replicator.stats().forgotten_refused <= 1);
}

#[test]
fn late_delta_of_a_forgotten_replica_is_refused() {
    let mut dead = AwSet::new();
    let (early, _) = dead.update(|set| set.add(replica(2), "early")).unwrap();
    let (late, _) = dead.update(|set| set.add(replica(2), "late")).unwrap();
    let mut set = set(&[&early]);
    assert_eq!(set.merge(&set.forget(replica(2))).len(), 1);
    for again in [&late, &early, &dead] {
        assert_eq!(set.merge(again), []);
        assert!(set.is_empty());
    }
    let refused = set.add(replica(2), "again");
    assert_eq!(refused.unwrap_err(), WriteError::Forgotten { replica: replica(2) });
}

/// Some replicas received the removals of a forgotten replica in time and others didn't, which its dots no longer
/// show. Digests of the contexts alone would be equal although the states differ.
#[test]
fn removal_by_a_forgotten_replica_that_only_one_node_received_is_repaired() {
    let mut first = AwSet::new();
    first.update(|set| set.add(replica(1), "tie")).unwrap();
    let mut second = first.clone();
    first.merge(&first.remove(&"tie"));
    for set in [&mut first, &mut second] {
        set.merge(&set.forget(replica(2)));
    }
    assert_eq!(first.context(), second.context());
    assert_ne!(first.digest(), second.digest());
    second.merge_chunk(&first.chunk(second.context(), None, 10), &VisibleReplicas::All).unwrap();
    assert_eq!(first, second);
}

/// A replica that lost its state and continued with the same id would reuse dots. Replicas that have seen the old
/// writes would never accept the new ones.
#[test]
fn replica_that_lost_its_state_is_expelled() {
    let mut network = Network::new(2, 1, config());
    network.add(NodeId(1), "before");
    network.run(SETTLE);
    let same = network.replica(NodeId(1));
    network.crash(NodeId(1));
    network.start_as(same);
    network.run(SETTLE);
    assert_eq!(network.nodes[&NodeId(1)].expelled, Some(Expulsion::Duplicate));
    assert_eq!(network.nodes[&NodeId(0)].expelled, None);
    network.crash(NodeId(1));
    network.start(NodeId(1));
    network.add(NodeId(1), "after");
    network.run(SETTLE);
    assert_eq!(network.seen(NodeId(0)).into_iter().map(|(_, key)| key).collect::<Vec<_>>(), ["after"]);
}

/// A node that was removed during a split learns about it from the next peer, and stops.
#[test]
fn replica_that_was_forgotten_while_it_ran_is_expelled() {
    let mut network = Network::new(2, 1, config());
    network.add(NodeId(1), "split off");
    network.run(SETTLE);
    let forgotten = network.replica(NodeId(1));
    network.cut(NodeId(1));
    network.event(NodeId(0), Event::Forget(forgotten));
    network.run(SETTLE);
    assert_eq!(network.nodes[&NodeId(1)].expelled, None, "it can't know yet");
    network.heal();
    network.run(SETTLE);
    assert_eq!(network.nodes[&NodeId(1)].expelled, Some(Expulsion::Forgotten));
    let now = network.now;
    let replicator = &mut network.nodes.get_mut(&NodeId(1)).unwrap().replicator;
    let refused =
        replicator.update(now, tiebeam_crdt::replicator::ShardId(0), |set, me| set.add(me, "more".to_owned()));
    assert!(matches!(refused, Err(UpdateError::Expelled)), "{refused:?}");
    assert_eq!(replicator.deadline(), None);
}

/// A clock that is ahead must not win against a replica that has seen its value and then writes.
#[test]
fn timestamp_from_the_future_loses_to_a_put_that_saw_it() {
    let mut map = LwwMap::new();
    map.update(|map| map.put(replica(1), timestamp(4_102_444_800_000), "key", "year 2100")).unwrap();
    map.update(|map| map.put(replica(2), timestamp(1), "key", "now")).unwrap();
    assert_eq!(map.get(&"key").unwrap().value, "now");
}

#[test]
fn equal_timestamps_are_ordered_by_replica_on_every_node() {
    let mut one = LwwMap::new();
    let mut two = LwwMap::new();
    let (first, _) = one.update(|map| map.put(replica(1), timestamp(5), "key", "first")).unwrap();
    let (second, _) = two.update(|map| map.put(replica(2), timestamp(5), "key", "second")).unwrap();
    one.merge(&second);
    two.merge(&first);
    assert_eq!((one.get(&"key").unwrap().value, two.get(&"key").unwrap().value), ("second", "second"));
    assert_eq!(
        one.get_visible(&"key", &VisibleReplicas::only([replica(1)])).unwrap().value,
        "first",
        "while the second is hidden"
    );
}

#[test]
fn element_of_two_replicas_stays_when_one_is_hidden_or_withdraws() {
    let mut set = AwSet::new();
    for node in [1, 2] {
        set.update(|set| set.add(replica(node), "member")).unwrap();
    }
    assert_eq!(set.dots_of(&"member"), [dot(1, 1), dot(2, 1)]);
    let visible = VisibleReplicas::only([replica(1), replica(2)]);
    assert_eq!(set.changes_when_down(replica(2), &visible), []);
    assert_eq!(set.changes_when_down(replica(1), &visible.without(replica(2))).len(), 1);
    set.merge(&set.withdraw(replica(1), &"member"));
    assert!(set.contains(&"member"));
    // Adding an element again replaces the replica's own dot and leaves nothing behind.
    set.update(|set| set.add(replica(2), "member")).unwrap();
    assert_eq!(set.dots_of(&"member"), [Dot::new(replica(2), 2)]);
}
