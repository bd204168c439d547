//! Entry points for fuzzing: every decoder for data from a Kafka client.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{self, ApiKey, JoinGroupRequest, ProduceRequest};
use kafka_protocol::protocol::Decodable;
use tiebeam_topics::batch::BATCH_HEADER_BYTES;
use tiebeam_topics::settings::TopicSettings;
use tiebeam_wire::ClusterVersion;
use tiebeam_wire::checksum::crc32c;

use crate::api::Request;
use crate::groups::subscribed;
use crate::records::{self, CHECKED, Format, Kind};

/// Decodes a request, without its length, as if it came from a client. Also decodes the records and subscriptions in
/// it.
pub fn decode_request(bytes: &[u8]) {
    let Ok(request) = Request::read(Bytes::copy_from_slice(bytes)) else { return };
    if decode_body(&request).is_none() {
        return;
    }
    if request.key == ApiKey::Produce
        && let Ok(produce) = request.decode::<ProduceRequest>()
    {
        let partitions = produce.topic_data.into_iter().flat_map(|topic| topic.partition_data);
        partitions.filter_map(|partition| partition.records).for_each(|records| decode_records(&records));
    }
    if request.key == ApiKey::JoinGroup
        && let Ok(join) = request.decode::<JoinGroupRequest>()
    {
        join.protocols.into_iter().for_each(|protocol| drop(subscribed(protocol.metadata)));
    }
}

/// Decodes the records for a partition. Decodes them again with a correct length and checksum, since random bytes would
/// never get past these.
pub fn decode_records(bytes: &[u8]) {
    let mut corrected = BytesMut::from(bytes);
    if bytes.len() >= BATCH_HEADER_BYTES {
        corrected[8..12].copy_from_slice(&((bytes.len() - 12) as u32).to_be_bytes());
        corrected[CHECKED - 4..CHECKED].copy_from_slice(&crc32c(&bytes[CHECKED..]).to_be_bytes());
    }
    for records in [Bytes::copy_from_slice(bytes), corrected.freeze()] {
        std::hint::black_box(records::is_compressed(&records));
        for kind in [Kind::Plain, Kind::Transaction] {
            for version in [ClusterVersion::V2, ClusterVersion::V3] {
                drop(records::read_batches(records.clone(), Format::new(kind, &TopicSettings::default(), version)));
            }
        }
    }
}

/// Decodes the body of a request. Returns how many bytes follow it; `None` if it is invalid or never decoded.
pub(crate) fn decode_body(request: &Request) -> Option<usize> {
    let decode = match request.key {
        ApiKey::Produce => rest_after::<ProduceRequest>,
        ApiKey::Fetch => rest_after::<messages::FetchRequest>,
        ApiKey::ListOffsets => rest_after::<messages::ListOffsetsRequest>,
        ApiKey::Metadata => rest_after::<messages::MetadataRequest>,
        ApiKey::OffsetCommit => rest_after::<messages::OffsetCommitRequest>,
        ApiKey::OffsetFetch => rest_after::<messages::OffsetFetchRequest>,
        ApiKey::FindCoordinator => rest_after::<messages::FindCoordinatorRequest>,
        ApiKey::JoinGroup => rest_after::<JoinGroupRequest>,
        ApiKey::Heartbeat => rest_after::<messages::HeartbeatRequest>,
        ApiKey::LeaveGroup => rest_after::<messages::LeaveGroupRequest>,
        ApiKey::SyncGroup => rest_after::<messages::SyncGroupRequest>,
        ApiKey::DescribeGroups => rest_after::<messages::DescribeGroupsRequest>,
        ApiKey::ListGroups => rest_after::<messages::ListGroupsRequest>,
        ApiKey::SaslHandshake => rest_after::<messages::SaslHandshakeRequest>,
        ApiKey::CreateTopics => rest_after::<messages::CreateTopicsRequest>,
        ApiKey::DeleteTopics => rest_after::<messages::DeleteTopicsRequest>,
        ApiKey::DeleteRecords => rest_after::<messages::DeleteRecordsRequest>,
        ApiKey::InitProducerId => rest_after::<messages::InitProducerIdRequest>,
        ApiKey::AddPartitionsToTxn => rest_after::<messages::AddPartitionsToTxnRequest>,
        ApiKey::AddOffsetsToTxn => rest_after::<messages::AddOffsetsToTxnRequest>,
        ApiKey::EndTxn => rest_after::<messages::EndTxnRequest>,
        ApiKey::TxnOffsetCommit => rest_after::<messages::TxnOffsetCommitRequest>,
        ApiKey::CreatePartitions => rest_after::<messages::CreatePartitionsRequest>,
        ApiKey::DescribeConfigs => rest_after::<messages::DescribeConfigsRequest>,
        ApiKey::AlterConfigs => rest_after::<messages::AlterConfigsRequest>,
        ApiKey::IncrementalAlterConfigs => rest_after::<messages::IncrementalAlterConfigsRequest>,
        ApiKey::DeleteGroups => rest_after::<messages::DeleteGroupsRequest>,
        ApiKey::OffsetForLeaderEpoch => rest_after::<messages::OffsetForLeaderEpochRequest>,
        ApiKey::SaslAuthenticate => rest_after::<messages::SaslAuthenticateRequest>,
        _ => return None,
    };
    decode(request)
}

fn rest_after<T: Decodable>(request: &Request) -> Option<usize> {
    let mut body = request.body.clone();
    T::decode(&mut body, request.version).ok().map(|_| body.len())
}
