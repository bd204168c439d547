//! A transactional producer that sends single requests.

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::fetch_response::{AbortedTransaction, PartitionData};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, GroupId, InitProducerIdRequest,
    OffsetFetchRequest, ProducerId, TransactionalId, TxnOffsetCommitRequest,
};
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::records::{Compression, Record};
use tiebeam_node::Node;

use super::client::{Client, create, decode, encode, fetch, produce, record, topic_name};

pub(super) const TOPIC: &str = "orders";

/// A producer with a transactional id. Its methods return error codes.
pub(super) struct Producer {
    pub(super) client: Client,
    pub(super) id: ProducerId,
    pub(super) epoch: i16,
    /// The offset that was acknowledged for its last batch.
    pub(super) acknowledged: i64,
}

pub(super) fn transactional_id() -> TransactionalId {
    TransactionalId(StrBytes::from_static_str("transfer"))
}

pub(super) fn group() -> GroupId {
    GroupId(StrBytes::from_static_str("billing"))
}

impl Producer {
    pub(super) async fn start(node: &Node) -> Self {
        create(node, TOPIC).await;
        Self::connect(node).await
    }

    pub(super) async fn connect(node: &Node) -> Self {
        let mut client = Client::connect(node.kafka().unwrap()).await;
        let request = InitProducerIdRequest::default().with_transactional_id(Some(transactional_id()));
        let answer = client.call(request.with_transaction_timeout_ms(600_000), 4).await;
        assert_eq!(answer.error_code, 0);
        Self { client, id: answer.producer_id, epoch: answer.producer_epoch, acknowledged: -1 }
    }

    pub(super) async fn begin(&mut self) {
        assert_eq!(self.add(vec![0]).await, [0]);
    }

    pub(super) async fn add(&mut self, partitions: Vec<i32>) -> Vec<i16> {
        let topic = AddPartitionsToTxnTopic::default().with_name(topic_name(TOPIC)).with_partitions(partitions);
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(transactional_id())
            .with_v3_and_below_producer_id(self.id)
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(vec![topic]);
        let answer = self.client.call(request, 3).await;
        answer.results_by_topic_v3_and_below[0].results_by_partition.iter().map(|of| of.partition_error_code).collect()
    }

    pub(super) async fn send(&mut self, sequence: i32, value: &'static str) -> i16 {
        self.send_record(sequence, record(0, value), Compression::None).await
    }

    pub(super) async fn send_record(&mut self, sequence: i32, record: Record, compression: Compression) -> i16 {
        self.send_to(0, sequence, record, compression).await
    }

    pub(super) async fn send_to(
        &mut self,
        partition: i32,
        sequence: i32,
        record: Record,
        compression: Compression,
    ) -> i16 {
        let producer_id = self.id.0;
        let producer_epoch = self.epoch;
        let sent = Record { transactional: true, producer_id, producer_epoch, sequence, ..record };
        let mut request = produce(TOPIC, encode(&[sent], compression), -1);
        request.topic_data[0].partition_data[0].index = partition;
        let answer = self.client.call(request.with_transactional_id(Some(transactional_id())), 9).await;
        self.acknowledged = answer.responses[0].partition_responses[0].base_offset;
        answer.responses[0].partition_responses[0].error_code
    }

    pub(super) async fn add_group(&mut self) {
        let request = AddOffsetsToTxnRequest::default().with_transactional_id(transactional_id());
        let request = request.with_producer_id(self.id).with_producer_epoch(self.epoch).with_group_id(group());
        assert_eq!(self.client.call(request, 3).await.error_code, 0);
    }

    pub(super) async fn send_offset(&mut self, partition: i32, offset: i64, text_bytes: usize) -> i16 {
        let at = TxnOffsetCommitRequestPartition::default()
            .with_partition_index(partition)
            .with_committed_offset(offset)
            .with_committed_metadata(Some(StrBytes::from_string("m".repeat(text_bytes))));
        let topic = TxnOffsetCommitRequestTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![at]);
        let request = TxnOffsetCommitRequest::default().with_transactional_id(transactional_id());
        let request = request.with_producer_id(self.id).with_producer_epoch(self.epoch).with_group_id(group());
        self.client.call(request.with_topics(vec![topic]), 3).await.topics[0].partitions[0].error_code
    }

    pub(super) async fn end(&mut self, committed: bool) -> i16 {
        let request = EndTxnRequest::default().with_transactional_id(transactional_id()).with_committed(committed);
        self.client.call(request.with_producer_id(self.id).with_producer_epoch(self.epoch), 3).await.error_code
    }

    pub(super) async fn fetch_committed(&mut self, offset: i64) -> PartitionData {
        let request = fetch(TOPIC, offset, 0).with_isolation_level(1);
        self.client.call(request, 12).await.responses.remove(0).partitions.remove(0)
    }

    /// Returns the values of one fetch that a consumer of committed records passes on, by the rules of Kafka's clients.
    pub(super) async fn stored(&mut self) -> Vec<bytes::Bytes> {
        let fetched = self.fetch_committed(0).await;
        let mut aborted = fetched.aborted_transactions.unwrap();
        let mut values = Vec::new();
        for record in decode(fetched.records) {
            let is_its =
                |of: &AbortedTransaction| of.producer_id.0 == record.producer_id && of.first_offset <= record.offset;
            if record.control {
                aborted.retain(|of| !is_its(of));
            } else if !(record.transactional && aborted.iter().any(is_its)) {
                values.extend(record.value);
            }
        }
        values
    }
}

/// Returns the error code and the stable offset of the group.
pub(super) async fn stable_offset(client: &mut Client) -> (i16, i64) {
    let topic = OffsetFetchRequestTopic::default().with_name(topic_name(TOPIC)).with_partition_indexes(vec![0]);
    let request = OffsetFetchRequest::default().with_group_id(group()).with_topics(Some(vec![topic]));
    let answer = client.call(request.with_require_stable(true), 7).await;
    (answer.topics[0].partitions[0].error_code, answer.topics[0].partitions[0].committed_offset)
}
