//! The rules for requests about producers and their transactions.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::describe_transactions_response::TransactionState;
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    DescribeTransactionsRequest, DescribeTransactionsResponse, EndTxnRequest, EndTxnResponse, InitProducerIdRequest,
    InitProducerIdResponse, ListTransactionsRequest, ListTransactionsResponse, TxnOffsetCommitRequest,
    TxnOffsetCommitResponse, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use tiebeam_rights::Action::{Alter, Describe, IdempotentWrite, Read, Write};
use tiebeam_rights::ResourceType::{Topic, TransactionalId};

use super::check::Check;
use super::verdict::Verdict;

pub(super) fn init_producer(asked: &mut InitProducerIdRequest, check: &mut Check) -> Verdict<InitProducerIdResponse> {
    let code = match &asked.transactional_id {
        Some(id) => check.transactional_id(Write, id),
        // Producers are idempotent by default (KIP-679).
        None if check.permissions.allows_any(Write, Topic) => None,
        None => check.cluster(IdempotentWrite),
    };
    Verdict::whole(code, |answer: InitProducerIdResponse, code| answer.with_error_code(code).with_producer_epoch(-1))
}

/// Adds all partitions or none.
pub(super) fn add_partitions(
    asked: &mut AddPartitionsToTxnRequest,
    check: &mut Check,
) -> Verdict<AddPartitionsToTxnResponse> {
    let of_id = check.transactional_id(Write, &asked.v3_and_below_transactional_id);
    let topics = &asked.v3_and_below_topics;
    let codes: Vec<_> = topics.iter().map(|topic| of_id.or_else(|| check.topic(Write, &topic.name))).collect();
    if of_id.is_none() && codes.iter().all(Option::is_none) {
        return Verdict::Allow;
    }
    let results = topics.iter().zip(codes).map(|(topic, code)| {
        let code = code.unwrap_or_else(|| ResponseError::OperationNotAttempted.code());
        let refused = AddPartitionsToTxnPartitionResult::default().with_partition_error_code(code);
        let partitions = topic.partitions.iter().map(|index| refused.clone().with_partition_index(*index));
        let result = AddPartitionsToTxnTopicResult::default().with_name(topic.name.clone());
        result.with_results_by_partition(partitions.collect())
    });
    Verdict::Refuse(AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(results.collect()))
}

pub(super) fn add_offsets(asked: &mut AddOffsetsToTxnRequest, check: &mut Check) -> Verdict<AddOffsetsToTxnResponse> {
    let code = check.transactional_id(Write, &asked.transactional_id).or_else(|| check.group(Read, &asked.group_id));
    Verdict::whole(code, AddOffsetsToTxnResponse::with_error_code)
}

pub(super) fn commit_offsets(
    asked: &mut TxnOffsetCommitRequest,
    check: &mut Check,
) -> Verdict<TxnOffsetCommitResponse> {
    let of_all = check.transactional_id(Write, &asked.transactional_id).or_else(|| check.group(Read, &asked.group_id));
    if of_all.is_some() && asked.topics.is_empty() {
        return Verdict::Refuse(TxnOffsetCommitResponse::default());
    }

    Verdict::parts(
        &mut asked.topics,
        |answer: &mut TxnOffsetCommitResponse| &mut answer.topics,
        |topic| {
            let code = of_all.or_else(|| check.topic(Read, &topic.name))?;
            let refused = TxnOffsetCommitResponsePartition::default().with_error_code(code);
            let partitions =
                topic.partitions.iter().map(|asked| refused.clone().with_partition_index(asked.partition_index));
            Some(
                TxnOffsetCommitResponseTopic::default()
                    .with_name(topic.name.clone())
                    .with_partitions(partitions.collect()),
            )
        },
    )
}

pub(super) fn end(asked: &mut EndTxnRequest, check: &mut Check) -> Verdict<EndTxnResponse> {
    Verdict::whole(check.transactional_id(Write, &asked.transactional_id), EndTxnResponse::with_error_code)
}

pub(super) fn list(_: &mut ListTransactionsRequest, check: &mut Check) -> Verdict<ListTransactionsResponse> {
    let is_visible = check.list_filter(TransactionalId);
    Verdict::amend(move |answer: &mut ListTransactionsResponse| {
        answer.transaction_states.retain(|state| is_visible(&state.transactional_id));
    })
}

pub(super) fn describe(
    asked: &mut DescribeTransactionsRequest,
    check: &mut Check,
) -> Verdict<DescribeTransactionsResponse> {
    let ids = &mut asked.transactional_ids;
    let is_visible = check.filter(Topic);
    Verdict::parts(
        ids,
        |answer: &mut DescribeTransactionsResponse| &mut answer.transaction_states,
        |id| {
            let refused = TransactionState::default().with_transactional_id(id.clone());
            Some(refused.with_error_code(check.transactional_id(Describe, id)?))
        },
    )
    .and(move |answer| {
        answer.transaction_states.iter_mut().for_each(|state| state.topics.retain(|topic| is_visible(&topic.topic)));
    })
}

pub(super) fn write_markers(asked: &mut WriteTxnMarkersRequest, check: &mut Check) -> Verdict<WriteTxnMarkersResponse> {
    Verdict::whole(check.cluster(Alter), |answer: WriteTxnMarkersResponse, code| {
        let refused = WritableTxnMarkerPartitionResult::default().with_error_code(code);
        let markers = asked.markers.iter().map(|marker| {
            let topics = marker.topics.iter().map(|topic| {
                let partitions =
                    topic.partition_indexes.iter().map(|index| refused.clone().with_partition_index(*index));
                let result = WritableTxnMarkerTopicResult::default().with_name(topic.name.clone());
                result.with_partitions(partitions.collect())
            });
            WritableTxnMarkerResult::default().with_producer_id(marker.producer_id).with_topics(topics.collect())
        });
        answer.with_markers(markers.collect())
    })
}
