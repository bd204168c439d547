//! Tests publishing and subscribing to topics.

use serde::{Deserialize, Deserializer, Serialize};
use tiebeam_actor::{Actor, Ctx, ExitReason, Handler};
use tiebeam_cluster::Service;
use tiebeam_cluster::pubsub::{Missed, Published, Subscriber, Topic};
use tiebeam_net::{Endpoint, Lane, Reason};
use tiebeam_wire::Role;
use tokio::sync::{mpsc, oneshot};

use crate::host::{Host, WAIT, all_joined, net, soon};
use crate::recorder::{Record, spawn_recorder};
use crate::split::Pair;

fn news(host: &Host) -> Topic<Record> {
    host.cluster.pubsub().topic("news")
}

async fn read(subscriber: &mut Subscriber<Record>) -> u64 {
    soon("a message", subscriber.next()).await.unwrap().0
}

async fn pair() -> (Host, Host) {
    let one = Host::core(1, &[]).await;
    let two = Host::core(2, &[one.address()]).await;
    all_joined(&[&one, &two]).await;
    (one, two)
}

/// Publishes a message that the test ignores, until it reaches as many nodes as expected.
async fn wait_for_subscribed_nodes(host: &Host, nodes: usize) {
    WAIT.until_true("subscriptions to be known", || news(host).publish(&Record(u64::MAX)).nodes == nodes).await;
}

async fn read_from(subscriber: &mut Subscriber<Record>, first: u64) {
    while read(subscriber).await != first {}
}

/// Each message is sent once to each node, not once to each subscriber, and on a single lane, which keeps the order.
#[tokio::test(flavor = "multi_thread")]
async fn every_subscriber_receives_each_message_once_and_in_order() {
    let (one, two) = pair().await;
    let (actor, recording) = spawn_recorder(&two).await;
    let mut here = news(&one).stream(10_000).unwrap();
    let mut there = [news(&two).stream(10_000).unwrap(), news(&two).stream(10_000).unwrap()];
    let _subscription = news(&two).subscribe(&actor).unwrap();
    wait_for_subscribed_nodes(&one, 1).await;
    for number in 0..500 {
        let published = news(&one).publish(&Record(number));
        assert_eq!(published, Published { here: 1, missed_here: 0, nodes: 1, missed_nodes: 0 });
    }
    for subscriber in [&mut here].into_iter().chain(&mut there) {
        read_from(subscriber, 0).await;
        for number in 1..500 {
            assert_eq!(read(subscriber).await, number);
        }
        assert_eq!(subscriber.dropped(), 0);
    }
    WAIT.until_true("the actor to receive all messages", || recording.all().last().is_some_and(|last| last == "499"))
        .await;
    let numbers: Vec<String> = recording.all().into_iter().filter(|text| text.len() < 4).collect();
    assert_eq!(numbers, (0..500).map(|number| number.to_string()).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_stream_drops_its_oldest_messages_and_counts_them() {
    let one = Host::core(1, &[]).await;
    let mut slow = news(&one).stream(3).unwrap();
    for number in 0..10 {
        news(&one).publish(&Record(number));
    }
    assert_eq!((read(&mut slow).await, read(&mut slow).await, read(&mut slow).await), (7, 8, 9));
    assert_eq!(slow.dropped(), 7);
    let other_type = one.cluster.pubsub().topic::<String>("news").publish(&"x".to_owned());
    assert_eq!(other_type, Published { missed_here: 1, ..Published::default() });
}

/// Nodes without subscribers receive nothing. A subscriber that ends, unsubscribes or is dropped no longer counts.
#[tokio::test(flavor = "multi_thread")]
async fn nodes_without_subscribers_receive_nothing() {
    let (one, two) = pair().await;
    assert_eq!(news(&one).publish(&Record(0)), Published::default());
    let (a, _) = spawn_recorder(&two).await;
    let (b, _) = spawn_recorder(&two).await;
    let stream = news(&two).stream(1).unwrap();
    wait_for_subscribed_nodes(&one, 1).await;
    let of_a = news(&two).subscribe(&a).unwrap();
    let _of_b = news(&two).subscribe(&b).unwrap();
    drop(stream);
    of_a.unsubscribe();
    assert_eq!(news(&two).publish(&Record(0)).here, 1);
    two.system.exit(b.pid(), ExitReason::Kill);
    wait_for_subscribed_nodes(&one, 0).await;
    assert_eq!(news(&two).publish(&Record(0)), Published::default());
    assert!(news(&two).subscribe(&b).is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn subscriptions_of_a_killed_node_end() {
    let (one, two) = pair().await;
    let _stream = news(&two).stream(1).unwrap();
    wait_for_subscribed_nodes(&one, 1).await;
    drop(two);
    WAIT.until_true("the loss", || !one.cluster.members()[1].live).await;
    assert_eq!(news(&one).publish(&Record(0)), Published::default());
}

/// User code decodes messages. If it panics, later messages on the lane must still be delivered.
#[tokio::test(flavor = "multi_thread")]
async fn panic_in_decoding_does_not_affect_later_messages() {
    #[derive(Clone, Serialize)]
    struct Picky(u64);
    impl<'de> Deserialize<'de> for Picky {
        fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            let number = u64::deserialize(deserializer)?;
            assert!(number != 13, "deliberate panic");
            Ok(Self(number))
        }
    }
    let (one, two) = pair().await;
    let mut there = two.cluster.pubsub().topic::<Picky>("picky").stream(10_000).unwrap();
    let topic = one.cluster.pubsub().topic::<Picky>("picky");
    WAIT.until_true("the subscription to be known", || topic.publish(&Picky(0)).nodes == 1).await;
    topic.publish(&Picky(13));
    topic.publish(&Picky(14));
    loop {
        match soon("a message", there.next()).await.unwrap() {
            Picky(0) => {}
            Picky(number) => return assert_eq!(number, 14),
        }
    }
}

/// A node can't publish in the name of another node, which could break the order of its messages.
#[tokio::test(flavor = "multi_thread")]
async fn malformed_frame_or_forged_sender_closes_the_connection() {
    let one = Host::core(1, &[]).await;
    let publish = |node: u8| [vec![1, 1, node, 3, 0], vec![4], b"news".to_vec(), vec![2, 1, 7]].concat();
    let mut news = news(&one).stream(10).unwrap();
    for (incarnation, frame, is_good) in [(1, vec![1, 9], false), (2, publish(8), false), (3, publish(9), true)] {
        let raw = Endpoint::bind(net(9, incarnation, Role::Core)).unwrap();
        let mut candidate = raw.dial(one.address(), Some(one.node())).await.unwrap();
        let peer = if candidate.decides() {
            candidate.wait_for_offer().await.unwrap();
            candidate.keep().await.unwrap()
        } else {
            candidate.offer().await.unwrap()
        };
        peer.lane(Lane { service: Service::SHARE, index: 5 }).send(frame.into()).unwrap();
        if is_good {
            // The same message is accepted with the correct sender, so the sender was the reason for the rejection.
            assert_eq!(read(&mut news).await, 7);
        } else {
            assert_eq!(soon("the end of the connection", peer.closed()).await.reason, Reason::Protocol);
        }
    }
}

/// Returns the next message as its number, or the notice of a gap as its topic.
async fn receive(subscriber: &mut Subscriber<Record>) -> Result<u64, String> {
    let received = soon("a message or a gap", subscriber.recv()).await.unwrap();
    received.map(|record| record.0).map_err(|missed| missed.topic)
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_drains_keeps_its_subscriptions_and_takes_new_ones() {
    let (one, two) = pair().await;
    let mut before = news(&two).stream(10_000).unwrap();
    wait_for_subscribed_nodes(&one, 1).await;

    two.cluster.drain();
    let _after = two.cluster.pubsub().topic::<Record>("sport").stream(1).unwrap();
    // Changes arrive in order, so the drain is known by then.
    let sport = one.cluster.pubsub().topic::<Record>("sport");
    WAIT.until_true("the later subscription to be known", || sport.publish(&Record(0)).nodes == 1).await;

    assert_eq!(news(&one).publish(&Record(7)).nodes, 1);
    read_from(&mut before, 7).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_reports_an_overflow_and_another_type_once_each() {
    let one = Host::core(1, &[]).await;
    let mut slow = news(&one).stream(2).unwrap();
    news(&one).publish(&Record(0));
    assert_eq!(receive(&mut slow).await, Ok(0));

    for number in 1..=5 {
        news(&one).publish(&Record(number));
    }
    assert_eq!(receive(&mut slow).await, Err("news".to_owned()));
    assert_eq!((receive(&mut slow).await, receive(&mut slow).await), (Ok(4), Ok(5)));

    one.cluster.pubsub().topic::<String>("news").publish(&"x".to_owned());
    news(&one).publish(&Record(6));
    assert_eq!((receive(&mut slow).await, receive(&mut slow).await), (Err("news".to_owned()), Ok(6)));
}

#[tokio::test(flavor = "multi_thread")]
async fn each_subscription_that_other_nodes_did_not_know_from_its_start_has_a_gap() {
    let (_one, two) = pair().await;
    let mut first = news(&two).stream(10).unwrap();
    // Now the gap of the other node's arrival is over, too.
    assert_eq!(receive(&mut first).await, Err("news".to_owned()));

    let sport = two.cluster.pubsub().topic::<Record>("sport");
    let mut subscribers = [sport.stream(10).unwrap(), sport.stream(10).unwrap()];
    for subscriber in &mut subscribers {
        assert_eq!(receive(subscriber).await, Err("sport".to_owned()));
    }
}

/// A subscriber that reads the current state at the last notice gets all later messages.
#[tokio::test(flavor = "multi_thread")]
async fn split_is_reported_when_it_begins_and_when_messages_flow_again() {
    let pair = Pair::start().await;
    let mut subscriber = news(&pair.two).stream(10).unwrap();
    // The other node may have published before it knew of the subscription.
    assert_eq!(receive(&mut subscriber).await, Err("news".to_owned()));

    pair.cut().await;
    assert_eq!(receive(&mut subscriber).await, Err("news".to_owned()));
    assert_eq!(news(&pair.one).publish(&Record(1)).nodes, 0);

    pair.heal().await;
    assert_eq!(receive(&mut subscriber).await, Err("news".to_owned()));
    wait_for_subscribed_nodes(&pair.one, 1).await;
    news(&pair.one).publish(&Record(2));
    read_from(&mut subscriber, 2).await;
}

/// Reports what it handles, and waits at its first message.
struct Slow {
    handled: mpsc::UnboundedSender<String>,
    gate: Option<oneshot::Receiver<()>>,
}

impl Actor for Slow {
    type Args = Self;

    async fn init(slow: Self, _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(slow)
    }
}

impl Handler<Record> for Slow {
    type Reply = ();

    async fn handle(&mut self, Record(number): Record, _: &mut Ctx<Self>) {
        self.handled.send(number.to_string()).unwrap();
        if let Some(gate) = self.gate.take() {
            gate.await.unwrap();
        }
    }
}

impl Handler<Missed> for Slow {
    type Reply = ();

    async fn handle(&mut self, missed: Missed, _: &mut Ctx<Self>) {
        self.handled.send(format!("missed {}", missed.topic)).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn actor_with_a_full_mailbox_learns_of_the_gap_when_it_has_room() {
    let one = Host::core(1, &[]).await;
    let (handled, mut log) = mpsc::unbounded_channel();
    let (open, gate) = oneshot::channel();
    let starter = one.system.starter().mailbox_messages_max(2);
    let slow = starter.spawn::<Slow>(Slow { handled, gate: Some(gate) }).await.unwrap();
    news(&one).subscribe(&slow).unwrap().monitor(&slow);

    news(&one).publish(&Record(0));
    assert_eq!(log.recv().await.unwrap(), "0");
    let accepted = (1..).take_while(|number| news(&one).publish(&Record(*number)).here == 1).count();

    open.send(()).unwrap();
    for number in 1..=accepted {
        assert_eq!(log.recv().await.unwrap(), number.to_string());
    }
    assert_eq!(soon("the notice", log.recv()).await.unwrap(), "missed news");
}
