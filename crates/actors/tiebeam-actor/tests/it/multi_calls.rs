use std::time::Duration;

use tiebeam_actor::{Agent, CallError, ExitReason, MultiCall, multi_call};
use tiebeam_world::now;

use crate::probe::{Note, probe, system};

/// Fails if one call without a reply affects the others, or if the calls run one after the other.
#[tokio::test(start_paused = true)]
async fn replies_and_failures_are_separate() {
    let system = system(1);
    let quick = probe(&system).await;
    let slow = probe(&system).await;
    let slower = probe(&system).await;
    let dead = probe(&system).await;
    let _slow_gate = slow.block().await;
    let _slower_gate = slower.block().await;
    dead.addr.stop(ExitReason::Normal).await.unwrap();
    let began = now();
    let calls = [&slow, &quick, &dead, &slower].map(|actor| (actor.addr.pid(), actor.addr.call(Note(1))));
    let MultiCall { replies, failures } = multi_call(calls, Duration::from_secs(2)).await;
    assert_eq!(replies, [(quick.addr.pid(), ())]);
    let late = CallError::Timeout;
    let slow = (slow.addr.pid(), late.clone());
    let slower = (slower.addr.pid(), late);
    assert_eq!(failures, [slow, (dead.addr.pid(), CallError::NoProc), slower]);
    assert_eq!(now().since(began).as_secs(), 2);
}

#[tokio::test(start_paused = true)]
async fn replies_have_the_order_of_the_calls() {
    let system = system(1);
    let mut agents = Vec::new();
    for number in 0..300_u32 {
        agents.push(system.spawn::<Agent<u32>>(number).await.unwrap());
    }
    let calls = agents.iter().enumerate().map(|(index, agent)| (index, agent.get(|number| *number)));
    let answers = multi_call(calls, Duration::from_secs(1)).await;
    let expected: Vec<_> = (0..300_u32).map(|number| (number as usize, number)).collect();
    assert_eq!(answers, MultiCall { replies: expected, failures: Vec::new() });
}
