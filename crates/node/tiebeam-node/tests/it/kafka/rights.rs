//! Changes users, ACLs and quotas with Kafka's requests, and checks their effect.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError::{
    self, DuplicateResource, InvalidRequest, ResourceNotFound, TopicAuthorizationFailed, UnacceptableCredential,
    UnsupportedSaslMechanism,
};
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest, ConsumerGroupHeartbeatRequest, CreateAclsRequest,
    DeleteAclsRequest, DeleteTopicsRequest, DescribeAclsRequest, DescribeClientQuotasRequest,
    DescribeUserScramCredentialsRequest, GroupId, MetadataRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use kafka_protocol::records::Compression;
use tempfile::TempDir;
use tiebeam_node::Node;
use tiebeam_world::{now, sleep, timeout};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::client::{Client, batch, create, decode, encode, fetch, produce, record, topic_name};
use super::groups::upgraded;
use crate::cluster_events::until_events;
use crate::site;

/// The password `pencil` with the salt `salt` and 4,096 iterations, for SCRAM-SHA-256.
const SALTED_PENCIL: &str = "0997564f292923271312698037b6b0a06a8be7fbd912480847c5a1ace4b8d1c7";

/// Starts a node, and signs in as `root` from its configuration and as `ada`, who is stored and has no rights.
pub(super) async fn start_with_user() -> (Node, TempDir, Client, Client) {
    let (node, dir) = site::start_with("users = { root = \"secret\" }").await;
    upgraded(&node).await;
    let mut root = sign_in(&node, "root", "secret").await.unwrap();
    assert_eq!(alter_passwords(&mut root, vec![], vec![pencil("ada")]).await, [0]);
    let ada = sign_in(&node, "ada", "pencil").await.unwrap();
    (node, dir, root, ada)
}

async fn sign_in(node: &Node, user: &str, password: &str) -> Option<Client> {
    let mut client = Client::connect(node.kafka().unwrap()).await;
    client.call(SaslHandshakeRequest::default().with_mechanism("PLAIN".into()), 1).await;
    let message = SaslAuthenticateRequest::default().with_auth_bytes(format!("\0{user}\0{password}").into());
    (client.call(message, 2).await.error_code == 0).then_some(client)
}

fn pencil(user: &'static str) -> ScramCredentialUpsertion {
    let new = ScramCredentialUpsertion::default().with_name(user.into()).with_mechanism(1).with_iterations(4_096);
    new.with_salt("salt".into()).with_salted_password(hex::decode(SALTED_PENCIL).unwrap().into())
}

async fn alter_passwords(
    client: &mut Client,
    deletions: Vec<(&'static str, i8)>,
    upsertions: Vec<ScramCredentialUpsertion>,
) -> Vec<i16> {
    let deletion = |(user, mechanism): (&'static str, i8)| {
        ScramCredentialDeletion::default().with_name(user.into()).with_mechanism(mechanism)
    };
    let request = AlterUserScramCredentialsRequest::default().with_upsertions(upsertions);
    let answer = client.call(request.with_deletions(deletions.into_iter().map(deletion).collect()), 0).await;
    answer.results.iter().map(|result| result.error_code).collect()
}

/// Allows `ada` a right such as `read topic orders`. A name that ends with a full stop is a prefix.
pub(super) fn acl(right: &'static str) -> AclCreation {
    let [action, resource, name] = right.split(' ').collect::<Vec<_>>()[..] else { panic!("{right}") };
    let code = |all: &str, word| all.split(' ').position(|known| known == word).unwrap() as i8 + 2;
    AclCreation::default()
        .with_operation(code("all read write create delete alter describe - describe-configs alter-configs", action))
        .with_resource_type(code("topic group cluster transactional-id", resource))
        .with_resource_name(name.into())
        .with_resource_pattern_type(if name.ends_with('.') { 4 } else { 3 })
        .with_principal("User:ada".into())
        .with_host("*".into())
        .with_permission_type(3)
}

pub(super) async fn allow(client: &mut Client, acls: impl IntoIterator<Item = AclCreation>) {
    let answer = client.call(CreateAclsRequest::default().with_creations(acls.into_iter().collect()), 3).await;
    assert!(answer.results.iter().all(|result| result.error_code == 0), "{answer:?}");
}

/// Deletes all ACLs, and returns their number.
pub(super) async fn revoke(client: &mut Client) -> usize {
    let any = DeleteAclsFilter::default().with_resource_type_filter(1).with_pattern_type_filter(1).with_operation(1);
    let any = any.with_permission_type(1).with_resource_name_filter(None).with_principal_filter(None);
    let answer = client.call(DeleteAclsRequest::default().with_filters(vec![any.with_host_filter(None)]), 3).await;
    assert_eq!(answer.filter_results[0].error_code, 0);
    answer.filter_results[0].matching_acls.len()
}

async fn is_closed(client: &mut Client) -> bool {
    matches!(client.stream.read(&mut [0; 1]).await, Ok(0) | Err(_))
}

fn metadata(topics: &[&str]) -> MetadataRequest {
    let topics = topics.iter().map(|name| MetadataRequestTopic::default().with_name(Some(topic_name(name))));
    MetadataRequest::default().with_topics(Some(topics.collect()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn allowed_parts_of_a_request_are_served_beside_the_refused_ones() {
    let (node, _dir, mut root, mut ada) = start_with_user().await;
    let names = ["eu.orders", "eu.pay", "us.orders"];
    let refused = TopicAuthorizationFailed.code();
    for name in names {
        create(&node, name).await;
    }
    let denial = acl("all topic eu.pay").with_permission_type(2).with_principal("User:*".into());
    allow(&mut root, [acl("write topic eu."), acl("read topic eu."), denial]).await;

    let topics = names.map(|name| produce(name, batch(&["a"]), -1).topic_data.remove(0));
    let answer = ada.call(produce("", Bytes::new(), -1).with_topic_data(topics.into()), 9).await;
    let codes = answer.responses.iter().map(|of| (of.name.as_str(), of.partition_responses[0].error_code));
    assert_eq!(Vec::from_iter(codes), names.into_iter().zip([0, refused, refused]).collect::<Vec<_>>());
    let topics = names.map(|name| fetch(name, 0, 0).topics.remove(0));
    let answer = ada.call(fetch("", 0, 0).with_topics(topics.into()), 12).await;
    let parts = answer.responses.iter().map(|of| &of.partitions[0]);
    let parts = parts.map(|of| (of.error_code, decode(of.records.clone()).len()));
    assert_eq!(Vec::from_iter(parts), [(0, 1), (refused, 0), (refused, 0)]);
    assert_eq!(root.fetch("us.orders", 0, 0).await.high_watermark, 0);
    assert_eq!(root.fetch("eu.pay", 0, 0).await.error_code, refused, "a denial binds configured users too");

    let all = MetadataRequest::default().with_topics(None).with_include_topic_authorized_operations(true);
    let listed = ada.call(all, 12).await.topics;
    let listed = listed.iter().map(|of| (of.name.as_ref().unwrap().as_str(), of.topic_authorized_operations));
    assert_eq!(Vec::from_iter(listed), [("eu.orders", 1 << 3 | 1 << 4 | 1 << 8)]);

    // An id reveals no name, and gives no further rights.
    let id = root.call(metadata(&["us.orders"]), 12).await.topics[0].topic_id;
    let by_id = MetadataRequestTopic::default().with_name(None).with_topic_id(id);
    let found = ada.call(MetadataRequest::default().with_topics(Some(vec![by_id])), 12).await.topics.remove(0);
    assert_eq!((found.error_code, found.name, found.topic_id), (refused, None, id));
    let by_id = DeleteTopicState::default().with_name(None).with_topic_id(id);
    let deleted = ada.call(DeleteTopicsRequest::default().with_topics(vec![by_id]), 6).await.responses.remove(0);
    assert_eq!((deleted.error_code, deleted.name), (refused, None));

    // Asking for a topic creates it only with the right to do that.
    assert_eq!(ada.call(metadata(&["eu.new"]), 12).await.topics[0].error_code, refused);
    assert!(node.handle().topics().find_latest("eu.new").await.is_err());
    allow(&mut root, [acl("create topic eu.")]).await;
    assert_eq!(ada.call(metadata(&["eu.new"]), 12).await.topics[0].error_code, 0);

    // A producer that wants no answers learns of a refusal only by the end of its connection.
    let topics = names.map(|name| produce(name, batch(&["b"]), 0).topic_data.remove(0));
    ada.send(&produce("", Bytes::new(), 0).with_topic_data(topics.into()), 9).await;
    assert!(is_closed(&mut ada).await);
    assert_eq!(decode(root.fetch("eu.orders", 1, 10_000).await.records).len(), 1);
    assert_eq!(root.fetch("us.orders", 0, 0).await.high_watermark, 0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pattern_of_a_consumer_matches_only_topics_that_it_may_describe() {
    let (node, _dir, mut root, mut ada) = start_with_user().await;
    create(&node, "orders").await;
    create(&node, "pay").await;
    allow(&mut root, [acl("read group reports"), acl("read topic orders")]).await;
    let beat =
        ConsumerGroupHeartbeatRequest::default().with_group_id(GroupId("reports".into())).with_member_id("a".into());
    let join = beat.clone().with_subscribed_topic_regex(Some(".*".into())).with_rebalance_timeout_ms(60_000);
    let joined = ada.call(join.with_topic_partitions(Some(Vec::new())), 1).await;
    let assigned = joined.assignment.unwrap().topic_partitions.into_iter().map(|topic| topic.topic_id);
    assert_eq!(Vec::from_iter(assigned), [ada.call(metadata(&["orders"]), 12).await.topics[0].topic_id]);

    allow(&mut root, [acl("read topic pay")]).await;
    let later = ada.call(beat.with_member_epoch(joined.member_epoch), 1).await;
    assert_eq!(later.assignment.unwrap().topic_partitions.len(), 2);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acls_are_found_by_filters_and_bind_anonymous_clients() {
    let (node, _dir) = site::start().await;
    upgraded(&node).await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    let denial = acl("write topic *").with_permission_type(2).with_principal("User:ANONYMOUS".into());
    let rights = ["read topic eu.orders", "read topic eu.orders", "read topic eu.", "read group eu.orders"];
    allow(&mut client, rights.map(acl).into_iter().chain([denial])).await;
    create(&node, "orders").await;
    assert_eq!(client.produce("orders", batch(&["a"])).await.error_code, TopicAuthorizationFailed.code());

    let any = DescribeAclsRequest::default().with_resource_type_filter(2).with_operation(1).with_permission_type(1);
    let any =
        any.with_principal_filter(None).with_host_filter(None).with_resource_name_filter(Some("eu.orders".into()));
    for (pattern, expected) in [(1, &["eu.orders"][..]), (2, &["*", "eu.", "eu.orders"]), (3, &["eu.orders"]), (4, &[])]
    {
        let found = client.call(any.clone().with_pattern_type_filter(pattern), 3).await.resources;
        assert_eq!(found.iter().map(|of| of.resource_name.as_str()).collect::<Vec<_>>(), expected, "{pattern}");
        assert!(found.iter().all(|of| of.acls.len() == 1));
    }

    let invalid = [
        acl("read topic a").with_principal("ada".into()),
        acl("read topic a").with_host("there".into()),
        acl("read topic a").with_resource_name("".into()),
        acl("read topic a").with_resource_pattern_type(2),
        acl("read topic a").with_operation(1),
        acl("alter cluster mine"),
    ];
    let answer = client.call(CreateAclsRequest::default().with_creations(invalid.into()), 1).await;
    assert!(answer.results.iter().all(|of| of.error_code == InvalidRequest.code()), "{answer:?}");
    assert_eq!(revoke(&mut client).await, 4);
    assert_eq!(client.produce("orders", batch(&["a"])).await.error_code, 0);
    let expected = "DeleteAcls allow ada to read topic prefix eu.";
    until_events(&node, "audit.change", |events| events.iter().any(|event| event.data["path"] == expected)).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn anonymous_client_of_a_distrusted_machine_changes_rights_only_by_an_acl() {
    let (node, dir) = site::start().await;
    upgraded(&node).await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    allow(&mut client, [acl("alter cluster kafka-cluster").with_principal("User:ANONYMOUS".into())]).await;
    #[expect(deprecated, reason = "it reloads a node that no builder has started")]
    {
        let mut config = tiebeam_node::deprecated::Config::read(Some(&dir.path().join("node.toml"))).unwrap();
        config.https.trust_local = false;
        node.reload(config).await.unwrap();
    }
    assert_eq!(revoke(&mut client).await, 1);

    let refused = ResponseError::ClusterAuthorizationFailed.code();
    assert_eq!(alter_passwords(&mut client, vec![], vec![pencil("ada")]).await, [refused]);
    let answer = client.call(CreateAclsRequest::default().with_creations(vec![acl("all topic *")]), 3).await;
    assert_eq!(answer.results[0].error_code, refused);
    create(&node, "orders").await;
    assert_eq!(client.produce("orders", batch(&["a"])).await.error_code, 0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn passwords_are_changed_at_run_time() {
    let (node, _dir, mut root, mut ada) = start_with_user().await;
    let described = root.call(DescribeUserScramCredentialsRequest::default().with_users(None), 0).await.results;
    let described = described.iter().map(|of| (of.user.as_str(), of.credential_infos[0].iterations));
    assert_eq!(Vec::from_iter(described), [("ada", 4_096)]);
    assert!(sign_in(&node, "ada", "pen").await.is_none());
    until_events(&node, "audit.refusal", |events| events.iter().any(|of| of.data["path"] == "SaslAuthenticate as ada"))
        .await;

    let failures: [(_, _, ResponseError); 6] = [
        (vec![("ada", 2)], vec![], ResourceNotFound),
        (vec![("ada", 3)], vec![], UnsupportedSaslMechanism),
        (vec![("ada", 1)], vec![pencil("ada")], DuplicateResource),
        (vec![], vec![pencil("ada").with_iterations(4_095)], UnacceptableCredential),
        (vec![], vec![pencil("")], UnacceptableCredential),
        (vec![], vec![pencil("*")], UnacceptableCredential),
    ];
    for (deletions, upsertions, error) in failures {
        assert_eq!(alter_passwords(&mut root, deletions, upsertions).await, [error.code()]);
    }

    // The connection outlives a new password, but not its removal.
    assert_eq!(alter_passwords(&mut root, vec![], vec![pencil("ada").with_salt("pepper".into())]).await, [0]);
    assert!(sign_in(&node, "ada", "pencil").await.is_none());
    assert_eq!(ada.call(metadata(&[]), 12).await.brokers.len(), 1);
    assert_eq!(alter_passwords(&mut root, vec![("ada", 1)], vec![]).await, [0]);
    ada.send(&metadata(&[]), 12).await;
    assert!(is_closed(&mut ada).await);
    assert!(node.handle().kv().list("tiebeam/rights/").await.unwrap().is_empty());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plain_takes_the_newest_password() {
    let (node, _dir, mut root, _ada) = start_with_user().await;
    let other = pencil("ada").with_mechanism(2).with_salted_password(vec![0; 64].into());
    assert_eq!(alter_passwords(&mut root, vec![], vec![other]).await, [0]);
    assert!(sign_in(&node, "ada", "pencil").await.is_none());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silent_connection_does_not_become_that_of_a_later_user_with_the_same_name() {
    let (node, _dir, mut root, mut ada) = start_with_user().await;
    assert_eq!(alter_passwords(&mut root, vec![("ada", 1)], vec![]).await, [0]);
    assert_eq!(alter_passwords(&mut root, vec![], vec![pencil("ada")]).await, [0]);
    ada.send(&metadata(&[]), 12).await;
    assert!(is_closed(&mut ada).await);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_that_has_not_signed_in_gets_little_memory_and_one_attempt() {
    let (node, _dir) = site::start_with("users = { ada = \"secret\" }").await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    client.stream.write_u32(64 * 1024).await.unwrap();
    assert_eq!(timeout(Duration::from_secs(20), is_closed(&mut client)).await.ok(), Some(true));

    let mut client = Client::connect(node.kafka().unwrap()).await;
    let plain = SaslHandshakeRequest::default().with_mechanism("PLAIN".into());
    client.call(plain.clone(), 1).await;
    let guess = SaslAuthenticateRequest::default().with_auth_bytes("\0ada\0guess".into());
    assert_eq!(client.call(guess, 2).await.error_code, ResponseError::SaslAuthenticationFailed.code());
    client.send(&plain, 1).await;
    assert!(is_closed(&mut client).await);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_version_of_the_handshake_is_followed_by_bare_messages() {
    let (node, _dir) = site::start_with("users = { ada = \"secret\" }").await;
    for password in ["secret", "guess!"] {
        let mut client = Client::connect(node.kafka().unwrap()).await;
        assert_eq!(client.call(SaslHandshakeRequest::default().with_mechanism("PLAIN".into()), 0).await.error_code, 0);
        client.stream.write_all(format!("\0\0\0\x0b\0ada\0{password}").as_bytes()).await.unwrap();
        assert_eq!(client.stream.read_u32().await.ok(), (password == "secret").then_some(0));
        if password == "secret" {
            assert_eq!(client.call(metadata(&[]), 12).await.brokers.len(), 1);
        }
    }
    node.stop().await;
}

fn quota(entity: &[(&'static str, Option<&'static str>)], key: &'static str, value: f64) -> EntryData {
    let part = |(kind, name): &(&'static str, Option<&'static str>)| {
        EntityData::default().with_entity_type((*kind).into()).with_entity_name(name.map(Into::into))
    };
    let op = OpData::default().with_key(key.into()).with_value(value);
    EntryData::default().with_entity(entity.iter().map(part).collect()).with_ops(vec![op])
}

async fn alter_quotas(client: &mut Client, entries: Vec<EntryData>) -> Vec<i16> {
    let answer = client.call(AlterClientQuotasRequest::default().with_entries(entries), 1).await;
    answer.entries.iter().map(|entry| entry.error_code).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quotas_slow_down_their_user_only() {
    let (node, _dir, mut root, mut ada) = start_with_user().await;
    create(&node, "orders").await;
    allow(&mut root, [acl("all topic orders")]).await;
    let limits = ["producer_byte_rate", "consumer_byte_rate"].map(|key| quota(&[("user", Some("ada"))], key, 10_000.0));
    assert_eq!(alter_quotas(&mut root, limits.into()).await, [0, 0]);
    let mut large = record(0, "");
    large.value = Some(vec![0; 20_000].into());
    let request = produce("orders", encode(&[large], Compression::None), -1);

    // One second's bytes are free, and the other 10,000 cost a second.
    assert_eq!(root.call(request.clone(), 9).await.throttle_time_ms, 0);
    let began = now();
    assert!((1_000..1_100).contains(&ada.call(request, 9).await.throttle_time_ms));
    let answer = ada.call(fetch("orders", 0, 0), 12).await;
    assert!(now().since(began) >= Duration::from_secs(1), "the connection wasn't paused");
    assert!((1_000..1_100).contains(&answer.throttle_time_ms));
    assert_eq!(decode(answer.responses[0].partitions[0].records.clone()).len(), 1, "the fetch exceeds the quota");
    sleep(Duration::from_secs(2)).await;

    // A new connection doesn't escape the pause.
    assert_eq!(alter_quotas(&mut root, vec![quota(&[("user", Some("ada"))], "consumer_byte_rate", 100.0)]).await, [0]);
    let fetch_once = async || sign_in(&node, "ada", "pencil").await.unwrap().call(fetch("orders", 0, 0), 12).await;
    assert_eq!(fetch_once().await.responses.len(), 1);
    let answer = fetch_once().await;
    assert_eq!((answer.responses.len(), answer.throttle_time_ms), (0, 30_000));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quotas_are_validated_described_and_removed() {
    let (node, _dir) = site::start().await;
    upgraded(&node).await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    let rate = "producer_byte_rate";
    let ada = ("user", Some("ada"));
    let any_client = ("client-id", None);
    let valid =
        vec![quota(&[ada], rate, 1.0), quota(&[ada, any_client], rate, 2.0), quota(&[("user", None)], rate, 3.0)];
    assert_eq!(alter_quotas(&mut client, valid).await, [0; 3]);
    let mut invalid = Vec::from([0.0, 1.5, f64::NAN].map(|value| quota(&[ada], rate, value)));
    invalid.extend([&[][..], &[ada, ada], &[("ip", None)]].map(|entity| quota(entity, rate, 1.0)));
    invalid.push(quota(&[ada], "request_percentage", 1.0));
    assert_eq!(alter_quotas(&mut client, invalid).await, [InvalidRequest.code(); 7]);
    let tried = AlterClientQuotasRequest::default().with_entries(vec![quota(&[ada], rate, 9.0)]);
    assert_eq!(client.call(tried.with_validate_only(true), 0).await.entries[0].error_code, 0);

    let rates = async |client: &mut Client, match_type, name: Option<&'static str>, strict| {
        let user = ComponentData::default().with_entity_type("user".into()).with_match_type(match_type);
        let filter =
            DescribeClientQuotasRequest::default().with_components(vec![user.with_match(name.map(Into::into))]);
        let found = client.call(filter.with_strict(strict), 1).await.entries.unwrap();
        found.iter().map(|entry| entry.values[0].value as u64).collect::<Vec<_>>()
    };
    assert_eq!(rates(&mut client, 0, Some("ada"), false).await, [1, 2]);
    assert_eq!(rates(&mut client, 0, Some("ada"), true).await, [1]);
    assert_eq!(rates(&mut client, 1, None, false).await, [3]);
    let mut removal = quota(&[ada], rate, 0.0);
    removal.ops[0].remove = true;
    assert_eq!(alter_quotas(&mut client, vec![removal]).await, [0]);
    assert_eq!(rates(&mut client, 2, None, false).await, [3, 2]);
    node.stop().await;
}
