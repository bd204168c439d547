//! Full mailboxes on other nodes.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt;
use serde::{Deserialize, Serialize};
use tiebeam_actor::{
    Actor, Addr, CallError, Ctx, ExitReason, Handler, MessageTable, NoConnection, Pid, RemoteSignal, RoomFuture, Router,
};
use tiebeam_wire::{Incarnation, NodeId};
use tokio::sync::{Semaphore, mpsc};

use crate::probe::{probe, settle, system};
use crate::remote::{Pair, pair};

const LIMIT: u32 = 4;

/// Handles one number per permit.
struct Consumer {
    permits: Arc<Semaphore>,
    handled: mpsc::UnboundedSender<u32>,
}

#[derive(Serialize, Deserialize)]
struct Item(u32);

impl Actor for Consumer {
    type Args = (Arc<Semaphore>, mpsc::UnboundedSender<u32>);

    async fn init((permits, handled): Self::Args, _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self { permits, handled })
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call::<Item>(1)
    }
}

impl Handler<Item> for Consumer {
    type Reply = u32;

    async fn handle(&mut self, Item(number): Item, _: &mut Ctx<Self>) -> u32 {
        self.permits.acquire().await.unwrap().forget();
        let _ = self.handled.send(number);
        number
    }
}

/// An actor that handles one message per permit.
struct SlowActor {
    pair: Pair,
    /// Its address on its own node.
    local_addr: Addr<Consumer>,
    /// Its address on the other node.
    remote_addr: Addr<Consumer>,
    permits: Arc<Semaphore>,
    handled: mpsc::UnboundedReceiver<u32>,
}

/// Starts an actor that handles nothing yet.
async fn slow_actor() -> SlowActor {
    let pair = pair();
    let permits = Arc::new(Semaphore::new(0));
    let (tx, handled) = mpsc::unbounded_channel();
    let starter = pair.remote.starter().mailbox_messages_max(LIMIT);
    let local_addr = starter.spawn::<Consumer>((Arc::clone(&permits), tx)).await.unwrap();
    let remote_addr = pair.local.addr(local_addr.pid());
    SlowActor { pair, local_addr, remote_addr, permits, handled }
}

impl SlowActor {
    /// Casts until a cast waits. Returns the number of casts that were sent.
    async fn fill(&self) -> u32 {
        for number in 0..100 {
            settle().await;
            if self.remote_addr.cast(Item(number)).now_or_never().is_none() {
                return number;
            }
        }
        panic!("no cast ever waits");
    }

    fn handled(&mut self) -> Vec<u32> {
        std::iter::from_fn(|| self.handled.try_recv().ok()).collect()
    }
}

/// Without backpressure, casts that arrive faster than they are handled would be lost silently.
#[tokio::test(start_paused = true)]
async fn casts_to_a_full_mailbox_of_another_node_wait_and_none_is_lost() {
    let mut actor = slow_actor().await;
    let all = async {
        for number in 0..1000 {
            actor.remote_addr.cast(Item(number)).await;
        }
    };
    let handle = async {
        for _ in 0..1000 {
            tiebeam_world::sleep(Duration::from_millis(1)).await;
            actor.permits.add_permits(1);
        }
    };
    tokio::join!(all, handle);
    settle().await;
    assert_eq!(actor.handled(), (0..1000).collect::<Vec<_>>());
    assert_eq!(actor.pair.remote.process_info(actor.local_addr.pid()).unwrap().refused, 0);
}

/// On a slow network, thousands of casts are in flight before the sender learns that the mailbox is full.
#[tokio::test(start_paused = true)]
async fn casts_in_flight_to_a_full_mailbox_are_not_lost() {
    let mut actor = slow_actor().await;
    actor.pair.to_local.hold();
    for number in 0..10_000 {
        actor.remote_addr.cast(Item(number)).await;
    }
    actor.pair.to_local.release();
    actor.permits.add_permits(10_000);
    settle().await;
    assert_eq!(actor.handled(), (0..10_000).collect::<Vec<_>>());
    assert_eq!(actor.pair.remote.process_info(actor.local_addr.pid()).unwrap().refused, 0);
}

/// One message is being handled, the mailbox is full, and the next message exceeds the limit. The sending node is
/// notified at once.
#[tokio::test(start_paused = true)]
async fn node_is_notified_of_the_first_message_above_the_limit() {
    let mut actor = slow_actor().await;
    assert_eq!(actor.fill().await, 1 + LIMIT + 1);
    assert_eq!(actor.remote_addr.try_cast(Item(99)), Err(CallError::Overloaded));
    let call = actor.remote_addr.call(Item(99)).timeout(Duration::from_secs(1)).await;
    assert_eq!(call, Err(CallError::Overloaded), "it was never sent");
    actor.permits.add_permits(100);
    settle().await;
    assert_eq!(actor.remote_addr.call(Item(7)).await, Ok(7));
    assert_eq!(actor.handled(), [0, 1, 2, 3, 4, 5, 7]);
    actor.remote_addr.try_cast(Item(8)).unwrap();
}

/// Fails if casts by name don't wait as casts by pid do, or if casts to other actors of that node wait too.
#[tokio::test(start_paused = true)]
async fn casts_by_name_wait_for_a_full_mailbox_of_another_node_and_for_no_other() {
    let mut actor = slow_actor().await;
    let named = |name| actor.pair.local.named::<Consumer>(actor.local_addr.pid().node, name);
    let consumer = named("consumer");
    let other = named("other");
    actor.pair.remote.register("consumer", actor.local_addr.pid()).unwrap();
    actor.pair.remote.register("other", probe(&actor.pair.remote).await.addr.pid()).unwrap();
    let sent = actor.fill().await;
    assert!(other.cast(Item(0)).now_or_never().is_some());
    let mut held_back = std::pin::pin!(consumer.cast(Item(sent)));
    assert!((&mut held_back).now_or_never().is_none());
    assert_eq!(consumer.try_cast(Item(99)), Err(CallError::Overloaded));
    actor.permits.add_permits(100);
    held_back.await;
    settle().await;
    assert_eq!(actor.handled(), (0..=sent).collect::<Vec<_>>());
}

/// Fails if a sender waits forever for an actor that has ended.
#[tokio::test(start_paused = true)]
async fn waiting_casts_continue_when_the_actor_ends_or_its_node_is_lost() {
    let ending = slow_actor().await;
    ending.fill().await;
    let end = async { ending.pair.remote.exit(ending.local_addr.pid(), ExitReason::Kill) };
    tokio::join!(ending.remote_addr.cast(Item(0)), end);
    let lost = slow_actor().await;
    lost.fill().await;
    let lose = async { lost.pair.cut() };
    tokio::join!(lost.remote_addr.cast(Item(0)), lose);
    assert_eq!(lost.remote_addr.try_cast(Item(0)), Err(CallError::NoConnection), "not remembered as full");
}

/// Fails if the report is sent only once and not repeated after the connection was lost. Then casts on the next
/// connection would be lost.
#[tokio::test(start_paused = true)]
async fn node_is_notified_again_on_the_next_connection() {
    let mut actor = slow_actor().await;
    actor.fill().await;
    actor.pair.local.node_down(actor.local_addr.pid().node, actor.local_addr.pid().incarnation);
    actor.pair.remote.node_down(actor.pair.local.node(), actor.pair.local.incarnation());
    actor.remote_addr.cast(Item(50)).await;
    settle().await;
    assert_eq!(actor.remote_addr.try_cast(Item(51)), Err(CallError::Overloaded));
    actor.permits.add_permits(100);
    settle().await;
    assert_eq!(actor.handled(), [0, 1, 2, 3, 4, 5, 50]);
}

/// Accepts all signals, and reports room for one more per permit.
struct CongestedRouter {
    routed: Mutex<Vec<RemoteSignal>>,
    room: Arc<Semaphore>,
}

impl Router for CongestedRouter {
    fn route(&self, _: NodeId, signal: RemoteSignal) -> Result<Option<RoomFuture>, NoConnection> {
        self.routed.lock().unwrap().push(signal);
        let room = Arc::clone(&self.room);
        Ok(Some(Box::pin(async move { room.acquire().await.unwrap().forget() })))
    }
}

/// Without this, a sender that is faster than the network would fill the memory of its node and then lose the
/// connection.
#[tokio::test(start_paused = true)]
async fn sender_waits_when_much_is_queued_for_the_network() {
    let system = system(1);
    let router = Arc::new(CongestedRouter { routed: Mutex::default(), room: Arc::new(Semaphore::new(0)) });
    system.install_router(Arc::clone(&router) as Arc<dyn Router>);
    let actor = system.addr::<Consumer>(Pid { node: NodeId(2), incarnation: Incarnation(1), serial: 5 });
    let routed = || router.routed.lock().unwrap().len();
    let mut two = std::pin::pin!(async {
        actor.cast(Item(1)).await;
        actor.cast(Item(2)).await;
    });
    assert_eq!((two.as_mut().now_or_never(), routed()), (None, 1), "the message is sent before its sender waits");
    router.room.add_permits(1);
    assert_eq!((two.as_mut().now_or_never(), routed()), (None, 2));
    router.room.add_permits(1);
    two.await;
    // `try_cast` doesn't wait.
    actor.try_cast(Item(3)).unwrap();
    assert_eq!(routed(), 3);
}
