//! Tests messages, links and monitors between actors of two nodes.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_actor::{Actor, Addr, CallError, Ctx, ExitReason, Handler, Info, MessageTable, Offer, Pid, SpawnError};
use tiebeam_wire::{Incarnation, Role};

use crate::host::{Host, WAIT, all_joined, config, soon};

/// Records the received numbers in order.
#[derive(Default)]
struct Ledger(Vec<u64>);

#[derive(Serialize, Deserialize)]
struct Note(u64);
#[derive(Serialize, Deserialize)]
struct Read;
/// A message that is recorded by its length.
#[derive(Serialize, Deserialize)]
struct Bulk(Bytes);

/// A call whose reply is too large to send.
#[derive(Serialize, Deserialize)]
struct Inflate;

impl Actor for Ledger {
    type Args = ();

    async fn init((): (), _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self::default())
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().cast::<Note>(1).call::<Read>(2).cast::<Bulk>(3).call::<Inflate>(4)
    }
}

impl Handler<Note> for Ledger {
    type Reply = ();

    async fn handle(&mut self, Note(number): Note, _: &mut Ctx<Self>) {
        self.0.push(number);
    }
}

impl Handler<Bulk> for Ledger {
    type Reply = ();

    async fn handle(&mut self, Bulk(bytes): Bulk, _: &mut Ctx<Self>) {
        self.0.push(bytes.len() as u64);
    }
}

impl Handler<Inflate> for Ledger {
    type Reply = Bytes;

    async fn handle(&mut self, _: Inflate, _: &mut Ctx<Self>) -> Bytes {
        Bytes::from(vec![7; 17 << 20])
    }
}

impl Handler<Read> for Ledger {
    type Reply = Vec<u64>;

    async fn handle(&mut self, _: Read, _: &mut Ctx<Self>) -> Vec<u64> {
        self.0.clone()
    }
}

/// Watches an actor on another node with a monitor and a link.
struct Watcher(Recording);
type Recording = Arc<Mutex<Vec<(&'static str, ExitReason)>>>;

impl Actor for Watcher {
    type Args = (Pid, Recording);

    async fn init((pid, recording): (Pid, Recording), ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        ctx.trap_exit();
        ctx.monitor(pid);
        ctx.link(pid);
        Ok(Self(recording))
    }

    async fn info(&mut self, info: Info, _: &mut Ctx<Self>) {
        let recording = match info {
            Info::Down { reason, .. } => ("down", reason),
            Info::Exit { reason, .. } => ("exit", reason),
            _ => return,
        };
        self.0.lock().unwrap().push(recording);
    }
}

async fn ledger(host: &Host) -> Pid {
    let system = host.system.clone();
    host.run(async move { system.spawn::<Ledger>(()).await.unwrap().pid() }).await
}

async fn watch(host: &Host, pid: Pid) -> Recording {
    let recording = Recording::default();
    let system = host.system.clone();
    let args = (pid, Arc::clone(&recording));
    host.run(async move { system.spawn::<Watcher>(args).await.unwrap() }).await;
    recording
}

async fn read(ledger: &Addr<Ledger>) -> Result<Vec<u64>, CallError> {
    soon("an answer", ledger.call(Read).into_future()).await
}

async fn pair() -> (Host, Host) {
    let one = Host::core(1, &[]).await;
    let two = Host::start(config(2, Role::Edge, &[one.address()])).await.unwrap();
    all_joined(&[&one, &two]).await;
    (one, two)
}

/// A call after a thousand casts sees all of them in order, because each pair of actors uses a single lane.
#[tokio::test(flavor = "multi_thread")]
async fn casts_and_calls_reach_another_node_in_order() {
    let (one, two) = pair().await;
    let remote = one.system.addr::<Ledger>(ledger(&two).await);
    for number in 0..1000 {
        remote.cast(Note(number)).await;
    }
    assert_eq!(read(&remote).await.unwrap(), (0..1000).collect::<Vec<_>>());
    two.system.register("ledger", remote.pid()).unwrap();
    let named = one.system.named::<Ledger>(two.node(), "ledger");
    assert_eq!(soon("an answer", named.call(Read).into_future()).await.unwrap().len(), 1000);
}

/// Casts more than a lane can hold from a task that never yields unless it must wait. Without backpressure, the lane
/// would overflow and the connection would be closed.
#[tokio::test]
async fn sender_that_is_faster_than_the_network_waits_for_it() {
    let (one, two) = pair().await;
    let remote = one.system.addr::<Ledger>(ledger(&two).await);
    let body = Bytes::from(vec![7; 64 * 1024]);
    soon("all to be sent", async {
        for _ in 0..700 {
            remote.cast(Bulk(body.clone())).await;
        }
    })
    .await;
    assert_eq!(read(&remote).await.unwrap(), vec![64 * 1024; 700]);
}

/// Without backpressure, a sender that is faster than its receiver would lose messages without noticing.
#[tokio::test(flavor = "multi_thread")]
async fn full_mailbox_holds_senders_of_another_node_back_until_it_has_room() {
    let (one, two) = pair().await;
    let pid = ledger(&two).await;
    let remote = one.system.addr::<Ledger>(pid);
    two.system.suspend(pid).await.unwrap();
    let is_full = || (0..100).any(|_| remote.try_cast(Note(1)) == Err(CallError::Overloaded));
    WAIT.until_true("the mailbox to be known as full", is_full).await;
    let resumed = soon("a cast", async { tokio::join!(remote.cast(Note(2)), two.system.resume(pid)).1 });
    resumed.await.unwrap();
    let noted = read(&remote).await.unwrap();
    assert!(noted.len() > 1024, "{} were noted", noted.len());
    assert_eq!(noted.last(), Some(&2), "the cast that waited comes last");
}

#[tokio::test(flavor = "multi_thread")]
async fn exit_of_an_actor_is_reported_to_another_node() {
    let (one, two) = pair().await;
    let pid = ledger(&two).await;
    let recording = watch(&one, pid).await;
    assert_eq!(read(&one.system.addr(pid)).await.unwrap(), [0; 0]);
    // The watcher's signals use another lane than the call, so wait until they have arrived.
    WAIT.until_true("the monitor to arrive", || {
        two.system.process_info(pid).is_some_and(|info| !info.links.is_empty())
    })
    .await;
    two.system.exit(pid, ExitReason::Kill);
    WAIT.until_true("the link and the monitor to fire", || recording.lock().unwrap().len() == 2).await;
    let mut recording = recording.lock().unwrap().clone();
    recording.sort_by_key(|(what, _)| *what);
    assert_eq!(recording, [("down", ExitReason::Killed), ("exit", ExitReason::Killed)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn loss_of_a_node_ends_links_monitors_and_calls_once() {
    let (one, two) = pair().await;
    let pid = ledger(&two).await;
    let recording = watch(&one, pid).await;
    let remote = one.system.addr::<Ledger>(pid);
    read(&remote).await.unwrap();
    drop(two);
    WAIT.until_true("the link and the monitor to fire", || recording.lock().unwrap().len() == 2).await;
    assert_eq!(read(&remote).await, Err(CallError::NoConnection));
    let mut recording = recording.lock().unwrap().clone();
    recording.sort_by_key(|(what, _)| *what);
    assert_eq!(recording, [("down", ExitReason::NoConnection), ("exit", ExitReason::NoConnection)]);
}

const LEDGER: Offer<Ledger, ()> = Offer::checked("ledger");

#[tokio::test(flavor = "multi_thread")]
async fn actor_is_started_found_and_stopped_on_another_node() {
    let (one, two) = pair().await;
    two.system.offer(&LEDGER, |()| ());
    let system = one.system.clone();
    let there = two.node();
    let ledger = one.run(async move { system.spawn_on(there, &LEDGER, ()).await }).await.unwrap();
    ledger.cast(Note(7)).await;
    assert_eq!(read(&ledger).await.unwrap(), [7]);
    two.system.register("ledger", ledger.pid()).unwrap();
    let named = one.system.named::<Ledger>(there, "ledger");
    assert_eq!(soon("the holder", named.whereis()).await, Ok(ledger.clone()));
    let recording = watch(&one, ledger.pid()).await;
    let ended = soon("the end", ledger.stop(ExitReason::Shutdown)).await;
    assert_eq!(ended, Ok(ExitReason::Shutdown));
    WAIT.until_true("the link and the monitor to fire", || recording.lock().unwrap().len() == 2).await;
    let not_offered = SpawnError::NotOffered { node: one.node(), offer: "ledger" };
    assert_eq!(two.system.spawn_on(one.node(), &LEDGER, ()).await, Err(not_offered));
}

/// Messages above the frame limit fail with an error. Otherwise the caller would wait for its reply forever.
#[tokio::test(flavor = "multi_thread")]
async fn oversized_reply_fails_the_call_and_oversized_exit_reason_is_truncated() {
    let (one, two) = pair().await;
    let pid = ledger(&two).await;
    let remote = one.system.addr::<Ledger>(pid);
    let recording = watch(&one, pid).await;
    assert_eq!(soon("an answer", remote.call(Inflate).into_future()).await, Err(CallError::Unanswered));
    WAIT.until_true("the monitor to arrive", || {
        two.system.process_info(pid).is_some_and(|info| !info.links.is_empty())
    })
    .await;
    two.system.exit(pid, ExitReason::Other("x".repeat(17 << 20)));
    WAIT.until_true("the link and the monitor to fire", || recording.lock().unwrap().len() == 2).await;
    let reason = ExitReason::Other("x".repeat(64 << 10));
    assert!(recording.lock().unwrap().iter().all(|(_, recording)| *recording == reason));
}

/// Nothing is resent after a reconnect, and pids of an earlier incarnation are invalid.
#[tokio::test(flavor = "multi_thread")]
async fn pid_of_an_earlier_incarnation_is_invalid() {
    let (one, two) = pair().await;
    let pid = ledger(&two).await;
    let remote = one.system.addr::<Ledger>(pid);
    remote.cast(Note(1)).await;
    read(&remote).await.unwrap();
    let mut again = config(2, Role::Edge, &[one.address()]);
    again.net.incarnation = Incarnation(2);
    let two = two.restart(again).await;
    let fresh = ledger(&two).await;
    WAIT.until_true("the new incarnation to be up", || {
        one.cluster.members()[1].incarnation == Incarnation(2) && one.cluster.members()[1].live
    })
    .await;
    assert_eq!(read(&remote).await, Err(CallError::NoProc));
    assert_eq!(read(&one.system.addr(fresh)).await.unwrap(), [0; 0]);
}
