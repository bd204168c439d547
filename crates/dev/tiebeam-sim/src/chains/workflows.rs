//! The workflows in Rust. [`super::definitions`] has their counterparts.

use std::sync::Arc;

use bytes::Bytes;
use tiebeam_workflow::typed::Workflow;
use tiebeam_workflow::{AttemptError, OperateError, Registry, Status, Wf, WorkflowError};

use super::client::Client;
use super::definitions::SIGNAL;
use super::ledger::Item;
use super::link::{Link, LinkKind};
use super::tasks::Input;

/// The children of a family.
const APPROVAL: Workflow<Input, ()> = Workflow::registered("rust-approval");
const DELIVERY: Workflow<Input, ()> = Workflow::registered("rust-delivery");

/// Registers the code under the name of each link that uses it, and the runner of the definitions' tasks.
pub(super) fn register(client: &Client, links: &[Link], registry: &mut Registry) {
    for link in links {
        match link.kind {
            LinkKind::Workflow => add(registry, &link.name(), client, signalled),
            LinkKind::RustFamily => add(registry, &link.name(), client, parent),
            _ => {}
        }
    }
    add(registry, APPROVAL.name(), client, approve);
    add(registry, DELIVERY.name(), client, deliver);
    registry.set_task_runner(Arc::new(client.clone()));
}

fn add<F>(registry: &mut Registry, name: &str, client: &Client, code: fn(Client, Wf, Input) -> F)
where
    F: Future<Output = Result<(), WorkflowError>> + Send + 'static,
{
    let client = client.clone();
    registry.register(name, move |wf, input: Bytes| {
        let client = client.clone();
        async move {
            code(client, wf, decode(&input)?).await?;
            Ok(Bytes::from_static(b"null"))
        }
    });
}

/// Starts the item's instance unless it exists, and sends it the signal.
pub(super) async fn start_and_signal(client: &Client, link: Link, item: Item) -> anyhow::Result<()> {
    let workflows = client.handle.workflows();
    let id = signalled_id(link, item);
    let input = Bytes::from(serde_json::to_vec(&Input::new(link, item))?);
    if link.kind == LinkKind::Workflow {
        workflows.start(id.as_str(), &link.name(), input.clone()).await?;
    } else {
        workflows.start_deployed(&id, &link.name(), None, input.clone()).await?;
    }

    match workflows.signal(&id, SIGNAL, input).await {
        Ok(()) => client.note(item, &format!("has signalled it to {id}")),
        Err(OperateError::Status { status: Status::Completed, .. }) => {
            client.note(item, &format!("finds {id} completed"));
        }
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

/// Returns the id of the instance that [`start_and_signal`] starts.
pub(super) fn signalled_id(link: Link, item: Item) -> String {
    format!("{}.item-{}", link.name(), item.number)
}

/// The approval takes a while and fails for some items. So their signals are accepted before the instance fails, and
/// nobody sends them again.
async fn signalled(client: Client, wf: Wf, input: Input) -> Result<(), WorkflowError> {
    approve(client.clone(), wf.clone(), input).await?;
    let payload = wf.receive_bytes(SIGNAL).await;
    deliver(client, wf, decode(&payload)?).await
}

async fn parent(_: Client, wf: Wf, input: Input) -> Result<(), WorkflowError> {
    let (approved, delivered) = futures::join!(wf.call_child(&APPROVAL, &input), wf.call_child(&DELIVERY, &input));
    approved.and(delivered)
}

async fn approve(client: Client, wf: Wf, input: Input) -> Result<(), WorkflowError> {
    let work = |_, input: Input| async move { input.approve(&client).await.map_err(AttemptError::permanent) };
    wf.call_with("approve", input, work).await
}

async fn deliver(client: Client, wf: Wf, input: Input) -> Result<(), WorkflowError> {
    wf.call_with("deliver", input, |call, input| async move {
        input.deliver(&client, &call.key).await.map_err(AttemptError::permanent)
    })
    .await
}

fn decode(bytes: &[u8]) -> Result<Input, WorkflowError> {
    serde_json::from_slice(bytes).map_err(|error| WorkflowError::abort(error.to_string()))
}
