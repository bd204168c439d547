use tiebeam_actor::{Actor, CallError, Ctx, ExitReason, Info, Pid, RegisterError, System};
use tiebeam_wire::Incarnation;
use tokio::sync::mpsc;

use crate::probe::{Note, Probe, Recorded, probe, settle, system};
use crate::remote::pair;

/// Looks up a name at the moment in which it is notified of an end.
struct Watcher {
    system: System,
    seen: mpsc::UnboundedSender<Option<Pid>>,
}

impl Actor for Watcher {
    type Args = (System, Pid, mpsc::UnboundedSender<Option<Pid>>);

    async fn init((system, pid, seen): Self::Args, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        ctx.monitor(pid);
        Ok(Self { system, seen })
    }

    async fn info(&mut self, _: Info, _: &mut Ctx<Self>) {
        let _ = self.seen.send(self.system.whereis("store"));
    }
}

/// Fails if `Down` is sent before the name is free: then a restart would find its own name taken. Runs on several
/// threads, so that the race can happen.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn name_is_free_before_down() {
    let system = system(1);
    let (recorder, _records) = mpsc::unbounded_channel();
    for _ in 0..200 {
        let named = system.starter().named("store").spawn::<Probe>(recorder.clone()).await.unwrap();
        let (seen, mut seen_rx) = mpsc::unbounded_channel();
        let watcher = system.spawn::<Watcher>((system.clone(), named.pid(), seen)).await.unwrap();
        system.exit(named.pid(), ExitReason::Kill);
        assert_eq!(seen_rx.recv().await, Some(None));
        watcher.stop(ExitReason::Normal).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn name_has_one_holder_until_it_ends() {
    let system = system(1);
    let a = probe(&system).await;
    let b = probe(&system).await;
    system.register("store", a.addr.pid()).unwrap();
    system.register("store", a.addr.pid()).unwrap();
    let refused = system.register("store", b.addr.pid());
    assert_eq!(refused, Err(RegisterError::Taken { name: "store".into(), holder: a.addr.pid() }));
    a.addr.stop(ExitReason::Normal).await.unwrap();
    system.register("store", b.addr.pid()).unwrap();
    assert_eq!(system.whereis("store"), Some(b.addr.pid()));
    assert_eq!(system.unregister("store"), Some(b.addr.pid()));
    assert_eq!(system.whereis("store"), None);
    let gone = a.addr.pid();
    assert_eq!(system.register("store", gone), Err(RegisterError::NoProc { pid: gone }));
}

#[tokio::test(start_paused = true)]
async fn start_under_a_taken_name_fails() {
    let system = system(1);
    let a = probe(&system).await;
    system.register("store", a.addr.pid()).unwrap();
    let (recorder, _records) = mpsc::unbounded_channel();
    let started = system.starter().named("store").spawn::<Probe>(recorder).await;
    assert!(matches!(started, Err(ExitReason::Other(text)) if text.contains("store")));
    assert_eq!(system.process_count(), 1);
}

#[tokio::test(start_paused = true)]
async fn named_address_finds_the_current_process() {
    let system = system(1);
    let named = system.named::<Probe>(system.node(), "store");
    assert_eq!(named.call(Note(1)).await, Err(CallError::NoProc));
    let mut a = probe(&system).await;
    system.register("store", a.addr.pid()).unwrap();
    named.call(Note(2)).await.unwrap();
    named.cast(Note(3)).await;
    assert_eq!(a.recorded().await.len(), 2);
    a.addr.stop(ExitReason::Normal).await.unwrap();
    assert_eq!(named.call(Note(4)).await, Err(CallError::NoProc));
}

/// Operations by name work the same on this node and on another one.
#[tokio::test(start_paused = true)]
async fn named_process_is_found_monitored_and_stopped_on_any_node() {
    let pair = pair();
    for system in [&pair.local, &pair.remote] {
        let mut watcher = probe(&pair.local).await;
        let named = pair.local.named::<Probe>(system.node(), "store");
        assert_eq!(named.whereis().await, Err(CallError::NoProc));
        assert_eq!(named.stop(ExitReason::Normal).await, Err(CallError::NoProc));
        let target = named.clone();
        let monitor = watcher.run(move |ctx| ctx.monitor_named(&target)).await;
        let unresolved = Pid { node: system.node(), incarnation: Incarnation(0), serial: 0 };
        let down = Info::Down { monitor, pid: unresolved, reason: ExitReason::NoProc };
        assert_eq!(watcher.recorded().await, [Recorded::Info(down)]);

        let mut holder = probe(system).await;
        let pid = holder.addr.pid();
        system.register("store", pid).unwrap();
        assert_eq!(named.whereis().await.map(Pid::from), Ok(pid));
        let target = named.clone();
        let [monitor, removed] = watcher.run(move |ctx| [(); 2].map(|()| ctx.monitor_named(&target))).await;
        watcher.run(move |ctx| ctx.demonitor(removed)).await;
        settle().await;
        assert_eq!(system.process_info(pid).unwrap().monitored_by, [watcher.addr.pid()]);
        // The monitor stays with the process, not with the name.
        system.unregister("store");
        system.register("shop", pid).unwrap();
        assert_eq!(watcher.recorded().await, []);

        let reason = ExitReason::Other("closed".into());
        assert_eq!(pair.local.named::<Probe>(system.node(), "shop").stop(reason.clone()).await, Ok(reason.clone()));
        assert_eq!(holder.recorded().await, [Recorded::Terminate(reason.clone()), Recorded::Dropped]);
        assert_eq!(watcher.recorded().await, [Recorded::Info(Info::Down { monitor, pid, reason })]);
        assert_eq!(pair.local.addr::<Probe>(pid).stop(ExitReason::Normal).await, Err(CallError::NoProc));
    }
}

/// Fails if a process that monitors a name is not notified, or is notified twice.
#[tokio::test(start_paused = true)]
async fn lookups_fail_when_the_node_is_lost() {
    let pair = pair();
    let mut watcher = probe(&pair.local).await;
    let named = pair.local.named::<Probe>(pair.remote.node(), "store");
    let holder = probe(&pair.remote).await;
    pair.remote.register("store", holder.addr.pid()).unwrap();
    let target = named.clone();
    let found = watcher.run(move |ctx| ctx.monitor_named(&target)).await;
    pair.to_local.hold();
    let target = named.clone();
    let pending = watcher.run(move |ctx| ctx.monitor_named(&target)).await;
    let stop = async { tokio::join!(named.stop(ExitReason::Normal), named.whereis()) };
    let (ends, ()) = tokio::join!(stop, async {
        settle().await;
        pair.cut();
    });
    assert_eq!(ends, (Err(CallError::NoConnection), Err(CallError::NoConnection)));
    let unresolved = Pid { node: pair.remote.node(), incarnation: Incarnation(0), serial: 0 };
    let down = |monitor, pid| Recorded::Info(Info::Down { monitor, pid, reason: ExitReason::NoConnection });
    assert_eq!(watcher.recorded().await, [down(pending, unresolved), down(found, holder.addr.pid())]);
}

/// Fails if the stop request overtakes earlier messages of its sender, or takes effect before waiting messages are
/// handled.
#[tokio::test(start_paused = true)]
async fn stop_from_another_node_follows_waiting_messages() {
    let pair = pair();
    let mut a = probe(&pair.remote).await;
    let gate = a.block().await;
    a.addr.try_cast(Note(1)).unwrap();
    let ended = pair.local.addr::<Probe>(a.addr.pid());
    let (ended, ()) = tokio::join!(ended.stop(ExitReason::Shutdown), async {
        settle().await;
        a.addr.try_cast(Note(2)).unwrap();
        drop(gate);
    });
    assert_eq!(ended, Ok(ExitReason::Shutdown));
    assert_eq!(a.recorded().await, [Recorded::Note(1), Recorded::Terminate(ExitReason::Shutdown), Recorded::Dropped]);
}
