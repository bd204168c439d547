//! The rules for requests that change topics, and for those about settings.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResult;
use kafka_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest,
    CreateTopicsResponse, DeleteRecordsRequest, DeleteRecordsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
    DescribeConfigsRequest, DescribeConfigsResponse, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
    alter_configs_response, incremental_alter_configs_response,
};
use tiebeam_rights::Action::{self, Alter, AlterConfigs, Delete, DescribeConfigs};
use tiebeam_rights::ResourceType::Topic;

use super::check::Check;
use super::verdict::Verdict;
use crate::broker::Broker;

/// The types of resources whose settings have rights of their own. All others belong to the cluster.
const TOPIC_SETTINGS: i8 = 2;
const GROUP_SETTINGS: i8 = 32;

pub(super) fn create_topics(asked: &mut CreateTopicsRequest, check: &mut Check) -> Verdict<CreateTopicsResponse> {
    let permissions = check.permissions.clone();
    let has_settings = check.version >= 5;

    Verdict::parts(
        &mut asked.topics,
        |answer: &mut CreateTopicsResponse| &mut answer.topics,
        |topic| {
            let refused = CreatableTopicResult::default().with_name(topic.name.clone()).with_error_message(None);
            Some(refused.with_error_code(check.new_topic(&topic.name)?))
        },
    )
    .and(move |answer| {
        for topic in answer.topics.iter_mut().filter(|topic| has_settings && topic.error_code == 0) {
            if !permissions.allows(DescribeConfigs, Topic, &topic.name) {
                topic.topic_config_error_code = ResponseError::TopicAuthorizationFailed.code();
                topic.configs = Some(Vec::new());
                topic.num_partitions = -1;
                topic.replication_factor = -1;
            }
        }
    })
}

pub(super) fn delete_topics(asked: &mut DeleteTopicsRequest, check: &mut Check) -> Verdict<DeleteTopicsResponse> {
    Verdict::parts(
        &mut asked.topic_names,
        |answer: &mut DeleteTopicsResponse| &mut answer.responses,
        |name| {
            Some(
                DeletableTopicResult::default()
                    .with_name(Some(name.clone()))
                    .with_error_code(check.topic(Delete, name)?),
            )
        },
    )
}

/// The rule for the versions that have a name or an id for each topic.
pub(super) async fn delete_topics_by_id(
    broker: &Broker,
    asked: &mut DeleteTopicsRequest,
    check: &mut Check,
) -> Verdict<DeleteTopicsResponse> {
    let of_ids = check.topic_ids(broker, Delete, asked.topics.iter().map(|topic| topic.topic_id).collect()).await;
    Verdict::parts(
        &mut asked.topics,
        |answer: &mut DeleteTopicsResponse| &mut answer.responses,
        |topic| {
            let of_name = topic.name.as_ref().and_then(|name| check.topic(Delete, name));
            let refused = DeletableTopicResult::default().with_name(topic.name.clone()).with_topic_id(topic.topic_id);
            Some(refused.with_error_code(of_name.or_else(|| of_ids.get(&topic.topic_id).copied())?))
        },
    )
}

pub(super) fn create_partitions(
    asked: &mut CreatePartitionsRequest,
    check: &mut Check,
) -> Verdict<CreatePartitionsResponse> {
    Verdict::parts(
        &mut asked.topics,
        |answer: &mut CreatePartitionsResponse| &mut answer.results,
        |topic| {
            let refused = CreatePartitionsTopicResult::default().with_name(topic.name.clone());
            Some(refused.with_error_code(check.topic(Alter, &topic.name)?))
        },
    )
}

pub(super) fn delete_records(asked: &mut DeleteRecordsRequest, check: &mut Check) -> Verdict<DeleteRecordsResponse> {
    Verdict::parts(
        &mut asked.topics,
        |answer: &mut DeleteRecordsResponse| &mut answer.topics,
        |topic| {
            let refused = DeleteRecordsPartitionResult::default().with_low_watermark(-1);
            let refused = refused.with_error_code(check.topic(Delete, &topic.name)?);
            let partitions =
                topic.partitions.iter().map(|asked| refused.clone().with_partition_index(asked.partition_index));
            Some(
                DeleteRecordsTopicResult::default().with_name(topic.name.clone()).with_partitions(partitions.collect()),
            )
        },
    )
}

/// Makes the rule of a request whose `resources` need `$action`, and have the answer `$result` in `$list`.
macro_rules! settings_rule {
    ($name:ident, $request:ty, $answer:ty, $list:ident, $result:ty, $action:expr) => {
        pub(super) fn $name(asked: &mut $request, check: &mut Check) -> Verdict<$answer> {
            Verdict::parts(
                &mut asked.resources,
                |answer: &mut $answer| &mut answer.$list,
                |resource| {
                    let code = check_settings(check, $action, resource.resource_type, &resource.resource_name)?;
                    let refused = <$result>::default().with_error_code(code).with_error_message(None);
                    Some(
                        refused
                            .with_resource_type(resource.resource_type)
                            .with_resource_name(resource.resource_name.clone()),
                    )
                },
            )
        }
    };
}

settings_rule!(
    describe_configs,
    DescribeConfigsRequest,
    DescribeConfigsResponse,
    results,
    DescribeConfigsResult,
    DescribeConfigs
);
settings_rule!(
    alter_configs,
    AlterConfigsRequest,
    AlterConfigsResponse,
    responses,
    alter_configs_response::AlterConfigsResourceResponse,
    AlterConfigs
);
settings_rule!(
    incremental_alter_configs,
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
    responses,
    incremental_alter_configs_response::AlterConfigsResourceResponse,
    AlterConfigs
);

fn check_settings(check: &mut Check, action: Action, resource_type: i8, name: &str) -> Option<i16> {
    match resource_type {
        TOPIC_SETTINGS => check.topic(action, name),
        GROUP_SETTINGS => check.group(action, name),
        _ => check.cluster(action),
    }
}
