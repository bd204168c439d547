//! Runs a group against simulated clients of both protocols, with lost answers, crashes, changing topics and new
//! coordinators.

use std::time::Duration;

use proptest::prelude::*;

use super::tests::{REBALANCE, SESSION, Topics};
use super::*;
use crate::Group;
use crate::classic::Join;
use crate::embedded::{Assignment, CONSUMER};

const CLIENTS: usize = 4;
const TOPICS: [&str; 3] = ["a", "b", "c"];

#[derive(Clone, Debug)]
enum Event {
    Heartbeat(usize),
    HeartbeatWithLostAnswer(usize),
    /// The client begins and ends to read partitions, as it was told.
    Apply(usize),
    /// The bits select topics by name, and the fourth one `b` and `c` by pattern.
    Subscribe(usize, u8, Assignor),
    Leave(usize),
    Crash(usize),
    /// The client crashes, and starts with the other protocol.
    Switch(usize),
    /// A topic is created or grows, or is deleted with 0.
    Resize(usize, i32),
    Wait(u64),
    Failover,
}

fn event() -> impl Strategy<Value = Event> {
    let client = || 0..CLIENTS;
    let assignor = proptest::sample::select(Assignor::ALL.to_vec());
    prop_oneof![
        12 => client().prop_map(Event::Heartbeat),
        3 => client().prop_map(Event::HeartbeatWithLostAnswer),
        6 => client().prop_map(Event::Apply),
        2 => (client(), 0..16_u8, assignor).prop_map(|(at, bits, assignor)| Event::Subscribe(at, bits, assignor)),
        1 => client().prop_map(Event::Leave),
        1 => prop_oneof![client().prop_map(Event::Crash), client().prop_map(Event::Switch)],
        1 => (0..TOPICS.len(), 0..7).prop_map(|(topic, partitions)| Event::Resize(topic, partitions)),
        1 => (1..30_u64).prop_map(Event::Wait),
        2 => Just(Event::Failover),
    ]
}

/// A consumer as KIP-848 describes it, or a cooperative one of the classic protocol.
#[derive(Debug, Default)]
struct Client {
    id: String,
    instance: Option<String>,
    is_classic: bool,
    epoch: i32,
    bits: u8,
    assignor: Assignor,
    granted: Partitions,
    reading: Partitions,
    /// Whether the next heartbeat must have all fields, or the partitions. A classic client joins instead.
    must_repeat: bool,
    must_confirm: bool,
}

impl Client {
    fn heartbeat(&self) -> Heartbeat {
        let is_full = self.must_repeat || self.epoch == JOIN_EPOCH;
        let named = (0..TOPICS.len()).filter(|at| self.bits & (1 << at) != 0).map(|at| TOPICS[at].to_owned());
        Heartbeat {
            member: self.id.clone(),
            epoch: self.epoch,
            instance: self.instance.clone(),
            session_timeout: SESSION,
            rebalance_timeout: is_full.then_some(REBALANCE),
            topics: is_full.then(|| named.collect()),
            pattern: is_full.then(|| Pattern::new(if self.bits & 8 == 0 { "" } else { "[bc]" }).unwrap()),
            assignor: is_full.then_some(self.assignor),
            // It names what it has accepted too, since it may begin to read that at any time.
            owned: (is_full || self.must_confirm).then(|| &self.reading | &self.granted),
            ..Heartbeat::default()
        }
    }

    /// Returns the metadata of a classic join, up to the partitions.
    fn subscription(&self) -> Vec<u8> {
        let topics: Vec<&str> = (0..TOPICS.len()).filter(|at| self.wants(*at)).map(|at| TOPICS[at]).collect();
        let names = topics.iter().flat_map(|name| [0, 1, name.as_bytes()[0]]);
        [0, 1, 0, 0, 0, topics.len() as u8].into_iter().chain(names).chain([0xff; 4]).collect()
    }

    fn wants(&self, topic: usize) -> bool {
        self.bits & (1 << topic) != 0 || (self.bits & 8 != 0 && topic > 0)
    }

    fn forget_partitions(&mut self) {
        (self.epoch, self.granted, self.reading) = Default::default();
    }
}

#[derive(Debug, Default)]
struct World {
    group: Group,
    stored: Vec<u8>,
    topics: Topics,
    clients: [Client; CLIENTS],
    starts: usize,
    now: Instant,
}

impl World {
    fn new() -> Self {
        let mut world = Self { stored: Group::default().encode(), ..Self::default() };
        TOPICS.into_iter().for_each(|topic| world.topics.set(topic, 3));
        for at in 0..CLIENTS {
            world.clients[at].instance = (at < 2).then(|| format!("static-{at}"));
            world.clients[at].bits = 3;
            world.restart(at);
        }
        world
    }

    fn restart(&mut self, at: usize) {
        self.starts += 1;
        self.clients[at].id = format!("m{}", self.starts);
        self.clients[at].forget_partitions();
    }

    fn group(&mut self) -> &mut ConsumerGroup {
        self.group.switch_to_consumer(self.now, &self.topics).unwrap()
    }

    fn send(&mut self, beat: &Heartbeat) -> Result<HeartbeatAnswer, HeartbeatError> {
        self.group.switch_to_consumer(self.now, &self.topics).unwrap().heartbeat(self.now, beat, &self.topics)
    }

    /// Sends a classic heartbeat, or joins and syncs. Returns the generation and the partitions after a sync.
    fn send_classic(&mut self, at: usize) -> Option<(i32, Partitions)> {
        let client = &self.clients[at];
        let now = self.now;
        let topics = &self.topics;
        let group = self.group.switch_to_consumer(now, topics).unwrap();
        let caller = |generation| Caller { member: &client.id, instance: client.instance.as_deref(), generation };

        if client.epoch != JOIN_EPOCH && !client.must_repeat {
            assert_eq!(
                group.heartbeat_classic(now, caller(client.epoch), topics).err()?,
                ResponseError::RebalanceInProgress
            );
        }

        let name = |id| TOPICS.into_iter().find(|name| topics.find(name).is_some_and(|topic| topic.id == id));
        let owned = by_topic(&(&client.reading | &client.granted)).into_iter();
        // An assignment has the same list between its version and its user data.
        let owned = Assignment::new(owned.filter_map(|(id, numbers)| Some((name(id)?, numbers))).collect()).encode();
        let join = Join {
            member: if client.epoch == JOIN_EPOCH { String::new() } else { client.id.clone() },
            new_id: client.id.clone(),
            instance: client.instance.clone(),
            session_timeout: SESSION,
            rebalance_timeout: REBALANCE,
            protocol_type: CONSUMER.to_owned(),
            protocols: vec![("sticky".to_owned(), [&client.subscription(), &owned[2..]].concat().into())],
            ..Join::default()
        };

        let beat = group.translate_join(&join, topics).unwrap();
        let generation = group.join_classic(now, beat, topics).unwrap().generation;
        let synced = group.sync_classic(now, caller(generation)).unwrap();

        let assigned = Assignment::decode(&synced.assignment).unwrap().topics.into_iter();
        let with_ids =
            assigned.flat_map(|(name, all)| all.into_iter().map(move |n| (topics.find(name).unwrap().id, n)));
        Some((generation, with_ids.collect()))
    }

    fn run(&mut self, event: &Event) {
        match *event {
            Event::Heartbeat(at) if self.clients[at].is_classic => {
                if let Some((epoch, granted)) = self.send_classic(at) {
                    let client = &mut self.clients[at];
                    client.epoch = epoch;
                    client.granted = granted;
                    client.must_repeat = false;
                }
            }
            Event::HeartbeatWithLostAnswer(at) if self.clients[at].is_classic => {
                self.clients[at].must_repeat |= self.send_classic(at).is_some();
            }
            Event::Heartbeat(at) => {
                let answer = self.send(&self.clients[at].heartbeat());
                let client = &mut self.clients[at];
                client.must_repeat = false;
                client.must_confirm = false;
                match answer {
                    Ok(HeartbeatAnswer { epoch, assignment, .. }) => {
                        client.epoch = epoch;
                        client.granted = assignment.unwrap_or_else(|| client.granted.clone());
                    }
                    // Neither a lost answer nor a new coordinator may cost a member its partitions.
                    Err(error) => {
                        assert_eq!((&error, client.epoch), (&HeartbeatError::UnreleasedInstance, JOIN_EPOCH));
                    }
                }
            }
            Event::HeartbeatWithLostAnswer(at) => {
                drop(self.send(&self.clients[at].heartbeat()));
                self.clients[at].must_repeat = true;
            }
            Event::Apply(at) => {
                let client = &mut self.clients[at];
                client.reading = client.granted.clone();
                client.must_confirm = true;
            }
            Event::Subscribe(at, bits, assignor) => {
                let client = &mut self.clients[at];
                client.bits = bits;
                client.assignor = assignor;
                client.must_repeat = true;
            }
            Event::Leave(at) => {
                let epoch = if self.clients[at].instance.is_some() { STATIC_LEAVE_EPOCH } else { LEAVE_EPOCH };
                drop(self.send(&Heartbeat { epoch, ..self.clients[at].heartbeat() }));
                self.restart(at);
            }
            Event::Crash(at) => self.restart(at),
            Event::Switch(at) => {
                self.clients[at].is_classic ^= true;
                self.restart(at);
            }
            Event::Resize(topic, 0) => self.topics.set(TOPICS[topic], 0),
            Event::Resize(topic, partitions) => {
                let before = self.topics.find(TOPICS[topic]).map_or(0, |topic| topic.partitions);
                self.topics.set(TOPICS[topic], partitions.max(before));
            }
            Event::Wait(seconds) => self.wait(Duration::from_secs(seconds)),
            Event::Failover => self.group = Group::decode(&self.stored, self.now).unwrap(),
        }

        if self.group.take_change() {
            self.stored = self.group.encode();
        }

        let all: Vec<Partition> = self.clients.iter().flat_map(|client| &client.reading | &client.granted).collect();
        assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), all.len(), "a partition has two readers: {self:#?}");
    }

    /// Clients that time out stop reading by themselves.
    fn wait(&mut self, time: Duration) {
        self.now = self.now + time;
        self.group.tick(self.now);
        let members: BTreeSet<String> = self.group().members().keys().cloned().collect();
        self.clients.iter_mut().filter(|client| !members.contains(&client.id)).for_each(Client::forget_partitions);
    }
}

proptest! {
    #[test]
    fn no_partition_has_two_readers_and_all_are_read_in_the_end(events in proptest::collection::vec(event(), 0..150)) {
        let mut world = World::new();
        events.iter().for_each(|event| world.run(event));
        // Long enough for the sessions of crashed members to end.
        for _ in 0..16 {
            (0..CLIENTS).flat_map(|at| [Event::Heartbeat(at), Event::Apply(at)]).for_each(|event| world.run(&event));
            world.run(&Event::Wait(5));
        }
        prop_assert_eq!((world.group.state_name(), world.group().members().len()), ("Stable", CLIENTS));
        let mut expected = 0;
        for (at, topic) in TOPICS.iter().enumerate().filter_map(|(at, name)| Some((at, world.topics.find(name)?))) {
            let subscribers: Vec<&Client> = world.clients.iter().filter(|client| client.wants(at)).collect();
            for number in (0..topic.partitions).filter(|_| !subscribers.is_empty()) {
                prop_assert!(subscribers.iter().any(|client| client.reading.contains(&(topic.id, number))));
                expected += 1;
            }
        }
        prop_assert_eq!(world.clients.iter().map(|client| client.reading.len()).sum::<usize>(), expected);
    }
}
