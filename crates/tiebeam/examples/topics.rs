//! Topics: a record is published once, and each consumer group handles it.
//!
//! The node runs in this process. Nodes of a cluster and external clients use the same `Topics` API.
//!
//! cargo run -p tiebeam --features durable --example topics
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use std::error::Error;

use tiebeam::Node;
use tiebeam::topics::{ConsumeOptions, Delivery, Record, dead_letter_topic};
use tokio::sync::mpsc;

/// Handles one order. Only pears are in stock.
async fn handle_order(order: Delivery, accepted: mpsc::Sender<String>) -> Result<(), Box<dyn Error + Send + Sync>> {
    let text = String::from_utf8(order.value.clone().unwrap_or_default().to_vec())?;
    if !text.contains("pear") {
        return Err(format!("there is no {text}").into());
    }
    Ok(accepted.send(text).await?)
}

#[tokio::main]
pub(crate) async fn main() -> tiebeam::Result<()> {
    // With `.dir("data")` the node would keep its data in a directory.
    let node = Node::builder().in_memory().start().await?;
    let topics = node.handle().topics();

    // Orders of one customer go to the same partition, and keep their order there.
    topics.create("orders", 3).await?;
    for (customer, order) in [("ada", "one pear"), ("bob", "ten apples"), ("ada", "two pears")] {
        let position = topics.publish("orders", Record::new(order).with_key(customer)).await?;
        println!("{order} is on the disk: partition {}, offset {}", position.partition, position.offset);
    }

    // One attempt is enough here. By default a failed record is retried after 100 ms, 1 s and 10 s.
    let (accepted, mut orders) = mpsc::channel(8);
    let options = ConsumeOptions { retries: Vec::new(), ..ConsumeOptions::default() };
    let shop =
        topics.consume_with("orders", "shop", options, move |order| handle_order(order, accepted.clone())).await?;
    assert_eq!(orders.recv().await.as_deref(), Some("one pear"));
    assert_eq!(orders.recv().await.as_deref(), Some("two pears"));

    // A failed record doesn't block the others. It moves to a dead-letter topic, together with the error.
    let dead_letters = dead_letter_topic("orders", "shop");
    while topics.find(&dead_letters).await.is_err() {
        tokio::task::yield_now().await;
    }

    // Dead letters are records like any other, so another consumer group can read them.
    let (letter_sender, mut letters) = mpsc::channel(1);
    let auditor = topics.consume(&dead_letters, "auditor", move |delivery| {
        let letter_sender = letter_sender.clone();
        async move { Ok(letter_sender.send(delivery.record).await?) }
    });
    let auditor = auditor.await?;

    let failed = letters.recv().await.ok_or_else(|| tiebeam::Error::new("the auditor has stopped"))?;
    println!("{:?} failed: {:?}", failed.value, failed.header("tiebeam-error"));
    assert_eq!(failed.header("tiebeam-error").map(|error| &error[..]), Some(&b"there is no ten apples"[..]));

    shop.stop().await;
    auditor.stop().await;
    node.stop().await;
    Ok(())
}
