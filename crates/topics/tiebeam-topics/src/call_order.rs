//! Keeps the order of calls that one task polls together, as `join_all` does.
//!
//! A call that has to wait would be overtaken by a later one that doesn't. So once a call waits, the later ones queue
//! behind it, in a mutex that serves them in their order. While none waits, they take no turn.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::task::Poll;

use futures::future::{Either, MaybeDone, join, maybe_done, select};
use futures::poll;
use tiebeam_world::lock;
use tokio::task::unconstrained;

type Turns = tokio::sync::Mutex<()>;

/// Runs calls one after the other.
#[derive(Debug, Default)]
pub(crate) struct CallOrder {
    waiting: AtomicUsize,
    turns: Turns,
}

/// Counts a call as waiting until it is dropped.
struct Waiting<'a>(&'a AtomicUsize);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl CallOrder {
    /// Runs `call` after the earlier calls that are waiting.
    pub(crate) async fn run<T>(&self, call: impl Future<Output = T>) -> T {
        let mut call = pin!(call);
        let has_begun = self.waiting.load(Ordering::Relaxed) == 0;
        if has_begun && let Poll::Ready(result) = poll!(&mut call) {
            return result;
        }
        self.waiting.fetch_add(1, Ordering::Relaxed);
        let _waiting = Waiting(&self.waiting);
        // A task without budget must take its place all the same. Tokio's `select!` would yield before that.
        let turn = pin!(unconstrained(self.turns.lock()));
        if !has_begun {
            let _turn = turn.await;
            return call.await;
        }
        // Another thread may have got the turn first, and need what this call has reserved.
        match select(turn, call).await {
            Either::Left((_turn, call)) => call.await,
            Either::Right((result, _)) => result,
        }
    }
}

/// Lets the lookups for each topic run at the same time, and return in their order.
#[derive(Debug, Default)]
pub(crate) struct LookupOrder(Mutex<HashMap<String, Weak<Turns>>>);

impl LookupOrder {
    /// Runs `lookup`, and returns its result after the earlier lookups for `topic` have returned theirs.
    pub(crate) async fn run<T>(&self, topic: &str, lookup: impl Future<Output = T>) -> T {
        let mut lookup = pin!(maybe_done(lookup));
        let is_done = poll!(&mut lookup).is_ready();
        let turns = if is_done { lock(&self.0).get(topic).and_then(Weak::upgrade) } else { Some(self.turns(topic)) };
        if let Some(turns) = turns {
            drop(join(unconstrained(turns.lock()), &mut lookup).await);
        }
        MaybeDone::take_output(lookup).expect("it was awaited")
    }

    fn turns(&self, topic: &str) -> Arc<Turns> {
        let mut all = lock(&self.0);
        if let Some(turns) = all.get(topic).and_then(Weak::upgrade) {
            return turns;
        }
        all.retain(|_, turns| turns.strong_count() > 0);
        let turns = Arc::default();
        all.insert(topic.to_owned(), Arc::downgrade(&turns));
        turns
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::future::join_all;
    use tiebeam_world::{now, sleep, timeout};

    use super::*;

    /// Every third call waits, and earlier ones wait longer.
    async fn work(number: u64) {
        tiebeam_world::consume_budget().await;
        if number % 3 == 1 {
            sleep(Duration::from_millis(1_000 - number)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn calls_take_effect_in_their_order_although_one_is_dropped() {
        let (order, done) = (CallOrder::default(), Mutex::new(Vec::new()));
        let call = async |number| {
            let limit = if number == 4 { Duration::from_millis(1) } else { Duration::from_hours(1) };
            let effect = async {
                work(number).await;
                lock(&done).push(number);
            };
            timeout(limit, order.run(effect)).await.is_ok()
        };
        join_all((0..1_000).map(call)).await;
        assert_eq!(*lock(&done), (0..1_000).filter(|number| *number != 4).collect::<Vec<_>>());
        assert_eq!(order.waiting.load(Ordering::Relaxed), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn lookups_overlap_and_return_in_their_order_and_hold_up_no_other_topic() {
        let (order, done, start) = (LookupOrder::default(), Mutex::new(Vec::new()), now());
        let call = async |number| {
            order.run("a", work(number)).await;
            lock(&done).push(number);
        };
        let other = async {
            sleep(Duration::from_millis(5)).await;
            order.run("b", async {}).await;
            now().since(start)
        };
        let (_, waited) = join(join_all((0..1_000).map(call)), other).await;
        assert_eq!(*lock(&done), (0..1_000).collect::<Vec<_>>());
        assert_eq!((waited, now().since(start)), (Duration::from_millis(5), Duration::from_millis(999)));
    }
}
