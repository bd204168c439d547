//! One workflow, in Rust and as a definition: it asks for approval, waits for a signal, and publishes the signal's
//! item.
//!
//! The approval takes a while and fails for some items. So their signals are accepted before the instance fails, and
//! nobody sends them again.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tiebeam_states::value::Value;
use tiebeam_workflow::{OperateError, Registry, Status, StepError, TaskCall, TaskError, TaskRunner, Wf, WorkflowError};

use super::client::Client;
use super::ledger::Item;
use super::link::{Link, LinkKind};

const SIGNAL: &str = "item";
const APPROVAL_TIME: Duration = Duration::from_millis(300);

/// [`Client`] answers its HTTP tasks, without a request.
pub(super) const DEFINITION: &str = r#"{"StartAt": "Approve", "States": {
    "Approve": {"Type": "Task", "Resource": "arn:aws:states:::http:invoke", "Next": "Receive"},
    "Receive": {"Type": "Task", "Resource": "signal:item", "Next": "Publish"},
    "Publish": {"Type": "Task", "Resource": "arn:aws:states:::http:invoke", "End": true}}}"#;

/// The input of an instance, and the payload of its signal.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Input {
    link: Link,
    item: Item,
}

/// Registers the code under the name of each link that uses it, and the runner of the definition's tasks.
pub(super) fn register(client: &Client, links: &[Link], registry: &mut Registry) {
    for link in links.iter().filter(|link| link.kind == LinkKind::Workflow) {
        let client = client.clone();
        registry.register(link.name(), move |wf, input| relay(client.clone(), wf, input));
    }
    registry.set_task_runner(Arc::new(client.clone()));
}

/// Starts the item's instance unless it exists, and sends it the signal.
pub(super) async fn start_and_signal(client: &Client, link: Link, item: Item) -> anyhow::Result<()> {
    let workflows = client.handle.workflows();
    let id = format!("{}.item-{}", link.name(), item.number);
    let input = Bytes::from(serde_json::to_vec(&Input { link, item })?);
    if link.kind == LinkKind::Workflow {
        workflows.start(id.as_str(), &link.name(), input.clone()).await?;
    } else {
        workflows.start_deployed(&id, &link.name(), None, input.clone()).await?;
    }
    match workflows.signal(&id, SIGNAL, input).await {
        Ok(()) => client.note(item, &format!("has signalled it to {id}")),
        Err(OperateError::Status { status: Status::Completed, .. }) => {
            client.note(item, &format!("finds {id} completed"))
        }
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

async fn relay(client: Client, wf: Wf, input: Bytes) -> Result<Bytes, WorkflowError> {
    let failed = |error: anyhow::Error| StepError::Permanent(format!("{error:#}"));
    wf.step("approve").run(|_| async { approve(&client, &input).await.map_err(failed) }).await?;
    let payload = wf.signal(SIGNAL).await;
    wf.step("publish").run(|_| async { publish(&client, &payload).await.map_err(failed) }).await?;
    Ok(Bytes::new())
}

impl TaskRunner for Client {
    fn run(&self, task: TaskCall) -> BoxFuture<'static, Result<Value, TaskError>> {
        let client = self.clone();
        Box::pin(async move {
            let input = task.input.to_string();
            let done = match &*task.state {
                "Approve" => approve(&client, input.as_bytes()).await,
                _ => publish(&client, input.as_bytes()).await,
            };
            done.map(|()| task.input).map_err(|error| TaskError::new("Failed", format!("{error:#}")))
        })
    }
}

async fn approve(client: &Client, input: &[u8]) -> anyhow::Result<()> {
    let Input { link, item } = serde_json::from_slice(input)?;
    tiebeam_world::sleep(APPROVAL_TIME).await;
    client.approve(link, item)?;
    client.note(item, &format!("approves it in {}", link.name()));
    Ok(())
}

async fn publish(client: &Client, payload: &[u8]) -> anyhow::Result<()> {
    let Input { link, item } = serde_json::from_slice(payload)?;
    client.publish(link.index + 1, item).await.map(drop)
}
