//! The operations for which the code of a workflow waits.
//!
//! `FuturesUnordered` won't do: it can't drop one of its futures at once, and it may be pending while one is ready,
//! which the engine would take for code that waits.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use futures::future::BoxFuture;
use futures::task::AtomicWaker;
use tiebeam_workflow::ForeignWf;
use tiebeam_world::lock;

use crate::error::SessionEnd;
use crate::protocol::turns::{Operation, Outcome, Turn};

pub(super) struct Pending {
    wf: ForeignWf,
    last_id: u64,
    /// The operations whose outcomes the code waits for.
    awaited: BTreeSet<u64>,
    running: BTreeMap<u64, Running>,
    /// The outcomes that the code hasn't got yet, in order.
    ready: VecDeque<(u64, Outcome)>,
    woken: Arc<Woken>,
    turns_without_wait: u32,
}

struct Running {
    future: BoxFuture<'static, Outcome>,
    waker: Waker,
    on_drop: OnDrop,
}

/// What becomes of an operation for which the code no longer waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OnDrop {
    Stop,
    /// It goes on until its outcome is recorded.
    Finish,
}

/// The operations that may be able to go on, and the task that polls them.
#[derive(Default)]
struct Woken {
    ids: Mutex<BTreeSet<u64>>,
    task: AtomicWaker,
}

struct OperationWaker {
    id: u64,
    woken: Arc<Woken>,
}

impl Pending {
    pub(super) fn new(wf: ForeignWf) -> Self {
        Self {
            wf,
            last_id: 0,
            awaited: BTreeSet::new(),
            running: BTreeMap::new(),
            ready: VecDeque::new(),
            woken: Arc::default(),
            turns_without_wait: 0,
        }
    }

    pub(super) const fn turns_without_wait(&self) -> u32 {
        self.turns_without_wait
    }

    /// Checks a turn before anything of it takes effect.
    pub(super) fn check(&mut self, turn: &Turn) -> Result<(), SessionEnd> {
        for id in &turn.dropped {
            if !self.awaited.remove(id) {
                return Err(SessionEnd::OutOfTurn(format!("dropped operation {id} isn't open")));
            }
        }

        for Operation { id, action, .. } in &turn.operations {
            if *id <= self.last_id {
                return Err(SessionEnd::OutOfTurn(format!("operation {id} follows operation {}", self.last_id)));
            }
            self.last_id = *id;
            if action.has_outcome() {
                self.awaited.insert(*id);
            }
        }

        if self.awaited.is_empty() && turn.end.is_none() {
            return Err(SessionEnd::OutOfTurn("a run neither ends nor waits for an operation".to_owned()));
        }
        Ok(())
    }

    /// Polls a new operation once, so that operations enter the journal in the order in which the code asks for them.
    pub(super) async fn begin(&mut self, id: u64, future: BoxFuture<'static, Outcome>, on_drop: OnDrop) {
        let waker = Arc::new(OperationWaker { id, woken: Arc::clone(&self.woken) }).into();
        self.running.insert(id, Running { future, waker, on_drop });
        self.advance(id).await;
    }

    pub(super) fn remove(&mut self, id: u64) {
        if self.running.get(&id).is_some_and(|running| running.on_drop == OnDrop::Stop) {
            self.running.remove(&id);
        }
    }

    /// Waits for the next outcome. It polls no further operation once it has one, since that would record the other's
    /// outcome before the code's reaction to this one.
    pub(super) async fn next(&mut self) -> (u64, Outcome) {
        self.turns_without_wait += 1;
        loop {
            while let Some((id, outcome)) = self.ready.pop_front() {
                if self.awaited.remove(&id) {
                    return (id, outcome);
                }
            }

            let woken = lock(&self.woken.ids).pop_first();
            if let Some(id) = woken {
                self.advance(id).await;
            } else {
                self.turns_without_wait = 0;
                self.woken.wait().await;
            }
        }
    }

    /// Polls an operation. If it opens a turn, this polls only that operation until the turn is closed.
    async fn advance(&mut self, id: u64) {
        // A run with thousands of operations lets other tasks run, and the engine must not take that for a wait.
        let turn = self.wf.open_turn();
        tiebeam_world::consume_budget().await;
        drop(turn);

        let Some(Running { future, waker, .. }) = self.running.get_mut(&id) else { return };
        let outcome = poll_fn(|cx| {
            self.woken.task.register(cx.waker());
            match future.as_mut().poll(&mut Context::from_waker(waker)) {
                Poll::Ready(outcome) => Poll::Ready(Some(outcome)),
                Poll::Pending if self.wf.is_in_turn() => Poll::Pending,
                Poll::Pending => Poll::Ready(None),
            }
        });

        if let Some(outcome) = outcome.await {
            self.running.remove(&id);
            self.ready.push_back((id, outcome));
        }
    }
}

impl Woken {
    async fn wait(&self) {
        poll_fn(|cx| {
            self.task.register(cx.waker());
            if lock(&self.ids).is_empty() { Poll::Pending } else { Poll::Ready(()) }
        })
        .await;
    }
}

impl Wake for OperationWaker {
    fn wake(self: Arc<Self>) {
        lock(&self.woken.ids).insert(self.id);
        self.woken.task.wake();
    }
}
