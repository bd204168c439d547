//! A key, a watch, a topic and a workflow that undoes its steps, in one program.
//!
//! cargo run -p tiebeam --features durable --example services
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use std::time::Duration;

use tiebeam::kv::Keys;
use tiebeam::workflow::{AttemptError, Wf, WorkflowError};
use tiebeam::{Error, Handle, Node};
use tokio::sync::mpsc;

/// Reserves a seat. The payment fails, so the workflow releases the seat again.
#[tiebeam::workflow]
async fn order(wf: Wf, customer: String, node: Handle) -> Result<(), WorkflowError> {
    // The compensation runs if a later step fails. It gets the key of the step that it undoes.
    let undo_node = node.clone();
    wf.call_with("reserve", &customer, |call, customer| reserve(&node, call.key, customer))
        .compensate(|undo| release(undo_node, undo.key))
        .await?;

    // A step is repeated after an error, unless the error is permanent.
    wf.call_with("pay", &customer, async |_, _| Err(AttemptError::permanent("the card has expired"))).await
}

async fn reserve(node: &Handle, reservation: String, customer: &str) -> Result<(), AttemptError> {
    node.kv().put(&format!("reservations/{reservation}"), customer.to_owned()).await?;
    Ok(())
}

async fn release(node: Handle, reservation: String) -> Result<(), AttemptError> {
    node.kv().delete(Keys::One(format!("reservations/{reservation}"))).await?;
    Ok(())
}

#[tokio::main]
pub(crate) async fn main() -> tiebeam::Result<()> {
    let node = Node::builder().app(ORDER).in_memory().start().await?;
    let kv = node.handle().kv();
    let topics = node.handle().topics();
    let workflows = node.handle().workflows();

    // A watch sees two changes of the key: the workflow writes it, and then deletes it.
    let mut reservations = kv.watch(Keys::Prefix("reservations/".to_owned()), None).await?;
    workflows.start(&ORDER, "order-1", &"ada".to_owned()).await?;
    for _ in ["reserved", "released"] {
        println!("{:?}", reservations.next().await?.changes);
    }

    let ended =
        workflows.wait("order-1", Duration::from_secs(10)).await?.ok_or_else(|| Error::new("the workflow is gone"))?;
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
        visits.recv().await.ok_or_else(|| Error::new("the counter has stopped"))?;
    }

    counter.stop().await;
    node.stop().await;
    Ok(())
}
