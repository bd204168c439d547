//! Starting actors on other nodes.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt;
use serde::{Deserialize, Serialize};
use tiebeam_actor::{
    Actor, CallError, ChildError, Ctx, DynamicSpec, DynamicSupervisor, ExitReason, Handler, Info, MessageTable,
    NoConnection, Offer, Pid, RemoteSignal, Restart, RoomFuture, Router, SpawnError, System,
};
use tiebeam_wire::NodeId;

use crate::probe::{Recorded, probe, settle, system};
use crate::remote::{Pair, pair};

/// Starts and ends as its [`Behaviour`] says.
struct Child {
    behaviour: Behaviour,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Behaviour {
    Runs,
    /// Ends before the process that requested it knows of it.
    EndsAtOnce,
    /// Traps exits.
    TrapsExits,
    SlowInit,
    /// Traps exits from the beginning of a slow `init`.
    SlowInitTrapsExits,
    FailsInit,
    IgnoresStart,
}

#[derive(Serialize, Deserialize)]
struct GetBehaviour;

const CHILD: Offer<Child, Behaviour> = Offer::checked("child");
const REMOTE: NodeId = NodeId(2);

impl Actor for Child {
    type Args = Behaviour;

    async fn init(behaviour: Behaviour, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        if matches!(behaviour, Behaviour::TrapsExits | Behaviour::SlowInitTrapsExits) {
            ctx.trap_exit();
        }
        match behaviour {
            Behaviour::EndsAtOnce => ctx.stop(ExitReason::Other("ended at once".into())),
            Behaviour::SlowInit | Behaviour::SlowInitTrapsExits => tiebeam_world::sleep(Duration::from_secs(9)).await,
            Behaviour::FailsInit => return Err(ExitReason::Other("init failed".into())),
            Behaviour::IgnoresStart => return Err(ExitReason::Ignore),
            Behaviour::Runs | Behaviour::TrapsExits => {}
        }
        Ok(Self { behaviour })
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call::<GetBehaviour>(1)
    }
}

impl Handler<GetBehaviour> for Child {
    type Reply = Behaviour;

    async fn handle(&mut self, _: GetBehaviour, _: &mut Ctx<Self>) -> Behaviour {
        self.behaviour
    }
}

fn pair_with_offer() -> Pair {
    let pair = pair();
    pair.remote.offer(&CHILD, |behaviour| behaviour);
    pair
}

#[tokio::test(start_paused = true)]
async fn actor_starts_on_the_node_that_offers_it() {
    let pair = pair_with_offer();
    let child = pair.local.spawn_on(REMOTE, &CHILD, Behaviour::Runs).await.unwrap();
    assert_eq!((child.pid().node, child.call(GetBehaviour).await), (REMOTE, Ok(Behaviour::Runs)));
    settle().await;
    let info = pair.remote.process_info(child.pid()).unwrap();
    assert_eq!((info.parent, info.links.len()), (None, 0), "it has no parent");
    pair.cut();
    settle().await;
    assert!(pair.remote.is_alive(child.pid()));
}

/// Fails if a program that works with several nodes doesn't work with one, or if it can start actors there that are not
/// offered.
#[tokio::test(start_paused = true)]
async fn own_node_needs_an_offer_too() {
    let system = system(2);
    let not_offered = SpawnError::NotOffered { node: REMOTE, offer: "child" };
    assert_eq!(system.spawn_on(REMOTE, &CHILD, Behaviour::Runs).await, Err(not_offered));
    system.offer(&CHILD, |behaviour| behaviour);
    let mut parent = probe(&system).await;
    parent.run(|ctx| ctx.trap_exit()).await;
    let child = parent.run(|ctx| ctx.spawn_link_on(REMOTE, &CHILD, Behaviour::EndsAtOnce)).await.await.unwrap();
    let reason = ExitReason::Other("ended at once".into());
    assert_eq!(parent.recorded().await, [Recorded::Info(Info::Exit { from: child.pid(), reason })]);
}

#[tokio::test(start_paused = true)]
async fn offered_actor_starts_from_json() {
    let system = system(2);
    let start = |args: &str| system.starter().spawn_offered("child", args.into());
    assert_eq!(start("Runs").await.unwrap_err().to_string(), "this node offers no actor \"child\"");
    system.offer(&CHILD, |behaviour| behaviour);
    assert_eq!(system.offers(), ["child"]);
    let child = system.addr::<Child>(start("Runs").await.unwrap());
    assert_eq!(child.call(GetBehaviour).await, Ok(Behaviour::Runs));
    let refusal = start("Flies").await.unwrap_err().to_string();
    assert!(refusal.starts_with("the arguments don't fit the actor: unknown variant `Flies`"), "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn spawn_errors_name_the_cause_and_the_node() {
    const OTHER: Offer<Child, String> = Offer::checked("child");
    let pair = pair_with_offer();
    let start = async |behaviour| pair.local.spawn_on(REMOTE, &CHILD, behaviour).await.unwrap_err().to_string();
    assert_eq!(start(Behaviour::FailsInit).await, "actor did not start on node n2: init failed");
    assert_eq!(start(Behaviour::IgnoresStart).await, "actor did not start on node n2: ignore");
    let incompatible = pair.local.spawn_on(REMOTE, &OTHER, "long".to_owned()).await;
    assert_eq!(incompatible.unwrap_err().to_string(), "arguments of actor \"child\" can't be decoded by node n2");
    let large = pair.local.spawn_on(REMOTE, &OTHER, "x".repeat(16 << 20)).await;
    assert!(matches!(large, Err(SpawnError::TooLarge { .. })));
    assert!(pair.remote.withdraw(&CHILD) && !pair.remote.withdraw(&CHILD));
    assert_eq!(start(Behaviour::Runs).await, "node n2 offers no actor \"child\"");
    assert_eq!(pair.local.spawn_on(NodeId(3), &CHILD, Behaviour::Runs).await, Err(SpawnError::NoConnection(NodeId(3))));
    assert_eq!(pair.remote.process_count(), 0);
}

/// Fails if the notification of the end overtakes the reply, or if it arrives before the link and the monitor exist.
/// Then the reason would be lost, and the spawner would end with `NoProc`.
#[tokio::test(start_paused = true)]
async fn immediate_end_is_reported_with_its_reason() {
    let pair = pair_with_offer();
    let mut parent = probe(&pair.local).await;
    parent.run(|ctx| ctx.trap_exit()).await;
    let linked = parent.run(|ctx| ctx.spawn_link_on(REMOTE, &CHILD, Behaviour::EndsAtOnce)).await.await.unwrap();
    let reason = ExitReason::Other("ended at once".into());
    let exit = Recorded::Info(Info::Exit { from: linked.pid(), reason: reason.clone() });
    assert_eq!(parent.recorded().await, [exit]);
    let watched = parent.run(|ctx| ctx.spawn_monitor_on(REMOTE, &CHILD, Behaviour::EndsAtOnce)).await.await;
    let (watched, monitor) = watched.unwrap();
    assert_eq!(parent.recorded().await, [Recorded::Info(Info::Down { monitor, pid: watched.pid(), reason })]);
}

/// As with the exit of the parent of a `gen_server`.
#[tokio::test(start_paused = true)]
async fn linked_child_ends_with_its_parent_also_if_it_traps_exits() {
    let pair = pair_with_offer();
    let parent = probe(&pair.local).await;
    let child = parent.run(|ctx| ctx.spawn_link_on(REMOTE, &CHILD, Behaviour::TrapsExits)).await.await.unwrap();
    assert_eq!(pair.remote.process_info(child.pid()).unwrap().parent, Some(parent.addr.pid()));
    let ended = pair.remote.wait(child.pid());
    pair.local.exit(parent.addr.pid(), ExitReason::Other("over".into()));
    assert_eq!(ended.await, ExitReason::Other("over".into()));
}

#[tokio::test(start_paused = true)]
async fn failed_start_is_reported_once() {
    let pair = pair_with_offer();
    let mut parent = probe(&pair.local).await;
    parent.run(|ctx| ctx.trap_exit()).await;
    let reason = ExitReason::Other("init failed".into());
    let linked = parent.run(|ctx| ctx.spawn_link_on(REMOTE, &CHILD, Behaviour::FailsInit)).await.await;
    assert_eq!(linked, Err(SpawnError::Start { node: REMOTE, reason: reason.clone() }));
    let watched = parent.run(|ctx| ctx.spawn_monitor_on(REMOTE, &CHILD, Behaviour::FailsInit)).await.await;
    assert_eq!(watched, Err(SpawnError::Start { node: REMOTE, reason }));
    assert_eq!(parent.recorded().await, []);
    let info = pair.local.process_info(parent.addr.pid()).unwrap();
    assert_eq!((info.links.len(), info.monitors.len()), (0, 0));
}

/// Fails if the spawner is notified twice of the lost connection, or if an actor that it can't know of continues to
/// run.
#[tokio::test(start_paused = true)]
async fn connection_lost_during_a_start_is_reported_once_and_leaves_no_actor() {
    for behaviour in [Behaviour::SlowInit, Behaviour::SlowInitTrapsExits, Behaviour::Runs, Behaviour::TrapsExits] {
        let pair = pair_with_offer();
        let mut parent = probe(&pair.local).await;
        parent.run(|ctx| ctx.trap_exit()).await;
        // The reply, if there is one, is in flight when the connection is lost.
        pair.to_local.hold();
        let linked = parent.run(move |ctx| ctx.spawn_link_on(REMOTE, &CHILD, behaviour)).await;
        let watched = parent.run(move |ctx| ctx.spawn_monitor_on(REMOTE, &CHILD, behaviour)).await;
        let unlinked = pair.local.spawn_on(REMOTE, &CHILD, behaviour);
        let cut = async {
            settle().await;
            assert_eq!(pair.remote.process_count(), 3);
            pair.cut();
        };
        let (linked, watched, unlinked, ()) = tokio::join!(linked, watched, unlinked, cut);
        let lost = SpawnError::NoConnection(REMOTE);
        assert_eq!((linked, watched, unlinked), (Err(lost.clone()), Err(lost.clone()), Err(lost)));
        assert_eq!(parent.recorded().await, []);
        tiebeam_world::sleep(Duration::from_secs(10)).await;
        assert_eq!(pair.remote.process_count(), 0, "{behaviour:?}");
    }
}

/// The spawner gives up before the actor has started, or while the reply is in flight.
#[tokio::test(start_paused = true)]
async fn abandoned_remote_start_leaves_no_actor() {
    for behaviour in [Behaviour::SlowInit, Behaviour::SlowInitTrapsExits, Behaviour::Runs, Behaviour::TrapsExits] {
        let pair = pair_with_offer();
        let mut parent = probe(&pair.local).await;
        pair.to_local.hold();
        let linked = parent.run(move |ctx| ctx.spawn_link_on(REMOTE, &CHILD, behaviour)).await;
        let unlinked = pair.local.spawn_on(REMOTE, &CHILD, behaviour);
        let both = async { tokio::join!(linked, unlinked) };
        assert!(tiebeam_world::timeout(Duration::from_secs(1), both).await.is_err());
        pair.to_local.release();
        tiebeam_world::sleep(Duration::from_secs(10)).await;
        assert_eq!((pair.remote.process_count(), parent.recorded().await), (0, vec![]), "{behaviour:?}");
        assert_eq!(pair.local.process_info(parent.addr.pid()).unwrap().links, []);
    }
}

#[tokio::test(start_paused = true)]
async fn actor_becomes_a_child_of_the_remote_supervisor() {
    let pair = pair();
    pair.remote.offer_under(&CHILD, "workers", |behaviour| behaviour);
    let missing = pair.local.spawn_on(REMOTE, &CHILD, Behaviour::Runs).await.unwrap_err();
    assert_eq!(missing.to_string(), "actor did not start on node n2: no supervisor has the name \"workers\"");
    let spec = DynamicSpec { restart: Restart::Permanent, children_max: 1, ..DynamicSpec::default() };
    let supervisor = pair.remote.starter().named("workers").spawn::<DynamicSupervisor<Child>>(spec).await.unwrap();
    let mut watcher = probe(&pair.local).await;
    let child = watcher.run(|ctx| ctx.spawn_monitor_on(REMOTE, &CHILD, Behaviour::Runs)).await.await;
    let (child, monitor) = child.unwrap();
    let full = pair.local.spawn_on(REMOTE, &CHILD, Behaviour::Runs).await.unwrap_err();
    let limit = ChildError::TooMany { limit: 1 };
    assert_eq!(full, SpawnError::Start { node: REMOTE, reason: ExitReason::other(limit) });
    pair.local.exit(child.pid(), ExitReason::Kill);
    let reason = ExitReason::Killed;
    assert_eq!(watcher.recorded().await, [Recorded::Info(Info::Down { monitor, pid: child.pid(), reason })]);
    let children = supervisor.count_children().await.unwrap();
    assert_eq!(
        (children.active, pair.remote.is_alive(child.pid())),
        (1, false),
        "the child is restarted with a new pid"
    );
}

/// Replies as a node of the previous version does, which takes each unknown request for a message to an actor.
struct PreviousVersion(System, Mutex<Vec<u32>>);

impl Router for PreviousVersion {
    fn route(&self, node: NodeId, signal: RemoteSignal) -> Result<Option<RoomFuture>, NoConnection> {
        let RemoteSignal::Message { from: to, tag, reply: Some(call), .. } = signal else { return Ok(None) };
        self.1.lock().unwrap().push(tag);
        let from = Pid { node, serial: 0, ..to };
        self.0.deliver(node, RemoteSignal::Reply { from, to, call, result: Err(CallError::NoProc) });
        Ok(None)
    }
}

#[tokio::test(start_paused = true)]
async fn node_of_the_previous_version_is_unsupported() {
    let system = system(1);
    let router = Arc::new(PreviousVersion(system.clone(), Mutex::default()));
    system.install_router(Arc::clone(&router) as Arc<dyn Router>);
    // The system and its router refer to each other until the workers end. There are no workers before the first actor.
    let _first = probe(&system).await;
    assert_eq!(system.spawn_on(REMOTE, &CHILD, Behaviour::Runs).await, Err(SpawnError::Unsupported(REMOTE)));
    assert_eq!(router.1.lock().unwrap().len(), 1);
}

/// More starts than may be pending at once. None of them completes.
#[tokio::test(start_paused = true)]
async fn starts_for_other_nodes_are_limited() {
    let pair = pair_with_offer();
    let start = || pair.local.spawn_on(REMOTE, &CHILD, Behaviour::SlowInit).boxed();
    let mut starts = futures::future::join_all((0..1024).map(|_| start()));
    assert!((&mut starts).now_or_never().is_none());
    assert_eq!(start().await, Err(SpawnError::Overloaded(REMOTE)));
    assert!(starts.await.iter().all(Result::is_ok));
    assert!(start().await.is_ok());
}
