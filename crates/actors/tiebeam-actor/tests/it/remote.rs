use std::future::IntoFuture;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam_actor::{
    Actor, CallError, Ctx, Deferred, Dest, ExitReason, Handler, Info, MessageTable, NoConnection, Pid, Ref,
    RemoteSignal, ReplyTo, RoomFuture, Router, System, SystemConfig,
};
use tiebeam_wire::{Incarnation, NodeId, codec};

use crate::probe::{Note, ProbeHandle, Recorded, probe, settle, system};

/// One direction of a connection between two systems. It encodes signals, keeps their order, can delay them, and can
/// break.
pub(crate) struct Channel {
    from: NodeId,
    to: System,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    is_cut: bool,
    is_held: bool,
    held: Vec<Vec<u8>>,
}

impl Channel {
    fn new(from: &System, to: &System) -> Arc<Self> {
        let channel = Arc::new(Self { from: from.node(), to: to.clone(), state: Mutex::default() });
        from.install_router(Arc::clone(&channel) as Arc<dyn Router>);
        channel
    }

    pub(crate) fn hold(&self) {
        self.state.lock().unwrap().is_held = true;
    }

    /// Delivers the delayed signals.
    pub(crate) fn release(&self) {
        let held = {
            let mut state = self.state.lock().unwrap();
            state.is_held = false;
            std::mem::take(&mut state.held)
        };
        held.iter().for_each(|bytes| self.deliver(bytes));
    }

    /// Drops the delayed signals and refuses further ones.
    fn cut(&self) {
        *self.state.lock().unwrap() = State { is_cut: true, ..State::default() };
    }

    fn deliver(&self, bytes: &[u8]) {
        self.to.deliver(self.from, codec::decode(1, bytes).unwrap());
    }
}

impl Router for Channel {
    fn route(&self, to: NodeId, signal: RemoteSignal) -> Result<Option<RoomFuture>, NoConnection> {
        let bytes = codec::encode(1, &signal);
        {
            let mut state = self.state.lock().unwrap();
            if state.is_cut || to != self.to.node() {
                return Err(NoConnection);
            }
            if state.is_held {
                state.held.push(bytes);
                return Ok(None);
            }
        }
        self.deliver(&bytes);
        Ok(None)
    }
}

/// Two nodes and the connection between them.
pub(crate) struct Pair {
    pub(crate) local: System,
    pub(crate) remote: System,
    to_remote: Arc<Channel>,
    pub(crate) to_local: Arc<Channel>,
}

pub(crate) fn pair() -> Pair {
    let local = system(1);
    let remote = system(2);
    let to_remote = Channel::new(&local, &remote);
    let to_local = Channel::new(&remote, &local);
    Pair { local, remote, to_remote, to_local }
}

impl Pair {
    /// Breaks the connection. Both sides notice it.
    pub(crate) fn cut(&self) {
        self.to_remote.cut();
        self.to_local.cut();
        self.local.node_down(NodeId(2), Incarnation(1));
        self.remote.node_down(NodeId(1), Incarnation(1));
    }
}

/// Counts, and replies to callers on other nodes.
#[derive(Default)]
struct Counter {
    sum: u32,
    waiting: Vec<ReplyTo<u32>>,
}

#[derive(Serialize, Deserialize)]
struct Add(u32);
#[derive(Serialize, Deserialize)]
struct AwaitSum;
#[derive(Serialize, Deserialize)]
struct SendSum;
#[derive(Serialize, Deserialize)]
struct Sleep;
/// A message that is not in the table.
struct Unlisted;
/// A message of another version, which uses the tag of `Add` for another type.
#[derive(Serialize, Deserialize)]
struct OtherAdd(String, String);

impl Actor for Counter {
    type Args = ();

    async fn init((): (), _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self::default())
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call::<Add>(1).call_deferred::<AwaitSum>(2).cast::<SendSum>(3).cast::<Sleep>(4)
    }
}

impl Handler<Add> for Counter {
    type Reply = u32;

    async fn handle(&mut self, Add(number): Add, _: &mut Ctx<Self>) -> u32 {
        assert!(number < 1000, "too much");
        self.sum += number;
        self.sum
    }
}

impl Deferred<AwaitSum> for Counter {
    type Reply = u32;

    async fn handle_call(&mut self, _: AwaitSum, reply_to: ReplyTo<u32>, _: &mut Ctx<Self>) {
        self.waiting.push(reply_to);
    }
}

impl Handler<SendSum> for Counter {
    type Reply = ();

    async fn handle(&mut self, _: SendSum, _: &mut Ctx<Self>) {
        let sum = self.sum;
        self.waiting.drain(..).for_each(|reply_to| reply_to.send(sum));
    }
}

impl Handler<Sleep> for Counter {
    type Reply = ();

    async fn handle(&mut self, _: Sleep, _: &mut Ctx<Self>) {
        tiebeam_world::sleep(Duration::from_secs(60)).await;
    }
}

impl Handler<Unlisted> for Counter {
    type Reply = ();

    async fn handle(&mut self, _: Unlisted, _: &mut Ctx<Self>) {}
}

/// The same actor in another version.
struct OtherCounter;

impl Actor for OtherCounter {
    type Args = ();

    async fn init((): (), _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self)
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call::<OtherAdd>(1).call::<Add>(77)
    }
}

impl Handler<OtherAdd> for OtherCounter {
    type Reply = u32;

    async fn handle(&mut self, _: OtherAdd, _: &mut Ctx<Self>) -> u32 {
        0
    }
}

impl Handler<Add> for OtherCounter {
    type Reply = u32;

    async fn handle(&mut self, _: Add, _: &mut Ctx<Self>) -> u32 {
        0
    }
}

async fn counter(pair: &Pair) -> (tiebeam_actor::Addr<Counter>, Pid) {
    let pid = pair.remote.spawn::<Counter>(()).await.unwrap().pid();
    (pair.local.addr(pid), pid)
}

#[tokio::test(start_paused = true)]
async fn call_and_cast_reach_another_node_by_pid_and_by_name() {
    let pair = pair();
    let (addr, pid) = counter(&pair).await;
    assert!(!addr.is_local());
    assert_eq!(addr.call(Add(2)).await, Ok(2));
    pair.remote.register("counter", pid).unwrap();
    let named = pair.local.named::<Counter>(NodeId(2), "counter");
    assert_eq!(named.call(Add(3)).await, Ok(5));
    let (sum, ()) = futures::join!(addr.call(AwaitSum).into_future(), async {
        settle().await;
        addr.cast(SendSum).await;
    });
    assert_eq!(sum, Ok(5), "answered later");
    assert_eq!(pair.local.named::<Counter>(NodeId(2), "nobody").call(Add(1)).await, Err(CallError::NoProc));
}

#[tokio::test(start_paused = true)]
async fn remote_callers_get_the_exit_reason() {
    let pair = pair();
    let (addr, _) = counter(&pair).await;
    let (deferred, crashed, queued) = futures::join!(
        addr.call(AwaitSum).into_future(),
        addr.call(Add(1000)).into_future(),
        addr.call(Add(1)).into_future()
    );
    let reason = CallError::Exit(ExitReason::Panic("too much".into()));
    assert_eq!((deferred, crashed, queued), (Err(reason.clone()), Err(reason.clone()), Err(reason)));
    assert_eq!(addr.call(Add(1)).await, Err(CallError::NoProc));
}

/// A message whose `Deserialize` panics.
struct PanicsInDecode;

impl Serialize for PanicsInDecode {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u8(0)
    }
}

impl<'de> Deserialize<'de> for PanicsInDecode {
    fn deserialize<D: serde::Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        panic!("decoding panicked")
    }
}

impl Handler<PanicsInDecode> for Decoder {
    type Reply = ();

    async fn handle(&mut self, _: PanicsInDecode, _: &mut Ctx<Self>) {}
}

struct Decoder;

impl Actor for Decoder {
    type Args = ();

    async fn init((): (), _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self)
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call::<PanicsInDecode>(1)
    }
}

/// Fails if such a process neither continues nor ends. Then its names would never be free, and nobody would be
/// notified.
#[tokio::test(start_paused = true)]
async fn panic_during_decoding_ends_the_actor() {
    let pair = pair();
    let pid = pair.remote.spawn::<Decoder>(()).await.unwrap().pid();
    let ended = pair.remote.wait(pid);
    let answer = pair.local.addr::<Decoder>(pid).call(PanicsInDecode).await;
    assert_eq!(ended.await, ExitReason::Panic("decoding panicked".into()));
    assert_eq!(answer, Err(CallError::Exit(ExitReason::Panic("decoding panicked".into()))));
}

#[tokio::test(start_paused = true)]
async fn message_outside_the_table_is_incompatible() {
    let pair = pair();
    let (addr, pid) = counter(&pair).await;
    assert_eq!(addr.call(Unlisted).await, Err(CallError::Incompatible), "refused before it is sent");
    let other = pair.local.addr::<OtherCounter>(pid);
    assert_eq!(other.call(Add(1)).await, Err(CallError::Incompatible), "unknown tag");
    let other_add = OtherAdd("a".into(), "b".into());
    assert_eq!(other.call(other_add).await, Err(CallError::Incompatible), "other bytes under a known tag");
    assert_eq!(addr.call(Add(1)).await, Ok(1), "the callee still runs");
}

#[tokio::test(start_paused = true)]
async fn full_mailbox_refuses_a_remote_call() {
    let pair = pair();
    let remote = pair.remote.starter().mailbox_messages_max(1).spawn::<Counter>(()).await.unwrap();
    let addr = pair.local.addr::<Counter>(remote.pid());
    addr.cast(Sleep).await;
    settle().await;
    addr.cast(SendSum).await;
    assert_eq!(addr.call(Add(1)).await, Err(CallError::Overloaded));
}

/// The deadline is sent as remaining time, so the clocks need not agree.
#[tokio::test(start_paused = true)]
async fn abandoned_remote_call_is_skipped() {
    let pair = pair();
    let (addr, _) = counter(&pair).await;
    addr.cast(Sleep).await;
    assert_eq!(addr.call(Add(1)).timeout(Duration::from_secs(1)).await, Err(CallError::Timeout));
    tiebeam_world::sleep(Duration::from_secs(60)).await;
    assert_eq!(addr.call(Add(5)).await, Ok(5), "the call before it was not handled");
}

#[tokio::test(start_paused = true)]
async fn late_reply_of_another_node_is_dropped() {
    let pair = pair();
    let (addr, _) = counter(&pair).await;
    pair.to_local.hold();
    assert_eq!(addr.call(Add(1)).timeout(Duration::from_secs(1)).await, Err(CallError::Timeout));
    pair.to_local.release();
    assert_eq!(addr.call(Add(1)).await, Ok(2));
}

/// Fails if abandoned calls are remembered. Then the node would reach its limit of pending calls.
#[tokio::test(start_paused = true)]
async fn abandoned_calls_make_room() {
    let local =
        System::with_config(NodeId(1), Incarnation(1), SystemConfig { remote_calls_max: 1, ..SystemConfig::default() });
    let remote = system(2);
    let _to_remote = Channel::new(&local, &remote);
    let _to_local = Channel::new(&remote, &local);
    let addr = local.addr::<Counter>(remote.spawn::<Counter>(()).await.unwrap().pid());
    let (given_up, refused) = futures::join!(addr.call(AwaitSum).into_future(), async {
        settle().await;
        addr.call(Add(1)).await
    });
    assert_eq!((given_up, refused), (Err(CallError::Timeout), Err(CallError::Overloaded)));
    assert_eq!(addr.call(Add(1)).await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn without_a_router_there_is_no_connection() {
    let system = system(1);
    let mut a = probe(&system).await;
    let pid = Pid { node: NodeId(9), incarnation: Incarnation(1), serial: 1 };
    assert_eq!(system.addr::<Counter>(pid).call(Add(1)).await, Err(CallError::NoConnection));
    assert_eq!(system.addr::<Counter>(pid).try_cast(Add(1)), Err(CallError::NoConnection));
    let monitor = a
        .run(move |ctx| {
            ctx.trap_exit();
            ctx.link(pid);
            ctx.monitor(pid)
        })
        .await;
    let reason = ExitReason::NoConnection;
    let exit = Recorded::Info(Info::Exit { from: pid, reason: reason.clone() });
    assert_eq!(a.recorded().await, [exit, Recorded::Info(Info::Down { monitor, pid, reason })]);
}

#[tokio::test(start_paused = true)]
async fn links_and_monitors_work_across_nodes() {
    let pair = pair();
    let mut local = probe(&pair.local).await;
    let mut remote = probe(&pair.remote).await;
    let local_pid = local.addr.pid();
    let remote_pid = remote.addr.pid();
    let monitor = local
        .run(move |ctx| {
            ctx.trap_exit();
            ctx.link(remote_pid);
            ctx.monitor(remote_pid)
        })
        .await;
    settle().await;
    assert_eq!(pair.remote.process_info(remote_pid).unwrap().links, [local_pid]);
    remote.run(|ctx| ctx.trap_exit()).await;
    pair.local.exit(remote_pid, ExitReason::Shutdown);
    assert_eq!(remote.recorded().await.len(), 1, "trapped");
    pair.local.exit(remote_pid, ExitReason::Kill);
    let reason = ExitReason::Killed;
    let exit = Recorded::Info(Info::Exit { from: remote_pid, reason: reason.clone() });
    assert_eq!(local.recorded().await, [exit, Recorded::Info(Info::Down { monitor, pid: remote_pid, reason })]);
}

#[tokio::test(start_paused = true)]
async fn unlink_and_demonitor_work_across_nodes() {
    let pair = pair();
    let mut local = probe(&pair.local).await;
    let remote = probe(&pair.remote).await;
    let remote_pid = remote.addr.pid();
    local
        .run(move |ctx| {
            ctx.trap_exit();
            ctx.link(remote_pid);
            let monitor = ctx.monitor(remote_pid);
            ctx.unlink(remote_pid);
            ctx.demonitor(monitor);
        })
        .await;
    settle().await;
    let info = pair.remote.process_info(remote_pid).unwrap();
    assert_eq!((info.links.len(), info.monitored_by.len()), (0, 0));
    pair.remote.exit(remote_pid, ExitReason::Kill);
    assert_eq!(local.recorded().await, []);
}

/// Records what is sent.
struct Recorder(Arc<Mutex<Vec<RemoteSignal>>>);

impl Router for Recorder {
    fn route(&self, _: NodeId, signal: RemoteSignal) -> Result<Option<RoomFuture>, NoConnection> {
        self.0.lock().unwrap().push(signal);
        Ok(None)
    }
}

/// Fails if the caller gets `Unanswered`. The caller may not have noticed its timeout yet, and would take that for a
/// fault.
#[tokio::test(start_paused = true)]
async fn expired_call_is_not_handled_and_times_out() {
    let pair = pair();
    let (_, pid) = counter(&pair).await;
    let seen = Arc::new(Mutex::new(Vec::new()));
    pair.remote.install_router(Arc::new(Recorder(Arc::clone(&seen))));
    pair.remote.suspend(pid).await.unwrap();
    let from = Pid { node: NodeId(1), incarnation: Incarnation(1), serial: 7 };
    let call = Ref { node: NodeId(1), incarnation: Incarnation(1), serial: 9 };
    let to = Dest::Pid(pid);
    let body = codec::encode(1, &Add(1)).into();
    pair.remote.deliver(NodeId(1), RemoteSignal::Message { from, to, tag: 1, body, reply: Some(call), deadline_ms: 5 });
    tiebeam_world::sleep(Duration::from_millis(10)).await;
    pair.remote.resume(pid).await.unwrap();
    settle().await;
    let result = Err(CallError::Timeout);
    assert_eq!(*seen.lock().unwrap(), [RemoteSignal::Reply { from: pid, to: from, call, result }]);
}

#[tokio::test(start_paused = true)]
async fn result_comes_before_down_across_nodes() {
    let pair = pair();
    let sink = probe(&pair.local).await;
    let seen = Arc::new(Mutex::new(Vec::new()));
    let worker = probe(&pair.remote).await;
    let remote_pid = worker.addr.pid();
    let sink_pid = sink.addr.pid();
    sink.run(move |ctx| ctx.monitor(remote_pid)).await;
    pair.remote.install_router(Arc::new(Recorder(Arc::clone(&seen))));
    let result = pair.remote.addr::<Counter>(sink_pid);
    worker
        .go(move |ctx| {
            result.try_cast(Add(1)).unwrap();
            ctx.stop(ExitReason::Normal);
        })
        .await;
    settle().await;
    let seen = seen.lock().unwrap();
    assert!(matches!(&seen[..], [RemoteSignal::Message { .. }, RemoteSignal::Down { .. }]), "{seen:?}");
    // Lanes are chosen by sender and receiver, so order is guaranteed only for the same pair.
    assert_eq!(seen[0].pair(), (remote_pid, Some(sink_pid)));
    assert_eq!(seen[0].pair(), seen[1].pair());
}

/// Fails if both the lost connection and a late `Down` are reported, or if links, monitors or calls remain forever.
#[tokio::test(start_paused = true)]
async fn node_down_fires_once_for_every_link_monitor_and_call() {
    let pair = pair();
    let mut local = probe(&pair.local).await;
    let mut remote = probe(&pair.remote).await;
    let local_pid = local.addr.pid();
    let remote_pid = remote.addr.pid();
    remote.run(|ctx| ctx.trap_exit()).await;
    let monitors = local
        .run(move |ctx| {
            ctx.trap_exit();
            ctx.link(remote_pid);
            [ctx.monitor(remote_pid), ctx.monitor(remote_pid)]
        })
        .await;
    let (addr, _) = counter(&pair).await;
    settle().await;
    let (lost, ()) = futures::join!(addr.call(AwaitSum).into_future(), async {
        settle().await;
        pair.cut();
        pair.local.node_down(NodeId(2), Incarnation(1));
    });
    assert_eq!(lost, Err(CallError::NoConnection));
    let reason = ExitReason::NoConnection;
    let mut expected: Vec<_> =
        monitors.map(|monitor| Recorded::Info(Info::Down { monitor, pid: remote_pid, reason: reason.clone() })).into();
    expected.push(Recorded::Info(Info::Exit { from: remote_pid, reason: reason.clone() }));
    assert_eq!(local.recorded().await, expected);
    assert_eq!(remote.recorded().await, [Recorded::Info(Info::Exit { from: local_pid, reason })]);
    assert_eq!(pair.remote.process_info(remote_pid).unwrap().monitored_by, []);
    // Signals of the lost connection that arrive late.
    let late = RemoteSignal::Down { from: remote_pid, to: local_pid, monitor: monitors[0], reason: ExitReason::Killed };
    pair.local.deliver(NodeId(2), late);
    assert_eq!(local.recorded().await, []);
}

#[tokio::test(start_paused = true)]
async fn node_down_of_another_incarnation_fires_nothing() {
    let pair = pair();
    let mut local = probe(&pair.local).await;
    let remote = probe(&pair.remote).await;
    let remote_pid = remote.addr.pid();
    local.run(move |ctx| ctx.monitor(remote_pid)).await;
    pair.local.node_down(NodeId(2), Incarnation(0));
    pair.local.node_down(NodeId(3), Incarnation(1));
    assert_eq!(local.recorded().await, []);
}

/// The other node has restarted. Its serials begin again and must not be confused with the old ones.
#[tokio::test(start_paused = true)]
async fn signals_for_another_incarnation_are_answered_noproc() {
    let local = system(1);
    let remote = System::new(NodeId(2), Incarnation(2));
    let _to_remote = Channel::new(&local, &remote);
    let _to_local = Channel::new(&remote, &local);
    let current = remote.spawn::<Counter>(()).await.unwrap();
    let stale = Pid { incarnation: Incarnation(1), ..current.pid() };
    let mut a = probe(&local).await;
    assert_eq!(local.addr::<Counter>(stale).call(Add(1)).await, Err(CallError::NoProc));
    let monitor = a
        .run(move |ctx| {
            ctx.trap_exit();
            ctx.link(stale);
            ctx.monitor(stale)
        })
        .await;
    local.exit(stale, ExitReason::Kill);
    let reason = ExitReason::NoProc;
    let exit = Recorded::Info(Info::Exit { from: stale, reason: reason.clone() });
    assert_eq!(a.recorded().await, [exit, Recorded::Info(Info::Down { monitor, pid: stale, reason })]);
    assert_eq!(
        local.addr::<Counter>(current.pid()).call(Add(1)).await,
        Ok(1),
        "the process of the new incarnation is not affected"
    );
}

#[tokio::test(start_paused = true)]
async fn node_can_not_forge_the_sender() {
    let pair = pair();
    let a: ProbeHandle = probe(&pair.local).await;
    let forged = Pid { node: NodeId(3), incarnation: Incarnation(1), serial: 1 };
    let exit = RemoteSignal::Exit {
        from: forged,
        to: a.addr.pid(),
        reason: ExitReason::Kill,
        kind: tiebeam_actor::ExitKind::Sent,
    };
    pair.local.deliver(NodeId(2), exit);
    settle().await;
    a.addr.call(Note(1)).await.unwrap();
}
