//! Makes a node refuse new work, by a threshold that any use of memory exceeds.

use std::time::Duration;

use kafka_protocol::ResponseError;
use tiebeam_node::actor::{Agent, Offer, SpawnError};
use tiebeam_node::cluster::rpc::Function;
use tiebeam_node::cluster::tasks::{Placement, RemoteTaskError};
use tiebeam_node::events::ListEvents;
use tiebeam_node::resources::Thresholds;
use tiebeam_node::topics::batch::Record;
use tiebeam_node::wire::{ClusterVersion, NodeId};
use tiebeam_node::workflow::Started;
use tiebeam_node::world::error_chain;
use tiebeam_node::{Handle, Node};
use tiebeam_testkit::{http_request_async, scrape_metrics};

use crate::kafka::client::{Client, batch, create};
use crate::site;

const COUNTER: Offer<Agent<u64>, u64> = Offer::checked("counter");
const DOUBLE: Function<u64, u64> = Function::checked("double");
const CORE: NodeId = NodeId(1);
const LONG: Duration = Duration::from_secs(60);

/// Sets the share of memory above which the node refuses work, and waits for the next sample.
async fn refuse_above(node: &Handle, percent: u32) {
    let mut thresholds = Thresholds::default();
    thresholds.memory_refuse_percent = percent;
    node.resources().set_thresholds(thresholds);
    while node.resources().admit().is_err() != (percent == 0) {
        tiebeam_world::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn overloaded_node_refuses_only_new_work_and_resumes_by_itself() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = [
        Node::builder().dir(dir.path()).start().await.unwrap(),
        Node::builder().join(dir.path()).start().await.unwrap(),
    ];
    let [core, edge] = nodes.each_ref().map(Node::handle);
    core.system().offer(&COUNTER, |count| count);
    core.cluster().tasks().offer(&DOUBLE, |number| async move { number * 2 }).await.unwrap();
    core.topics().create("orders", 1).await.unwrap();
    edge.workflows().start("old", "of nobody", "").await.unwrap();
    let publish = async || edge.topics().publish("orders", Record::new("one")).await;
    let start = async |id| edge.workflows().start(id, "of nobody", "").await;
    let spawn = async || edge.system().spawn_on(CORE, &COUNTER, 0).await.map(drop);
    let run = async || edge.cluster().tasks().run(Placement::Node(CORE), &DOUBLE, &2, LONG).await;

    let warning = async || edge.events().query(ListEvents::new()).await.unwrap().warning;
    tiebeam_world::timeout(LONG, async { while edge.events().flush().await.is_err() {} }).await.unwrap();

    refuse_above(core, 0).await;
    // A full disk makes a partition refuse records in the same way.
    assert!(warning().await.unwrap().contains("are missing here, because node 1 is overloaded"));
    let record = publish().await.unwrap_err();
    let workflow = start("new").await.unwrap_err();
    for (text, is_retryable) in
        [(error_chain(&record), record.is_retryable()), (error_chain(&workflow), workflow.is_retryable())]
    {
        assert!(is_retryable && text.contains("node 1 is overloaded") && text.contains("MiB of memory"), "{text}");
    }
    assert_eq!(
        (spawn().await, run().await),
        (Err(SpawnError::Overloaded(CORE)), Err(RemoteTaskError::Overloaded(CORE)))
    );
    assert!(matches!(start("old").await, Ok(Started::Before(_))));
    edge.kv().put("greeting", "hello").await.unwrap();
    edge.topics().create("invoices", 1).await.unwrap();
    edge.topics().delete("invoices").await.unwrap();
    assert!(nodes[0].health().ready, "load balancers must still send it reads and deletions");
    assert!(scrape_metrics(nodes[0].http()).contains("\ntiebeam_resources_overloaded 1\n"));

    refuse_above(core, 100).await;
    assert!(warning().await.is_none_or(|text| !text.contains("overloaded")));
    publish().await.unwrap();
    assert_eq!(start("new").await.unwrap(), Started::Now);
    assert_eq!((spawn().await, run().await), (Ok(()), Ok(4)));
    for node in nodes.into_iter().rev() {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_of_kafka_and_http_get_retryable_errors_during_an_overload() {
    const STARTS: [(&str, &str, &str); 4] = [
        ("PUT /api/workflows/a?code=ship", "", "{}"),
        ("PUT /api/workflows/b?definition=ship", "", "{}"),
        ("POST /definition?name=ship&do=start", "content-type: application/x-www-form-urlencoded\r\n", "id=c&input=1"),
        (
            "POST /step-functions",
            "x-amz-target: AWSStepFunctions.StartExecution\r\n",
            r#"{"stateMachineArn": "arn:aws:states:local:000000000000:stateMachine:ship"}"#,
        ),
    ];
    let (node, _dir) = site::start().await;
    while node.handle().cluster().version() < ClusterVersion::V3 {
        tiebeam_world::sleep(Duration::from_millis(20)).await;
    }
    create(&node, "orders").await;
    let definition = r#"{"StartAt": "Done", "States": {"Done": {"Type": "Succeed"}}}"#;
    node.handle().workflows().deploy("ship", definition).await.unwrap();
    let mut client = Client::connect(node.kafka().unwrap()).await;

    refuse_above(node.handle(), 0).await;
    let refused = client.produce("orders", batch(&["one"])).await;
    assert_eq!(refused.error_code, ResponseError::KafkaStorageError.code());
    assert!(refused.error_message.unwrap().contains("node 1 is overloaded"));
    for (head, headers, body) in STARTS {
        let answer = http_request_async(node.http(), head, headers, body).await;
        assert!(answer.starts_with("HTTP/1.1 503") && answer.contains("node 1 is overloaded"), "{head}: {answer}");
    }

    refuse_above(node.handle(), 100).await;
    let stored = client.produce("orders", batch(&["one"])).await;
    assert_eq!((stored.error_code, stored.base_offset), (0, 0));
    for (head, headers, body) in STARTS {
        let answer = http_request_async(node.http(), head, headers, body).await;
        assert!(answer.starts_with("HTTP/1.1 2") || answer.starts_with("HTTP/1.1 303"), "{head}: {answer}");
    }
    node.stop().await;
}
