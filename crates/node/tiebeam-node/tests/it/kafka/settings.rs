//! Tests the settings of topics with Kafka's requests.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::{
    AlterConfigsRequest, CreateTopicsRequest, DescribeConfigsRequest, IncrementalAlterConfigsRequest,
    alter_configs_request as replace, incremental_alter_configs_request as change,
};
use tiebeam_node::topics::catalog::Retention;

use super::client::{Client, topic_name};
use crate::site::start_with;

type Values = [(&'static str, &'static str)];

const TOPIC: i8 = 2;
const INVALID: i16 = ResponseError::InvalidConfig.code();

fn creation(values: &Values) -> CreateTopicsRequest {
    let config = |&(name, value): &(&'static str, &'static str)| {
        CreatableTopicConfig::default().with_name(name.into()).with_value(Some(value.into()))
    };
    let topic = CreatableTopic::default().with_name(topic_name("t")).with_num_partitions(1).with_replication_factor(1);
    CreateTopicsRequest::default().with_topics(vec![topic.with_configs(values.iter().map(config).collect())])
}

async fn alter(client: &mut Client, operation: i8, values: &Values) -> i16 {
    let config = |&(name, value): &(&'static str, &'static str)| {
        let config = change::AlterableConfig::default().with_config_operation(operation);
        config.with_name(name.into()).with_value(Some(value.into()))
    };
    let topic = change::AlterConfigsResource::default().with_resource_type(TOPIC).with_resource_name("t".into());
    let topic = topic.with_configs(values.iter().map(config).collect());
    client.call(IncrementalAlterConfigsRequest::default().with_resources(vec![topic]), 1).await.responses[0].error_code
}

/// Returns the settings that were set for the topic.
async fn described(client: &mut Client) -> String {
    let topic = DescribeConfigsResource::default().with_resource_type(TOPIC).with_resource_name("t".into());
    let request = DescribeConfigsRequest::default().with_resources(vec![topic.with_configuration_keys(None)]);
    let set = client.call(request, 4).await.results.remove(0).configs.into_iter().filter(|of| of.config_source == 1);
    set.map(|of| format!("{}={}", &*of.name, &*of.value.unwrap())).collect::<Vec<_>>().join(" ")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settings_read_back_and_change_one_by_one_or_all_at_once() {
    let (node, _dir) = start_with("").await;
    let topics = node.handle().topics();
    let mut client = Client::connect(node.kafka().unwrap()).await;
    let values = [("cleanup.policy", "compact"), ("flush.ms", "9"), ("retention.ms", "60000")];
    assert_eq!(client.call(creation(&values), 7).await.topics[0].error_code, 0);
    assert_eq!(described(&mut client).await, "cleanup.policy=compact flush.ms=9 retention.ms=60000");
    let compacted = Retention { compact: true, ..Retention::default() };
    assert_eq!(topics.settings("t").await.unwrap().retention, compacted);

    assert_eq!(alter(&mut client, 2, &[("cleanup.policy", "delete")]).await, 0);
    assert_eq!(alter(&mut client, 1, &[("flush.ms", "")]).await, 0);
    for refused in [("retention.msec", "5"), ("preallocate", "true"), ("storage", "memory")] {
        assert_eq!(alter(&mut client, 0, &[("segment.ms", "5"), refused]).await, INVALID, "{refused:?}");
    }
    assert_eq!(described(&mut client).await, "cleanup.policy=compact,delete retention.ms=60000");
    assert_eq!(topics.find("t").await.unwrap().retention, Retention { max_age_ms: Some(60_000), ..compacted });

    let age = replace::AlterableConfig::default().with_name("segment.ms".into()).with_value(Some("5".into()));
    let topic = replace::AlterConfigsResource::default().with_resource_type(TOPIC).with_resource_name("t".into());
    let request = AlterConfigsRequest::default().with_resources(vec![topic.with_configs(vec![age])]);
    assert_eq!(client.call(request.clone().with_validate_only(true), 2).await.responses[0].error_code, 0);
    assert_eq!(described(&mut client).await, "cleanup.policy=compact,delete retention.ms=60000");
    assert_eq!(client.call(request, 0).await.responses[0].error_code, 0);
    assert_eq!(described(&mut client).await, "segment.ms=5");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn validation_refuses_what_a_creation_would_and_creates_nothing() {
    let (node, _dir) = start_with("").await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    for (setting, code) in
        [(("segment.ms", "5"), 0), (("min.insync.replicas", "2"), INVALID), (("directory", "x"), INVALID)]
    {
        let answer = client.call(creation(&[setting]).with_validate_only(true), 4).await;
        assert_eq!(answer.topics[0].error_code, code, "{setting:?}");
    }
    assert_eq!(node.handle().topics().list().await.unwrap(), []);
    node.stop().await;
}
