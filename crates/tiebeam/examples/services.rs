//! A key, a watch, a topic and a workflow that undoes its steps, in one program.
//!
//! cargo run -p tiebeam --features durable --example services
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use std::sync::Arc;
use std::time::Duration;

use tiebeam::kv::{Keys, KvError};
use tiebeam::workflow::{Retry, StepError, Wf, WorkflowApp, WorkflowError};
use tiebeam::{Bytes, Handle, Node};
use tokio::sync::mpsc;

/// Reserves a seat. The payment fails, so the workflow releases the seat again.
async fn order(node: Handle, wf: Wf, customer: Bytes) -> Result<Bytes, WorkflowError> {
    // The compensation runs if a later step fails. It gets the same key as the step that it undoes.
    let compensation_node = node.clone();
    wf.step("reserve")
        .compensate(move |reservation: String| release(compensation_node.clone(), reservation))
        .run(|call| reserve(&node, call.key, customer.clone()))
        .await?;

    wf.run("pay", Retry::default(), |_| async { Err(StepError::Permanent("the card has expired".to_owned())) }).await
}

async fn reserve(node: &Handle, reservation: String, customer: Bytes) -> Result<(), StepError> {
    node.kv().put(&format!("reservations/{reservation}"), customer).await.map_err(step_error)?;
    Ok(())
}

async fn release(node: Handle, reservation: String) -> Result<(), StepError> {
    node.kv().delete(Keys::One(format!("reservations/{reservation}"))).await.map_err(step_error)?;
    Ok(())
}

/// A step is repeated after a transient error, and fails after a permanent one.
fn step_error(error: KvError) -> StepError {
    if error.is_retryable() { StepError::Transient(error.to_string()) } else { StepError::Permanent(error.to_string()) }
}

#[tokio::main]
pub(crate) async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let node = Node::in_memory_with(vec![Arc::new(WorkflowApp::new("order", order))]).await?;
    let kv = node.handle().kv();
    let topics = node.handle().topics();
    let workflows = node.handle().workflows();

    // A watch sees two changes of the key: the workflow writes it, and then deletes it.
    let mut reservations = kv.watch(Keys::Prefix("reservations/".to_owned()), None).await?;
    workflows.start("order-1", "order", "ada").await?;
    for _ in ["reserved", "released"] {
        println!("{:?}", reservations.next().await?.changes);
    }

    let ended = workflows.wait("order-1", Duration::from_secs(10)).await?.ok_or("the workflow is gone")?;
    println!("the order is {:?}", ended.view.status);

    // A consumer group handles each record of a topic.
    topics.create("visits", 1).await?;
    let records = (0..1_000).map(|number| (None, format!("visit {number}").into())).collect();
    topics.publish_all("visits", records).await?;

    let (counted, mut visits) = mpsc::channel(8);
    let counter = topics.consume("visits", "counter", move |visit| {
        let counted = counted.clone();
        async move { Ok(counted.send(visit.record).await?) }
    });
    let counter = counter.await?;
    for _ in 0..1_000 {
        visits.recv().await.ok_or("the counter has stopped")?;
    }

    counter.stop().await;
    node.stop().await;
    Ok(())
}
