use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    FindCoordinatorRequest, GroupId, HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    OffsetCommitRequest, OffsetFetchRequest, SyncGroupRequest,
};
use kafka_protocol::protocol::StrBytes;
use tiebeam_node::Node;
use tiebeam_node::topics::{GroupError, Start};
use tiebeam_node::wire::ClusterVersion;
use tiebeam_node::world::sleep;

use super::client::{Client, batch, create, topic_name};
use crate::site;

/// The metadata of a member: version 0, one topic, no user data.
const SUBSCRIPTION: &[u8] = b"\0\0\0\0\0\x01\0\x06orders\xff\xff\xff\xff";

pub(super) fn group() -> GroupId {
    GroupId(StrBytes::from_static_str("billing"))
}

pub(super) fn join(member: &StrBytes) -> JoinGroupRequest {
    let protocol = JoinGroupRequestProtocol::default().with_name(StrBytes::from_static_str("range"));
    JoinGroupRequest::default()
        .with_group_id(group())
        .with_session_timeout_ms(10_000)
        .with_rebalance_timeout_ms(10_000)
        .with_member_id(member.clone())
        .with_protocol_type(StrBytes::from_static_str("consumer"))
        .with_protocols(vec![protocol.with_metadata(Bytes::from_static(SUBSCRIPTION))])
}

/// Joins with the member id that the first attempt returns.
pub(super) async fn join_with_member_id(client: &mut Client) -> JoinGroupResponse {
    let first = client.call(join(&StrBytes::default()), 9).await;
    assert_eq!(first.error_code, ResponseError::MemberIdRequired.code());
    client.call(join(&first.member_id), 9).await
}

pub(super) async fn commit(client: &mut Client, member: &JoinGroupResponse, offset: i64) -> i16 {
    let partition = OffsetCommitRequestPartition::default().with_partition_index(0).with_committed_offset(offset);
    let partition = partition.with_committed_metadata(Some(StrBytes::from_string(format!("at {offset}"))));
    let topic = OffsetCommitRequestTopic::default().with_name(topic_name("orders")).with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default()
        .with_group_id(group())
        .with_generation_id_or_member_epoch(member.generation_id)
        .with_member_id(member.member_id.clone())
        .with_topics(vec![topic]);
    client.call(request, 9).await.topics[0].partitions[0].error_code
}

/// Returns the committed offset of the group and its metadata.
pub(super) async fn committed(client: &mut Client) -> (i64, String) {
    let topic = OffsetFetchRequestTopics::default().with_name(topic_name("orders")).with_partition_indexes(vec![0]);
    let asked = OffsetFetchRequestGroup::default().with_group_id(group()).with_topics(Some(vec![topic]));
    let answer = client.call(OffsetFetchRequest::default().with_groups(vec![asked]), 8).await;
    assert_eq!((answer.groups[0].error_code, answer.groups[0].topics[0].partitions[0].error_code), (0, 0));
    let found = &answer.groups[0].topics[0].partitions[0];
    (found.committed_offset, found.metadata.as_ref().unwrap().to_string())
}

/// Waits until the cluster has the version from which it stores groups.
pub(super) async fn upgraded(node: &Node) {
    while node.handle().cluster().version() < ClusterVersion::V3 {
        sleep(Duration::from_millis(20)).await;
    }
}

/// Lets the only member of the group assign `share` to itself.
pub(super) async fn sync(client: &mut Client, member: &JoinGroupResponse) -> Bytes {
    let share = SyncGroupRequestAssignment::default().with_member_id(member.member_id.clone());
    let sync = SyncGroupRequest::default()
        .with_group_id(group())
        .with_generation_id(member.generation_id)
        .with_member_id(member.member_id.clone())
        .with_assignments(vec![share.with_assignment(Bytes::from_static(b"share"))]);
    client.call(sync, 5).await.assignment
}

pub(super) async fn heartbeat(client: &mut Client, member: &JoinGroupResponse) -> i16 {
    let request = HeartbeatRequest::default().with_group_id(group()).with_generation_id(member.generation_id);
    client.call(request.with_member_id(member.member_id.clone()), 4).await.error_code
}

async fn connect(address: SocketAddr) -> Client {
    let mut client = Client::connect(address).await;
    let asked = FindCoordinatorRequest::default().with_coordinator_keys(vec![group().0]);
    let found = client.call(asked, 4).await;
    assert_eq!((found.coordinators[0].error_code, found.coordinators[0].port), (0, i32::from(address.port())));
    client
}

/// Fails if the offsets of Kafka's consumers aren't stored with those of other consumers, since no command could show
/// or change them then.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_offsets_are_shared_with_native_consumer_groups() {
    let (node, _dir) = site::start().await;
    let topics = node.handle().topics();
    create(&node, "orders").await;
    let mut client = connect(node.kafka().unwrap()).await;
    client.produce("orders", batch(&["a", "b", "c"])).await;
    assert_eq!(committed(&mut client).await, (-1, String::new()));
    let member = join_with_member_id(&mut client).await;
    assert_eq!((member.error_code, member.generation_id, member.members.len()), (0, 1, 1));
    assert_eq!(sync(&mut client, &member).await, "share");

    for offset in [2, 3, 0, 1] {
        assert_eq!(commit(&mut client, &member, offset).await, 0);
        assert_eq!(committed(&mut client).await, (offset, format!("at {offset}")));
    }
    let status = topics.group("orders", "billing").await.unwrap();
    assert_eq!((status.partitions[&0].offset.get(), status.partitions[&0].lag), (1, 2));
    // The group is in use.
    while topics.group("orders", "billing").await.unwrap().members.is_empty() {}
    assert!(matches!(
        topics.reset_group("orders", "billing", Start::End, None).await,
        Err(GroupError::Active { members, .. }) if members == [member.member_id.to_string()]
    ));
    let leaving = LeaveGroupRequest::default().with_group_id(group());
    let leaving = leaving.with_members(vec![MemberIdentity::default().with_member_id(member.member_id.clone())]);
    assert_eq!(client.call(leaving, 5).await.members[0].error_code, 0);
    while !topics.group("orders", "billing").await.unwrap().members.is_empty() {}
    topics.reset_group("orders", "billing", Start::End, None).await.unwrap();
    assert_eq!(committed(&mut client).await, (3, String::new()));
    let unknown_member = JoinGroupResponse::default().with_generation_id(1);
    assert_eq!(commit(&mut client, &unknown_member, 1).await, ResponseError::UnknownMemberId.code());
    node.stop().await;
}

/// Fails if a member that crashes while it joins blocks the others until its session expires.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_that_disconnects_while_joining_does_not_block_the_rebalance() {
    let (node, _dir) = site::start().await;
    let address = node.kafka().unwrap();
    let mut first = connect(address).await;
    let mut second = connect(address).await;
    let member = join_with_member_id(&mut first).await;
    // The second member waits until the first one joins again.
    let id = second.call(join(&StrBytes::default()), 9).await.member_id;
    second.send(&join(&id), 9).await;
    let heartbeat = HeartbeatRequest::default().with_group_id(group()).with_generation_id(1);
    let heartbeat = heartbeat.with_member_id(member.member_id.clone());
    while first.call(heartbeat.clone(), 4).await.error_code != ResponseError::RebalanceInProgress.code() {}
    drop(second);
    let again = tiebeam_node::world::timeout(Duration::from_secs(5), first.call(join(&member.member_id), 9)).await;
    assert!(again.unwrap().generation_id > 1);
    node.stop().await;
}
