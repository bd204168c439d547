//! Tests the settings of brokers.

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{
    AlterConfigsRequest, DescribeConfigsRequest, IncrementalAlterConfigsRequest, alter_configs_request,
};
use kafka_protocol::records::{Compression, Record};

use super::client::{Client, create, encode, record};
use crate::site::start;

/// The type and the name of a resource.
type Resource = (i8, &'static str);

const TOPIC: Resource = (2, "t");
const BROKER: Resource = (4, "1");
const ALL_BROKERS: Resource = (4, "");

const LIMIT: &str = "message.max.bytes";
const TOPIC_LIMIT: &str = "max.message.bytes";

/// Sets `name` to `value`, or deletes it.
fn change(
    (kind, resource): Resource,
    name: &'static str,
    value: Option<&'static str>,
) -> IncrementalAlterConfigsRequest {
    let config = AlterableConfig::default().with_config_operation(value.is_none().into()).with_name(name.into());
    let resource = AlterConfigsResource::default().with_resource_type(kind).with_resource_name(resource.into());
    let resource = resource.with_configs(vec![config.with_value(value.map(Into::into))]);
    IncrementalAlterConfigsRequest::default().with_resources(vec![resource])
}

async fn alter(client: &mut Client, request: IncrementalAlterConfigsRequest) -> i16 {
    client.call(request, 1).await.responses[0].error_code
}

/// Returns the values of a setting as `SOURCE:VALUE`, beginning with the one in force.
async fn values(client: &mut Client, (kind, resource): Resource, name: &'static str) -> Vec<String> {
    let resource = DescribeConfigsResource::default().with_resource_type(kind).with_resource_name(resource.into());
    let request = DescribeConfigsRequest::default()
        .with_resources(vec![resource.with_configuration_keys(Some(vec![name.into()]))]);
    let result = client.call(request.with_include_synonyms(true), 4).await.results.remove(0);
    assert_eq!(result.error_code, 0);
    let Some(setting) = result.configs.first() else { return Vec::new() };
    assert_eq!((&setting.value, setting.config_source), (&setting.synonyms[0].value, setting.synonyms[0].source));
    setting.synonyms.iter().map(|of| format!("{}:{}", of.source, of.value.as_deref().unwrap())).collect()
}

async fn takes_1500_bytes(client: &mut Client) -> bool {
    let records = encode(&[Record { value: Some(Bytes::from(vec![7; 1_500])), ..record(0, "") }], Compression::None);
    let code = client.produce("t", records).await.error_code;
    assert!([0, ResponseError::MessageTooLarge.code()].contains(&code), "{code}");
    code == 0
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topic_overrides_its_broker_which_overrides_all_brokers() {
    let (node, _dir) = start().await;
    let client = &mut Client::connect(node.kafka().unwrap()).await;
    create(&node, "t").await;
    assert_eq!(alter(client, change(ALL_BROKERS, LIMIT, Some("1000")).with_validate_only(true)).await, 0);
    assert_eq!((values(client, ALL_BROKERS, LIMIT).await, takes_1500_bytes(client).await), (Vec::new(), true));
    for (resource, name, value, is_taken) in
        [(ALL_BROKERS, LIMIT, "1000", false), (BROKER, LIMIT, "2000", true), (TOPIC, TOPIC_LIMIT, "500", false)]
    {
        assert_eq!(alter(client, change(resource, name, Some(value))).await, 0);
        assert_eq!(takes_1500_bytes(client).await, is_taken, "{resource:?}");
    }
    assert_eq!(values(client, TOPIC, TOPIC_LIMIT).await, ["1:500", "2:2000", "3:1000", "5:1048576"]);
    assert_eq!(values(client, BROKER, LIMIT).await, ["2:2000", "3:1000", "5:1048576"]);
    assert_eq!(values(client, ALL_BROKERS, LIMIT).await, ["3:1000", "5:1048576"]);

    let replaced =
        alter_configs_request::AlterConfigsResource::default().with_resource_type(4).with_resource_name("1".into());
    assert_eq!(
        client.call(AlterConfigsRequest::default().with_resources(vec![replaced]), 2).await.responses[0].error_code,
        0
    );
    assert_eq!(values(client, BROKER, LIMIT).await, ["3:1000", "5:1048576"]);
    for (resource, name) in [(TOPIC, TOPIC_LIMIT), (ALL_BROKERS, LIMIT)] {
        assert_eq!(alter(client, change(resource, name, None)).await, 0);
    }
    assert_eq!(
        (values(client, TOPIC, TOPIC_LIMIT).await, takes_1500_bytes(client).await),
        (vec!["5:1048576".to_owned()], true)
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn setting_that_would_have_no_effect_is_refused_but_a_throttle_may_be_deleted() {
    let (node, _dir) = start().await;
    let client = &mut Client::connect(node.kafka().unwrap()).await;
    create(&node, "t").await;
    let request = ResponseError::InvalidRequest.code();
    let config = ResponseError::InvalidConfig.code();
    for (resource, name, value, code) in [
        (BROKER, "num.partitions", Some("5"), request),
        (BROKER, "leader.replication.throttled.rate", Some("5"), request),
        (BROKER, "leader.replication.throttled.rate", None, 0),
        (TOPIC, "leader.replication.throttled.replicas", Some("*"), config),
        (TOPIC, "leader.replication.throttled.replicas", None, 0),
        (TOPIC, "retention.mss", None, config),
        (BROKER, "message.max.byte", None, request),
        (BROKER, LIMIT, Some("much"), config),
        ((4, "2"), LIMIT, Some("1000"), request),
        ((8, "1"), "root", Some("DEBUG"), request),
    ] {
        for validate_only in [true, false] {
            assert_eq!(
                alter(client, change(resource, name, value).with_validate_only(validate_only)).await,
                code,
                "{name}"
            );
        }
    }
    assert_eq!(values(client, BROKER, "num.partitions").await, ["4:3"]);

    // These are the paths under which the cluster stores them.
    let settings = node.handle().settings();
    let path = "tiebeam/kafka/message.max.bytes";
    assert!(settings.set(None, path, Some("much".into()), "ada").await.is_err());
    settings.set(Some("one"), path, Some(1_000.into()), "ada").await.unwrap();
    assert_eq!(values(client, BROKER, LIMIT).await, ["2:1000", "5:1048576"]);
    node.stop().await;
}
