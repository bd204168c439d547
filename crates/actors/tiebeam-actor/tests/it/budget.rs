//! Operations that finish at once must yield now and then. Otherwise a caller that repeats one occupies its thread.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_actor::pool::PoolConfig;
use tiebeam_actor::registry::RegistryConfig;
use tiebeam_actor::{Agent, ExitReason, Offer, Pid, Pool, Registry, System, Task};
use tiebeam_wire::NodeId;
use tokio::sync::oneshot;

use crate::probe::{Note, Probe, probe, settle, system};

/// Far more than any budget. The loops end, so that a test fails instead of hanging.
const REPETITIONS: u32 = 2_000;

const OFFER: Offer<Agent<u32>, u32> = Offer::checked("agent");

/// Returns a loop over each operation, with the operation's source text.
async fn loops(system: &System) -> Vec<(&'static str, BoxFuture<'static, ()>)> {
    let ended = probe(system).await.addr;
    ended.stop(ExitReason::Normal).await.unwrap();
    let pid = ended.pid();
    let unreachable = NodeId(2);
    macro_rules! loops {
        ($(|$target:ident = $value:expr => $operation:expr;)*) => {
            vec![$({
                let $target = $value;
                let repeated = async move {
                    for _ in 0..REPETITIONS {
                        let _ = $operation.await;
                    }
                };
                (stringify!($operation), repeated.boxed())
            }),*]
        };
    }
    let named = system.named::<Probe>(system.node(), "nobody");
    let remote = system.addr::<Probe>(Pid { node: unreachable, ..pid });
    let remote_named = system.named::<Probe>(unreachable, "nobody");
    let registry = Registry::<u32, ()>::new(system, RegistryConfig::default());
    let pool = Pool::<Agent<u32>>::new(system, "stopped", PoolConfig::default(), || 0);
    system.register("taken", system.spawn::<Agent<u32>>(0).await.unwrap().pid()).unwrap();
    loops! {
        |ended = ended.clone() => ended.call(Note(0));
        |ended = ended.clone() => ended.cast(Note(0));
        |ended = ended.clone() => ended.stop(ExitReason::Normal);
        |ended = ended.clone() => ended.with_state(|_| ());
        |ended = ended.clone() => ended.call_first(Note(0));
        |named = named.clone() => named.call(Note(0));
        |named = named.clone() => named.cast(Note(0));
        |named = named.clone() => named.whereis();
        |named = named.clone() => named.stop(ExitReason::Normal);
        |remote = remote.clone() => remote.call(Note(0));
        |remote = remote.clone() => remote.cast(Note(0));
        |remote = remote.clone() => remote.stop(ExitReason::Normal);
        |remote_named = remote_named.clone() => remote_named.whereis();
        |remote_named = remote_named.clone() => remote_named.stop(ExitReason::Normal);
        |system = system.clone() => system.wait(pid);
        |system = system.clone() => system.suspend(pid);
        |system = system.clone() => system.starter().named("taken").spawn::<Agent<u32>>(0);
        |system = system.clone() => system.spawn_on(unreachable, &OFFER, 0);
        |registry = registry.clone() => registry.register(pid, 0, ());
        |registry = registry.clone() => registry.unregister(pid, 0);
        |registry = registry.clone() => registry.update_value(pid, 0, ());
        |via = registry.via::<Probe>(0) => via.call(Note(0));
        |pool = pool.clone() => pool.check_out(Duration::ZERO);
    }
}

#[tokio::test(start_paused = true)]
async fn task_that_repeats_an_operation_on_an_ended_actor_yields() {
    let mut spinning = Vec::new();
    for (operation, repeated) in loops(&system(1)).await {
        settle().await;
        if repeated.now_or_never().is_some() {
            spinning.push(operation);
        }
    }
    assert_eq!(spinning, [""; 0]);
}

/// Fails if the operations rely on tokio's budget alone, from which the workers are exempt.
#[tokio::test(start_paused = true)]
async fn handler_that_repeats_an_operation_on_an_ended_actor_yields() {
    let system = system(1);
    let caller = probe(&system).await;
    let mut spinning = Vec::new();
    for (operation, repeated) in loops(&system).await {
        let (report, has_finished) = oneshot::channel();
        // A cast, because the handler of a call may run on the caller's task.
        caller.go(move |_| report.send(repeated.now_or_never().is_some()).unwrap()).await;
        if has_finished.await.unwrap() {
            spinning.push(operation);
        }
    }
    assert_eq!(spinning, [""; 0]);
}

/// Fails if an operation that yields is never woken, or fails when it is polled again.
#[tokio::test(start_paused = true)]
async fn operations_continue_after_they_have_yielded() {
    for (_, repeated) in loops(&system(1)).await {
        repeated.await;
    }
    let system = system(1);
    for (_, repeated) in loops(&system).await {
        let task = Task::spawn(system.starter(), repeated).await.unwrap();
        task.timeout(Duration::from_secs(3_600)).await.unwrap();
    }
}
