//! Tests the ids of topics.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{CreateTopicsRequest, DeleteTopicsRequest, MetadataRequest};

use super::client::{Client, topic_name};
use crate::site::start_with;

const UNKNOWN: i16 = ResponseError::UnknownTopicId.code();

async fn describe(client: &mut Client, topic: MetadataRequestTopic) -> MetadataResponseTopic {
    client.call(MetadataRequest::default().with_topics(Some(vec![topic])), 12).await.topics.remove(0)
}

async fn delete(client: &mut Client, topics: Vec<DeleteTopicState>) -> Vec<i16> {
    let answer = client.call(DeleteTopicsRequest::default().with_topics(topics), 6).await;
    answer.responses.iter().map(|topic| topic.error_code).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn id_stays_while_a_topic_grows_and_does_not_reach_its_successor() {
    let (node, _dir) = start_with("").await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    let topic = CreatableTopic::default().with_name(topic_name("t")).with_num_partitions(1).with_replication_factor(1);
    let creation = CreateTopicsRequest::default().with_topics(vec![topic]);
    let by_name = MetadataRequestTopic::default().with_name(Some(topic_name("t")));
    let by_id = |id| MetadataRequestTopic::default().with_name(None).with_topic_id(id);
    let with_id = |id| DeleteTopicState::default().with_name(None).with_topic_id(id);

    assert!(client.call(creation.clone().with_validate_only(true), 7).await.topics[0].topic_id.is_nil());
    let first = client.call(creation.clone(), 7).await.topics[0].topic_id;
    assert!(!first.is_nil());
    node.handle().topics().update("t").partitions(2).await.unwrap();
    assert_eq!(describe(&mut client, by_name.clone()).await.topic_id, first);
    let found = describe(&mut client, by_id(first).with_name(Some(topic_name("")))).await;
    assert_eq!((found.name, found.partitions.len()), (Some(topic_name("t")), 2));

    let invalid = ResponseError::InvalidRequest.code();
    assert_eq!(delete(&mut client, vec![with_id(first), with_id(first)]).await, [invalid]);
    assert_eq!(delete(&mut client, vec![with_id(first).with_name(Some(topic_name("t")))]).await, [invalid]);
    assert_eq!(delete(&mut client, vec![with_id(first)]).await, [0]);

    let second = client.call(creation, 7).await.topics[0].topic_id;
    assert_ne!(second, first);
    assert_eq!(describe(&mut client, by_id(first)).await.error_code, UNKNOWN);
    assert_eq!(delete(&mut client, vec![with_id(first)]).await, [UNKNOWN]);
    assert_eq!(describe(&mut client, by_id(second)).await.name, Some(topic_name("t")));
    assert_eq!(delete(&mut client, vec![DeleteTopicState::default().with_name(Some(topic_name("t")))]).await, [0]);
    assert_eq!(node.handle().topics().list().await.unwrap(), []);
    node.stop().await;
}
