//! Actors with a deadline, and calls that are forwarded as bytes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam_actor::{
    Actor, CallError, Ctx, DEADLINE_EXCEEDED, Deadline, ExitReason, Handler, Info, MessageTable, Starter,
};

use crate::probe::system;

/// Counts the messages that it handles.
struct Counter(Arc<AtomicU32>);

#[derive(Serialize, Deserialize)]
struct Count;
/// Counts once, waits, and counts again.
#[derive(Serialize, Deserialize)]
struct Slow(u64);

impl Actor for Counter {
    type Args = Arc<AtomicU32>;

    async fn init(counted: Self::Args, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        counted.fetch_add(1, Ordering::SeqCst);
        ctx.send_after(Duration::from_secs(100), 0);
        Ok(Self(counted))
    }

    async fn info(&mut self, _: Info, _: &mut Ctx<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call::<Count>(1).call::<Slow>(2)
    }
}

impl Handler<Count> for Counter {
    type Reply = u32;

    async fn handle(&mut self, _: Count, _: &mut Ctx<Self>) -> u32 {
        self.0.fetch_add(1, Ordering::SeqCst) + 1
    }
}

impl Handler<Slow> for Counter {
    type Reply = u32;

    async fn handle(&mut self, Slow(ms): Slow, _: &mut Ctx<Self>) -> u32 {
        self.0.fetch_add(1, Ordering::SeqCst);
        tiebeam_world::sleep(Duration::from_millis(ms)).await;
        self.0.fetch_add(1, Ordering::SeqCst) + 1
    }
}

fn with_one_second_deadline(starter: Starter) -> (Starter, Deadline) {
    let deadline = Deadline::new(tiebeam_world::now() + Duration::from_secs(1));
    (starter.until(deadline.clone()), deadline)
}

fn deadline_exceeded() -> ExitReason {
    ExitReason::Other(DEADLINE_EXCEEDED.to_owned())
}

#[tokio::test(start_paused = true)]
async fn actor_handles_nothing_after_its_deadline() {
    let system = system(1);
    let counted = Arc::default();
    let (starter, deadline) = with_one_second_deadline(system.starter());
    let counter = starter.spawn::<Counter>(Arc::clone(&counted)).await.unwrap();
    assert_eq!(counter.call(Count).await, Ok(2));
    // Extended in time, a deadline has no effect. Extending it to an earlier time changes nothing.
    deadline.extend(tiebeam_world::now() + Duration::from_secs(10));
    deadline.extend(tiebeam_world::now());
    tiebeam_world::sleep(Duration::from_secs(5)).await;
    assert_eq!(counter.call(Count).await, Ok(3));
    tiebeam_world::sleep(Duration::from_secs(5)).await;
    assert!(deadline.has_passed());
    assert_eq!(counter.call(Count).await, Err(CallError::Exit(deadline_exceeded())));
    assert_eq!(counted.load(Ordering::SeqCst), 3);
    assert!(!system.is_alive(counter.pid()));
}

/// A process that was paused in the middle of a handler must not continue after its deadline.
#[tokio::test(start_paused = true)]
async fn waiting_handler_does_not_continue_after_the_deadline() {
    let system = system(1);
    let counted = Arc::default();
    let (starter, _) = with_one_second_deadline(system.starter());
    let counter = starter.spawn::<Counter>(Arc::clone(&counted)).await.unwrap();
    assert_eq!(counter.call(Slow(900)).await, Ok(3));
    assert_eq!(counter.call(Slow(900)).await, Err(CallError::Exit(deadline_exceeded())));
    assert_eq!(counted.load(Ordering::SeqCst), 4, "the second handler started but did not finish");
}

#[tokio::test(start_paused = true)]
async fn timer_is_not_delivered_after_the_deadline() {
    let system = system(1);
    let counted = Arc::default();
    let (starter, _) = with_one_second_deadline(system.starter());
    let counter = starter.spawn::<Counter>(Arc::clone(&counted)).await.unwrap();
    assert_eq!(system.wait(counter.pid()).await, deadline_exceeded(), "woken by its timer");
    assert_eq!(counted.load(Ordering::SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn actor_does_not_start_after_its_deadline() {
    let system = system(1);
    let counted = Arc::<AtomicU32>::default();
    let deadline = Deadline::new(tiebeam_world::now());
    let started = system.starter().until(deadline).spawn::<Counter>(Arc::clone(&counted)).await;
    assert_eq!(started.unwrap_err(), deadline_exceeded());
    assert_eq!((counted.load(Ordering::SeqCst), system.process_count()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn call_can_be_forwarded_as_bytes() {
    let system = system(1);
    let second = Duration::from_secs(1);
    let counter = system.spawn::<Counter>(Arc::default()).await.unwrap();
    let (tag, body) = MessageTable::<Counter>::encode(&Count).unwrap();
    let answer = system.forward_call(counter.pid(), tag, body.clone().into(), second).unwrap().await.unwrap();
    assert_eq!(MessageTable::<Counter>::decode_answer::<Count, _>(&answer), Some(2));
    assert_eq!(MessageTable::<Counter>::decode_answer::<Count, _>(&[9, 9]), None);
    system.forward_cast(counter.pid(), tag, body.clone().into()).unwrap();
    assert_eq!(counter.call(Count).await, Ok(4));
    let (slow, message) = MessageTable::<Counter>::encode(&Slow(2000)).unwrap();
    let late = system.forward_call(counter.pid(), slow, message.into(), second).unwrap();
    assert_eq!(late.await, Err(CallError::Timeout));
    // A message with an unknown tag fails at once.
    let unknown = system.forward_call(counter.pid(), 9, body.clone().into(), second).map(drop);
    assert_eq!(unknown, Err(CallError::Incompatible));
    system.exit(counter.pid(), ExitReason::Kill);
    system.wait(counter.pid()).await;
    assert_eq!(system.forward_cast(counter.pid(), tag, body.clone().into()), Err(CallError::NoProc));
    assert_eq!(system.forward_call(counter.pid(), tag, body.into(), second).map(drop), Err(CallError::NoProc));
}
