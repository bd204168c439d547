//! Sends every request of Kafka's protocol as a user who lacks a right for it.

use std::collections::BTreeMap;

use futures::future::LocalBoxFuture;
use kafka_protocol::ResponseError::{
    self, ClusterAuthorizationFailed, GroupAuthorizationFailed, TopicAuthorizationFailed,
    TransactionalIdAuthorizationFailed,
};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::Request;

use super::client::{Client, batch, create, fetch, produce, topic_name};
use super::rights::{acl, allow, revoke, start_with_user};
use crate::cluster_events::until_events;

/// The requests that need no right.
const OPEN: [ApiKey; 4] =
    [ApiKey::ApiVersions, ApiKey::SaslHandshake, ApiKey::SaslAuthenticate, ApiKey::DescribeCluster];

const REFUSALS: [ResponseError; 4] = [
    TopicAuthorizationFailed,
    GroupAuthorizationFailed,
    TransactionalIdAuthorizationFailed,
    ClusterAuthorizationFailed,
];

/// Sends a request in a version, and returns the answer as text.
type Send = Box<dyn for<'a> Fn(&'a mut Client, i16) -> LocalBoxFuture<'a, String>>;

struct Row {
    key: ApiKey,
    /// The rights that the request needs, each with an action, a type and a name.
    needs: &'static [&'static str],
    send: Send,
}

impl Row {
    /// Returns whether the answer leaves out what the client may not see, instead of having an error.
    fn is_list(&self) -> bool {
        matches!(self.key, ApiKey::ListGroups | ApiKey::ListTransactions)
    }
}

fn row<R: Request<Response: std::fmt::Debug> + 'static>(needs: &'static [&'static str], request: fn(i16) -> R) -> Row {
    let send: Send = Box::new(move |client, version| {
        Box::pin(async move { format!("{:?}", client.call(request(version), version).await) })
    });
    Row { key: ApiKey::try_from(R::KEY).unwrap(), needs, send }
}

/// Makes a structure of the protocol that has defaults in all other fields.
macro_rules! with {
    ($type:ty $(, $field:ident: $value:expr)*) => {{
        #[allow(unused_mut, reason = "some have only defaults")]
        let mut made = <$type>::default();
        $(made.$field = $value;)*
        made
    }};
}

fn topic() -> TopicName {
    topic_name("pay")
}

fn group() -> GroupId {
    GroupId("payers".into())
}

fn id() -> TransactionalId {
    TransactionalId("paying".into())
}

#[rustfmt::skip]
fn table() -> Vec<Row> {
    const READ_GROUP: &[&str] = &["read group payers"];
    const DESCRIBE_TOPIC: &[&str] = &["describe topic pay"];
    const DESCRIBE_CLUSTER: &[&str] = &["describe cluster kafka-cluster"];
    const ALTER_CLUSTER: &[&str] = &["alter cluster kafka-cluster"];
    vec![
        row(&["write transactional-id paying", "write topic pay"], |_| produce("pay", batch(&["a"]), -1).with_transactional_id(Some(id()))),
        row(&["read topic pay"], |_| fetch("pay", 0, 0)),
        row(DESCRIBE_TOPIC, |_| with!(ListOffsetsRequest, topics: vec![with!(list_offsets_request::ListOffsetsTopic, name: topic(), partitions: vec![Default::default()])])),
        row(DESCRIBE_TOPIC, |_| with!(OffsetForLeaderEpochRequest, topics: vec![with!(offset_for_leader_epoch_request::OffsetForLeaderTopic, topic: topic(), partitions: vec![Default::default()])])),
        row(&["read topic pay"], |_| with!(DescribeProducersRequest, topics: vec![with!(describe_producers_request::TopicRequest, name: topic(), partition_indexes: vec![0])])),
        row(DESCRIBE_TOPIC, |_| with!(MetadataRequest, topics: Some(vec![with!(metadata_request::MetadataRequestTopic, name: Some(topic()))]))),
        row(DESCRIBE_TOPIC, |_| with!(DescribeTopicPartitionsRequest, topics: vec![with!(describe_topic_partitions_request::TopicRequest, name: topic())])),
        row(&["describe group payers"], |version| match version {
            ..4 => with!(FindCoordinatorRequest, key: group().0),
            _ => with!(FindCoordinatorRequest, coordinator_keys: vec![group().0]),
        }),

        row(READ_GROUP, |_| with!(JoinGroupRequest, group_id: group())),
        row(READ_GROUP, |_| with!(SyncGroupRequest, group_id: group())),
        row(READ_GROUP, |_| with!(HeartbeatRequest, group_id: group())),
        row(READ_GROUP, |_| with!(LeaveGroupRequest, group_id: group())),
        row(&["read group payers", "describe topic pay"], |_| with!(ConsumerGroupHeartbeatRequest, group_id: group(), subscribed_topic_names: Some(vec![topic()]))),
        row(&["read group payers", "read topic pay"], |_| with!(OffsetCommitRequest, group_id: group(), topics: vec![with!(offset_commit_request::OffsetCommitRequestTopic, name: topic(), partitions: vec![Default::default()])])),
        row(&["describe group payers", "describe topic pay"], |version| match version {
            ..8 => with!(OffsetFetchRequest, group_id: group(), topics: Some(vec![with!(offset_fetch_request::OffsetFetchRequestTopic, name: topic(), partition_indexes: vec![0])])),
            _ => with!(OffsetFetchRequest, groups: vec![with!(offset_fetch_request::OffsetFetchRequestGroup, group_id: group(), topics: Some(vec![with!(offset_fetch_request::OffsetFetchRequestTopics, name: topic(), partition_indexes: vec![0])]))]),
        }),
        row(&["describe group payers"], |_| with!(ListGroupsRequest)),
        row(&["describe group payers"], |_| with!(DescribeGroupsRequest, groups: vec![group()])),
        row(&["describe group payers"], |_| with!(ConsumerGroupDescribeRequest, group_ids: vec![group()])),
        row(&["delete group payers", "read topic pay"], |_| with!(OffsetDeleteRequest, group_id: group(), topics: vec![with!(offset_delete_request::OffsetDeleteRequestTopic, name: topic(), partitions: vec![Default::default()])])),
        row(&["delete group payers"], |_| with!(DeleteGroupsRequest, groups_names: vec![group()])),

        row(&["write transactional-id paying"], |_| with!(InitProducerIdRequest, transactional_id: Some(id()), transaction_timeout_ms: 60_000)),
        row(&["write transactional-id paying", "write topic pay"], |_| with!(AddPartitionsToTxnRequest, v3_and_below_transactional_id: id(), v3_and_below_topics: vec![with!(add_partitions_to_txn_request::AddPartitionsToTxnTopic, name: topic(), partitions: vec![0])])),
        row(&["write transactional-id paying", "read group payers"], |_| with!(AddOffsetsToTxnRequest, transactional_id: id(), group_id: group())),
        row(&["write transactional-id paying", "read group payers", "read topic pay"], |_| with!(TxnOffsetCommitRequest, transactional_id: id(), group_id: group(), topics: vec![with!(txn_offset_commit_request::TxnOffsetCommitRequestTopic, name: topic(), partitions: vec![Default::default()])])),
        row(&["write transactional-id paying"], |_| with!(EndTxnRequest, transactional_id: id())),
        row(&["describe transactional-id paying"], |_| with!(ListTransactionsRequest)),
        row(&["describe transactional-id paying"], |_| with!(DescribeTransactionsRequest, transactional_ids: vec![id()])),
        row(ALTER_CLUSTER, |_| with!(WriteTxnMarkersRequest, markers: vec![with!(write_txn_markers_request::WritableTxnMarker, topics: vec![with!(write_txn_markers_request::WritableTxnMarkerTopic, name: topic(), partition_indexes: vec![0])])])),

        row(DESCRIBE_CLUSTER, |_| with!(DescribeLogDirsRequest)),
        row(ALTER_CLUSTER, |_| with!(AlterReplicaLogDirsRequest, dirs: vec![with!(alter_replica_log_dirs_request::AlterReplicaLogDir, topics: vec![with!(alter_replica_log_dirs_request::AlterReplicaLogDirTopic, name: topic(), partitions: vec![0])])])),
        row(ALTER_CLUSTER, |_| with!(AlterPartitionReassignmentsRequest)),
        row(DESCRIBE_CLUSTER, |_| with!(ListPartitionReassignmentsRequest)),
        row(ALTER_CLUSTER, |_| with!(ElectLeadersRequest, topic_partitions: Some(vec![with!(elect_leaders_request::TopicPartitions, topic: topic(), partitions: vec![0])]))),
        row(DESCRIBE_CLUSTER, |_| with!(DescribeQuorumRequest)),
        row(&["describe-configs cluster kafka-cluster"], |_| with!(ListConfigResourcesRequest)),
        row(DESCRIBE_CLUSTER, |_| with!(DescribeAclsRequest)),
        row(ALTER_CLUSTER, |_| with!(CreateAclsRequest, creations: vec![Default::default()])),
        row(ALTER_CLUSTER, |_| with!(DeleteAclsRequest, filters: vec![Default::default()])),
        row(DESCRIBE_CLUSTER, |_| with!(DescribeUserScramCredentialsRequest)),
        row(ALTER_CLUSTER, |_| with!(AlterUserScramCredentialsRequest, deletions: vec![Default::default()])),
        row(&["describe-configs cluster kafka-cluster"], |_| with!(DescribeClientQuotasRequest)),
        row(&["alter-configs cluster kafka-cluster"], |_| with!(AlterClientQuotasRequest, entries: vec![Default::default()])),

        row(&["create topic pay"], |_| with!(CreateTopicsRequest, topics: vec![with!(create_topics_request::CreatableTopic, name: topic())])),
        row(&["alter topic pay"], |_| with!(CreatePartitionsRequest, topics: vec![with!(create_partitions_request::CreatePartitionsTopic, name: topic(), count: 2, assignments: None)])),
        row(&["describe-configs topic pay"], |_| with!(DescribeConfigsRequest, resources: vec![with!(describe_configs_request::DescribeConfigsResource, resource_type: 2, resource_name: topic().0)])),
        row(&["alter-configs topic pay"], |_| with!(AlterConfigsRequest, resources: vec![with!(alter_configs_request::AlterConfigsResource, resource_type: 2, resource_name: topic().0)])),
        row(&["alter-configs cluster kafka-cluster"], |_| with!(IncrementalAlterConfigsRequest, resources: vec![with!(incremental_alter_configs_request::AlterConfigsResource, resource_type: 4)])),
        row(&["delete topic pay"], |_| with!(DeleteRecordsRequest, topics: vec![with!(delete_records_request::DeleteRecordsTopic, name: topic(), partitions: vec![Default::default()])])),
        row(&["delete topic pay"], |version| match version {
            ..6 => with!(DeleteTopicsRequest, topic_names: vec![topic()]),
            _ => with!(DeleteTopicsRequest, topics: vec![with!(delete_topics_request::DeleteTopicState, name: Some(topic()))]),
        }),
    ]
}

/// Returns the rows of the requests that the broker serves, with their versions. Panics if one has no row.
async fn served(client: &mut Client) -> Vec<(Row, std::ops::RangeInclusive<i16>)> {
    let listed = client.call(ApiVersionsRequest::default(), 3).await.api_keys;
    let mut versions: BTreeMap<_, _> = listed.iter().map(|of| (of.api_key, of.min_version..=of.max_version)).collect();
    versions.retain(|key, _| OPEN.iter().all(|open| *open as i16 != *key));
    // Older versions of Produce are listed, but not served.
    versions.entry(ApiKey::Produce as i16).and_modify(|all| *all = 3..=*all.end());
    let rows = table().into_iter().filter_map(|row| versions.remove(&(row.key as i16)).map(|all| (row, all))).collect();
    assert!(versions.is_empty(), "the table lacks the requests with these keys: {versions:?}");
    rows
}

fn refusal(answer: &str) -> Option<ResponseError> {
    let answer = answer.replace(" }", ",");
    REFUSALS.into_iter().find(|error| answer.contains(&format!("error_code: {},", error.code())))
}

/// Returns the error for a client that lacks the right `need`.
fn error_of(need: &str) -> ResponseError {
    match need.split(' ').nth(1).unwrap() {
        "topic" => TopicAuthorizationFailed,
        "group" => GroupAuthorizationFailed,
        "transactional-id" => TransactionalIdAuthorizationFailed,
        _ => ClusterAuthorizationFailed,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_request_of_a_user_without_rights_is_refused_and_audited() {
    let (node, _dir, mut root, mut ada) = start_with_user().await;
    create(&node, "pay").await;
    root.produce("pay", batch(&["kept"])).await;
    for row in table().iter().filter(|row| [ApiKey::OffsetCommit, ApiKey::InitProducerId].contains(&row.key)) {
        (row.send)(&mut root, 3).await;
    }
    assert!(format!("{:?}", root.call(ListGroupsRequest::default(), 4).await).contains("payers"));

    let mut sent = BTreeMap::new();
    for (row, versions) in served(&mut ada).await {
        for version in versions {
            let answer = (row.send)(&mut ada, version).await;
            // These answers have no place for an error, and Kafka leaves them empty too.
            if row.is_list() || (row.key == ApiKey::DescribeLogDirs && version < 3) {
                assert!(!answer.contains("pay"), "{:?} {version}: {answer}", row.key);
            } else {
                assert_eq!(refusal(&answer), Some(error_of(row.needs[0])), "{:?} {version}: {answer}", row.key);
            }
            *sent.entry(format!("{:?}", row.key)).or_default() += 1;
        }
    }

    let total: usize = sent.values().sum();
    let mut audited = BTreeMap::new();
    for event in until_events(&node, "audit.refusal", |events| events.len() >= total).await {
        assert_eq!((event.data["by"].as_str(), event.data["status"].as_u64()), (Some("ada"), Some(403)));
        let (request, _) = event.data["path"].as_str().unwrap().split_once(" needs ").unwrap();
        *audited.entry(request.to_owned()).or_default() += 1;
    }
    assert_eq!(audited, sent);
    assert_eq!(node.handle().topics().find("pay").await.unwrap().partitions.len(), 1);
    assert_eq!(root.fetch("pay", 0, 0).await.high_watermark, 1);
    node.stop().await;
}

/// Fails if a request needs more rights than in Kafka, or fewer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_request_needs_exactly_its_rights() {
    let (node, _dir, mut root, mut ada) = start_with_user().await;
    create(&node, "pay").await;
    for (row, versions) in served(&mut ada).await {
        for lacking in row.needs.iter().map(Some).chain([None]) {
            let granted = row.needs.iter().filter(|need| Some(*need) != lacking);
            allow(&mut root, granted.map(|need| acl(need))).await;
            let answer = (row.send)(&mut ada, *versions.end()).await;
            let expected = lacking.filter(|_| !row.is_list()).map(|need| error_of(need));
            assert_eq!(refusal(&answer), expected, "{:?} without {lacking:?}: {answer}", row.key);
            revoke(&mut root).await;
        }
    }
    node.stop().await;
}
