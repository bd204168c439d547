//! Several batches of a producer in flight. Most tests run on paused time, against a leader that applies commands as
//! they arrive, as leaders of earlier releases do.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use serde::Serialize;
use tiebeam_log::{Channel, Client, Handler, LossHandler, StateMachine, Transport, TransportError};
use tiebeam_topics::batch::{BatchBuilder, ProducerStamp, RecordBatch};
use tiebeam_topics::catalog::{PartitionMeta, Retention, TopicMeta};
use tiebeam_topics::partition::{Partition, RenumberProducers, append};
use tiebeam_topics::producer::{Producer, ProducerConfig, ProducerError, Receipt};
use tiebeam_topics::settings::{TopicSettings, WhenFull};
use tiebeam_wire::{ClusterVersion, GroupId, NodeId, Role, codec};
use tiebeam_world::{ClusterClock, now, sleep};

use crate::cluster::{TOPIC, TopicReplicas, number, record, with_timeout};

const ONE_WAY: Duration = Duration::from_millis(20);
const ROUND_TRIP: Duration = Duration::from_millis(40);

/// The size of the group and the kind before a request's command.
const ENVELOPE_BYTES: usize = 9;

/// A partition behind a link with a delay.
#[derive(Clone, Default)]
struct Leader(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    partition: Partition,
    entries: u64,
    /// The numbers of the stored records.
    stored: Vec<u64>,
    /// What happens to the next requests.
    faults: VecDeque<Fault>,
}

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    None,
    /// Later requests overtake it.
    Late,
    LostRequest,
    LostAnswer,
}

/// A replica's answer on the wire.
#[derive(Serialize)]
enum GroupReply {
    Done(Bytes),
}

impl State {
    fn propose(&mut self, command: Bytes) -> Bytes {
        match self.partition.prepare(command, ClusterVersion::NEWEST, &ClusterClock::default()) {
            Ok(command) => self.apply(&command),
            Err(refusal) => refusal,
        }
    }

    fn apply(&mut self, command: &Bytes) -> Bytes {
        let end = self.partition.end();
        self.entries += 1;
        let reply = self.partition.apply(self.entries, command);

        if self.partition.end() > end {
            let batch = RecordBatch::decode(command.slice(1..)).unwrap();
            self.stored.extend(batch.records().map(|record| number(&record)));
        }
        reply
    }
}

impl Transport for Leader {
    fn request(
        &self,
        to: NodeId,
        _: Channel,
        body: Bytes,
        _: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let leader = self.clone();
        let fault = self.state().faults.pop_front().unwrap_or(Fault::None);
        async move {
            sleep(if fault == Fault::Late { 2 * ONE_WAY } else { ONE_WAY }).await;
            let reply = (fault != Fault::LostRequest).then(|| leader.state().propose(body.slice(ENVELOPE_BYTES..)));

            sleep(ONE_WAY).await;
            let reply = reply.filter(|_| fault != Fault::LostAnswer).ok_or(TransportError::Timeout(to))?;
            Ok(codec::encode(1, &GroupReply::Done(reply)).into())
        }
        .boxed()
    }

    fn serve(&self, _: Channel, _: Handler) {}

    fn on_loss(&self, _: LossHandler) {}
}

impl Leader {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    /// Returns a producer that has stored record 0.
    async fn producer(&self, name: &str, config: ProducerConfig) -> Producer {
        let partitions = vec![PartitionMeta { group: GroupId(100), replicas: vec![NodeId(1)] }];
        let topic = TopicMeta { name: TOPIC.to_owned(), partitions, retention: Retention::default() };
        let producer = Producer::of(Client::new(Arc::new(self.clone())), topic, name, config).unwrap();

        producer.send(record(0)).await.unwrap();
        producer.flush().await.unwrap();
        producer
    }

    /// Checks that the records before `end` are stored once and in order, and that the receipts of all but the first
    /// one say so.
    async fn assert_stored(&self, end: u64, receipts: Vec<Receipt>) {
        sleep(Duration::from_secs(10)).await;
        assert_eq!(self.state().stored, Vec::from_iter(0..end));

        let positions = with_timeout(join_all(receipts.into_iter().map(Receipt::wait))).await;
        let offsets: Vec<u64> = positions.into_iter().map(|position| position.unwrap().offset.get()).collect();
        assert_eq!(offsets, Vec::from_iter(1..end));
    }
}

fn without_batching() -> ProducerConfig {
    ProducerConfig { batch_records_max: 1, ..ProducerConfig::default() }
}

async fn send(producer: &Producer, numbers: Range<u64>) -> Vec<Receipt> {
    let mut receipts = Vec::new();
    for n in numbers {
        receipts.push(producer.send_with_receipt(None, record(n)).await.unwrap());
    }
    receipts
}

#[tokio::test(start_paused = true)]
async fn five_full_batches_share_a_round_trip() {
    let leader = Leader::default();
    let producer = leader.producer("p", without_batching()).await;

    for (numbers, round_trips) in [(1..6, 1), (6..12, 2), (12..62, 10)] {
        let began = now();
        send(&producer, numbers).await;
        producer.flush().await.unwrap();
        assert_eq!(now().since(began), round_trips * ROUND_TRIP);
    }
}

#[tokio::test(start_paused = true)]
async fn bytes_in_flight_are_limited() {
    let leader = Leader::default();
    let config = ProducerConfig { batch_bytes_max: usize::MAX, ..without_batching() };
    let producer = leader.producer("p", config).await;
    let mut settings = TopicSettings::default();
    settings.batch_bytes_max = 4_000_000;
    producer.set_settings(Arc::new(settings));

    for n in 1..4 {
        producer.send(record(n).with_key(vec![0; 3_000_000])).await.unwrap();
    }
    sleep(ROUND_TRIP + ONE_WAY / 2).await;
    assert_eq!(leader.state().stored, [0, 1, 2]);
}

/// Fails if the first few records fill the window, so that the others wait for a whole round trip.
#[tokio::test(start_paused = true)]
async fn concurrent_callers_wait_little_more_than_a_round_trip_and_share_batches() {
    const CALLS: u32 = 20;
    let leader = Leader::default();
    let producer = &leader.producer("p", ProducerConfig::default()).await;

    let caller = async |n: u64| {
        for _ in 0..CALLS {
            sleep(Duration::from_millis(n)).await;
            let began = now();
            producer.send_with_receipt(None, record(n)).await.unwrap().wait().await.unwrap();
            assert!(now().since(began) <= ROUND_TRIP + ROUND_TRIP / 4, "{:?}", now().since(began));
        }
    };
    let began = now();
    join_all((0..16).map(caller)).await;

    let round_trips = now().since(began).div_duration_f64(ROUND_TRIP).ceil() as u64;
    assert!(producer.counters().batches <= 1 + 4 * round_trips, "{:?}", producer.counters());
}

#[tokio::test(start_paused = true)]
async fn batches_that_have_overtaken_another_are_repeated_in_order() {
    let leader = Leader::default();
    let producer = leader.producer("p", without_batching()).await;
    leader.state().faults = [Fault::None, Fault::Late].into();

    let receipts = send(&producer, 1..20).await;
    leader.assert_stored(20, receipts).await;
    assert!(leader.state().partition.counters().refused > 0, "no batch has overtaken another");
}

/// Fails if the producer fills its window again at once, and so sends most batches twice.
#[tokio::test(start_paused = true)]
async fn batches_go_one_at_a_time_for_a_while_on_a_link_that_keeps_reordering_them() {
    let leader = Leader::default();
    let producer = leader.producer("p", without_batching()).await;
    leader.state().faults = [Fault::Late, Fault::None].repeat(20).into();

    let receipts = send(&producer, 1..40).await;
    leader.assert_stored(40, receipts).await;
    assert!(leader.state().partition.counters().refused <= 5, "{:?}", leader.state().partition.counters());

    sleep(Duration::from_secs(10)).await;
    let began = now();
    send(&producer, 40..46).await;
    producer.flush().await.unwrap();
    assert_eq!(now().since(began), 2 * ROUND_TRIP);
}

/// Tries each combination of faults for the five requests of a window, with and without repetitions by the client.
#[tokio::test(start_paused = true)]
async fn records_are_stored_once_and_in_order_whichever_requests_fail() {
    const FAULTS: [Fault; 4] = [Fault::None, Fault::Late, Fault::LostRequest, Fault::LostAnswer];
    for attempt_timeout in [ROUND_TRIP, Duration::from_secs(10)] {
        for combination in 0..FAULTS.len().pow(5) {
            let leader = Leader::default();
            let producer = leader.producer("p", ProducerConfig { attempt_timeout, ..without_batching() }).await;
            let fault = |request| FAULTS[combination / FAULTS.len().pow(request) % FAULTS.len()];
            leader.state().faults = (0..5).map(fault).collect();

            let receipts = send(&producer, 1..9).await;
            leader.assert_stored(9, receipts).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn batches_in_flight_wait_for_room_in_a_full_partition() {
    let leader = Leader::default();
    let producer = leader.producer("p", without_batching()).await;
    let settings = leader.state().partition.settings().clone();
    let mut halting = TopicSettings::default();
    halting.when_full = WhenFull::Halt;
    halting.retention.max_bytes = Some(3 * leader.state().partition.extent().bytes);
    settings.set(halting);

    let receipts = send(&producer, 1..10).await;
    assert!(matches!(producer.flush().await, Err(ProducerError::Full { .. })));
    assert_eq!(leader.state().stored, [0, 1, 2]);

    settings.set(TopicSettings::default());
    leader.assert_stored(10, receipts).await;
}

/// Fails if the producer looks only for its oldest batch in the recovered partition, and so stores the others twice.
#[tokio::test(start_paused = true)]
async fn batches_in_flight_are_stored_once_however_many_survive_a_recovery() {
    for survivors in 0..=5 {
        let leader = Leader::default();
        let producer = leader.producer("temporary/p", without_batching()).await;
        let fault = |request| if request < survivors { Fault::LostAnswer } else { Fault::LostRequest };
        leader.state().faults = (0..5).map(fault).collect();

        let receipts = send(&producer, 1..10).await;
        sleep(ROUND_TRIP).await;
        assert_eq!(leader.state().stored.len(), 1 + survivors);
        leader.state().apply(&RenumberProducers { id_min: 0 }.encode());

        leader.assert_stored(10, receipts).await;
    }
}

/// Opens a producer on real replicas, and proposes its batches with these sequences at once.
async fn propose_at_once(cluster: &TopicReplicas, sequences: &[i32]) {
    with_timeout(cluster.producer("p", ProducerConfig::default()).await.appended(0)).await.unwrap();
    let client = Client::new(cluster.mesh.of(NodeId(99), Role::Edge));
    let route = cluster.topic.partitions[0].route();

    let propose = async |&base_sequence: &i32| {
        let mut builder = BatchBuilder::default();
        builder.push(&record(base_sequence as u64)).unwrap();
        let batch = builder.build(Some(ProducerStamp { id: 0, epoch: 0, base_sequence })).unwrap();
        client.propose(&route, append(&batch), Duration::from_secs(30)).await.unwrap();
    };
    join_all(sequences.iter().map(propose)).await;
}

#[tokio::test]
async fn leader_puts_batches_in_order_that_arrive_in_reverse() {
    let cluster = TopicReplicas::start(1, 1).await;
    propose_at_once(&cluster, &[4, 3, 2, 1, 0]).await;

    let counters = cluster.nodes[&NodeId(1)].partitions[0].read(Partition::counters);
    assert_eq!((counters.records, counters.refused), (5, 0));
}

#[tokio::test]
async fn leader_refuses_a_batch_whose_predecessor_never_arrives() {
    let cluster = TopicReplicas::start(1, 1).await;
    propose_at_once(&cluster, &[2, 0]).await;

    let counters = cluster.nodes[&NodeId(1)].partitions[0].read(Partition::counters);
    assert_eq!((counters.records, counters.refused), (1, 1));
}
