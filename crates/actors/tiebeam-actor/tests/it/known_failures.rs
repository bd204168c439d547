//! Defects of other actor libraries that no other test here covers. Each test names the library. Further defects have
//! their test next to the rule that they break.

use std::time::Duration;

use tiebeam_actor::{Actor, ChildSpec, ChildState, Ctx, ExitReason, Handler, Info, Pid, Supervisor, SupervisorSpec};
use tokio::sync::mpsc;

use crate::probe::{Block, Note, Probe, ProbeHandle, Recorded, probe, settle, system};

/// A supervisor with one probe as its child. `recorder` receives the notes and infos of all its restarts.
fn supervised(recorder: &mpsc::UnboundedSender<Recorded>) -> SupervisorSpec {
    SupervisorSpec::one_for_one().child(ChildSpec::actor::<Probe>("child", recorder.clone()))
}

async fn child_of(supervisor: &tiebeam_actor::Addr<Supervisor>) -> Pid {
    match supervisor.which_children().await.unwrap()[..] {
        [ref child] => match child.state {
            ChildState::Running(pid) => pid,
            other => panic!("the child is {other:?}"),
        },
        ref other => panic!("not one child: {other:?}"),
    }
}

/// kameo reports the end of a link from a separate task, so the notification and the last messages arrive in any order.
/// ractor has a separate channel for it, which overtakes messages.
#[tokio::test(start_paused = true)]
async fn last_messages_of_a_linked_actor_come_before_its_exit() {
    let system = system(1);
    let mut watcher = probe(&system).await;
    let worker = probe(&system).await;
    let pid = worker.addr.pid();
    watcher
        .run(move |ctx| {
            ctx.trap_exit();
            ctx.link(pid);
        })
        .await;
    let gate = watcher.block().await;
    let to = watcher.addr.clone();
    worker
        .go(move |ctx| {
            to.try_cast(Note(1)).unwrap();
            to.try_cast(Note(2)).unwrap();
            ctx.stop(ExitReason::Normal);
        })
        .await;
    system.wait(pid).await;
    drop(gate);
    let exit = Recorded::Info(Info::Exit { from: pid, reason: ExitReason::Normal });
    assert_eq!(watcher.recorded().await, [Recorded::Note(1), Recorded::Note(2), exit]);
}

/// In kameo the notification of an end waits for room in the mailbox; forever, if two full actors wait for each other.
#[tokio::test(start_paused = true)]
async fn down_reaches_an_actor_with_a_full_mailbox() {
    let system = system(1);
    let (recorder, mut records) = mpsc::unbounded_channel();
    let addr = system.starter().mailbox_messages_max(1).spawn::<Probe>(recorder).await.unwrap();
    let watcher = ProbeHandle::new(addr.clone());
    let worker = probe(&system).await;
    let pid = worker.addr.pid();
    let monitor = watcher
        .run(move |ctx| {
            ctx.trap_exit();
            ctx.link(pid);
            ctx.monitor(pid)
        })
        .await;
    let (gate, wait) = tokio::sync::oneshot::channel();
    addr.cast(Block(wait)).await;
    settle().await;
    addr.try_cast(Note(1)).unwrap();
    assert!(addr.try_cast(Note(2)).is_err(), "the mailbox must be full");
    system.exit(pid, ExitReason::Shutdown);
    assert_eq!(system.wait(pid).await, ExitReason::NoProc, "the dying actor must not wait for its watcher");
    drop(gate);
    settle().await;
    let recorded: Vec<_> = std::iter::from_fn(|| records.try_recv().ok()).collect();
    let notifications = [
        Recorded::Info(Info::Exit { from: pid, reason: ExitReason::Shutdown }),
        Recorded::Info(Info::Down { monitor, pid, reason: ExitReason::Shutdown }),
    ];
    assert_eq!(recorded.len(), 3, "{recorded:?}");
    assert_eq!(recorded[0], Recorded::Note(1));
    assert!(notifications.iter().all(|expected| recorded.contains(expected)), "{recorded:?}");
}

/// ractor has one supervisor per actor instead of links.
#[tokio::test(start_paused = true)]
async fn actor_may_be_linked_to_many() {
    let system = system(1);
    let hub = probe(&system).await;
    let mut others = Vec::new();
    for _ in 0..10 {
        let other = probe(&system).await;
        let pid = other.addr.pid();
        other.run(|ctx| ctx.trap_exit()).await;
        hub.run(move |ctx| ctx.link(pid)).await;
        others.push(other);
    }
    let from = hub.addr.pid();
    system.exit(from, ExitReason::Other("broke".into()));
    for mut other in others {
        let exit = Info::Exit { from, reason: ExitReason::Other("broke".into()) };
        assert_eq!(other.recorded().await, [Recorded::Info(exit)]);
    }
}

/// kameo#392: a restart keeps id and mailbox. So an old address kills the new actor, or has no effect on the old one.
#[tokio::test(start_paused = true)]
async fn old_pid_and_address_reach_no_process_after_a_restart() {
    let system = system(1);
    let (recorder, mut records) = mpsc::unbounded_channel();
    let supervisor = system.spawn::<Supervisor>(supervised(&recorder)).await.unwrap();
    let old = child_of(&supervisor).await;
    let addr = system.addr::<Probe>(old);
    system.exit(old, ExitReason::Kill);
    settle().await;
    let new = child_of(&supervisor).await;
    assert_ne!(old, new);
    system.exit(old, ExitReason::Kill);
    addr.cast(Note(1)).await;
    assert!(addr.call(Note(2)).await.is_err());
    settle().await;
    assert_eq!(child_of(&supervisor).await, new, "signals to the old pid must not affect the restarted child");
    assert_eq!(std::iter::from_fn(|| records.try_recv().ok()).collect::<Vec<_>>(), [Recorded::Dropped]);
}

/// In kameo a restarted actor continues with the old mailbox, and so with the message that made it crash.
#[tokio::test(start_paused = true)]
async fn restarted_child_has_an_empty_mailbox() {
    let system = system(1);
    let (recorder, mut records) = mpsc::unbounded_channel();
    let supervisor = system.spawn::<Supervisor>(supervised(&recorder)).await.unwrap();
    let pid = child_of(&supervisor).await;
    let child = ProbeHandle::new(system.addr::<Probe>(pid));
    let _gate = child.block().await;
    child.addr.cast(Note(1)).await;
    system.exit(pid, ExitReason::Kill);
    settle().await;
    let restarted = system.addr::<Probe>(child_of(&supervisor).await);
    restarted.call(Note(2)).await.unwrap();
    assert_eq!(
        std::iter::from_fn(|| records.try_recv().ok()).collect::<Vec<_>>(),
        [Recorded::Dropped, Recorded::Note(2)]
    );
}

/// kameo notifies the links of a supervised actor only when its supervisor gives up.
#[tokio::test(start_paused = true)]
async fn links_and_monitors_fire_also_when_the_child_is_restarted() {
    let system = system(1);
    let (recorder, _records) = mpsc::unbounded_channel();
    let supervisor = system.spawn::<Supervisor>(supervised(&recorder)).await.unwrap();
    let pid = child_of(&supervisor).await;
    let mut peer = probe(&system).await;
    let monitor = peer
        .run(move |ctx| {
            ctx.trap_exit();
            ctx.link(pid);
            ctx.monitor(pid)
        })
        .await;
    system.exit(pid, ExitReason::Kill);
    let recorded = peer.recorded().await;
    assert_ne!(child_of(&supervisor).await, pid);
    let exit = Recorded::Info(Info::Exit { from: pid, reason: ExitReason::Killed });
    let down = Recorded::Info(Info::Down { monitor, pid, reason: ExitReason::Killed });
    assert!(recorded.len() == 2 && recorded.contains(&exit) && recorded.contains(&down), "{recorded:?}");
}

/// kameo counts restarts per child. It leaves a child dead under a supervisor that looks healthy.
#[tokio::test(start_paused = true)]
async fn supervisor_ends_if_it_can_not_keep_a_child_running() {
    let system = system(1);
    let (recorder, _records) = mpsc::unbounded_channel();
    let spec = supervised(&recorder).intensity(1, Duration::from_secs(60));
    let supervisor = system.spawn::<Supervisor>(spec).await.unwrap();
    let ended = system.wait(supervisor.pid());
    for _ in 0..2 {
        system.exit(child_of(&supervisor).await, ExitReason::Kill);
        settle().await;
    }
    assert_eq!(ended.await, ExitReason::Shutdown);
    assert_eq!(system.process_count(), 0);
}

/// In actix and xtra a panic unwinds through the task that runs the actor, and nobody is notified.
#[tokio::test(start_paused = true)]
async fn panic_fires_links_and_causes_a_restart() {
    struct Fragile;
    impl Actor for Fragile {
        type Args = ();
        async fn init((): (), _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
            Ok(Self)
        }
    }
    impl Handler<()> for Fragile {
        type Reply = ();
        async fn handle(&mut self, (): (), _: &mut Ctx<Self>) {
            panic!("boom");
        }
    }
    let system = system(1);
    let spec = SupervisorSpec::one_for_one().child(ChildSpec::actor::<Fragile>("child", ()).transient());
    let supervisor = system.spawn::<Supervisor>(spec).await.unwrap();
    let pid = child_of(&supervisor).await;
    let mut peer = probe(&system).await;
    peer.run(move |ctx| {
        ctx.trap_exit();
        ctx.link(pid);
    })
    .await;
    system.addr::<Fragile>(pid).cast(()).await;
    let exit = Info::Exit { from: pid, reason: ExitReason::Panic("boom".into()) };
    assert_eq!(peer.recorded().await, [Recorded::Info(exit)]);
    assert_ne!(child_of(&supervisor).await, pid);
}
