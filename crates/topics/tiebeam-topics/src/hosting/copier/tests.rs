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
}

impl FetchTransport for Leader {
    fn fetch(&self, _: NodeId, body: Bytes, _: Duration) -> BoxFuture<'static, Result<Bytes, String>> {
        let request = FetchRequest::decode(&body).unwrap();
        assert_eq!(body, request.encode_for(VIEW));

        let mut bytes = Vec::new();
        for number in 0..request.bytes_max as usize / self.batch.len() {
            StoredBatch { base: request.offset.advance(number as u64), bytes: self.batch.clone() }.write_to(&mut bytes);
        }
        lock(&self.answers).push((now(), bytes.len()));

        let reply = FetchReply::Batches { end: Offset::MAX, leader: None, bytes: bytes.into() };
        Box::pin(async move {
            sleep(ROUND_TRIP).await;
            Ok(reply.encode())
        })
    }
}

/// Copies so many records to an empty replica. Returns when each part was requested, and its size.
async fn copy(records: u64, bytes_per_second: u64) -> Vec<(Duration, usize)> {
    let mut builder = BatchBuilder::default();
    builder.push(&Record::new(vec![7; RECORD_BYTES])).unwrap();
    let leader = Arc::new(Leader { batch: builder.build(None).unwrap().bytes().clone(), answers: Mutex::default() });
    let segments = Segments::open(Arc::new(MemDisk::new()), "/t/0".into(), GroupId(7), SharedSettings::default());
    let segments = Arc::new(segments.unwrap());
    let progress = Arc::new(Mutex::new(CatchUp::new(Arc::clone(&segments))));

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
