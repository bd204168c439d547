use tiebeam_actor::{ExitReason, Info};

use crate::probe::{Note, Recorded, child, probe, settle, system};

#[tokio::test(start_paused = true)]
async fn link_ends_the_other_process_in_both_directions() {
    let system = system(1);
    for first_dies in [true, false] {
        let a = probe(&system).await;
        let b = probe(&system).await;
        let to = b.addr.pid();
        a.run(move |ctx| ctx.link(to)).await;
        let (victim, other) = if first_dies { (&a, &b) } else { (&b, &a) };
        let other = system.wait(other.addr.pid());
        system.exit(victim.addr.pid(), ExitReason::Other("broke".into()));
        assert_eq!(other.await, ExitReason::Other("broke".into()));
    }
}

#[tokio::test(start_paused = true)]
async fn normal_end_does_not_affect_links() {
    let system = system(1);
    let a = probe(&system).await;
    let b = probe(&system).await;
    let to = b.addr.pid();
    a.run(move |ctx| ctx.link(to)).await;
    a.addr.stop(ExitReason::Normal).await.unwrap();
    settle().await;
    assert!(system.is_alive(to));
    let info = system.process_info(to).unwrap();
    assert_eq!(info.links, [], "the link must be removed");
}

#[tokio::test(start_paused = true)]
async fn link_to_a_dead_process_is_an_exit_with_noproc() {
    let system = system(1);
    let mut a = probe(&system).await;
    let b = probe(&system).await;
    let dead = b.addr.pid();
    b.addr.stop(ExitReason::Normal).await.unwrap();
    a.run(move |ctx| {
        ctx.trap_exit();
        ctx.link(dead);
    })
    .await;
    assert_eq!(a.recorded().await, [Recorded::Info(Info::Exit { from: dead, reason: ExitReason::NoProc })]);
}

/// Fails if links are counted: then one `unlink` would not remove the link.
#[tokio::test(start_paused = true)]
async fn one_unlink_undoes_two_links() {
    let system = system(1);
    let mut a = probe(&system).await;
    let b = probe(&system).await;
    let to = b.addr.pid();
    a.run(move |ctx| {
        ctx.trap_exit();
        ctx.link(to);
        ctx.link(to);
        ctx.unlink(to);
    })
    .await;
    system.exit(to, ExitReason::Kill);
    assert_eq!(a.recorded().await, []);
}

/// The exit signal waits in the queue when an earlier handler calls `unlink`. OTP guarantees that it has no effect.
#[tokio::test(start_paused = true)]
async fn exit_of_a_link_has_no_effect_after_unlink() {
    let system = system(1);
    let a = probe(&system).await;
    let b = probe(&system).await;
    let to = b.addr.pid();
    let inner = system.clone();
    a.run(move |ctx| ctx.link(to)).await;
    let ended = system.wait(to);
    a.run(move |ctx| {
        inner.exit(to, ExitReason::Other("broke".into()));
        ctx.unlink(to);
    })
    .await;
    assert_eq!(ended.await, ExitReason::Other("broke".into()));
    settle().await;
    assert!(system.is_alive(a.addr.pid()));
}

#[tokio::test(start_paused = true)]
async fn exit_takes_effect_behind_a_long_queue() {
    let system = system(1);
    let mut a = probe(&system).await;
    let _gate = a.block().await;
    for number in 0..1000 {
        a.addr.cast(Note(number)).await;
    }
    let ended = system.wait(a.addr.pid());
    system.exit(a.addr.pid(), ExitReason::Shutdown);
    assert_eq!(ended.await, ExitReason::Shutdown);
    assert_eq!(
        a.recorded().await,
        [Recorded::Dropped],
        "no message may be handled first, and `terminate` must not run"
    );
}

/// Fails if signals take effect only while a handler waits. This one is always ready to continue.
#[tokio::test(start_paused = true)]
async fn handler_that_is_always_ready_can_be_killed() {
    struct Busy;
    impl tiebeam_actor::Actor for Busy {
        type Args = ();
        async fn init((): (), _: &mut tiebeam_actor::Ctx<Self>) -> Result<Self, ExitReason> {
            Ok(Self)
        }
    }
    impl tiebeam_actor::Handler<()> for Busy {
        type Reply = ();
        async fn handle(&mut self, (): (), _: &mut tiebeam_actor::Ctx<Self>) {
            loop {
                tokio::task::yield_now().await;
            }
        }
    }
    let system = system(1);
    let busy = system.spawn::<Busy>(()).await.unwrap();
    busy.cast(()).await;
    tokio::task::yield_now().await;
    let ended = system.wait(busy.pid());
    system.exit(busy.pid(), ExitReason::Kill);
    assert_eq!(ended.await, ExitReason::Killed);
}

#[tokio::test(start_paused = true)]
async fn kill_can_not_be_trapped_and_becomes_killed() {
    let system = system(1);
    let mut a = probe(&system).await;
    let b = probe(&system).await;
    let to = b.addr.pid();
    b.run(|ctx| ctx.trap_exit()).await;
    a.run(move |ctx| {
        ctx.trap_exit();
        ctx.link(to);
    })
    .await;
    system.exit(to, ExitReason::Kill);
    let exit = Info::Exit { from: to, reason: ExitReason::Killed };
    assert_eq!(a.recorded().await, [Recorded::Info(exit)], "through the link it is a reason that can be trapped");
}

#[tokio::test(start_paused = true)]
async fn trapped_exits_keep_their_order_with_messages() {
    let system = system(1);
    let mut a = probe(&system).await;
    a.run(|ctx| ctx.trap_exit()).await;
    let gate = a.block().await;
    a.addr.cast(Note(1)).await;
    system.exit(a.addr.pid(), ExitReason::Shutdown);
    a.addr.cast(Note(2)).await;
    drop(gate);
    let recorded = a.recorded().await;
    assert!(
        matches!(&recorded[..], [Recorded::Note(1), Recorded::Info(Info::Exit { .. }), Recorded::Note(2)]),
        "{recorded:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn exit_of_the_parent_ends_a_trapping_child_through_terminate() {
    let system = system(1);
    let parent = probe(&system).await;
    let mut child = child(&parent).await;
    child.run(|ctx| ctx.trap_exit()).await;
    system.exit(parent.addr.pid(), ExitReason::Other("gone".into()));
    assert_eq!(child.recorded().await, [Recorded::Terminate(ExitReason::Other("gone".into())), Recorded::Dropped]);
}

/// A starter can be used after its actor has ended. A child without a parent would never be stopped.
#[tokio::test(start_paused = true)]
async fn child_of_an_ended_parent_does_not_run() {
    let system = system(1);
    let parent = probe(&system).await;
    let starter = parent.run(|ctx| ctx.starter()).await;
    parent.addr.stop(ExitReason::Normal).await.unwrap();
    let (recorder, _records) = tokio::sync::mpsc::unbounded_channel();
    let started = starter.spawn::<crate::probe::Probe>(recorder).await;
    assert_eq!(started.unwrap_err(), ExitReason::NoProc);
    assert_eq!(system.process_count(), 0);
}
