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
use crate::protocol::turns::Outcome;

pub(super) struct Pending {
    wf: ForeignWf,
    last_id: u64,
    running: BTreeMap<u64, Running>,
    /// The outcomes that the code hasn't got yet, in order.
    ready: VecDeque<(u64, Outcome)>,
    woken: Arc<Woken>,
    turns_without_wait: u32,
}

struct Running {
    future: BoxFuture<'static, Outcome>,
    waker: Waker,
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
        let running = BTreeMap::new();
        Self { wf, last_id: 0, running, ready: VecDeque::new(), woken: Arc::default(), turns_without_wait: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty() && self.ready.is_empty()
    }

    pub(super) const fn turns_without_wait(&self) -> u32 {
        self.turns_without_wait
    }

    pub(super) fn check_id(&mut self, id: u64) -> Result<(), SessionEnd> {
        if id <= self.last_id {
            return Err(SessionEnd::OutOfTurn(format!("operation {id} follows operation {}", self.last_id)));
        }
        self.last_id = id;
        Ok(())
    }

    /// Polls a new operation once, so that operations enter the journal in the order in which the code asks for them.
    pub(super) async fn begin(&mut self, id: u64, future: BoxFuture<'static, Outcome>) {
        let waker = Arc::new(OperationWaker { id, woken: Arc::clone(&self.woken) }).into();
        self.running.insert(id, Running { future, waker });
        self.advance(id).await;
    }

    pub(super) fn put_first(&mut self, id: u64, outcome: Outcome) {
        self.ready.push_front((id, outcome));
    }

    pub(super) fn remove(&mut self, id: u64) -> Result<(), SessionEnd> {
        if self.running.remove(&id).is_some() {
            return Ok(());
        }

        let position = self.ready.iter().position(|(ready, _)| *ready == id);
        let position = position.ok_or_else(|| SessionEnd::OutOfTurn(format!("dropped operation {id} isn't open")))?;
        self.ready.remove(position);
        Ok(())
    }

    /// Waits for the next outcome. It polls no further operation once it has one, since that would record the other's
    /// outcome before the code's reaction to this one.
    pub(super) async fn next(&mut self) -> (u64, Outcome) {
        self.turns_without_wait += 1;
        loop {
            if let Some(ready) = self.ready.pop_front() {
                return ready;
            }

            let mut woken = std::mem::take(&mut *lock(&self.woken.ids));
            while self.ready.is_empty()
                && let Some(id) = woken.pop_first()
            {
                self.advance(id).await;
            }
            lock(&self.woken.ids).append(&mut woken);

            if self.ready.is_empty() {
                self.turns_without_wait = 0;
                self.woken.wait().await;
            }
        }
    }

    /// Polls an operation. If it opens a turn, this polls only that operation until the turn is closed.
    async fn advance(&mut self, id: u64) {
        let Some(Running { future, waker }) = self.running.get_mut(&id) else { return };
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
