//! What the clients of AWS see of a node that stops, and of a stuck instance.

use std::net::SocketAddr;

use serde_json::{Value, json};
use tiebeam_node::workflow::Status;
use tiebeam_testkit::until;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::cluster::WorkflowCluster;

/// Sends a request, and returns once the node handles it.
async fn send(address: SocketAddr, action: &str, parameters: &Value) -> TcpStream {
    let body = parameters.to_string();
    let head = format!(
        "POST / HTTP/1.1\r\nHost: {address}\r\nX-Amz-Target: {action}\r\nConnection: close\r\n\
         Expect: 100-continue\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(head.as_bytes()).await.unwrap();
    stream.read_u8().await.unwrap();
    stream.write_all(body.as_bytes()).await.unwrap();
    stream
}

async fn receive(mut stream: TcpStream) -> Value {
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.contains(" 200 OK"), "{answer}");
    serde_json::from_str(answer.rsplit("\r\n").next().unwrap()).unwrap()
}

#[tokio::test]
async fn node_that_stops_answers_its_waiting_worker() {
    let mut cluster = WorkflowCluster::start(1, 0).await;
    until("keys work", async || cluster.handle().kv().put("a", "").await.is_ok()).await;
    let address = cluster.node("core-1").http();
    let activity = receive(send(address, "CreateActivity", &json!({ "name": "pack" })).await).await;
    let worker = send(address, "GetActivityTask", &json!({ "activityArn": activity["activityArn"] })).await;
    cluster.stop_node("core-1").await;
    assert_eq!(receive(worker).await, json!({}));
}

#[tokio::test]
async fn stuck_instance_is_a_failed_execution_that_can_be_redriven() {
    let cluster = WorkflowCluster::start(1, 0).await;
    let workflows = cluster.workflows();
    let hold = json!({ "Type": "Task", "Resource": "signal:held", "Next": "No",
        "Compensate": { "Resource": "arn:aws:states:local:0:activity:undo",
            "Retry": [{ "ErrorEquals": ["States.ALL"], "MaxAttempts": 0 }] } });
    let source = json!({ "StartAt": "Hold", "States": { "Hold": hold, "No": { "Type": "Fail" } } });
    workflows.deploy("trip", &source.to_string()).await.unwrap();
    workflows.start_deployed("trip:1", "trip", None, "{}").await.unwrap();
    workflows.signal("trip:1", "held", "{}").await.unwrap();
    let call = async |action, parameters| receive(send(cluster.node("core-1").http(), action, &parameters).await).await;
    let activity = call("CreateActivity", json!({ "name": "undo" })).await;
    let task = call("GetActivityTask", json!({ "activityArn": activity["activityArn"] })).await;
    call("SendTaskFailure", json!({ "taskToken": task["taskToken"], "error": "Gone" })).await;
    until("it is stuck", async || workflows.status("trip:1").await.unwrap().unwrap().status == Status::Stuck).await;

    let execution = json!({ "executionArn": "arn:aws:states:local:000000000000:execution:trip:1" });
    let shown = call("DescribeExecution", execution.clone()).await;
    assert_eq!(
        [&shown["status"], &shown["error"], &shown["redriveStatus"]],
        ["FAILED", "States.Runtime", "REDRIVABLE"]
    );
    assert!(shown["cause"].as_str().unwrap().contains("Gone") && shown["stopDate"].is_number(), "{shown}");
    let history = call("GetExecutionHistory", execution.clone()).await;
    let last = history["events"].as_array().unwrap().last().unwrap();
    assert_eq!(last["executionFailedEventDetails"]["cause"], shown["cause"]);
    for (status, count) in [("FAILED", 1), ("RUNNING", 0)] {
        let filter = json!({ "stateMachineArn": shown["stateMachineArn"], "statusFilter": status });
        assert_eq!(call("ListExecutions", filter).await["executions"].as_array().unwrap().len(), count);
    }
    call("RedriveExecution", execution.clone()).await;
    assert_eq!(call("DescribeExecution", execution).await["status"], "RUNNING");
}
