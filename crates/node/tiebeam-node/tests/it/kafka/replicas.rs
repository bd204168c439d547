//! Tests the requests that choose the nodes and the leaders of partitions.

use std::cell::Cell;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use kafka_protocol::messages::create_partitions_request::{CreatePartitionsAssignment, CreatePartitionsTopic};
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::list_partition_reassignments_response::OngoingPartitionReassignment;
use kafka_protocol::messages::metadata_response::MetadataResponsePartition;
use kafka_protocol::messages::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, CreatePartitionsRequest, CreateTopicsRequest, DescribeLogDirsRequest,
    ElectLeadersRequest, ListOffsetsRequest, ListPartitionReassignmentsRequest, MetadataRequest,
    OffsetForLeaderEpochRequest, ProduceRequest,
};
use kafka_protocol::records::{Compression, Record};
use tiebeam_node::Node;
use tiebeam_node::world::timeout;

use super::client::{Client, batch, decode, encode, produce, record, topic_name};
use super::cluster;
use super::health::metadata_when;

const INVALID: i16 = ResponseError::InvalidReplicaAssignment.code();
const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

fn ids(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

/// Connects to `node`, and waits until it knows all three brokers.
async fn connect(node: &Node) -> Client {
    let mut client = Client::connect(node.kafka().unwrap()).await;
    while client.call(MetadataRequest::default().with_topics(None), 12).await.brokers.len() < 3 {}
    client
}

/// Asks where the records of `epoch` end in `t`, as a client that takes `known` for the present epoch. Returns the error
/// code, an epoch and the offset.
async fn end_of_epoch(client: &mut Client, known: i32, epoch: i32) -> (i16, i32, i64) {
    let asked = OffsetForLeaderPartition::default().with_current_leader_epoch(known).with_leader_epoch(epoch);
    let topic = OffsetForLeaderTopic::default().with_topic(topic_name("t")).with_partitions(vec![asked]);
    let answer = client.call(OffsetForLeaderEpochRequest::default().with_topics(vec![topic]), 4).await;
    let found = &answer.topics[0].partitions[0];
    (found.error_code, found.leader_epoch, found.end_offset)
}

/// Creates the topic `t` with a partition on each list of `brokers`.
async fn create(client: &mut Client, brokers: &[&[i32]]) -> i16 {
    let assignment = |(index, brokers): (i32, &&[i32])| {
        CreatableReplicaAssignment::default().with_partition_index(index).with_broker_ids(ids(brokers))
    };
    let topic =
        CreatableTopic::default().with_name(topic_name("t")).with_num_partitions(-1).with_replication_factor(-1);
    let topic = topic.with_assignments((0..).zip(brokers).map(assignment).collect());
    client.call(CreateTopicsRequest::default().with_topics(vec![topic]), 7).await.topics[0].error_code
}

fn reassignment(partition: i32, brokers: Option<&[i32]>) -> AlterPartitionReassignmentsRequest {
    let partition = ReassignablePartition::default().with_partition_index(partition).with_replicas(brokers.map(ids));
    let topic = ReassignableTopic::default().with_name(topic_name("t")).with_partitions(vec![partition]);
    AlterPartitionReassignmentsRequest::default().with_topics(vec![topic])
}

async fn reassign(client: &mut Client, partition: i32, brokers: Option<&[i32]>) -> i16 {
    client.call(reassignment(partition, brokers), 0).await.responses[0].partitions[0].error_code
}

async fn moves(client: &mut Client) -> Vec<OngoingPartitionReassignment> {
    let answer = client.call(ListPartitionReassignmentsRequest::default().with_topics(None), 0).await;
    assert_eq!(answer.error_code, 0);
    answer.topics.into_iter().filter(|topic| topic.name == topic_name("t")).flat_map(|topic| topic.partitions).collect()
}

async fn elect(client: &mut Client, kind: i8, partition: i32) -> i16 {
    let asked = TopicPartitions::default().with_topic(topic_name("t")).with_partitions(vec![partition]);
    let request = ElectLeadersRequest::default().with_election_type(kind).with_topic_partitions(Some(vec![asked]));
    client.call(request, 2).await.replica_election_results[0].partition_result[0].error_code
}

/// Returns the partitions of `t` that have a replica on `node`.
async fn held(node: &Node) -> Vec<i32> {
    let request = DescribeLogDirsRequest::default().with_topics(None);
    let dirs = Client::connect(node.kafka().unwrap()).await.call(request, 4).await.results;
    let topics = dirs.into_iter().flat_map(|dir| dir.topics).filter(|topic| topic.name == topic_name("t"));
    topics.flat_map(|topic| topic.partitions).map(|partition| partition.partition_index).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_partitions_are_on_the_chosen_brokers_and_their_first_replicas_lead() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = Box::pin(cluster::start(dir.path())).await;
    let mut client = connect(&nodes[0]).await;
    for refused in [&[&[1, 1][..]][..], &[&[9]], &[&[-1]], &[&[]], &[&[1], &[2, 3]], &[&[1, 2, 3, 4]]] {
        assert_eq!(create(&mut client, refused).await, INVALID, "{refused:?}");
    }
    assert_eq!(create(&mut client, &[&[3, 2], &[2, 1]]).await, 0);
    for (brokers, code) in [(&[&[1][..]][..], INVALID), (&[&[1, 3], &[1, 3]], INVALID), (&[&[1, 3]], 0)] {
        let assignments = brokers.iter().map(|of| CreatePartitionsAssignment::default().with_broker_ids(ids(of)));
        let topic = CreatePartitionsTopic::default().with_name(topic_name("t")).with_count(3);
        let request =
            CreatePartitionsRequest::default().with_topics(vec![topic.with_assignments(Some(assignments.collect()))]);
        for validate_only in [true, false] {
            let answer = client.call(request.clone().with_validate_only(validate_only), 3).await;
            assert_eq!(answer.results[0].error_code, code, "{brokers:?}");
        }
    }
    let partitions = metadata_when(&mut client, "t", |all| all.iter().map(|of| of.leader_id).eq(ids(&[3, 2, 1]))).await;
    let replicas: Vec<_> = partitions.iter().map(|partition| partition.replica_nodes.clone()).collect();
    assert_eq!(replicas, [ids(&[3, 2]), ids(&[2, 1]), ids(&[1, 3])]);
    assert_eq!([held(&nodes[0]).await, held(&nodes[1]).await, held(&nodes[2]).await], [[1, 2], [0, 1], [0, 2]]);

    nodes[0].handle().topics().create("u", 3).await.unwrap();
    let are_preferred = |all: &[MetadataResponsePartition]| {
        all.iter().all(|of| of.leader_epoch >= 0 && of.leader_id == of.replica_nodes[0])
    };
    metadata_when(&mut client, "u", are_preferred).await;
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reassignment_moves_the_records_and_waits_for_a_broker_until_it_is_cancelled() {
    let dir = tempfile::tempdir().unwrap();
    let [first, second, third] = Box::pin(cluster::start(dir.path())).await;
    let mut client = connect(&first).await;
    let topics = first.handle().topics();
    assert_eq!(create(&mut client, &[&[1]]).await, 0);
    assert_eq!(client.produce("t", batch(&["pear"])).await.error_code, 0);
    assert_eq!(reassign(&mut client, 0, None).await, ResponseError::NoReassignmentInProgress.code());
    assert_eq!(reassign(&mut client, 1, Some(&[2])).await, ResponseError::UnknownTopicOrPartition.code());
    assert_eq!(reassign(&mut client, 0, Some(&[9])).await, INVALID);
    let same_count = reassignment(0, Some(&[1, 2, 3])).with_allow_replication_factor_change(false);
    let code = client.call(same_count, 1).await.responses[0].partitions[0].error_code;
    assert_eq!(code, ResponseError::InvalidReplicationFactor.code());

    // More replicas for all partitions are more replicas for the topic.
    assert_eq!(reassign(&mut client, 0, Some(&[3, 1, 2])).await, 0);
    metadata_when(&mut client, "t", |all| all[0].isr_nodes == ids(&[3, 1, 2])).await;
    topics.update("t").set("min.insync.replicas", 2).await.unwrap();
    assert_eq!(reassign(&mut client, 0, Some(&[2])).await, INVALID);
    topics.update("t").reset("min.insync.replicas").await.unwrap();

    assert_eq!(reassign(&mut client, 0, Some(&[2])).await, 0);
    while !moves(&mut client).await.is_empty() || !held(&first).await.is_empty() {}
    metadata_when(&mut client, "t", |all| all[0].replica_nodes == ids(&[2]) && all[0].leader_id == 2).await;
    assert_eq!(decode(client.fetch("t", 0, 1_000).await.records)[0].value.as_deref(), Some(&b"pear"[..]));

    third.stop().await;
    assert_eq!(reassign(&mut client, 0, Some(&[3])).await, 0);
    let [listed] = &moves(&mut client).await[..] else { panic!("one partition moves") };
    assert_eq!(
        [&listed.replicas, &listed.adding_replicas, &listed.removing_replicas],
        [&ids(&[3, 2]), &ids(&[3]), &ids(&[2])]
    );
    assert_eq!(reassign(&mut client, 0, None).await, 0);
    assert_eq!((moves(&mut client).await, held(&second).await), (Vec::new(), vec![0]));

    // The cluster chooses again once the topic is given a number of replicas.
    topics.admin().set_replicas("t", 3).await.unwrap();
    metadata_when(&mut client, "t", |all| all[0].isr_nodes.contains(&BrokerId(1))).await;
    second.stop().await;
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn election_makes_the_first_replica_the_leader_of_a_later_epoch() {
    let dir = tempfile::tempdir().unwrap();
    let [first, second, third] = Box::pin(cluster::start(dir.path())).await;
    let mut client = connect(&first).await;
    assert_eq!(create(&mut client, &[&[2, 1, 3]]).await, 0);
    assert_eq!(client.produce("t", batch(&["a", "b"])).await.error_code, 0);
    let before = metadata_when(&mut client, "t", |all| all[0].leader_epoch >= 0 && all[0].isr_nodes.len() == 3).await;
    let order = if before[0].leader_id == 3 { [2, 1, 3] } else { [3, 1, 2] };
    let epoch = before[0].leader_epoch;
    assert_eq!(reassign(&mut client, 0, Some(&order)).await, 0);
    assert_eq!(moves(&mut client).await, []);
    assert_eq!(elect(&mut client, PREFERRED, 0).await, 0);
    for kind in [PREFERRED, UNCLEAN] {
        assert_eq!(elect(&mut client, kind, 0).await, ResponseError::ElectionNotNeeded.code());
        assert_eq!(elect(&mut client, kind, 1).await, ResponseError::UnknownTopicOrPartition.code());
    }
    let after =
        metadata_when(&mut client, "t", |all| all[0].leader_id == order[0] && all[0].leader_epoch > epoch).await;
    assert_eq!(after[0].replica_nodes, ids(&order));

    let later = after[0].leader_epoch;
    assert_eq!(end_of_epoch(&mut client, epoch, epoch).await, (ResponseError::FencedLeaderEpoch.code(), -1, -1));
    assert_eq!(end_of_epoch(&mut client, later, epoch).await, (0, epoch, 2));

    assert_eq!(client.produce("t", batch(&["c"])).await.error_code, 0);
    assert_eq!(end_of_epoch(&mut client, later, later).await, (0, later, 3));
    assert_eq!(end_of_epoch(&mut client, later, later + 9).await, (0, -1, -1), "as of a topic that was deleted");
    let mut records = Vec::new();
    while records.len() < 3 {
        records = decode(client.fetch("t", 0, 100).await.records);
    }
    // The leader may have changed between the first records and the first metadata.
    let earlier = records[0].partition_leader_epoch;
    assert!((0..=epoch).contains(&earlier), "{earlier} {epoch}");
    assert_eq!(records.iter().map(|of| of.partition_leader_epoch).collect::<Vec<_>>(), [earlier, earlier, later]);
    assert_eq!(end_of_epoch(&mut client, later, later - 1).await, (0, earlier, 2));
    for (timestamp, expected) in [(-2, (0, earlier)), (0, (0, earlier)), (-1, (3, later)), (i64::MAX, (-1, -1))] {
        let partitions = vec![ListOffsetsPartition::default().with_timestamp(timestamp)];
        let topic = ListOffsetsTopic::default().with_name(topic_name("t")).with_partitions(partitions);
        let answer = client.call(ListOffsetsRequest::default().with_topics(vec![topic]), 7).await;
        let found = &answer.topics[0].partitions[0];
        assert_eq!((found.offset, found.leader_epoch), expected, "{timestamp}");
    }

    assert_eq!(reassign(&mut client, 0, Some(&[3, 1, 2])).await, 0);
    third.stop().await;
    metadata_when(&mut client, "t", |all| all[0].offline_replicas == ids(&[3])).await;
    assert_eq!(elect(&mut client, PREFERRED, 0).await, ResponseError::PreferredLeaderNotAvailable.code());
    second.stop().await;
    first.stop().await;
}

/// Sends numbered records to `t`, twenty requests at a time, until `is_done`. Returns the offsets and numbers of those
/// that were acknowledged.
async fn send_numbers(producer: &mut Client, is_done: &Cell<bool>) -> Vec<(usize, u64)> {
    let mut sent = 0;
    let mut acknowledged = Vec::new();
    while !is_done.get() {
        for number in sent..sent + 20 {
            let records = [Record { value: Some(format!("{number}").into()), ..record(0, "") }];
            producer.send(&produce("t", encode(&records, Compression::None), -1), 9).await;
        }
        for number in sent..sent + 20 {
            let (_, answer) = producer.receive::<ProduceRequest>(9).await;
            let answer = &answer.responses[0].partition_responses[0];
            acknowledged.extend((answer.error_code == 0).then_some((answer.base_offset as usize, number)));
        }
        sent += 20;
    }
    acknowledged
}

/// Fails if a request overtakes an earlier one, or gets a wrong offset, when its node gains or loses the leadership.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_in_flight_keep_their_order_while_the_leader_changes() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = Box::pin(cluster::start(dir.path())).await;
    let mut operator = connect(&nodes[0]).await;
    let mut producer = connect(&nodes[0]).await;
    assert_eq!(create(&mut operator, &[&[1, 2, 3]]).await, 0);
    metadata_when(&mut operator, "t", |all| all[0].isr_nodes.len() == 3).await;
    let is_done = Cell::new(false);
    let change_leaders = async {
        for order in [[1, 2, 3], [2, 1, 3], [1, 2, 3], [3, 1, 2], [1, 2, 3]] {
            assert_eq!(reassign(&mut operator, 0, Some(&order)).await, 0);
            while elect(&mut operator, PREFERRED, 0).await != ResponseError::ElectionNotNeeded.code() {}
        }
        is_done.set(true);
    };
    let run = async {
        let ((), acknowledged) = tokio::join!(change_leaders, send_numbers(&mut producer, &is_done));
        let number = |of: Record| str::from_utf8(&of.value.unwrap()).unwrap().parse::<u64>().unwrap();
        let mut stored = Vec::new();
        while stored.len() <= acknowledged.last().unwrap().0 {
            let records = decode(producer.fetch("t", stored.len() as i64, 1_000).await.records);
            stored.extend(records.into_iter().map(number));
        }
        (acknowledged, stored)
    };
    let (acknowledged, stored) = timeout(Duration::from_mins(2), Box::pin(run)).await.unwrap();
    assert!(acknowledged.is_sorted() && stored.is_sorted(), "{acknowledged:?} {stored:?}");
    assert!(acknowledged.iter().all(|(offset, number)| stored[*offset] == *number), "{acknowledged:?} {stored:?}");
    futures::future::join_all(nodes.map(Node::stop)).await;
}
