//! Hot and cold storage: recent readings stay in memory, and a flow copies all of them to a topic on a cheaper disk.
//!
//! cargo run -p tiebeam --features durable --example hot_and_cold
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use std::path::Path;
use std::time::Duration;

use tiebeam::Node;
use tiebeam::pipeline::TopicFlow;
use tiebeam::topics::{PublishError, ReadOptions, Record, Start, Topics};

const READINGS: usize = 100;

/// Starts a node with a second directory for topics, named `archive`. In production it is on another volume.
async fn start(dir: &Path) -> tiebeam::Result<Node> {
    let builder = Node::builder().dir(dir.join("cluster")).set("topics.directories.archive", dir.join("archive"));
    Ok(builder.start().await?)
}

/// Reads a topic until it has seen the record `last`, and returns how many came before it.
async fn count_before(topics: &Topics, topic: &str, last: &str) -> tiebeam::Result<usize> {
    let mut cursor = topics.cursor(topic, Start::Beginning, None).await?;
    let mut count = 0;
    let options = ReadOptions { wait: Duration::from_secs(30), ..ReadOptions::default() };

    loop {
        let page = topics.read(topic, &cursor, &options).await?;
        let is_last = |record: &Record| record.value.as_deref() == Some(last.as_bytes());
        if let Some(index) = page.records.iter().position(|(_, record)| is_last(record)) {
            return Ok(count + index);
        }

        count += page.records.len();
        cursor = page.next;
    }
}

/// Creates both topics and the flow between them, and publishes readings.
async fn publish_readings(dir: &Path) -> tiebeam::Result<()> {
    let node = start(dir).await?;
    let topics = node.handle().topics();

    topics.create("hot", 1).set("storage", "memory").await?;
    topics.create("cold", 1).set("directory", "archive").await?;

    let flow = TopicFlow::read("hot", "archive").write_to(node.handle(), "cold");
    node.handle().run_consumer(flow).await?;

    // Publishing waits for no disk. A reading survives a restart only once the flow has copied it.
    let readings = (0..=READINGS).map(|number| (None, Record::new(format!("reading {number}"))));
    topics.publish_all("hot", readings.collect()).await?;
    let copied = count_before(topics, "cold", &format!("reading {READINGS}")).await?;
    assert_eq!(copied, READINGS);

    node.stop().await;
    Ok(())
}

/// Starts the node again. Only the cold topic still has the readings.
async fn count_after_restart(dir: &Path) -> tiebeam::Result<()> {
    let node = start(dir).await?;
    let topics = node.handle().topics();

    for (topic, expected) in [("hot", 0), ("cold", READINGS + 1)] {
        // A topic in memory begins again shortly after the start. A record that was waiting for it isn't stored.
        while let Err(error) = topics.publish(topic, Record::new("restarted")).await {
            if !matches!(error, PublishError::Recreated { .. }) {
                return Err(error.into());
            }
        }

        let kept = count_before(topics, topic, "restarted").await?;
        println!("{topic} has {kept} readings after the restart");
        assert_eq!(kept, expected);
    }

    node.stop().await;
    Ok(())
}

async fn run(dir: &Path) -> tiebeam::Result<()> {
    publish_readings(dir).await?;
    count_after_restart(dir).await
}

#[tokio::main]
pub(crate) async fn main() -> tiebeam::Result<()> {
    let dir = std::env::temp_dir().join(format!("tiebeam-example-hot-and-cold-{}", std::process::id()));
    let result = run(&dir).await;
    std::fs::remove_dir_all(&dir)?;
    result
}
