//! Tests that an offline partition doesn't hold up the other partitions of a group or a transaction.
#![expect(deprecated, reason = "the former ways to create and change topics must keep working")]

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    DeleteGroupsRequest, FindCoordinatorRequest, HeartbeatRequest, JoinGroupResponse, MetadataRequest,
    OffsetFetchRequest, SyncGroupRequest,
};
use kafka_protocol::records::Compression;
use tempfile::TempDir;
use tiebeam_node::topics::batch::Record;
use tiebeam_node::topics::catalog::{NewTopic, Retention};
use tiebeam_node::topics::queue::QueueOptions;
use tiebeam_node::world::{sleep, timeout};
use tiebeam_node::{Config, Node};
use tiebeam_testkit::{http_request_async, lay_out, load_config, until};
use tokio::io::AsyncReadExt;

use super::client::{Client, record, topic_name};
use super::groups::{group, join, join_with_member_id};
use super::health::metadata_when;
use super::transaction_client::Producer;

/// Longest wait for a state. It only affects how long a failing test takes.
const TIMEOUT: Duration = Duration::from_secs(90);

/// Three brokers, each with the only replica of one partition of `orders`.
struct Brokers {
    /// The coordinator comes first, and the last one is stopped.
    nodes: Vec<Node>,
    last: Config,
    /// The partitions on the first and on the last node.
    alive: i32,
    lost: i32,
    _dir: TempDir,
}

impl Brokers {
    /// Starts the cluster for the group or transactional id `key`.
    async fn start(key: &'static str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let kafka = "[kafka]\nlisten = \"127.0.0.1:0\"\n";
        let laid_out = lay_out(dir.path(), 3, 0, kafka);
        let mut configs: Vec<_> = laid_out.iter().map(|node| load_config(&node.config)).collect();
        let started = configs.iter().map(|config| tiebeam_node::start_with_config(config.clone(), Vec::new()));
        let mut nodes = futures::future::try_join_all(started).await.unwrap();
        super::cluster::until_serving(&nodes).await;
        let mut client = Client::connect(nodes[0].kafka().unwrap()).await;
        while client.call(MetadataRequest::default().with_topics(None), 12).await.brokers.len() < 3 {}
        let found = client.call(FindCoordinatorRequest::default().with_coordinator_keys(vec![key.into()]), 4).await;
        let coordinator = found.coordinators[0].node_id.0 as usize - 1;
        nodes.swap(0, coordinator);
        configs.swap(0, coordinator);

        let topics = nodes[0].handle().topics();
        let new =
            NewTopic { name: "orders".to_owned(), partitions: 3, replicas: Some(1), retention: Retention::default() };
        while topics.create_with(new.clone()).await.is_err() {}
        topics.publish_all("orders", (0..3).map(|to| (Some(to), Record::new("x"))).collect()).await.unwrap();
        let partitions = topics.find("orders").await.unwrap().partitions;
        let on = |node: &Node| {
            partitions.iter().position(|of| of.replicas == [node.handle().cluster().node()]).unwrap() as i32
        };
        Self { alive: on(&nodes[0]), lost: on(&nodes[2]), nodes, last: configs.remove(2), _dir: dir }
    }

    async fn stop_last(&mut self, client: &mut Client) {
        self.nodes.remove(2).stop().await;
        metadata_when(client, "orders", |all| all[self.lost as usize].leader_id == -1).await;
    }

    async fn start_last(&mut self) {
        self.nodes.push(tiebeam_node::start_with_config(self.last.clone(), Vec::new()).await.unwrap());
    }

    async fn end_of(&self, partition: i32) -> u64 {
        let status = self.nodes[0].handle().topics().status("orders").await.unwrap();
        status.partitions[partition as usize].extent.as_ref().unwrap().end.get()
    }

    async fn stop(self) {
        futures::future::join_all(self.nodes.into_iter().map(Node::stop)).await;
    }
}

/// Returns an assignment of partitions of `orders`.
fn assignment(partitions: &[i32]) -> Bytes {
    let numbers = [&[partitions.len() as i32], partitions, &[-1]].concat();
    b"\0\0\0\0\0\x01\0\x06orders".iter().copied().chain(numbers.into_iter().flat_map(i32::to_be_bytes)).collect()
}

/// Assigns `partitions` to the only member, and returns what it gets.
async fn sync(client: &mut Client, member: &JoinGroupResponse, partitions: &[i32]) -> Bytes {
    let own = SyncGroupRequestAssignment::default().with_member_id(member.member_id.clone());
    let request = SyncGroupRequest::default().with_group_id(group()).with_generation_id(member.generation_id);
    let request = request.with_member_id(member.member_id.clone());
    client.call(request.with_assignments(vec![own.with_assignment(assignment(partitions))]), 5).await.assignment
}

async fn heartbeat(client: &mut Client, member: &JoinGroupResponse) -> i16 {
    let request = HeartbeatRequest::default().with_group_id(group()).with_generation_id(member.generation_id);
    client.call(request.with_member_id(member.member_id.clone()), 4).await.error_code
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_member_gets_an_offline_partition_only_when_it_is_back() {
    let mut brokers = Box::pin(Brokers::start("billing")).await;
    let mut client = Client::connect(brokers.nodes[0].kafka().unwrap()).await;
    brokers.stop_last(&mut client).await;
    let member = join_with_member_id(&mut client).await;
    let both = [brokers.lost, brokers.alive];
    assert_eq!(sync(&mut client, &member, &both).await, assignment(&[brokers.alive]));
    assert_eq!(heartbeat(&mut client, &member).await, 0);
    let topic = OffsetFetchRequestTopic::default().with_name(topic_name("orders"));
    let fetch = OffsetFetchRequest::default().with_group_id(group());
    let fetch = fetch.with_topics(Some(vec![topic.with_partition_indexes(vec![brokers.lost, brokers.alive, 9])]));
    assert_eq!(client.call(fetch.clone(), 7).await.error_code, ResponseError::CoordinatorLoadInProgress.code());
    let stable = client.call(fetch.with_require_stable(true), 7).await;
    let codes: Vec<i16> = stable.topics[0].partitions.iter().map(|partition| partition.error_code).collect();
    assert_eq!(codes, [ResponseError::UnstableOffsetCommit.code(), 0, 0], "Java's consumer fails after any other code");

    let notified = async {
        while heartbeat(&mut client, &member).await == 0 {
            sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::join!(Box::pin(brokers.start_last()), timeout(TIMEOUT, notified)).1.unwrap();
    assert_eq!(heartbeat(&mut client, &member).await, ResponseError::RebalanceInProgress.code());
    let member = client.call(join(&member.member_id), 9).await;
    assert_eq!(sync(&mut client, &member, &both).await, assignment(&both));
    assert_eq!(heartbeat(&mut client, &member).await, 0);
    brokers.stop().await;
}

/// Fails if the members of a group are only sent to brokers that are down, so that they give up their partitions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_keeps_its_coordinator_while_no_broker_has_a_majority() {
    let mut brokers = Box::pin(Brokers::start("billing")).await;
    crate::site::until_upgraded(&brokers.nodes[0]).await;
    let address = brokers.nodes[0].kafka().unwrap();
    let mut client = Client::connect(address).await;
    let id = client.call(join(&"".into()), 9).await.member_id;
    let member = client.call(join(&id).with_session_timeout_ms(600_000), 9).await;
    assert_eq!(sync(&mut client, &member, &[brokers.alive]).await, assignment(&[brokers.alive]));
    for node in brokers.nodes.split_off(1) {
        node.stop().await;
    }
    assert_eq!(timeout(TIMEOUT, client.stream.read(&mut [0; 1])).await.unwrap().unwrap(), 0);

    let mut client = Client::connect(address).await;
    until("heartbeats are accepted", async || heartbeat(&mut client, &member).await == 0).await;
    let find = FindCoordinatorRequest::default().with_coordinator_keys(vec!["billing".into(), "new".into()]);
    let found = client.call(find, 4).await.coordinators;
    assert!(found.iter().map(|found| found.port == i32::from(address.port())).eq([true, false]), "{found:?}");
    brokers.stop().await;
}

/// Returns the topics that the warning of a response names, except for dead-letter topics, which may be on any core.
fn unanswered(response: &str) -> Vec<&str> {
    let Some((_, warning)) = response.split_once("warning: partitions of ") else { return Vec::new() };
    let (topics, _) = warning.split_once(" don't answer").expect(response);
    topics.split(", ").filter(|topic| !topic.ends_with(".dead-letter")).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_of_other_topics_go_on_and_name_what_they_lack() {
    let mut brokers = Box::pin(Brokers::start("billing")).await;
    crate::site::until_upgraded(&brokers.nodes[0]).await;
    let topics = brokers.nodes[0].handle().topics().clone();
    topics.queue("orders", "jobs").create(QueueOptions::default()).await.unwrap();
    let last = brokers.nodes[2].handle().cluster().node();
    let mut is_placed = false;
    // The core with the fewest replicas gets the next one.
    for number in 0..20 {
        let name = format!("single-{number}");
        let new = NewTopic { name, partitions: 1, replicas: Some(1), retention: Retention::default() };
        is_placed = topics.create_with(new).await.unwrap().partitions[0].replicas == [last];
        if is_placed {
            break;
        }
    }
    assert!(is_placed, "no topic is on the last core");
    let mut client = Client::connect(brokers.nodes[0].kafka().unwrap()).await;
    brokers.stop_last(&mut client).await;

    // Other partitions are named too while they are founded, or elect a leader in place of the stopped core.
    let http = brokers.nodes[0].http();
    until("the queues lack only the offline topic", async || {
        let queues = http_request_async(http, "GET /api/queues", "", "").await;
        queues.contains(r#""queue":"jobs""#)
            && matches!(unanswered(&queues)[..], [single] if single.starts_with("single-"))
    })
    .await;
    until("the groups lack only the offline partitions", async || {
        let groups = http_request_async(http, "GET /api/groups", "", "").await;
        matches!(unanswered(&groups)[..], ["orders", single] if single.starts_with("single-"))
    })
    .await;
    let offsets = client.call(OffsetFetchRequest::default().with_group_id(group()).with_topics(None), 7).await;
    assert_eq!(offsets.error_code, 0, "only the offline partitions have an error");
    let deleted = client.call(DeleteGroupsRequest::default().with_groups_names(vec![group()]), 2).await;
    assert_eq!(deleted.results[0].error_code, ResponseError::CoordinatorNotAvailable.code(), "offsets may remain");
    brokers.stop().await;
}

/// Fails if a record is staged that no commit could write, if a commit stops at the offline partition, or if its
/// repetition writes a record twice.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transaction_is_refused_by_an_offline_partition_and_commits_to_the_others() {
    let mut brokers = Box::pin(Brokers::start("transfer")).await;
    let alive = brokers.alive;
    let lost = brokers.lost;
    crate::site::until_upgraded(&brokers.nodes[0]).await;
    let mut producer = Producer::connect(&brokers.nodes[0]).await;
    assert_eq!(producer.add(vec![alive, lost]).await, [0, 0]);
    for (partition, sequence) in [(lost, 0), (alive, 0), (lost, 1), (alive, 1)] {
        assert_eq!(producer.send_to(partition, sequence, record(0, "y"), Compression::None).await, 0);
    }
    brokers.stop_last(&mut producer.client).await;
    let refused = producer.send_to(lost, 2, record(0, "z"), Compression::None).await;
    assert_eq!(refused, ResponseError::NotLeaderOrFollower.code());
    assert_eq!(producer.end(true).await, 0, "the records and the decision are durable");
    assert_eq!(brokers.end_of(alive).await, 4, "the partition has its marker");
    assert_eq!(producer.add(vec![alive]).await, [ResponseError::ConcurrentTransactions.code()]);

    // The producer is gone, so the cluster writes the last marker by itself.
    Box::pin(brokers.start_last()).await;
    let topics = brokers.nodes[0].handle().topics();
    let partition = topics.find("orders").await.unwrap().partitions.remove(lost as usize);
    let finished = async {
        while !topics.watermarks(&partition).await.is_ok_and(|known| known.stable.get() == 4) {
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(TIMEOUT, finished).await.unwrap();
    assert_eq!((brokers.end_of(alive).await, brokers.end_of(lost).await), (4, 4));
    brokers.stop().await;
}
