//! Simulates name registries on three nodes with network splits and message loss.

use proptest::prelude::*;
use tiebeam_wire::NodeId;

use super::*;
use crate::names::NamesSchema;

const NAMES: [&str; 2] = ["clerk", "judge"];

#[derive(Clone, Debug)]
enum Step {
    Register {
        node: usize,
        name: usize,
        serial: u64,
    },
    Unregister {
        node: usize,
        name: usize,
    },
    End {
        node: usize,
        serial: u64,
    },
    /// The next node takes this one for departed.
    RemoveEntries {
        node: usize,
    },
    /// Disconnects a node from the others.
    Cut {
        node: usize,
    },
    Heal {
        node: usize,
    },
    /// Delivers all pending messages, except one of every `lose`.
    Deliver {
        lose: usize,
    },
}

fn step() -> impl Strategy<Value = Step> {
    let node = 0..3_usize;
    let name = 0..NAMES.len();
    let serial = 1..4_u64;
    prop_oneof![
        3 => (node.clone(), name.clone(), serial.clone())
            .prop_map(|(node, name, serial)| Step::Register { node, name, serial }),
        1 => (node.clone(), name).prop_map(|(node, name)| Step::Unregister { node, name }),
        1 => (node.clone(), serial).prop_map(|(node, serial)| Step::End { node, serial }),
        1 => node.clone().prop_map(|node| Step::RemoveEntries { node }),
        1 => node.clone().prop_map(|node| Step::Cut { node }),
        1 => node.prop_map(|node| Step::Heal { node }),
        4 => (2..5_usize).prop_map(|lose| Step::Deliver { lose }),
    ]
}

/// Three nodes, some of them disconnected.
struct World {
    nodes: Vec<RegistryState<NamesSchema>>,
    is_cut: Vec<bool>,
    ms: u64,
    /// All actors that were notified of a loss.
    lost: Vec<(String, Pid)>,
}

impl World {
    fn new() -> Self {
        let config = Config { shards: 2, ..Config::default() };
        let nodes =
            (0..3).map(|node| RegistryState::new(Instant { nanos: 0 }, replica(node), config, node as u64)).collect();
        let mut world = Self { nodes, is_cut: vec![true; 3], ms: 0, lost: Vec::new() };
        (0..3).for_each(|node| world.heal(node));
        world
    }

    fn now(&self) -> Instant {
        Instant { nanos: self.ms * 1_000_000 }
    }

    fn apply(&mut self, step: &Step) {
        self.ms += 1;
        let now = self.now();
        let ms = self.ms;
        match *step {
            Step::Register { node, name, serial } => {
                let name = NAMES[name].to_owned();
                let pid = pid(node, serial);
                // The same condition as in `Names::register`.
                if self.nodes[node].entries.get(&name, &()).is_none_or(|holder| *holder == pid) {
                    self.nodes[node].put(now, ms, pid, &name, pid).unwrap();
                }
            }
            Step::Unregister { node, name } => {
                self.nodes[node].withdraw(now, ms, &NAMES[name].to_owned());
            }
            Step::End { node, serial } => {
                self.nodes[node].ended(now, ms, pid(node, serial));
            }
            Step::RemoveEntries { node } => self.nodes[(node + 1) % 3].remove_entries_of(now, ms, replica(node)),
            Step::Cut { node } => self.cut(node),
            Step::Heal { node } => self.heal(node),
            Step::Deliver { lose } => self.deliver(Some(lose)),
        }
        self.settle();
    }

    fn pairs(&self, node: usize) -> Vec<(usize, usize)> {
        let others = (0..3).filter(|other| *other != node && !self.is_cut[*other]);
        others.flat_map(|other| [(node, other), (other, node)]).collect()
    }

    fn cut(&mut self, node: usize) {
        if !self.is_cut[node] {
            let now = self.now();
            for (at, peer) in self.pairs(node) {
                self.nodes[at].handle(now, self.ms, Event::Down(replica(peer))).unwrap();
            }
            self.is_cut[node] = true;
        }
    }

    fn heal(&mut self, node: usize) {
        if self.is_cut[node] {
            self.is_cut[node] = false;
            let now = self.now();
            for (at, peer) in self.pairs(node) {
                self.nodes[at].handle(now, self.ms, Event::Up(replica(peer))).unwrap();
            }
        }
    }

    fn deliver(&mut self, lose: Option<usize>) {
        let mut count = 0;
        for node in 0..3 {
            let now = self.now();
            self.nodes[node].handle_timeout(now, self.ms);
            while let Some((to, bytes)) = self.nodes[node].outbox.pop_front() {
                count += 1;
                let at = usize::try_from(to.node.0).unwrap();
                let is_lost = self.is_cut[node] || self.is_cut[at] || lose.is_some_and(|lose| count % lose == 0);
                if !is_lost {
                    let _ = self.nodes[at].handle(now, self.ms, Event::Received { from: replica(node), bytes });
                }
            }
        }
    }

    fn settle(&mut self) {
        for state in &mut self.nodes {
            state.check();
            self.lost.extend(state.lost.drain(..).map(|lost| (lost.key, lost.pid)));
        }
    }
}

fn replica(node: usize) -> ReplicaId {
    ReplicaId::new(NodeId(node as u64), Incarnation(1))
}

fn pid(node: usize, serial: u64) -> Pid {
    Pid { node: NodeId(node as u64), incarnation: Incarnation(1), serial }
}

proptest! {
    /// Whatever was registered during splits and message loss: once all nodes are connected and quiet, they agree on
    /// the owner of each name, its own node considers it the owner, and every other actor that had the name was
    /// notified of the loss.
    #[test]
    fn nodes_agree_on_names_once_all_are_connected(steps in prop::collection::vec(step(), 1..60)) {
        let mut world = World::new();
        steps.iter().for_each(|step| world.apply(step));
        (0..3).for_each(|node| world.heal(node));
        for _ in 0..20 {
            world.ms += 2_500;
            world.deliver(None);
            world.settle();
        }
        for name in NAMES.map(str::to_owned) {
            let seen: Vec<Option<Pid>> =
                world.nodes.iter().map(|state| state.entries.get(&name, &()).copied()).collect();
            prop_assert!(seen.iter().all(|holder| *holder == seen[0]), "{name}: {seen:?}");
            let owners: Vec<Pid> = world.nodes.iter().filter_map(|state| state.owner(&name)).collect();
            prop_assert_eq!(owners, seen[0].into_iter().collect::<Vec<_>>(), "{}", name);
        }
    }
}

/// Only its own node must notify the losing actor, and only once.
#[test]
fn earlier_registration_loses_a_conflict_and_is_notified_once() {
    let mut world = World::new();
    let steps = [
        Step::Cut { node: 0 },
        Step::Register { node: 0, name: 0, serial: 1 },
        Step::Register { node: 1, name: 0, serial: 2 },
        Step::Heal { node: 0 },
    ];
    steps.iter().for_each(|step| world.apply(step));
    for _ in 0..10 {
        world.ms += 2_500;
        world.deliver(None);
        world.settle();
    }
    assert_eq!(world.lost, [("clerk".to_owned(), pid(0, 1))]);
    let holders: Vec<_> =
        world.nodes.iter().map(|state| state.entries.get(&"clerk".to_owned(), &()).copied()).collect();
    assert_eq!(holders, [Some(pid(1, 2)); 3]);
}

/// The entries of an earlier incarnation would otherwise be kept and replicated for ever.
#[test]
fn new_incarnation_removes_the_entries_of_earlier_ones() {
    let start = |incarnation| ReplicaId::new(NodeId(9), Incarnation(incarnation));
    let now = Instant { nanos: 0 };
    let name = "clerk".to_owned();
    let mut state = RegistryState::<NamesSchema>::new(now, replica(0), Config::default(), 0);
    let mut peer = RegistryState::<NamesSchema>::new(now, start(1), Config::default(), 0);
    peer.handle(now, 0, Event::Up(replica(0))).unwrap();
    let holder = Pid { node: NodeId(9), incarnation: Incarnation(1), serial: 1 };
    peer.put(now, 0, holder, &name, holder).unwrap();
    peer.handle_timeout(Instant { nanos: 1_000_000_000 }, 0);
    for event in new_incarnation_events(start(1), Event::Up) {
        state.handle(now, 0, event).unwrap();
    }
    for (_, bytes) in peer.outbox.drain(..) {
        let _ = state.handle(now, 0, Event::Received { from: start(1), bytes });
    }
    assert_eq!((state.entries.get(&name, &()), state.replicator.stats().held), (Some(&holder), 1));
    state.handle(now, 0, Event::Down(start(1))).unwrap();
    assert_eq!((state.entries.get(&name, &()), state.replicator.stats().held), (None, 1), "hidden and held");
    for event in new_incarnation_events(start(2), Event::Up) {
        state.handle(now, 0, event).unwrap();
    }
    let stats = state.replicator.stats();
    assert_eq!((state.entries.get(&name, &()), stats.held, stats.forgotten), (None, 0, 1));
}

#[test]
fn node_that_was_taken_for_departed_restores_its_entries() {
    let name = "clerk".to_owned();
    let mut world = World::new();
    let run = |world: &mut World, step: Step| {
        world.apply(&step);
        for _ in 0..10 {
            world.ms += 2_500;
            world.deliver(None);
            world.settle();
        }
    };
    run(&mut world, Step::Register { node: 0, name: 0, serial: 1 });
    run(&mut world, Step::Cut { node: 0 });

    run(&mut world, Step::RemoveEntries { node: 0 });
    let stats = world.nodes[2].replicator.stats();
    assert_eq!((stats.held, stats.forgotten), (0, 0));

    run(&mut world, Step::Heal { node: 0 });
    assert!(world.nodes.iter().all(|state| state.entries.get(&name, &()) == Some(&pid(0, 1))));
    assert!(world.lost.is_empty());
}
