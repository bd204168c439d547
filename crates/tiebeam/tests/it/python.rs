//! Tests that durable actors and workflows in Rust, in Python and in definitions use each other.

use std::process::Stdio;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam::Node;
use tiebeam::durable::Tx;
use tiebeam::workflow::{Wf, Workflow, WorkflowError};

const PROGRAM: &str = r#"
from dataclasses import dataclass
import tiebeam

app = tiebeam.App()

@app.durable(kind="python-tally")
@dataclass
class Tally:
    total: int = 0

    @tiebeam.call(http=True)
    def add(self, tx: tiebeam.Tx, amount: int) -> int:
        self.total += amount
        tx.actor("rust-tally", "messaged").add(amount=amount)
        return self.total

@app.workflow
async def in_python(wf: tiebeam.Wf, amount: int) -> list[int]:
    return [
        await wf.actor("rust-tally", "called").add(amount=amount),
        await wf.child(tiebeam.Workflow.code("in_rust", result=int), amount),
    ]

app.run()
"#;

const DEFINITION: &str = r#"
StartAt: call
States:
  call:
    Type: Task
    Resource: durable:python-tally/add
    Parameters: {Key: a, Arguments: {amount.$: $}}
    Next: start
  start:
    Type: Task
    Resource: arn:aws:states:::states:startExecution.sync:2
    Parameters: {StateMachineArn: "in_python:$CODE", Input.$: $}
    OutputPath: $.Output
    End: true
"#;

const IN_PYTHON: Workflow<u64, Vec<u64>> = Workflow::registered("in_python");
const IN_YAML: Workflow<u64, Vec<u64>> = Workflow::deployed("in-yaml");

#[derive(Debug, Default, Serialize, Deserialize)]
struct RustTally {
    total: u64,
}

#[tiebeam::durable(kind = "rust-tally")]
impl RustTally {
    #[call]
    fn add(&mut self, amount: u64) -> u64 {
        self.total += amount;
        self.total
    }

    #[call]
    fn start_python(&mut self, tx: &mut Tx<Self>) {
        tx.start_workflow(&IN_PYTHON, "by-actor", &100);
    }
}

#[tiebeam::workflow]
async fn in_rust(_: Wf, amount: u64) -> Result<u64, WorkflowError> {
    Ok(2 * amount)
}

#[tiebeam::workflow]
async fn outer(wf: Wf, amount: u64) -> Result<Vec<u64>, WorkflowError> {
    wf.call_child(&IN_PYTHON, &amount).await
}

#[tokio::test(flavor = "multi_thread")]
async fn rust_python_and_definitions_call_and_start_each_other() {
    let builder = Node::builder().in_memory();
    let node = builder.app(RustTally::APP).app(IN_RUST).app(OUTER).start().await.unwrap();
    let _program = tokio::process::Command::new("python3")
        .args(["-B", "-c", PROGRAM])
        .env("PYTHONPATH", concat!(env!("CARGO_MANIFEST_DIR"), "/../python/src"))
        .env("TIEBEAM_NODE", format!("http://{}", node.http()))
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let handle = node.handle();
    let workflows = handle.workflows();

    let reply = handle.durable_actors().call("python-tally", "a", "add", br#"{"amount": 1}"#);
    assert_eq!(reply.timeout(Duration::from_secs(120)).await.unwrap(), 1);
    assert_eq!(workflows.start(&OUTER, "by-rust", &5).await.unwrap().result().await.unwrap(), [5, 10]);

    workflows.deploy("in-yaml", DEFINITION).await.unwrap();
    assert_eq!(workflows.start(&IN_YAML, "by-yaml", &2).await.unwrap().result().await.unwrap(), [8, 6]);

    let tallies = handle.durable::<RustTally>();
    tallies.get("starter").start_python().await.unwrap();
    assert_eq!(workflows.handle(&IN_PYTHON, "by-actor").result().await.unwrap(), [108, 200]);

    let has_both_messages = async || tallies.get("messaged").add(0).await.unwrap() == 3;
    tiebeam_testkit::Wait::secs(60).until("the messages of Python's actor", has_both_messages).await;
    node.stop().await;
}
