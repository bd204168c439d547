use bytes::Bytes;
use tiebeam_storage::fault::MemDisk;
use tiebeam_world::{now, sleep};

use super::*;
use crate::batch::{BatchBuilder, Record};
use crate::settings::SharedSettings;

const ROUND_TRIP: Duration = Duration::from_millis(100);

/// Four such records fill a part.
const RECORD_BYTES: usize = 500_000;

/// A leader with an endless partition, which answers after a round trip.
struct Leader {
    batch: Bytes,
    /// When each request came, and the size of its answer.
    answers: Mutex<Vec<(tiebeam_wire::Instant, usize)>>,
    time_per_byte: Duration,
}

impl Leader {
    fn new(record_bytes: usize, time_per_byte: Duration) -> Arc<Self> {
        let mut builder = BatchBuilder::default();
        builder.push(&Record::new(vec![7; record_bytes])).unwrap();
        let batch = builder.build(None).unwrap().bytes().clone();
        Arc::new(Self { batch, answers: Mutex::default(), time_per_byte })
    }
}

impl FetchTransport for Leader {
    fn fetch(&self, _: NodeId, body: Bytes, timeout: Duration) -> BoxFuture<'static, Result<Bytes, String>> {
        let request = FetchRequest::decode(&body).unwrap();
        assert_eq!(body, request.encode_for(VIEW));

        let mut bytes = Vec::new();
        for number in 0..request.bytes_max as usize / self.batch.len() {
            StoredBatch { base: request.offset.advance(number as u64), bytes: self.batch.clone() }.write_to(&mut bytes);
        }
        lock(&self.answers).push((now(), bytes.len()));

        let time = ROUND_TRIP + self.time_per_byte * u32::try_from(bytes.len()).unwrap();
        let reply = FetchReply::Batches { end: Offset::MAX, leader: None, bytes: bytes.into() };
        Box::pin(async move {
            sleep(time.min(timeout)).await;
            if time > timeout { Err("timeout".to_owned()) } else { Ok(reply.encode()) }
        })
    }
}

fn empty_replica() -> (Arc<Segments>, Arc<Mutex<CatchUp>>) {
    let segments = Segments::open(Arc::new(MemDisk::new()), "/t/0".into(), GroupId(7), SharedSettings::default());
    let segments = Arc::new(segments.unwrap());
    (Arc::clone(&segments), Arc::new(Mutex::new(CatchUp::new(segments))))
}

/// Copies so many records to an empty replica. Returns when each part was requested, and its size.
async fn copy(records: u64, bytes_per_second: u64) -> Vec<(Duration, usize)> {
    let leader = Leader::new(RECORD_BYTES, Duration::ZERO);
    let (segments, progress) = empty_replica();

    let began = now();
    let wanted = Offset::ZERO..Offset::ZERO.advance(records);
    let copier = Copier::new(leader.clone(), bytes_per_second);
    copier.catch_up(GroupId(7), &progress, wanted.clone(), Offset::ZERO, NodeId(1)).await.unwrap();

    assert_eq!(segments.end(), wanted.end);
    assert_eq!(segments.first_missing(wanted), None);
    lock(&leader.answers).iter().map(|(at, bytes)| (at.since(began), *bytes)).collect()
}

#[tokio::test(start_paused = true)]
async fn catch_up_fetches_three_parts_in_a_round_trip_and_none_beyond_its_snapshot() {
    let parts = copy(28, u64::MAX).await;
    let round_trips: Vec<_> = parts.iter().map(|(at, _)| at.as_millis() / ROUND_TRIP.as_millis()).collect();
    assert_eq!(round_trips, [0, 1, 1, 1, 2, 2, 2]);
}

#[tokio::test(start_paused = true)]
async fn parts_in_flight_keep_to_the_rate_and_reach_it() {
    const RATE: u64 = 4_000_000;
    let mut sent = 0;
    for (at, bytes) in copy(28, RATE).await {
        let due = Duration::from_secs_f64(sent as f64 / RATE as f64);
        assert!((due..due + 2 * ROUND_TRIP).contains(&(at + Duration::from_millis(1))), "{sent} bytes at {at:?}");
        sent += bytes;
    }
}

/// 100 kB/s is the share of each of four replicas on a link of 400 kB/s. A part of the usual size takes 21 s there.
#[tokio::test(start_paused = true)]
async fn catch_up_ends_on_a_link_that_is_too_slow_for_parts_of_the_usual_size() {
    let copier = Copier::new(Leader::new(20_000, Duration::from_micros(10)), u64::MAX);
    let (segments, progress) = empty_replica();
    let wanted = Offset::ZERO..Offset::ZERO.advance(200);

    copier.catch_up(GroupId(7), &progress, wanted.clone(), Offset::ZERO, NodeId(1)).await.unwrap_err();
    copier.catch_up(GroupId(7), &progress, wanted.clone(), Offset::ZERO, NodeId(1)).await.unwrap();

    assert_eq!(segments.first_missing(wanted), None);
}

#[tokio::test(start_paused = true)]
async fn parts_grow_again_when_the_link_is_fast() {
    let leader = Leader::new(20_000, Duration::from_micros(10));
    let copier = Copier::new(leader, u64::MAX);
    copier.request(GroupId(7), Offset::ZERO, NodeId(1)).await.unwrap_err();
    assert_eq!(copier.throttle.part_bytes(), PART_BYTES_MAX / 4);

    // So small an answer is quick even on this link.
    let small = FetchRequest { group: GroupId(7), offset: Offset::ZERO, bytes_max: 30_000, wait_ms: 0 };
    for _ in 0..2 {
        copier.throttle.fetch(NodeId(1), small.encode_for(VIEW), REQUEST_TIMEOUT).await.unwrap();
    }
    assert!(copier.throttle.is_link_fast());
}

#[tokio::test(start_paused = true)]
async fn parts_that_are_cancelled_before_they_are_sent_take_nothing_of_the_rate() {
    let copier = Copier::new(Leader::new(RECORD_BYTES, Duration::ZERO), 1_000_000);
    let request = FetchRequest { group: GroupId(7), offset: Offset::ZERO, bytes_max: 1_000_000, wait_ms: 0 };
    let ahead = Reserving(Arc::clone(&copier.throttle));
    drop([(); 3].map(|()| ahead.fetch(NodeId(1), request.encode_for(VIEW), REQUEST_TIMEOUT)));

    let began = now();
    copier.request(GroupId(7), Offset::ZERO, NodeId(1)).await.unwrap();
    assert_eq!(now().since(began), ROUND_TRIP);
}
