//! The rules for requests that find topics, brokers and coordinators.

use kafka_protocol::messages::describe_topic_partitions_request::TopicRequest;
use kafka_protocol::messages::describe_topic_partitions_response::DescribeTopicPartitionsResponseTopic;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{
    BrokerId, DescribeClusterRequest, DescribeClusterResponse, DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponse, FindCoordinatorRequest, FindCoordinatorResponse, MetadataRequest,
    MetadataResponse, TopicName,
};
use tiebeam_rights::Action::{Create, Describe};
use tiebeam_rights::CLUSTER_NAME;
use tiebeam_rights::ResourceType::{Cluster, Topic};
use tiebeam_topics::catalog::TopicError;
use tiebeam_topics::delay::target_of;

use super::check::Check;
use super::verdict::Verdict;
use crate::broker::Broker;
use crate::error_code::code_of;

/// The kind of coordinator that transactions have.
const OF_TRANSACTIONS: i8 = 1;

pub(super) async fn metadata(
    broker: &Broker,
    asked: &mut MetadataRequest,
    check: &mut Check,
) -> Verdict<MetadataResponse> {
    let of_cluster = asked.include_cluster_authorized_operations.then(|| cluster_operations(check));
    let of_topic = asked.include_topic_authorized_operations.then(|| check.authorized_operations(Topic));
    if check.permissions.allows_everything() && of_cluster.is_none() && of_topic.is_none() {
        return Verdict::Allow;
    }

    // In version 0 an empty list asks for all topics.
    if asked.topics.as_ref().is_none_or(|topics| topics.is_empty() && check.version == 0) {
        drop(check.list_filter(Topic));
    }

    let may_create = broker.config.create_topics && asked.allow_auto_topic_creation;
    let mut refused = Vec::new();
    if let Some(topics) = &mut asked.topics {
        let ids = topics.iter().filter(|topic| topic.name.as_ref().is_none_or(|name| name.is_empty()));
        let of_ids = check.topic_ids(broker, Describe, ids.map(|topic| topic.topic_id).collect()).await;
        for topic in std::mem::take(topics) {
            let code = match topic.name.as_ref().filter(|name| !name.is_empty()) {
                Some(name) => check_topic(broker, name, may_create, check).await,
                None => of_ids.get(&topic.topic_id).copied(),
            };
            match code {
                Some(code) => {
                    let answer = MetadataResponseTopic::default().with_name(topic.name).with_topic_id(topic.topic_id);
                    refused.push(answer.with_error_code(code));
                }
                None => topics.push(topic),
            }
        }
    }

    let is_visible = check.filter(Topic);
    Verdict::amend(move |answer: &mut MetadataResponse| {
        answer.topics.retain(|topic| topic.name.as_ref().is_none_or(|name| is_visible(name)));
        for topic in &mut answer.topics {
            if let Some((name, operations)) = topic.name.as_ref().zip(of_topic.as_ref()) {
                topic.topic_authorized_operations = operations(name);
            }
        }
        answer.topics.extend(refused);
        answer.cluster_authorized_operations = of_cluster.unwrap_or(answer.cluster_authorized_operations);
    })
}

/// Requires the right to see a topic, and to create it if the request would do that.
async fn check_topic(broker: &Broker, name: &str, may_create: bool, check: &mut Check) -> Option<i16> {
    if let Some(code) = check.topic(Describe, name) {
        return Some(code);
    }
    if !may_create || check.has_for_cluster(Create) || check.permissions.allows(Create, Topic, name) {
        return None;
    }
    match broker.topics.find(name).await {
        Ok(_) => None,
        Err(TopicError::NotFound(_)) => check.new_topic(name),
        Err(error) => Some(code_of(&error).code()),
    }
}

pub(super) async fn describe_partitions(
    broker: &Broker,
    asked: &mut DescribeTopicPartitionsRequest,
    check: &mut Check,
) -> Verdict<DescribeTopicPartitionsResponse> {
    if asked.topics.is_empty() && !check.permissions.allows_everything() {
        // A filter of the answer would leave the name of a hidden topic in its cursor.
        let is_visible = check.list_filter(Topic);
        let Ok(all) = broker.topics.list().await else { return Verdict::Unknown };
        let visible = all.into_iter().filter(|topic| is_visible(&topic.name) && target_of(&topic.name).is_none());
        asked.topics.extend(visible.map(|topic| TopicRequest::default().with_name(TopicName(topic.name.into()))));
        if asked.topics.is_empty() {
            return Verdict::Refuse(DescribeTopicPartitionsResponse::default());
        }
    }

    let operations = check.authorized_operations(Topic);
    Verdict::parts(
        &mut asked.topics,
        |answer: &mut DescribeTopicPartitionsResponse| &mut answer.topics,
        |topic| {
            let refused = DescribeTopicPartitionsResponseTopic::default().with_name(Some(topic.name.clone()));
            Some(refused.with_error_code(check.topic(Describe, &topic.name)?))
        },
    )
    .and(move |answer| {
        for topic in &mut answer.topics {
            topic.topic_authorized_operations = topic.name.as_ref().map_or(0, |name| operations(name));
        }
    })
}

/// Every client needs the brokers, so this requires no right.
pub(super) fn describe_cluster(
    asked: &mut DescribeClusterRequest,
    check: &mut Check,
) -> Verdict<DescribeClusterResponse> {
    if !asked.include_cluster_authorized_operations {
        return Verdict::Allow;
    }
    let operations = cluster_operations(check);
    Verdict::amend(move |answer: &mut DescribeClusterResponse| answer.cluster_authorized_operations = operations)
}

fn cluster_operations(check: &Check) -> i32 {
    if check.has_for_cluster(Describe) { check.authorized_operations(Cluster)(CLUSTER_NAME) } else { 0 }
}

pub(super) fn find_coordinator(
    asked: &mut FindCoordinatorRequest,
    check: &mut Check,
) -> Verdict<FindCoordinatorResponse> {
    let is_single = check.version < 4;
    let kind = asked.key_type;
    let mut code_of = |key: &str| match kind {
        OF_TRANSACTIONS => check.transactional_id(Describe, key),
        _ => check.group(Describe, key),
    };

    if is_single {
        return Verdict::whole(code_of(&asked.key), |answer: FindCoordinatorResponse, code| {
            answer.with_error_code(code).with_node_id(BrokerId(-1)).with_port(-1)
        });
    }
    Verdict::parts(
        &mut asked.coordinator_keys,
        |answer: &mut FindCoordinatorResponse| &mut answer.coordinators,
        |key| {
            let refused = Coordinator::default().with_error_code(code_of(key)?).with_error_message(None);
            Some(refused.with_key(key.clone()).with_node_id(BrokerId(-1)).with_port(-1))
        },
    )
}
