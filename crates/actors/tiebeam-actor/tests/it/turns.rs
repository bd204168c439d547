//! The order in which processes get their turns.

use std::future::poll_fn;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_actor::{
    Actor, Addr, Ctx, ExitReason, Handler, MessageTable, NoConnection, Pid, RemoteSignal, RoomFuture, Router, System,
};
use tiebeam_wire::{Incarnation, NodeId};

use crate::probe::{Note as Number, Probe, ProbeHandle, Recorded, probe, system};

/// The recorded events, in order.
type Log = Arc<Mutex<Vec<&'static str>>>;

/// Records what it does.
struct Recorder(Log);

/// Is recorded when it is handled.
struct Note;
/// Sends a number of large messages to another node, and records each.
struct Flood(usize, Addr<Recorder>);
/// Yields repeatedly, and records each turn.
struct Spin;

#[derive(Serialize, Deserialize)]
struct Load(Bytes);

impl Actor for Recorder {
    type Args = Log;

    async fn init(log: Log, _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self(log))
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().cast::<Load>(1)
    }
}

impl Handler<Note> for Recorder {
    type Reply = ();

    async fn handle(&mut self, _: Note, _: &mut Ctx<Self>) {
        self.0.lock().unwrap().push("note");
    }
}

impl Handler<Load> for Recorder {
    type Reply = ();

    async fn handle(&mut self, _: Load, _: &mut Ctx<Self>) {}
}

impl Handler<Flood> for Recorder {
    type Reply = ();

    async fn handle(&mut self, Flood(count, other): Flood, ctx: &mut Ctx<Self>) {
        let remote = Pid { node: NodeId(2), incarnation: Incarnation(1), serial: 5 };
        let remote = ctx.system().addr::<Self>(remote);
        other.cast(Note).await;
        for _ in 0..count {
            remote.cast(Load(Bytes::from_static(&[7; 64 * 1024]))).await;
            self.0.lock().unwrap().push("load");
        }
    }
}

impl Handler<Spin> for Recorder {
    type Reply = ();

    async fn handle(&mut self, _: Spin, _: &mut Ctx<Self>) {
        poll_fn(|cx| {
            self.0.lock().unwrap().push("spin");
            cx.waker().wake_by_ref();
            Poll::<()>::Pending
        })
        .await;
    }
}

/// Accepts everything.
struct Sink;

impl Router for Sink {
    fn route(&self, _: NodeId, _: RemoteSignal) -> Result<Option<RoomFuture>, NoConnection> {
        Ok(None)
    }
}

async fn two_recorders(system: &System) -> (Log, Addr<Recorder>, Addr<Recorder>) {
    let log = Log::default();
    let one = system.spawn::<Recorder>(Arc::clone(&log)).await.unwrap();
    let other = system.spawn::<Recorder>(Arc::clone(&log)).await.unwrap();
    (log, one, other)
}

/// Without this, a process that sends much to another node delays all other processes of its worker until it has sent
/// everything.
#[tokio::test(start_paused = true)]
async fn sender_of_much_remote_data_yields() {
    let system = system(1);
    system.install_router(Arc::new(Sink));
    let (log, one, other) = two_recorders(&system).await;
    one.call(Flood(8, other)).await.unwrap();
    let log = log.lock().unwrap();
    let note_index = log.iter().position(|entry| *entry == "note");
    assert!(note_index.is_some_and(|note_index| note_index <= 1), "{log:?}");
    assert_eq!(log.len(), 9);
}

/// Without this, processes that are woken from outside wait for 61 turns of processes that are always ready.
#[tokio::test(start_paused = true)]
async fn externally_woken_processes_run_first_after_a_yield() {
    let (log, one, other) = two_recorders(&system(1)).await;
    one.cast(Spin).await;
    tokio::task::yield_now().await;
    for _ in 0..10 {
        // The workers have not run since here.
        log.lock().unwrap().clear();
        other.cast(Note).await;
        tokio::task::yield_now().await;
        let log = log.lock().unwrap();
        let note_index = log.iter().position(|entry| *entry == "note");
        assert!(note_index.is_some_and(|note_index| note_index <= 1), "{note_index:?} of {}", log.len());
    }
}

/// Without this, a message waits until the handler that sent it has finished computing, although another core is idle.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn message_is_handled_on_an_idle_core_while_its_sender_computes() {
    let system = system(1);
    let (tx, mut recorded) = tokio::sync::mpsc::unbounded_channel();
    let first = system.spawn::<Probe>(tx).await.unwrap();
    let others = [probe(&system).await, probe(&system).await];
    for other in &others {
        other.run(|ctx| ctx.set_brief(true)).await;
    }
    let computing = probe(&system).await;
    let handled = computing.run(move |_| {
        first.try_cast(Number(1)).unwrap();
        // Take the place of the first one, which goes to the queue. One alone may still be running on the other core.
        others.iter().for_each(|other| other.addr.try_cast(Number(2)).unwrap());
        let begun = tiebeam_world::now();
        while tiebeam_world::now().since(begun) < Duration::from_secs(30) {
            if let Ok(Recorded::Note(number)) = recorded.try_recv() {
                return number;
            }
            std::thread::yield_now();
        }
        0
    });
    assert_eq!(handled.await, 1);
}

/// A task runs the handlers of its calls itself. Without a limit it never yields, and all other tasks of its thread
/// stop.
#[tokio::test]
async fn task_that_only_makes_calls_leaves_time_to_others() {
    let probe = probe(&system(1)).await;
    let (tx, mut rx) = tokio::sync::oneshot::channel();
    let mut other = Some(tx);
    for _ in 0..100_000 {
        probe.run(|_| ()).await;
        if let Some(tx) = other.take() {
            tiebeam_world::spawn("test.other", async move { tx.send(()).unwrap() });
        }
        if rx.try_recv().is_ok() {
            return;
        }
    }
    panic!("the other task got no time");
}

/// Without this, a task that makes several calls at once runs all their handlers one after the other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_handlers_of_a_tasks_calls_run_on_all_cores() {
    let system = system(1);
    let running = Arc::new(AtomicUsize::new(0));
    let peak = Arc::new(AtomicUsize::new(0));
    // On a worker thread, unlike the test's own.
    let system = system.clone();
    let peak_seen = Arc::clone(&peak);
    let calls = async move {
        let mut probes = Vec::new();
        for _ in 0..8 {
            probes.push(probe(&system).await);
        }
        let compute = |probe: ProbeHandle| {
            let running = Arc::clone(&running);
            let peak = Arc::clone(&peak);
            async move {
                let compute = move |_: &mut Ctx<Probe>| {
                    let began = tiebeam_world::now();
                    peak.fetch_max(running.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
                    while peak.load(Ordering::SeqCst) < 2
                        && tiebeam_world::now().since(began) < Duration::from_millis(100)
                    {}
                    running.fetch_sub(1, Ordering::SeqCst);
                };
                probe.run(compute).await;
            }
        };
        futures::future::join_all(probes.into_iter().map(compute)).await;
    };
    tiebeam_world::spawn("test.calls", calls).await.unwrap();
    assert_eq!(peak_seen.load(Ordering::SeqCst), 2);
}
