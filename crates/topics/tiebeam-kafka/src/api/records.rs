//! Requests that write and read records.

use bytes::Bytes;
use kafka_protocol::messages::{self, ApiKey};

use super::request::{ApiError, Request};
use super::served::{Served, served};
use crate::broker::Broker;
use crate::shape::Field::{self, Data, List, Since, Text};
use crate::shape::{I8, I16, I32, I64, PARTITIONS};

const FETCH: &[Field] = &[
    I32,
    I32,
    I32,
    I32,
    I8,
    Since(7, &I32),
    Since(7, &I32),
    List(&[Text, List(&[I32, Since(9, &I32), I64, Since(12, &I32), Since(5, &I64), I32])]),
    Since(7, &PARTITIONS),
    Since(11, &Text),
];

pub(super) const SERVED: &[Served] = &[
    // The versions 0 to 2 are not served. Without them, librdkafka before 2.9 doesn't compress (KAFKA-18659).
    served::<messages::ProduceRequest>(0..=11, &[Text, I16, I32, List(&[Text, List(&[I32, Data])])]),
    served::<messages::FetchRequest>(4..=12, FETCH),
    served::<messages::ListOffsetsRequest>(
        1..=10,
        &[I32, Since(2, &I8), List(&[Text, List(&[I32, Since(4, &I32), I64])]), Since(10, &I32)],
    ),
    served::<messages::OffsetForLeaderEpochRequest>(2..=4, &[Since(3, &I32), List(&[Text, List(&[I32, I32, I32])])]),
];

impl Broker {
    pub(super) async fn answer_records(&self, request: &Request) -> Result<Option<Bytes>, ApiError> {
        match request.key {
            ApiKey::Produce => match self.produce(request.decode()?, &request.turns, request.unknown_offset).await {
                Some(answer) => request.encode(&answer),
                None => Ok(None),
            },
            ApiKey::Fetch => {
                // The permit must live until the answer is encoded into memory of its own.
                let (answer, _memory) = self.fetch(request.decode()?).await;
                request.encode(&answer)
            }
            ApiKey::ListOffsets => request.encode(&self.list_offsets(request.decode()?, request.version).await),
            ApiKey::OffsetForLeaderEpoch => request.encode(&self.leader_epochs(request.decode()?).await),
            _ => Err(request.unsupported()),
        }
    }
}
