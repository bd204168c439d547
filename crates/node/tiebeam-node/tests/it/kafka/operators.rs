//! Tests the requests by which the tools of operators look at a broker.
#![expect(deprecated, reason = "the former ways to create and change topics must keep working")]

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::describe_topic_partitions_request::{Cursor, TopicRequest};
use kafka_protocol::messages::{
    AlterReplicaLogDirsRequest, CreatePartitionsRequest, CreateTopicsRequest, DescribeLogDirsRequest,
    DescribeQuorumRequest, DescribeTopicPartitionsRequest, ElectLeadersRequest, ListConfigResourcesRequest,
};
use tiebeam_node::topics::catalog::{NewTopic, Retention};
use tiebeam_node::topics::settings::SettingChanges;

use super::client::{Client, batch, create, topic_name};
use crate::site::start;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_directories_have_the_sizes_of_their_replicas() {
    let (node, dir) = start().await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    create(&node, "orders").await;
    let new = NewTopic { name: "scratch".to_owned(), partitions: 1, replicas: None, retention: Retention::default() };
    node.handle().topics().create_with_settings(new, SettingChanges::new().set("storage", "memory")).await.unwrap();
    let records = batch(&["one", "two"]);
    for topic in ["orders", "scratch"] {
        assert_eq!(client.produce(topic, records.clone()).await.error_code, 0);
    }

    let asked = DescribableLogDirTopic::default().with_topic(topic_name("orders")).with_partitions(vec![0, 1]);
    let request = DescribeLogDirsRequest::default().with_topics(Some(vec![asked]));
    assert_eq!(client.call(request.clone(), 1).await.results.len(), 2);
    let [disk, memory] = &client.call(request, 4).await.results[..] else { panic!("there are two directories") };
    assert!(disk.log_dir.starts_with(dir.path().to_str().unwrap()), "{disk:?}");
    assert!((1..disk.total_bytes).contains(&disk.usable_bytes), "{disk:?}");
    let sizes: Vec<_> = disk.topics.iter().flat_map(|of| &of.partitions).map(|of| of.partition_size).collect();
    assert_eq!((sizes, &*memory.log_dir, &*memory.topics), (vec![records.len() as i64], "memory", &[][..]));

    for (path, partition, code) in [
        (disk.log_dir.clone(), 0, 0),
        (disk.log_dir.clone(), 1, ResponseError::ReplicaNotAvailable.code()),
        (memory.log_dir.clone(), 0, ResponseError::PolicyViolation.code()),
        ("/nowhere".into(), 0, ResponseError::LogDirNotFound.code()),
    ] {
        let topic = AlterReplicaLogDirTopic::default().with_name(topic_name("orders")).with_partitions(vec![partition]);
        let dirs = vec![AlterReplicaLogDir::default().with_path(path).with_topics(vec![topic])];
        let answer = client.call(AlterReplicaLogDirsRequest::default().with_dirs(dirs), 2).await;
        assert_eq!(answer.results[0].partitions[0].error_code, code);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_have_each_partition_once() {
    let (node, _dir) = start().await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    for (topic, partitions) in [("b", 1), ("a", 3), ("c", 1)] {
        while node.handle().topics().create(topic, partitions).await.is_err() {}
    }
    for names in [&[][..], &["c", "a", "b"]] {
        let topics = names.iter().map(|name| TopicRequest::default().with_name(topic_name(name))).collect();
        let mut request =
            DescribeTopicPartitionsRequest::default().with_topics(topics).with_response_partition_limit(2);
        let mut pages = Vec::new();
        loop {
            let page = client.call(request.clone(), 0).await;
            let partitions = page.topics.iter().flat_map(|topic| {
                topic.partitions.iter().map(|of| format!("{}{}", **topic.name.as_ref().unwrap(), of.partition_index))
            });
            pages.push(partitions.collect::<Vec<_>>().join(" "));
            let Some(next) = page.next_cursor else { break };
            request.cursor =
                Some(Cursor::default().with_topic_name(next.topic_name).with_partition_index(next.partition_index));
        }
        assert_eq!(pages, ["a0 a1", "a2 b0", "c0"]);
    }
    let unknown =
        DescribeTopicPartitionsRequest::default().with_topics(vec![TopicRequest::default().with_name(topic_name("d"))]);
    assert_eq!(client.call(unknown, 0).await.topics[0].error_code, ResponseError::UnknownTopicOrPartition.code());

    let listed = client.call(ListConfigResourcesRequest::default(), 1).await.config_resources;
    let listed: Vec<_> = listed.iter().map(|of| (of.resource_type, &*of.resource_name)).collect();
    assert_eq!(listed, [(4, "1"), (2, "a"), (2, "b"), (2, "c")]);
    assert_eq!(client.call(ListConfigResourcesRequest::default(), 0).await.config_resources, []);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_core_is_the_quorum_and_needs_no_election() {
    let (node, _dir) = start().await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    create(&node, "orders").await;
    let log = TopicData::default().with_topic_name(topic_name("__cluster_metadata"));
    let request =
        DescribeQuorumRequest::default().with_topics(vec![log.with_partitions(vec![PartitionData::default()])]);
    for version in 0..=2 {
        let answer = client.call(request.clone(), version).await;
        let quorum = &answer.topics[0].partitions[0];
        let voters: Vec<_> = quorum.current_voters.iter().map(|of| (of.replica_id.0, of.log_end_offset)).collect();
        assert_eq!((quorum.error_code, quorum.leader_id.0, voters), (0, 1, vec![(1, quorum.high_watermark)]));
        assert!(quorum.high_watermark > 0 && quorum.leader_epoch >= 0, "{quorum:?}");
        assert_eq!(answer.nodes.len(), usize::from(version == 2));

        let elected = client.call(ElectLeadersRequest::default().with_topic_partitions(None), version).await;
        assert_eq!((elected.error_code, &*elected.replica_election_results[0].partition_result), (0, &[][..]));
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn validation_answers_as_the_change_would() {
    let (node, _dir) = start().await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    create(&node, "orders").await;
    let new = |name, partitions, replicas| {
        CreatableTopic::default()
            .with_name(topic_name(name))
            .with_num_partitions(partitions)
            .with_replication_factor(replicas)
    };
    let more = |name, count| CreatePartitionsTopic::default().with_name(topic_name(name)).with_count(count);
    for validate_only in [true, false] {
        for (topics, code) in [
            (vec![new("orders", 1, 1)], ResponseError::TopicAlreadyExists),
            (vec![new("a b", 1, 1)], ResponseError::InvalidTopicException),
            (vec![new("t", 1_001, 1)], ResponseError::InvalidPartitions),
            (vec![new("t", -2, 1)], ResponseError::InvalidPartitions),
            (vec![new("t", 1, 2)], ResponseError::InvalidReplicationFactor),
            (vec![new("t", 1, -2)], ResponseError::InvalidReplicationFactor),
            (vec![new("t", 1, 1), new("t", 2, 1)], ResponseError::InvalidRequest),
        ] {
            let request = CreateTopicsRequest::default().with_topics(topics).with_validate_only(validate_only);
            let codes: Vec<_> = client.call(request.clone(), 7).await.topics.iter().map(|of| of.error_code).collect();
            assert_eq!(codes, [code.code()], "{request:?}");
        }
        for (topic, code) in [
            (more("t", 2), ResponseError::UnknownTopicOrPartition.code()),
            (more("orders", 1), ResponseError::InvalidPartitions.code()),
            (more("orders", 1_001), ResponseError::InvalidPartitions.code()),
            (more("orders", 2), 0),
        ] {
            let request = CreatePartitionsRequest::default().with_topics(vec![topic]).with_validate_only(validate_only);
            assert_eq!(client.call(request.clone(), 3).await.results[0].error_code, code, "{request:?}");
        }
        let topics = node.handle().topics().list().await.unwrap();
        assert_eq!((topics.len(), topics[0].partitions.len()), (1, if validate_only { 1 } else { 2 }));
    }
    node.stop().await;
}

/// Programs use this answer to decide which of them sets a topic up.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_one_of_concurrent_creations_succeeds() {
    let (node, _dir) = start().await;
    create(&node, "orders").await;
    let topic = CreatableTopic::default().with_name(topic_name("t")).with_num_partitions(1).with_replication_factor(1);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]);
    let ask = async || Client::connect(node.kafka().unwrap()).await.call(request.clone(), 7).await.topics[0].error_code;
    let mut codes: [i16; 3] = tokio::join!(ask(), ask(), ask()).into();
    codes.sort_unstable();
    assert_eq!(codes, [0, ResponseError::TopicAlreadyExists.code(), ResponseError::TopicAlreadyExists.code()]);
    node.stop().await;
}
