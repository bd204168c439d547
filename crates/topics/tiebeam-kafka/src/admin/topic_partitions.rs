//! Describes topics page by page (KIP-966).

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition as Partition, DescribeTopicPartitionsResponseTopic as Topic,
};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use kafka_protocol::messages::{DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, MetadataRequest};

use crate::broker::Broker;

/// The most partitions in a page; the default of Kafka's `max.request.partition.size.limit`. A cursor leads to the
/// rest.
const PAGE_PARTITIONS_MAX: i32 = 2_000;

/// The version of Metadata that has all which a page has.
const METADATA_VERSION: i16 = 12;

impl Broker {
    /// Answers with one page of what Metadata says about the topics; `None` if the topics are unknown now.
    pub(crate) async fn describe_topic_partitions(
        &self,
        request: DescribeTopicPartitionsRequest,
    ) -> Option<DescribeTopicPartitionsResponse> {
        let DescribeTopicPartitionsRequest { topics, response_partition_limit, cursor, .. } = request;
        let from = cursor.map(|asked| {
            Cursor::default().with_topic_name(asked.topic_name).with_partition_index(asked.partition_index)
        });
        let is_valid =
            |from: &Cursor| from.partition_index >= 0 && topics.iter().any(|topic| topic.name == from.topic_name);
        if !topics.is_empty() && !from.as_ref().is_none_or(is_valid) {
            let refused = Topic::default().with_error_code(ResponseError::InvalidRequest.code());
            let refused = topics.into_iter().map(|topic| refused.clone().with_name(Some(topic.name)));
            return Some(DescribeTopicPartitionsResponse::default().with_topics(refused.collect()));
        }

        let named: Vec<_> =
            topics.into_iter().map(|topic| MetadataRequestTopic::default().with_name(Some(topic.name))).collect();
        let request = MetadataRequest::default().with_topics(Some(named).filter(|named| !named.is_empty()));
        let request = request.with_allow_auto_topic_creation(false).with_include_topic_authorized_operations(true);
        let described = self.metadata(request, METADATA_VERSION).await?.topics;

        Some(page(
            described,
            &from.unwrap_or_default(),
            response_partition_limit.clamp(1, PAGE_PARTITIONS_MAX) as usize,
        ))
    }
}

/// Returns up to `room` partitions of `topics`, beginning at `from`.
fn page(mut topics: Vec<MetadataResponseTopic>, from: &Cursor, mut room: usize) -> DescribeTopicPartitionsResponse {
    topics.retain(|topic| topic.name.as_ref().is_some_and(|name| *name >= from.topic_name));
    topics.sort_by(|a, b| a.name.cmp(&b.name));

    let mut page = DescribeTopicPartitionsResponse::default();
    for mut topic in topics {
        let name = topic.name.unwrap_or_default();
        topic
            .partitions
            .retain(|partition| name != from.topic_name || partition.partition_index >= from.partition_index);

        let next = topic.partitions.get(room).map(|partition| partition.partition_index);
        // A full page still takes a topic that has no partition to list.
        if room > 0 || next.is_none() {
            let partitions: Vec<_> = topic.partitions.into_iter().take(room).map(describe_partition).collect();
            room -= partitions.len();
            let described = Topic::default().with_name(Some(name.clone())).with_topic_id(topic.topic_id);
            let described = described.with_error_code(topic.error_code).with_is_internal(topic.is_internal);
            let described = described.with_topic_authorized_operations(topic.topic_authorized_operations);
            page.topics.push(described.with_partitions(partitions));
        }

        if let Some(index) = next {
            return page.with_next_cursor(Some(Cursor::default().with_topic_name(name).with_partition_index(index)));
        }
    }
    page
}

fn describe_partition(partition: MetadataResponsePartition) -> Partition {
    Partition::default()
        .with_partition_index(partition.partition_index)
        .with_leader_id(partition.leader_id)
        .with_leader_epoch(partition.leader_epoch)
        .with_replica_nodes(partition.replica_nodes)
        .with_isr_nodes(partition.isr_nodes)
        .with_offline_replicas(partition.offline_replicas)
        // Java's client can't read null here.
        .with_eligible_leader_replicas(Some(Vec::new()))
        .with_last_known_elr(Some(Vec::new()))
}
