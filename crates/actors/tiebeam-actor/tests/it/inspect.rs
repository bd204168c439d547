//! Inspecting and suspending processes.

use std::time::Duration;

use futures::FutureExt;
use tiebeam_actor::{
    Actor, CallError, CodeChange, Ctx, ExitReason, ExportedState, Handler, Info, Pid, ProcessStatus, ProcessTree,
    System, SystemConfig, TraceKind, TraceLimits,
};
use tiebeam_wire::{Incarnation, NodeId};

use crate::probe::{Note, ProbeHandle, Recorded, child, probe, settle, system};

#[derive(Clone, Debug, PartialEq, Eq)]
struct Counter(u64);

struct Add(u64);

impl Actor for Counter {
    type Args = u64;

    async fn init(start: u64, _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self(start))
    }

    fn format_status(&self) -> Option<String> {
        Some(format!("count is {}", self.0))
    }
}

impl Handler<Add> for Counter {
    type Reply = u64;

    async fn handle(&mut self, Add(by): Add, _: &mut Ctx<Self>) -> u64 {
        self.0 += by;
        self.0
    }
}

/// Fails if a suspended actor handles a message, or if an exit signal has no effect.
#[tokio::test(start_paused = true)]
async fn suspended_actor_handles_nothing_until_it_is_resumed() {
    let system = system(1);
    let mut a = probe(&system).await;
    let pid = a.addr.pid();
    system.suspend(pid).await.unwrap();
    a.addr.try_cast(Note(1)).unwrap();
    assert_eq!(a.recorded().await, []);
    assert_eq!(system.process_info(pid).unwrap().status, ProcessStatus::Suspended);
    system.resume(pid).await.unwrap();
    assert_eq!(a.recorded().await, [Recorded::Note(1)]);
    system.suspend(pid).await.unwrap();
    system.exit(pid, ExitReason::Shutdown);
    assert_eq!(a.recorded().await, [Recorded::Dropped]);
    assert_eq!(system.suspend(pid).await, Err(CallError::NoProc));
}

/// As with OTP's `sys`. Fails if suspending a process prevents its parent from stopping it.
#[tokio::test(start_paused = true)]
async fn suspended_actor_can_be_stopped_by_its_parent() {
    let system = system(1);
    let mut a = probe(&system).await;
    system.suspend(a.addr.pid()).await.unwrap();
    a.addr.try_cast(Note(1)).unwrap();
    assert_eq!(a.addr.stop(ExitReason::Shutdown).await, Ok(ExitReason::Shutdown));
    assert_eq!(a.recorded().await, [Recorded::Terminate(ExitReason::Shutdown), Recorded::Dropped]);

    let parent = probe(&system).await;
    let mut b = child(&parent).await;
    b.run(|ctx| ctx.trap_exit()).await;
    system.suspend(b.addr.pid()).await.unwrap();
    b.addr.try_cast(Note(1)).unwrap();
    system.exit(parent.addr.pid(), ExitReason::Shutdown);
    assert_eq!(b.recorded().await, [Recorded::Terminate(ExitReason::Shutdown), Recorded::Dropped]);
}

/// Fails if handled messages count as waiting until their credits are returned.
#[tokio::test(start_paused = true)]
async fn queue_len_counts_only_waiting_messages() {
    let system = system(1);
    let a = probe(&system).await;
    let pid = a.addr.pid();
    a.addr.try_cast(Note(1)).unwrap();
    a.addr.try_cast(Note(2)).unwrap();
    let own = a.run(move |ctx| ctx.system().process_info(pid).unwrap()).await;
    assert_eq!((own.queue_len, own.handled), (0, 3));
}

/// Fails if a child is missing or appears twice, or if an orphan is missing.
#[tokio::test(start_paused = true)]
async fn trees_contain_each_process_below_its_parent() {
    fn text(trees: &[ProcessTree]) -> String {
        let tree = |tree: &ProcessTree| format!("{}({})", tree.process.pid.serial, text(&tree.children));
        trees.iter().map(tree).collect()
    }
    let system = system(1);
    let a = probe(&system).await;
    let b = child(&a).await;
    let c = child(&b).await;
    let _d = child(&a).await;
    let _e = probe(&system).await;
    assert_eq!(text(&system.trees()), "1(2(3())4())5()");
    c.run(|ctx| ctx.trap_exit()).await;
    b.run(|ctx| ctx.unlink(Pid { serial: 1, ..ctx.pid() })).await;
    let b = b.addr.pid();
    let c = c.addr.pid();
    // It outlives its parent. Without the unlink it would end, because an actor that traps exits still ends with its
    // parent.
    ProbeHandle::new(system.addr(c)).run(move |ctx| ctx.unlink(b)).await;
    system.exit(b, ExitReason::Kill);
    settle().await;
    assert_eq!(text(&system.trees()), "1(4())3()5()");
}

/// Fails if `suspend` returns while a handler is still running.
#[tokio::test(start_paused = true)]
async fn suspend_waits_for_the_current_handler() {
    let system = system(1);
    let a = probe(&system).await;
    let gate = a.block().await;
    let suspend = system.suspend(a.addr.pid());
    let mut suspend = std::pin::pin!(suspend);
    assert!(tiebeam_world::timeout(Duration::from_secs(1), &mut suspend).await.is_err());
    drop(gate);
    suspend.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn state_can_be_read_and_replaced_also_while_suspended() {
    let system = system(1);
    let counter = system.spawn::<Counter>(3).await.unwrap();
    system.suspend(counter.pid()).await.unwrap();
    counter.try_cast(Add(1)).unwrap();
    assert_eq!(counter.get_state().await, Ok(Counter(3)));
    assert_eq!(counter.replace_state(Counter(10)).await, Ok(Counter(3)));
    assert_eq!(system.status_text(counter.pid()).await, Ok(Some("count is 10".to_owned())));
    system.resume(counter.pid()).await.unwrap();
    assert_eq!(counter.call(Add(1)).await, Ok(12));
}

#[tokio::test(start_paused = true)]
async fn trace_records_messages_within_its_limits() {
    let system = system(1);
    let counter = system.spawn::<Counter>(0).await.unwrap();
    let limits = TraceLimits { events_max: 3, events_per_second_max: 2 };
    let mut trace = system.trace(counter.pid(), limits).unwrap();
    for _ in 0..5 {
        counter.call(Add(1)).await.unwrap();
    }
    tiebeam_world::sleep(Duration::from_secs(1)).await;
    system.exit(counter.pid(), ExitReason::Shutdown);
    settle().await;
    let mut kinds = Vec::new();
    while let Some(event) = trace.next().await {
        kinds.push(event.kind);
    }
    let handles = TraceKind::Handles(std::any::type_name::<Add>());
    assert_eq!(kinds[..2], [handles.clone(), handles]);
    assert!(matches!(&kinds[2..], [TraceKind::Signal(text)] if text.contains("shutdown")), "{kinds:?}");
    assert_eq!(trace.lost(), 3);
}

#[tokio::test(start_paused = true)]
async fn trace_ends_with_its_process() {
    let system = system(1);
    let counter = system.spawn::<Counter>(0).await.unwrap();
    let mut trace = system.trace(counter.pid(), TraceLimits::default()).unwrap();
    counter.stop(ExitReason::Normal).await.unwrap();
    let mut last = None;
    while let Some(event) = trace.next().await {
        last = Some(event.kind);
    }
    assert_eq!(last, Some(TraceKind::Ended(ExitReason::Normal)));
}

/// Counts in twos, and imports the state of the first version.
struct Pairs(u64);

impl Actor for Pairs {
    type Args = ();

    async fn init((): (), _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self(0))
    }
}

impl Handler<Add> for Pairs {
    type Reply = u64;

    async fn handle(&mut self, Add(by): Add, _: &mut Ctx<Self>) -> u64 {
        self.0 += by;
        self.0
    }
}

impl CodeChange for Counter {
    const VERSION: u32 = 1;

    fn export(&self) -> Vec<u8> {
        self.0.to_le_bytes().to_vec()
    }

    async fn import(exported: ExportedState, _: u64, _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        let state = exported.state.try_into().map_err(|_| ExitReason::Other("state is not eight bytes".into()))?;
        Ok(Self(u64::from_le_bytes(state)))
    }
}

impl CodeChange for Pairs {
    const VERSION: u32 = 2;

    fn export(&self) -> Vec<u8> {
        self.0.to_le_bytes().to_vec()
    }

    async fn import(exported: ExportedState, (): (), _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        let state = exported.state.try_into().map_err(|_| ExitReason::Other("state is not eight bytes".into()))?;
        let count = u64::from_le_bytes(state);
        match exported.version {
            1 => Ok(Self(count / 2)),
            2 => Ok(Self(count)),
            version => Err(ExitReason::Other(format!("version {version} is newer than this code"))),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn newer_code_takes_over_the_state_of_older_code() {
    let system = system(1);
    let old = system.spawn::<Counter>(8).await.unwrap();
    system.suspend(old.pid()).await.unwrap();
    let exported = old.export().await.unwrap();
    assert_eq!(exported.version, 1);
    let new = system.starter().import::<Pairs>(exported.clone(), ()).await.unwrap();
    assert_eq!(new.call(Add(1)).await, Ok(5));
    let future = ExportedState { version: 3, ..exported };
    let refused = system.starter().import::<Pairs>(future, ()).await.unwrap_err();
    assert_eq!(refused, ExitReason::Other("version 3 is newer than this code".into()));
}

#[tokio::test(start_paused = true)]
async fn messages_of_a_deactivated_alias_are_dropped() {
    let system = system(1);
    let mut a = probe(&system).await;
    let alias = a.run(|ctx| ctx.alias()).await;
    let gate = a.block().await;
    alias.try_cast(Note(1)).unwrap();
    a.addr.try_cast(Note(2)).unwrap();
    assert!(alias.deactivate() && !alias.deactivate());
    assert_eq!(alias.try_cast(Note(3)), Err(CallError::NoProc));
    drop(gate);
    assert_eq!(a.recorded().await, [Recorded::Note(2)]);
    assert_eq!(system.process_info(a.addr.pid()).unwrap().dropped, 1);
}

/// EEP 76. Fails if a priority message waits behind others, or if two of them change places.
#[tokio::test(start_paused = true)]
async fn priority_messages_go_first_and_keep_their_order() {
    let system = system(1);
    let mut a = probe(&system).await;
    let urgent = a.run(|ctx| ctx.priority_alias()).await;
    let gate = a.block().await;
    a.addr.try_cast(Note(1)).unwrap();
    urgent.try_cast(Note(2)).unwrap();
    a.addr.try_cast(Note(3)).unwrap();
    urgent.try_cast(Note(4)).unwrap();
    drop(gate);
    assert_eq!(a.recorded().await, [Recorded::Note(2), Recorded::Note(4), Recorded::Note(1), Recorded::Note(3)]);
}

#[tokio::test(start_paused = true)]
async fn timeout_fires_only_if_nothing_arrives() {
    let system = system(1);
    let mut a = probe(&system).await;
    a.run(|ctx| ctx.set_timeout(Duration::from_secs(1))).await;
    a.addr.cast(Note(1)).await;
    tiebeam_world::sleep(Duration::from_secs(2)).await;
    assert_eq!(a.recorded().await, [Recorded::Note(1)]);
    a.run(|ctx| ctx.set_timeout(Duration::from_secs(1))).await;
    tiebeam_world::sleep(Duration::from_secs(2)).await;
    assert_eq!(a.recorded().await, [Recorded::Info(Info::Timeout)]);
}

#[tokio::test(start_paused = true)]
async fn continued_message_precedes_waiting_ones() {
    let system = system(1);
    let mut a = probe(&system).await;
    let gate = a.block().await;
    let run = a.go(|ctx| {
        ctx.continue_with(Note(1));
        ctx.continue_with(Note(2));
    });
    futures::join!(run, async { a.addr.cast(Note(3)).await });
    drop(gate);
    assert_eq!(a.recorded().await, [Recorded::Note(1), Recorded::Note(2), Recorded::Note(3)]);
}

/// Postpones slow work until after its `init`.
struct DeferredInit(bool);

struct Load;

struct IsLoaded;

impl Actor for DeferredInit {
    type Args = ();

    async fn init((): (), ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        ctx.continue_with(Load);
        Ok(Self(false))
    }
}

impl Handler<Load> for DeferredInit {
    type Reply = ();

    async fn handle(&mut self, _: Load, _: &mut Ctx<Self>) {
        self.0 = true;
    }
}

impl Handler<IsLoaded> for DeferredInit {
    type Reply = bool;

    async fn handle(&mut self, _: IsLoaded, _: &mut Ctx<Self>) -> bool {
        self.0
    }
}

/// As with OTP's `{ok, State, {continue, ..}}`. Fails if the postponed work waits for another message.
#[tokio::test(start_paused = true)]
async fn init_can_continue_with_a_message() {
    let system = system(1);
    let late = system.spawn::<DeferredInit>(()).await.unwrap();
    settle().await;
    assert_eq!(system.process_info(late.pid()).unwrap().handled, 1);
    assert_eq!(late.call(IsLoaded).await, Ok(true));
}

/// Returns `Ignore` from `init`.
struct Unneeded;

impl Actor for Unneeded {
    type Args = ();

    async fn init((): (), _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Err(ExitReason::Ignore)
    }
}

/// As with OTP's `ignore`. Fails if the parent or a monitor is notified of anything but a normal end.
#[tokio::test(start_paused = true)]
async fn init_can_return_ignore() {
    let system = system(1);
    let mut parent = probe(&system).await;
    parent.run(|ctx| ctx.trap_exit()).await;
    let starter = parent.run(|ctx| ctx.starter()).await;
    assert_eq!(starter.named("unneeded").spawn::<Unneeded>(()).await.unwrap_err(), ExitReason::Ignore);
    assert_eq!((system.process_count(), system.whereis("unneeded")), (1, None));
    assert_eq!(parent.recorded().await, []);
}

#[tokio::test(start_paused = true)]
async fn blocking_runs_on_another_thread_and_returns_panics() {
    let system = system(1);
    assert_eq!(system.blocking(|| 7).await, Ok(7));
    let failed: Result<(), _> = system.blocking(|| panic!("no disk")).await;
    assert_eq!(failed, Err(ExitReason::Panic("no disk".into())));
}

#[tokio::test]
async fn blocking_closure_counts_towards_the_limit_after_its_caller_is_cancelled() {
    let config = SystemConfig { blocking_max: 1, ..SystemConfig::default() };
    let system = System::with_config(NodeId(1), Incarnation(1), config);
    let (release, released) = std::sync::mpsc::channel::<()>();
    assert!(system.blocking(move || released.recv()).now_or_never().is_none());

    let mut second = std::pin::pin!(system.blocking(|| 7));
    assert!(tiebeam_world::timeout(Duration::from_millis(100), &mut second).await.is_err());
    release.send(()).unwrap();
    assert_eq!(second.await, Ok(7));
}
