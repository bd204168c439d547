//! Tests virtual actors on several nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam_actor::{Actor, Ctx, ExitReason, Handler, MessageTable};
use tiebeam_cluster::VirtualActors;
use tiebeam_cluster::leases::Fence;
use tiebeam_cluster::virtual_actors::{Activation, HostingConfig, Kind, VirtualError, VirtualRef};
use tiebeam_wire::{NodeId, Role};

use crate::host::{Host, WAIT, config, soon, three, voting};
use crate::split::Pair;

const COUNTERS: Kind<Counter> = Kind::new("counters");
const LONG: Duration = Duration::from_secs(25);

/// Records the numbers that it has received in this activation.
struct Counter {
    activation: Activation,
    received: Vec<u32>,
}

#[derive(Serialize, Deserialize)]
struct Add(u32);
#[derive(Serialize, Deserialize)]
struct GetState;
#[derive(Serialize, Deserialize)]
struct Crash;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct CounterState {
    node: NodeId,
    key: String,
    fence: Fence,
    received: Vec<u32>,
}

impl Actor for Counter {
    type Args = Activation;

    async fn init(activation: Activation, _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        if activation.key == "nobody" {
            return Err(ExitReason::Other("nobody".into()));
        }
        Ok(Self { activation, received: Vec::new() })
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call::<Add>(1).call::<GetState>(2).call::<Crash>(3)
    }
}

impl Handler<Add> for Counter {
    type Reply = Fence;

    async fn handle(&mut self, Add(number): Add, _: &mut Ctx<Self>) -> Fence {
        self.received.push(number);
        self.activation.fence
    }
}

impl Handler<GetState> for Counter {
    type Reply = CounterState;

    async fn handle(&mut self, _: GetState, ctx: &mut Ctx<Self>) -> CounterState {
        let Activation { key, fence } = self.activation.clone();
        CounterState { node: ctx.system().node(), key, fence, received: self.received.clone() }
    }
}

impl Handler<Crash> for Counter {
    type Reply = ();

    async fn handle(&mut self, _: Crash, _: &mut Ctx<Self>) {
        panic!("deliberate panic");
    }
}

async fn host(host: &Host, hosting: HostingConfig) {
    let virtual_actors = host.cluster.virtual_actors();
    host.run(async move { virtual_actors.host(&COUNTERS, hosting, |activation| activation).await.unwrap() }).await;
}

async fn hosted_by_all(hosts: &[&Host], hosting: HostingConfig) {
    for each in hosts {
        host(each, hosting).await;
    }
    WAIT.until_true("all to see all hosts", || {
        hosts.iter().all(|host| actors(host).hosts(&COUNTERS).len() == hosts.len())
    })
    .await;
}

fn actors(host: &Host) -> VirtualActors {
    host.cluster.virtual_actors()
}

fn counter(host: &Host, key: &str) -> VirtualRef<Counter> {
    actors(host).actor_ref(&COUNTERS, key)
}

async fn state_of(host: &Host, key: &str) -> CounterState {
    counter(host, key).call(GetState).timeout(LONG).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn key_addresses_the_same_actor_from_every_node() {
    let [one, two, three] = three().await;
    hosted_by_all(&[&one, &two, &three], HostingConfig::default()).await;
    let mut nodes = BTreeSet::new();
    for key in (0..20).map(|key| format!("key {key}")) {
        for (number, host) in [&one, &two, &three].into_iter().enumerate() {
            counter(host, &key).cast(Add(u32::try_from(number).unwrap())).timeout(LONG).await.unwrap();
        }
        let state = state_of(&one, &key).await;
        assert_eq!((&state.key, &state.received), (&key, &vec![0, 1, 2]));
        assert_eq!(state_of(&three, &key).await, state);
        nodes.insert(state.node);
    }
    assert_eq!(nodes.len(), 3, "keys are spread over all hosts");
    let live: usize = [&one, &two, &three].iter().map(|host| actors(host).activations(&COUNTERS)).sum();
    assert_eq!(live, 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_of_a_killed_node_move_and_get_a_higher_fence() {
    let [one, two, three] = three().await;
    hosted_by_all(&[&one, &two, &three], HostingConfig::default()).await;
    let mut before = BTreeMap::new();
    for key in (0..12).map(|key| format!("key {key}")) {
        counter(&one, &key).call(Add(7)).timeout(LONG).await.unwrap();
        before.insert(key.clone(), state_of(&one, &key).await);
    }
    drop(three);
    WAIT.until_true("the killed host to be removed", || actors(&one).hosts(&COUNTERS).len() == 2).await;
    for (key, before) in before {
        let after = state_of(&one, &key).await;
        match before.node {
            NodeId(3) => assert!(after.node != before.node && after.fence > before.fence && after.received.is_empty()),
            _ => assert_eq!(after, before, "{key} needn't have moved"),
        }
    }
    drop(two);
}

/// Messages that are sent while a shard moves are handled once and in order.
#[tokio::test(flavor = "multi_thread")]
async fn handover_loses_and_reorders_nothing() {
    let [one, two, three] = three().await;
    hosted_by_all(&[&one, &two], HostingConfig::default()).await;
    WAIT.until_true("the hosts to be known", || actors(&three).hosts(&COUNTERS).len() == 2).await;
    let keys: Vec<String> = (0..24).map(|key| format!("key {key}")).collect();
    let senders: Vec<_> = keys
        .iter()
        .map(|key| {
            let to = counter(&three, key);
            tiebeam_world::spawn("test.sender", async move {
                let mut fences = Vec::new();
                for number in 0..400 {
                    fences.push(to.call(Add(number)).timeout(LONG).await.unwrap());
                    tiebeam_world::sleep(Duration::from_millis(8)).await;
                }
                fences
            })
        })
        .collect();
    WAIT.until_true("all keys to be activated", || {
        actors(&one).activations(&COUNTERS) + actors(&two).activations(&COUNTERS) == 24
    })
    .await;
    host(&three, HostingConfig::default()).await;
    let mut moved = 0;
    for (key, sender) in keys.iter().zip(senders) {
        let fences = soon("all answers", sender).await.unwrap();
        assert!(fences.is_sorted(), "a fence went back");
        let state = state_of(&one, key).await;
        // The last activation has received everything that was sent to it, without a gap.
        let first = 400 - u32::try_from(state.received.len()).unwrap();
        assert_eq!(state.received, (first..400).collect::<Vec<_>>());
        let of_last = fences.iter().filter(|fence| **fence == state.fence).count();
        assert_eq!(of_last, state.received.len());
        moved += usize::from(state.node == NodeId(3) && fences.first() != fences.last());
    }
    assert!(moved > 0, "nothing was handed over");
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_actor_ends_and_restarts_with_a_new_state() {
    let [one, two, three] = three().await;
    let hosting = HostingConfig { idle: Duration::from_millis(200), ..HostingConfig::default() };
    hosted_by_all(&[&one, &two, &three], hosting).await;
    counter(&one, "a").call(Add(1)).timeout(LONG).await.unwrap();
    WAIT.until_true("the idle actor to end", || {
        [&one, &two, &three].iter().all(|host| actors(host).activations(&COUNTERS) == 0)
    })
    .await;
    assert_eq!(state_of(&two, "a").await.received, [0; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_calls_return_their_cause() {
    let [one, two, three] = three().await;
    assert_eq!(counter(&one, "a").call(GetState).await, Err(VirtualError::NoHost("counters")));
    host(&two, HostingConfig { role: Some(Role::Edge), ..HostingConfig::default() }).await;
    assert_eq!(
        counter(&two, "a").call(GetState).await,
        Err(VirtualError::NoHost("counters")),
        "the node is not an edge"
    );
    hosted_by_all(&[&one], HostingConfig { activations_max: 1, ..HostingConfig::default() }).await;
    let refused = counter(&one, "nobody").call(GetState).timeout(LONG).await;
    assert_eq!(refused, Err(VirtualError::Start(ExitReason::Other("nobody".into()))));
    let crashed = counter(&one, "a").call(Crash).timeout(LONG).await.unwrap_err();
    assert_eq!(crashed, VirtualError::Exit(ExitReason::Panic("deliberate panic".into())));
    assert!(crashed.may_have_been_done());
    state_of(&one, "a").await;
    assert_eq!(counter(&one, "b").call(GetState).timeout(LONG).await, Err(VirtualError::Overloaded));
    let long = counter(&one, &"x".repeat(256)).call(GetState).await;
    assert_eq!(long, Err(VirtualError::KeyTooLong { size: 256, limit: 255 }));
    let alone = Host::start(config(9, Role::Core, &[])).await.unwrap();
    assert_eq!(counter(&alone, "a").call(GetState).await, Err(VirtualError::NoVoters));
    drop(three);
}

/// Both sides of a split must not run actors with the same key at the same time.
#[tokio::test(flavor = "multi_thread")]
async fn host_that_is_cut_off_runs_nothing() {
    let pair = Pair::start_with(|config| {
        let voting = voting(1, &[1], &[]);
        config.voters = voting.voters;
        config.lease_time = voting.lease_time;
    })
    .await;
    hosted_by_all(&[&pair.one, &pair.two], HostingConfig::default()).await;
    let mut keys = (0..).map(|key| format!("key {key}"));
    let (key, before) = loop {
        let key = keys.next().unwrap();
        let state = state_of(&pair.one, &key).await;
        if state.node == NodeId(2) {
            break (key, state);
        }
    };
    pair.cut().await;
    let after = state_of(&pair.one, &key).await;
    assert_eq!(after.node, NodeId(1));
    assert!(after.fence > before.fence);
    WAIT.until_true("the actors of the cut-off host to end", || actors(&pair.two).activations(&COUNTERS) == 0).await;
    let refused = counter(&pair.two, &key).call(GetState).timeout(Duration::from_millis(300)).await.unwrap_err();
    assert!(matches!(refused, VirtualError::Timeout | VirtualError::NotTaken), "{refused}");
    pair.heal().await;
    assert!(state_of(&pair.two, &key).await.fence >= after.fence);
}
