//! A request that is too large fails at once, and its error differs from that of a timeout.
#![expect(deprecated, reason = "the former ways to create and change topics must keep working")]

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::time::Duration;

use tiebeam::cluster::rpc::Function;
use tiebeam::cluster::tasks::{Placement, RemoteTaskError};
use tiebeam::kv::KvError;
use tiebeam::pipeline::{Flow, Pipeline, Subscription, remote, source};
use tiebeam::topics::{GroupError, NewTopic, Offset, PublishError, Retention, TopicError};
use tiebeam::workflow::{OperateError, Refusal, RequestError, StartError};
use tiebeam::{CallError, Node, Offer};
use tiebeam_testkit::{http_send, http_status, lay_out};

/// Returns a text that exceeds the limit of messages between nodes.
fn oversized() -> String {
    "x".repeat(17 << 20)
}

/// Returns what an error says about a retry.
macro_rules! advice {
    ($error:expr) => {
        Advice { is_retryable: $error.is_retryable(), may_have_been_done: $error.may_have_been_done() }
    };
}

#[derive(Debug, PartialEq, Eq)]
struct Advice {
    is_retryable: bool,
    may_have_been_done: bool,
}

const REFUSED: Advice = Advice { is_retryable: false, may_have_been_done: false };
const UNKNOWN: Advice = Advice { is_retryable: true, may_have_been_done: true };

#[tokio::test(flavor = "multi_thread")]
async fn oversized_requests_to_keys_topics_and_workflows_are_not_retryable() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let kv = node.handle().kv();
    let topics = node.handle().topics();
    let workflows = node.handle().workflows();

    let error = kv.put("a", oversized()).await.unwrap_err();
    assert!(matches!(error, KvError::Invalid(_)));
    assert_eq!(advice!(error), REFUSED);
    for error in [kv.get(&oversized()).await.unwrap_err(), kv.get_stale(&oversized()).await.unwrap_err()] {
        assert!(matches!(error, KvError::TooLarge(_)));
        assert_eq!(advice!(error), REFUSED);
    }
    assert_eq!(
        advice!(node.handle().settings().set(None, "a", Some(oversized().into()), "test").await.unwrap_err()),
        REFUSED
    );

    topics.create("orders", 1).await.unwrap();
    let error = topics.publish("orders", oversized()).await.unwrap_err();
    assert!(matches!(error, PublishError::Record { .. }));
    assert_eq!(advice!(error), REFUSED);
    assert!(matches!(topics.find(&oversized()).await, Err(TopicError::NotFound(_))));
    assert_eq!(advice!(topics.delete(&oversized()).await.unwrap_err()), REFUSED);

    let error = workflows.start("order-1", "order", oversized()).await.unwrap_err();
    assert!(matches!(error, StartError::Refused { refusal: Refusal::Size { .. }, .. }));
    assert_eq!(advice!(error), REFUSED);
    let error = workflows.signal("order-1", "paid", oversized()).await.unwrap_err();
    assert!(matches!(error, OperateError::Refused { refusal: Refusal::Size { .. }, .. }));
    assert_eq!(advice!(error), REFUSED);
    let error = workflows.status(&oversized()).await.unwrap_err();
    assert!(matches!(error, RequestError::TooLarge(_)));
    assert_eq!(advice!(error), REFUSED);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_without_an_answer_are_retryable_and_may_have_been_done() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let handle = node.handle().clone();
    handle.topics().create("orders", 1).await.unwrap();
    node.stop().await;
    let settings = handle.settings();
    let (key, setting, topic, start, signal) = tokio::join!(
        handle.kv().put("a", "1"),
        settings.set(None, "a", Some(1.into()), "test"),
        handle.topics().delete("orders"),
        handle.workflows().start("order-1", "order", "ada"),
        handle.workflows().signal("order-1", "paid", ""),
    );
    let key = key.unwrap_err();
    let setting = setting.unwrap_err();
    let topic = topic.unwrap_err();
    let start = start.unwrap_err();
    let signal = signal.unwrap_err();
    assert!(matches!(key, KvError::Unreachable(_)));
    assert_eq!([advice!(key), advice!(setting), advice!(topic), advice!(start), advice!(signal)], [UNKNOWN; 5]);
}

#[tokio::test(flavor = "multi_thread")]
async fn change_of_a_group_in_a_partition_that_is_down_is_retryable() {
    let dir = std::env::temp_dir().join(format!("tiebeam-errors-group-{}", std::process::id()));
    let mut nodes = Vec::new();
    for node in lay_out(&dir, 3, 0, "") {
        nodes.push(Node::builder().config_file(&node.config).start().await.unwrap());
    }
    let orders =
        NewTopic { name: "orders".to_owned(), partitions: 2, replicas: Some(1), retention: Retention::default() };
    let partitions = loop {
        match nodes[0].handle().topics().create_with(orders.clone()).await {
            Err(error) if error.is_retryable() => {}
            created => break created.unwrap().partitions,
        }
    };
    let patience = Duration::from_secs(60);
    nodes[0].handle().topics().commit_offset(&partitions[0], "billing", None, Offset::ZERO, patience).await.unwrap();
    let holder = nodes.iter().position(|node| partitions[1].replicas == [node.handle().cluster().node()]);
    nodes.remove(holder.unwrap()).stop().await;

    let error = nodes[0].handle().topics().delete_group("orders", "billing").await.unwrap_err();
    assert!(matches!(error, GroupError::Unavailable { partition: 1, .. }), "{error}");
    assert_eq!(advice!(error), UNKNOWN);
    futures::future::join_all(nodes.into_iter().map(Node::stop)).await;
    std::fs::remove_dir_all(dir).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_http_requests_get_no_status_that_invites_a_retry() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let text = "x".repeat(2 << 20);
    let instance = format!(r#"{{"address": "127.0.0.1:80", "metadata": {{"notes": "{text}"}}}}"#);
    for (path, body, status) in [
        ("/api/config/a", format!("\"{text}\""), 413),
        ("/api/services/shop/1?ms=10000", instance, 413),
        ("/api/kv/a", text, 400),
        ("/api/workflows/order-1?code=order", oversized(), 400),
    ] {
        assert_eq!(tokio::task::block_in_place(|| put(node.http(), path, &body)), status, "{path}");
    }
    node.stop().await;
}

/// Returns the status of the answer.
fn put(address: SocketAddr, path: &str, body: &str) -> u16 {
    let stream = http_send(address, &format!("PUT {path}"), "Content-Type: application/json\r\n", body);
    let status_line = BufReader::new(stream).lines().next().unwrap().unwrap();
    http_status(&status_line)
}

struct Measure;

#[tiebeam::actor]
impl Measure {
    fn init() -> Self {
        Self
    }

    #[call(tag = 1)]
    fn length(&self, text: String) -> usize {
        text.len()
    }
}

const MEASURE: Offer<Measure, ()> = Offer::checked("measure");
const LENGTH: Function<String, usize> = Function::checked("length");

#[tokio::test(flavor = "multi_thread")]
async fn oversized_message_to_another_node_is_no_lost_connection() {
    let dir = std::env::temp_dir().join(format!("tiebeam-errors-{}", std::process::id()));
    let first = Node::builder().dir(&dir).start().await.unwrap();
    let second = Node::builder().join(&dir).start().await.unwrap();
    let there = first.handle();
    let here = second.handle();
    let node = there.cluster().node();
    let patience = Duration::from_secs(60);

    there.system().offer(&MEASURE, |()| ());
    let measure = here.system().spawn_on(node, &MEASURE, ()).await.unwrap();
    let error = measure.length(oversized()).timeout(patience).await.unwrap_err();
    assert_eq!((advice!(error), error), (REFUSED, CallError::TooLarge));
    assert_eq!(measure.length("pear".to_owned()).timeout(patience).await, Ok(4));

    there.cluster().tasks().offer(&LENGTH, |text| async move { text.len() }).await.unwrap();
    let tasks = here.cluster().tasks();
    while tasks.offered_by(&LENGTH).is_empty() {
        tiebeam_world::sleep(Duration::from_millis(10)).await;
    }
    let error = tasks.run(Placement::Node(node), &LENGTH, &oversized(), patience).await.unwrap_err();
    assert_eq!((advice!(error), error), (REFUSED, RemoteTaskError::TooLarge("length".to_owned())));

    // Events that exceed the limit only together arrive in several messages.
    let (arrived, mut lengths) = tokio::sync::mpsc::unbounded_channel();
    let texts = remote::receive::<String>(there.system(), "texts").await.unwrap();
    let flow = Flow::from_stage("measure", texts).for_each(move |text| arrived.send(text.len()).unwrap());
    let _receiving = flow.start(there.system()).await.unwrap();
    let send = async |texts: Vec<String>| {
        let mut pipeline = Pipeline::new("send");
        let texts = pipeline.add(source::iter("texts", texts));
        pipeline.add(remote::send_to(here.system(), node, "texts").subscribe(&texts, Subscription::default()));
        pipeline.start(here.system()).await.unwrap().wait().await
    };
    send(vec!["x".repeat(6 << 20); 3]).await.unwrap();
    assert_eq!(std::iter::from_fn(|| lengths.try_recv().ok()).collect::<Vec<_>>(), [6 << 20; 3]);

    second.stop().await;
    first.stop().await;
    std::fs::remove_dir_all(dir).unwrap();
}
