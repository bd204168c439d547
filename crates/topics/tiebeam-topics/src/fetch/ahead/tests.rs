use std::sync::Mutex;

use futures::future::BoxFuture;
use tiebeam_world::{lock, now, sleep};

use super::*;
use crate::batch::{BatchBuilder, EncodedBatch, Record};

/// The limit of a full fetch.
const BYTES_MAX: u32 = 20_000;
const ROUND_TRIP: Duration = Duration::from_millis(10);
const NODE: NodeId = NodeId(1);

/// A replica that answers after a round trip, and counts the bytes that it sends.
struct Replica {
    batches: Vec<EncodedBatch>,
    sent_bytes: Mutex<usize>,
}

impl Replica {
    /// Makes one with a batch for each pair of a number of records and their size.
    fn new(shapes: impl Iterator<Item = (usize, usize)>) -> Arc<Self> {
        let mut batches: Vec<EncodedBatch> = Vec::new();
        for (records, size) in shapes {
            let mut builder = BatchBuilder::default();
            for _ in 0..records {
                builder.push(&Record::new(vec![7; size])).unwrap();
            }
            let base = batches.last().map_or(Offset::ZERO, EncodedBatch::end_offset);
            batches.push(EncodedBatch::from(builder.build(None).unwrap()).with_base_offset(base));
        }
        Arc::new(Self { batches, sent_bytes: Mutex::default() })
    }

    fn end(&self) -> Offset {
        self.batches.last().unwrap().end_offset()
    }

    fn read(&self, offset: Offset, bytes_max: u32) -> Bytes {
        let mut bytes = Vec::new();
        for batch in self.batches.iter().filter(|batch| batch.end_offset() > offset) {
            if !bytes.is_empty() && bytes.len() + batch.bytes().len() > bytes_max as usize {
                break;
            }
            bytes.extend_from_slice(batch.bytes());
        }
        *lock(&self.sent_bytes) += bytes.len();
        bytes.into()
    }
}

impl FetchTransport for Replica {
    fn fetch(&self, _: NodeId, body: Bytes, _: Duration) -> BoxFuture<'static, Result<Bytes, String>> {
        let request = FetchRequest::decode(&body).unwrap();
        let bytes = self.read(request.offset, request.bytes_max);
        let reply = FetchReply::Batches { end: self.end(), leader: None, bytes };
        Box::pin(async move {
            sleep(ROUND_TRIP).await;
            Ok(reply.encode())
        })
    }
}

/// Reads all that follows a first answer, and asserts that each batch came once and in order. Returns the round trips
/// that this took, and the bytes that were sent for each 100 that were needed.
async fn read_all(replica: Arc<Replica>) -> (u128, usize) {
    let start = now();
    let first = replica.read(Offset::ZERO, BYTES_MAX);
    let transport = Arc::clone(&replica);
    let source = Source {
        transport,
        from: NODE,
        group: GroupId(7),
        bytes_max: BYTES_MAX,
        timeout: ROUND_TRIP,
        view: View::Records,
        until: Offset::MAX,
    };
    let mut ahead = ReadAhead::start(source, &first, replica.end()).unwrap();
    let mut read = first.to_vec();
    while ahead.next < replica.end() {
        let Some(FetchReply::Batches { bytes, .. }) = ahead.take(NODE, ahead.next).await else {
            panic!("nothing was fetched for offset {}", ahead.next);
        };
        read.extend_from_slice(&bytes);
    }
    assert!(read.iter().eq(replica.batches.iter().flat_map(|batch| batch.bytes().iter())));
    let sent_bytes = *lock(&replica.sent_bytes);
    (now().since(start).as_millis() / ROUND_TRIP.as_millis(), 100 * sent_bytes / read.len())
}

#[tokio::test(start_paused = true)]
async fn equal_batches_are_fetched_once_and_three_answers_take_one_round_trip() {
    // Four batches fill an answer, so thirty answers follow the first.
    let replica = Replica::new(std::iter::repeat_n((4, 1_200), 124));
    assert_eq!(read_all(replica).await, (10, 100));
}

#[tokio::test(start_paused = true)]
async fn batches_of_random_sizes_come_once_and_in_order_with_little_overlap() {
    for seed in 0..20 {
        tiebeam_world::seed(seed);
        let below = |limit: u64| (tiebeam_world::random() % limit) as usize;
        let replica = Replica::new((0..2_000).map(|_| (1 + below(10), 50 + below(100))));
        let (_, sent_percent) = read_all(replica).await;
        assert!(sent_percent < 125, "seed {seed}: {sent_percent} %");
    }
}

#[tokio::test(start_paused = true)]
async fn estimate_follows_records_that_become_much_larger_or_smaller() {
    let phases = [(100, 1), (1, 9_000), (1, 50_000), (100, 1)];
    let replica = Replica::new(phases.into_iter().flat_map(|shape| std::iter::repeat_n(shape, 200)));
    let (_, sent_percent) = read_all(replica).await;
    assert!(sent_percent < 110, "{sent_percent} %");
}
