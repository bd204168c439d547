//! Tests groups of the consumer protocol of KIP-848.

use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
    DescribeConfigsRequest, IncrementalAlterConfigsRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    ListGroupsRequest, MetadataRequest, OffsetFetchRequest,
};
use kafka_protocol::protocol::StrBytes;
use tiebeam_node::world::timeout;

use super::client::{Client, create, topic_name};
use super::groups::{self, commit, committed, group, heartbeat, upgraded};
use crate::site;

pub(super) fn beat(member: &'static str, epoch: i32) -> ConsumerGroupHeartbeatRequest {
    let request = ConsumerGroupHeartbeatRequest::default().with_group_id(group());
    request.with_member_id(member.into()).with_member_epoch(epoch)
}

pub(super) fn join(member: &'static str) -> ConsumerGroupHeartbeatRequest {
    let request = beat(member, 0).with_rebalance_timeout_ms(60_000).with_topic_partitions(Some(Vec::new()));
    request.with_subscribed_topic_names(Some(vec![topic_name("orders")]))
}

/// Returns the epoch, and the numbers of the partitions if the answer has an assignment.
pub(super) fn outcome(answer: ConsumerGroupHeartbeatResponse) -> (i32, Option<Vec<i32>>) {
    assert_eq!((answer.error_code, answer.error_message), (0, None));
    let topics = answer.assignment.map(|assignment| assignment.topic_partitions);
    (answer.member_epoch, topics.map(|topics| topics.into_iter().flat_map(|topic| topic.partitions).collect()))
}

/// Returns how a member appears in a commit.
pub(super) fn member(id: &'static str, epoch: i32) -> JoinGroupResponse {
    JoinGroupResponse::default().with_member_id(id.into()).with_generation_id(epoch)
}

async fn listed(client: &mut Client, kind: &'static str) -> Vec<String> {
    let answer = client.call(ListGroupsRequest::default().with_types_filter(vec![kind.into()]), 5).await;
    answer.groups.iter().map(|group| format!("{} {}", *group.group_id, group.group_state)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partition_moves_to_a_new_member_after_its_offset_is_committed() {
    let (node, _dir) = site::start().await;
    upgraded(&node).await;
    while node.handle().topics().create("orders", 2).await.is_err() {}
    let mut client = Client::connect(node.kafka().unwrap()).await;
    let id = client.call(MetadataRequest::default().with_topics(None), 12).await.topics[0].topic_id;
    let first = client.call(join("a"), 1).await;
    assert_eq!(first.assignment.as_ref().unwrap().topic_partitions[0].topic_id, id);
    assert_eq!((first.heartbeat_interval_ms, outcome(first)), (5_000, (1, Some(vec![0, 1]))));
    let second = client.call(join("b"), 1).await;
    assert_eq!((second.heartbeat_interval_ms, outcome(second)), (500, (2, Some(vec![]))), "it waits for a partition");
    assert_eq!(outcome(client.call(beat("a", 1), 1).await), (1, Some(vec![0])));
    assert_eq!(listed(&mut client, "consumer").await, ["billing Reconciling"]);
    assert_eq!(commit(&mut client, &member("a", 1), 7).await, 0);

    let kept = TopicPartitions::default().with_topic_id(id).with_partitions(vec![0]);
    assert_eq!(outcome(client.call(beat("a", 1).with_topic_partitions(Some(vec![kept])), 1).await).0, 2);
    assert_eq!(outcome(client.call(beat("b", 2), 1).await), (2, Some(vec![1])));
    assert_eq!(commit(&mut client, &member("a", 1), 3).await, ResponseError::StaleMemberEpoch.code());
    assert_eq!(committed(&mut client).await, (7, "at 7".to_owned()));
    for (epoch, code) in [(2, 0), (1, ResponseError::StaleMemberEpoch.code())] {
        let asked = OffsetFetchRequestGroup::default().with_group_id(group()).with_member_id(Some("b".into()));
        let request = OffsetFetchRequest::default().with_groups(vec![asked.with_member_epoch(epoch)]);
        assert_eq!(client.call(request, 9).await.groups[0].error_code, code);
    }

    let describe = ConsumerGroupDescribeRequest::default().with_group_ids(vec![group(), StrBytes::from("x").into()]);
    let [found, unknown] = &client.call(describe, 1).await.groups[..] else { panic!("two were asked for") };
    assert_eq!((&*found.group_state, found.group_epoch, &*found.assignor_name), ("Stable", 2, "uniform"));
    let assigned = &found.members[1].assignment.topic_partitions[0];
    assert_eq!(
        (&*found.members[1].member_id, &**assigned.topic_name, &assigned.partitions[..]),
        ("b", "orders", &[1][..])
    );
    assert_eq!(unknown.error_code, ResponseError::GroupIdNotFound.code());
    while node.handle().topics().group("orders", "billing").await.unwrap().members != ["a", "b"] {}
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pattern_finds_a_new_topic_and_a_silent_member_is_removed() {
    let (node, _dir) =
        site::start_with("consumer_session_timeout_ms = 4000\nconsumer_heartbeat_interval_ms = 100").await;
    upgraded(&node).await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    let by_pattern = join("a").with_subscribed_topic_names(None).with_subscribed_topic_regex(Some("pay.*".into()));
    assert_eq!(outcome(client.call(by_pattern, 1).await), (1, Some(vec![])));
    let assigned = async {
        loop {
            if let (epoch, Some(partitions)) = outcome(client.call(beat("a", 1), 1).await) {
                return (epoch, partitions);
            }
        }
    };
    assert_eq!(tokio::join!(assigned, create(&node, "payments")).0, (2, vec![0]));
    while listed(&mut client, "consumer").await != ["billing Empty"] {}
    assert_eq!(client.call(beat("a", 2), 1).await.error_code, ResponseError::UnknownMemberId.code());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_heartbeat_is_refused_with_its_reason() {
    let (node, _dir) = site::start().await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    let invalid = ResponseError::InvalidRequest;
    let long = StrBytes::from_string("x".repeat(256));
    for (request, code, reason) in [
        (join(""), invalid, "member id must have 1 to 255 bytes"),
        (join("a").with_instance_id(Some(long.clone())), invalid, "instance id must"),
        (join("a").with_subscribed_topic_names(Some(vec![long.into()])), invalid, "256 bytes, the limit is 249"),
        (join("a").with_rebalance_timeout_ms(-1), invalid, "rebalance timeout"),
        (join("a").with_topic_partitions(None), invalid, "empty list of partitions"),
        (join("a").with_subscribed_topic_names(None), invalid, "topics or a pattern"),
        (beat("a", -2), invalid, "instance id"),
        (beat("a", -3), invalid, "epoch -3"),
        (beat("a", 1), ResponseError::UnknownMemberId, "no such member"),
        (join("a").with_server_assignor(Some("x".into())), ResponseError::UnsupportedAssignor, "uniform or range"),
        (join("a").with_subscribed_topic_regex(Some("(".into())), ResponseError::InvalidRegularExpression, "pattern"),
    ] {
        let answer = client.call(request, 1).await;
        assert_eq!(answer.error_code, code.code(), "{reason}");
        assert!(answer.error_message.as_ref().unwrap().contains(reason), "{answer:?}");
    }
    assert!(listed(&mut client, "consumer").await.is_empty());
    assert!(client.call(join(""), 0).await.member_id.unwrap().starts_with("test-"), "version 0 gets an id");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn classic_member_stays_while_its_group_changes_to_the_consumer_protocol() {
    let (node, _dir) = site::start().await;
    upgraded(&node).await;
    create(&node, "orders").await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    let mut waiting = Client::connect(node.kafka().unwrap()).await;
    let old = groups::join_with_member_id(&mut client).await;
    let id = waiting.call(groups::join(&StrBytes::default()), 9).await.member_id;
    waiting.send(&groups::join(&id), 9).await;
    while listed(&mut client, "classic").await != ["billing PreparingRebalance"] {}

    let (epoch, _) = outcome(client.call(join("new").with_subscribed_topic_names(Some(Vec::new())), 1).await);
    assert_eq!(waiting.receive::<JoinGroupRequest>(9).await.1.error_code, ResponseError::RebalanceInProgress.code());
    let leaving = MemberIdentity::default().with_member_id(id);
    client.call(LeaveGroupRequest::default().with_group_id(group()).with_members(vec![leaving]), 5).await;
    assert_eq!(heartbeat(&mut client, &old).await, ResponseError::RebalanceInProgress.code());
    let old = client.call(groups::join(&old.member_id), 9).await;
    assert_eq!((old.error_code, old.generation_id, &*old.leader), (0, epoch + 1, ""));
    assert_eq!(
        groups::sync(&mut client, &old).await,
        b"\0\0\0\0\0\x01\0\x06orders\0\0\0\x01\0\0\0\0\xff\xff\xff\xff"[..]
    );
    assert_eq!((heartbeat(&mut client, &old).await, commit(&mut client, &old, 1).await), (0, 0));
    assert_eq!(groups::join_with_member_id(&mut waiting).await.generation_id, epoch + 2);
    assert_eq!(listed(&mut client, "consumer").await, ["billing Reconciling"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settings_of_a_group_take_effect_or_are_refused() {
    let (node, _dir) = site::start().await;
    upgraded(&node).await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    let invalid = ResponseError::InvalidConfig.code();
    for (name, value, code) in [
        ("consumer.session.timeout.ms", "2000", invalid),
        ("consumer.heartbeat.interval.ms", "99", invalid),
        ("share.session.timeout.ms", "50000", invalid),
        ("consumer.heartbeat.interval.ms", "700", 0),
        ("consumer.session.timeout.ms", "2000", 0),
    ] {
        let config = AlterableConfig::default().with_name(name.into()).with_value(Some(value.into()));
        let resource = AlterConfigsResource::default().with_resource_type(32).with_resource_name(group().0);
        let request =
            IncrementalAlterConfigsRequest::default().with_resources(vec![resource.with_configs(vec![config])]);
        assert_eq!(client.call(request, 1).await.responses[0].error_code, code, "{name} {value}");
    }
    let misspelled = AlterableConfig::default().with_name("consumer.sesion.timeout.ms".into()).with_config_operation(1);
    let resource = AlterConfigsResource::default().with_resource_type(32).with_resource_name(group().0);
    let deletion =
        IncrementalAlterConfigsRequest::default().with_resources(vec![resource.with_configs(vec![misspelled])]);
    assert_eq!(client.call(deletion, 1).await.responses[0].error_code, invalid);
    let resource = DescribeConfigsResource::default().with_resource_type(32).with_resource_name(group().0);
    let described = client.call(DescribeConfigsRequest::default().with_resources(vec![resource]), 4).await;
    let values = described.results[0].configs.iter().map(|config| (config.value.as_deref(), config.config_source));
    assert_eq!(values.collect::<Vec<_>>(), [(Some("700"), 8), (Some("2000"), 8)]);
    assert_eq!(client.call(join("a"), 1).await.heartbeat_interval_ms, 700);
    // The default session would last for 45 s.
    let expired = async { while listed(&mut client, "consumer").await != ["billing Empty"] {} };
    timeout(Duration::from_secs(40), expired).await.unwrap();
    node.stop().await;
}
