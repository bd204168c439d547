//! Describes the group `meta`, which holds what Kafka keeps in its metadata log (KIP-836).

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_quorum_response::{Listener, Node, PartitionData, ReplicaState, TopicData};
use kafka_protocol::messages::{BrokerId, DescribeQuorumRequest, DescribeQuorumResponse};
use tiebeam_topics::ReplicaSet;
use tiebeam_wire::{GroupId, NodeId};

use crate::broker::Broker;
use crate::brokers::{Advertised, broker_id};
use crate::leader_epochs::epoch_of;

/// The topic whose only partition stands for the metadata log.
const METADATA_TOPIC: &str = "__cluster_metadata";

/// From this version on, the answer has the addresses of the voters.
const HAS_NODES: i16 = 2;

impl Broker {
    pub(crate) async fn describe_quorum(&self, request: DescribeQuorumRequest, version: i16) -> DescribeQuorumResponse {
        let health = self.topics.replica_sets().await;
        let meta = health.get(&GroupId::META).cloned().unwrap_or_default();
        let mut answer = DescribeQuorumResponse::default();

        let [topic] = &request.topics[..] else { return answer.with_error_code(ResponseError::InvalidRequest.code()) };
        let [asked] = &topic.partitions[..] else {
            return answer.with_error_code(ResponseError::InvalidRequest.code());
        };

        let refused =
            |code: ResponseError| PartitionData::default().with_error_code(code.code()).with_leader_id(BrokerId(-1));
        let partition = match (&**topic.topic_name, asked.partition_index, meta.leader) {
            (METADATA_TOPIC, 0, Some(leader)) => quorum(&meta, leader),
            (METADATA_TOPIC, 0, None) => refused(ResponseError::NotLeaderOrFollower),
            _ => refused(ResponseError::UnknownTopicOrPartition),
        };
        let partitions = vec![partition.with_partition_index(asked.partition_index)];
        answer.topics.push(TopicData::default().with_topic_name(topic.topic_name.clone()).with_partitions(partitions));

        if version >= HAS_NODES {
            let voters = self.brokers.all().into_iter().filter(|(node, _)| meta.replicas.contains(node));
            answer.nodes.extend(voters.map(|(node, Advertised { host, port })| {
                let listener = Listener::default().with_name(self.security_protocol().into());
                let listeners = vec![listener.with_host(host.into()).with_port(port)];
                Node::default().with_node_id(BrokerId(broker_id(node))).with_listeners(listeners)
            }));
        }
        answer
    }
}

/// Describes `meta`. The end of a replica's log is the last entry that it has applied.
fn quorum(meta: &ReplicaSet, leader: NodeId) -> PartitionData {
    let end =
        |node: NodeId| meta.applied.iter().find(|(replica, _)| *replica == node).map_or(-1, |(_, end)| *end as i64);
    let state = |node: NodeId| {
        ReplicaState::default().with_replica_id(BrokerId(broker_id(node))).with_log_end_offset(end(node))
    };
    let learners = meta.applied.iter().map(|(node, _)| *node).filter(|node| !meta.replicas.contains(node));
    PartitionData::default()
        .with_leader_id(BrokerId(broker_id(leader)))
        .with_leader_epoch(epoch_of(meta))
        .with_high_watermark(end(leader))
        .with_current_voters(meta.replicas.iter().copied().map(state).collect())
        .with_observers(learners.map(state).collect())
}
