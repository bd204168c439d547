//! The requests with which operators look at transactions and producers, and abort a transaction.

use std::collections::BTreeMap;

use futures::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::describe_producers_response::{PartitionResponse, ProducerState, TopicResponse};
use kafka_protocol::messages::describe_transactions_response::{self, TopicData};
use kafka_protocol::messages::write_txn_markers_request::WritableTxnMarker;
use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use kafka_protocol::messages::{
    DescribeProducersRequest, DescribeProducersResponse, DescribeTransactionsRequest, DescribeTransactionsResponse,
    ListTransactionsRequest, ListTransactionsResponse, ProducerId, TopicName, TransactionalId, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse, list_transactions_response,
};
use kafka_protocol::protocol::StrBytes;
use regex_lite::Regex;
use tiebeam_topics::batch::Outcome;
use tiebeam_topics::partition::ProducerStatus;
use tiebeam_topics::transaction::{Entry, Member, ProducerEpoch, Scope, State};

use super::outcome::{at_partition, code_of, unless_staged};
use crate::broker::Broker;
use crate::error_code::code;

/// Kafka's names of states. No id is ever in the last two here.
const STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "PrepareEpochFence",
    "Dead",
];

impl Broker {
    /// Lists the ids that this broker coordinates. Clients ask all brokers.
    pub(crate) async fn list_transactions(&self, request: ListTransactionsRequest) -> ListTransactionsResponse {
        let refusal = |code: ResponseError| ListTransactionsResponse::default().with_error_code(code.code());
        let pattern = request.transactional_id_pattern.as_deref().filter(|pattern| !pattern.is_empty());
        let Ok(pattern) = pattern.map(|pattern| Regex::new(&format!("^(?:{pattern})$"))).transpose() else {
            return refusal(ResponseError::InvalidRegularExpression);
        };

        let all = match unless_staged(self.transactions.list().await).unwrap_or(Err(ResponseError::UnsupportedVersion))
        {
            Ok(all) => all,
            Err(code) => return refusal(code),
        };

        let ListTransactionsRequest { state_filters: states, producer_id_filters: producers, duration_filter, .. } =
            request;
        let now_ms = self.clock.now_ms();
        let is_wanted = |(id, entry): &(String, Entry)| {
            let is_long = |scope: &Scope| now_ms.saturating_sub(scope.began_ms) > duration_filter;
            self.check_coordinator(id).is_ok()
                && (states.is_empty() || states.contains(&state_name(entry)))
                && (producers.is_empty() || producers.contains(&ProducerId(entry.producer.id)))
                && (duration_filter < 0 || scope_of(entry).is_some_and(is_long))
                && pattern.as_ref().is_none_or(|pattern| pattern.is_match(id))
        };

        let found = all.into_iter().filter(is_wanted).map(|(id, entry)| {
            list_transactions_response::TransactionState::default()
                .with_transactional_id(TransactionalId(StrBytes::from_string(id)))
                .with_producer_id(ProducerId(entry.producer.id))
                .with_transaction_state(state_name(&entry))
        });
        let unknown = states.iter().filter(|name| !STATES.contains(&name.as_str())).cloned();
        let answer = ListTransactionsResponse::default().with_unknown_state_filters(unknown.collect());
        answer.with_transaction_states(found.collect())
    }

    pub(crate) async fn describe_transactions(
        &self,
        request: DescribeTransactionsRequest,
    ) -> DescribeTransactionsResponse {
        let mut states = Vec::with_capacity(request.transactional_ids.len());
        for id in request.transactional_ids {
            let state = match self.entry_of(&id).await {
                Ok(entry) => describe(&entry),
                Err(code) => describe_transactions_response::TransactionState::default().with_error_code(code.code()),
            };
            states.push(state.with_transactional_id(id));
        }
        DescribeTransactionsResponse::default().with_transaction_states(states)
    }

    async fn entry_of(&self, id: &str) -> Result<Entry, ResponseError> {
        self.check_coordinator(id)?;
        let found = unless_staged(self.transactions.describe(id).await).ok_or(ResponseError::UnsupportedVersion)?;
        found?.ok_or(ResponseError::TransactionalIdNotFound)
    }

    pub(crate) async fn describe_producers(&self, request: DescribeProducersRequest) -> DescribeProducersResponse {
        let topics =
            request.topics.into_iter().map(async |TopicRequest { name, partition_indexes, .. }: TopicRequest| {
                let partitions = partition_indexes.into_iter().map(async |partition: i32| {
                    let answer = PartitionResponse::default().with_partition_index(partition).with_error_message(None);
                    match self.producers_of(&name, partition).await {
                        Ok(producers) => {
                            answer.with_active_producers(producers.into_iter().map(producer_state).collect())
                        }
                        Err(code) => answer.with_error_code(code.code()),
                    }
                });
                let partitions = join_all(partitions).await;
                TopicResponse::default().with_name(name).with_partitions(partitions)
            });
        DescribeProducersResponse::default().with_topics(join_all(topics).await)
    }

    async fn producers_of(&self, topic: &str, partition: i32) -> Result<Vec<ProducerStatus>, ResponseError> {
        let at = self.partition(topic, partition).await?;
        let producers = self.topics.unless_offline(&at, self.topics.producers(&at)).await;
        producers.and_then(Result::ok).ok_or(ResponseError::NotLeaderOrFollower)
    }

    /// Aborts transactions for an operator. In Kafka, coordinators send this request too.
    pub(crate) async fn write_markers(&self, request: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse {
        let mut markers = Vec::with_capacity(request.markers.len());
        for marker in &request.markers {
            let mut topics = Vec::with_capacity(marker.topics.len());
            for topic in &marker.topics {
                let mut partitions = Vec::with_capacity(topic.partition_indexes.len());
                for partition in &topic.partition_indexes {
                    let aborted = self.abort_in(marker, &topic.name, *partition).await;
                    let result = WritableTxnMarkerPartitionResult::default().with_partition_index(*partition);
                    partitions.push(result.with_error_code(code(aborted)));
                }
                topics.push(
                    WritableTxnMarkerTopicResult::default().with_name(topic.name.clone()).with_partitions(partitions),
                );
            }
            markers.push(WritableTxnMarkerResult::default().with_producer_id(marker.producer_id).with_topics(topics));
        }
        WriteTxnMarkersResponse::default().with_markers(markers)
    }

    async fn abort_in(&self, marker: &WritableTxnMarker, topic: &str, partition: i32) -> Result<(), ResponseError> {
        if marker.transaction_result {
            // Only the producer knows whether its transaction is complete.
            return Err(ResponseError::InvalidRequest);
        }
        let meta = self.partition(topic, partition).await?;
        let member = Member { topic: topic.to_owned(), partition: partition.unsigned_abs(), meta, has_records: true };
        let producer = ProducerEpoch { id: marker.producer_id.0, epoch: marker.producer_epoch };
        self.transactions.abort_in(&member, producer).await.map_err(|error| at_partition(code_of(&error)))
    }
}

const fn scope_of(entry: &Entry) -> Option<&Scope> {
    match &entry.state {
        State::Open(scope) | State::Ending(_, scope) => Some(scope),
        State::Empty | State::Ended(_) => None,
    }
}

fn state_name(entry: &Entry) -> StrBytes {
    StrBytes::from_static_str(match entry.state {
        State::Empty | State::Ended(None) => "Empty",
        State::Open(_) => "Ongoing",
        State::Ending(Outcome::Commit, _) => "PrepareCommit",
        State::Ending(Outcome::Abort, _) => "PrepareAbort",
        State::Ended(Some(Outcome::Commit)) => "CompleteCommit",
        State::Ended(Some(Outcome::Abort)) => "CompleteAbort",
    })
}

fn describe(entry: &Entry) -> describe_transactions_response::TransactionState {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for member in
        scope_of(entry).into_iter().flat_map(|scope| scope.members.values()).filter(|member| member.has_records)
    {
        topics.entry(&member.topic).or_default().push(member.partition.cast_signed());
    }
    let topic = |(name, partitions): (&str, Vec<i32>)| {
        TopicData::default().with_topic(TopicName(StrBytes::from_string(name.to_owned()))).with_partitions(partitions)
    };
    describe_transactions_response::TransactionState::default()
        .with_transaction_state(state_name(entry))
        .with_transaction_timeout_ms(entry.timeout_ms.cast_signed())
        .with_transaction_start_time_ms(scope_of(entry).map_or(-1, |scope| scope.began_ms))
        .with_producer_id(ProducerId(entry.producer.id))
        .with_producer_epoch(entry.producer.epoch)
        .with_topics(topics.into_iter().map(topic).collect())
}

fn producer_state(producer: ProducerStatus) -> ProducerState {
    ProducerState::default()
        .with_producer_id(ProducerId(producer.id))
        .with_producer_epoch(producer.epoch.into())
        .with_last_sequence(producer.last_sequence.unwrap_or(-1))
        .with_last_timestamp(producer.last_timestamp_ms)
        // Coordinators have no epochs: the key store orders their steps.
        .with_coordinator_epoch(-1)
        .with_current_txn_start_offset(producer.open.map_or(-1, |(_, first)| first.get() as i64))
}
