//! The rules for requests that write and read records.

use kafka_protocol::messages::describe_producers_response::{PartitionResponse, TopicResponse};
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use kafka_protocol::messages::offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{
    DescribeProducersRequest, DescribeProducersResponse, FetchRequest, FetchResponse, ListOffsetsRequest,
    ListOffsetsResponse, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, ProduceRequest, ProduceResponse,
};
use tiebeam_rights::Action::{Describe, Read, Write};

use super::check::Check;
use super::verdict::Verdict;

pub(super) fn produce(asked: &mut ProduceRequest, check: &mut Check) -> Verdict<ProduceResponse> {
    let of_id = asked.transactional_id.as_ref().and_then(|id| check.transactional_id(Write, id));
    let verdict = Verdict::parts(
        &mut asked.topic_data,
        |answer: &mut ProduceResponse| &mut answer.responses,
        |topic| {
            let refused = PartitionProduceResponse::default().with_base_offset(-1);
            let refused = refused.with_error_code(of_id.or_else(|| check.topic(Write, &topic.name))?);
            let partitions = topic.partition_data.iter().map(|data| refused.clone().with_index(data.index));
            Some(
                TopicProduceResponse::default()
                    .with_name(topic.name.clone())
                    .with_partition_responses(partitions.collect()),
            )
        },
    );
    if asked.acks == 0 && !matches!(verdict, Verdict::Allow) { Verdict::Close } else { verdict }
}

pub(super) fn fetch(asked: &mut FetchRequest, check: &mut Check) -> Verdict<FetchResponse> {
    Verdict::parts(
        &mut asked.topics,
        |answer: &mut FetchResponse| &mut answer.responses,
        |topic| {
            let refused =
                PartitionData::default().with_error_code(check.topic(Read, &topic.topic)?).with_high_watermark(-1);
            let partitions = topic.partitions.iter().map(|asked| refused.clone().with_partition_index(asked.partition));
            Some(
                FetchableTopicResponse::default().with_topic(topic.topic.clone()).with_partitions(partitions.collect()),
            )
        },
    )
}

pub(super) fn list_offsets(asked: &mut ListOffsetsRequest, check: &mut Check) -> Verdict<ListOffsetsResponse> {
    Verdict::parts(
        &mut asked.topics,
        |answer: &mut ListOffsetsResponse| &mut answer.topics,
        |topic| {
            let refused = ListOffsetsPartitionResponse::default().with_error_code(check.topic(Describe, &topic.name)?);
            let partitions =
                topic.partitions.iter().map(|asked| refused.clone().with_partition_index(asked.partition_index));
            Some(
                ListOffsetsTopicResponse::default().with_name(topic.name.clone()).with_partitions(partitions.collect()),
            )
        },
    )
}

pub(super) fn leader_epochs(
    asked: &mut OffsetForLeaderEpochRequest,
    check: &mut Check,
) -> Verdict<OffsetForLeaderEpochResponse> {
    Verdict::parts(
        &mut asked.topics,
        |answer: &mut OffsetForLeaderEpochResponse| &mut answer.topics,
        |topic| {
            let refused = EpochEndOffset::default().with_error_code(check.topic(Describe, &topic.topic)?);
            let partitions = topic.partitions.iter().map(|asked| refused.clone().with_partition(asked.partition));
            Some(
                OffsetForLeaderTopicResult::default()
                    .with_topic(topic.topic.clone())
                    .with_partitions(partitions.collect()),
            )
        },
    )
}

pub(super) fn describe_producers(
    asked: &mut DescribeProducersRequest,
    check: &mut Check,
) -> Verdict<DescribeProducersResponse> {
    Verdict::parts(
        &mut asked.topics,
        |answer: &mut DescribeProducersResponse| &mut answer.topics,
        |topic| {
            let refused = PartitionResponse::default().with_error_code(check.topic(Read, &topic.name)?);
            let partitions = topic.partition_indexes.iter().map(|index| refused.clone().with_partition_index(*index));
            Some(TopicResponse::default().with_name(topic.name.clone()).with_partitions(partitions.collect()))
        },
    )
}
