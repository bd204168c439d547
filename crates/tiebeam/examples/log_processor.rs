//! A log processor: counts the errors of each service by the minute, exactly once.
//!
//! cargo run -p tiebeam --features durable --example log_processor
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam::Node;
use tiebeam::pipeline::flow::Window;
use tiebeam::pipeline::{BoxError, TopicFlow};
use tiebeam::topics::{ReadOptions, Record, Start, Topics};

/// Each line has a time in seconds, a service, a level and a message.
const LOG: [&str; 6] = [
    "5 shop ERROR cart is locked",
    "20 shop INFO order placed",
    "31 bank ERROR card expired",
    "not a log line",
    "42 shop ERROR out of pears",
    "65 shop ERROR out of apples",
];

#[derive(Clone, Serialize, Deserialize)]
struct ErrorLine {
    time_ms: u64,
    service: String,
    text: String,
}

/// Returns `None` for other levels, and for lines that can't be parsed.
fn parse_error(record: Record) -> Option<ErrorLine> {
    let text = String::from_utf8(record.value?.into()).ok()?;
    let mut words = text.split(' ');
    let seconds = words.next()?.parse::<u64>().ok()?;
    let service = words.next()?.to_owned();
    let level = words.next()?;
    if level != "ERROR" {
        return None;
    }

    Some(ErrorLine { time_ms: seconds.checked_mul(1_000)?, service, text })
}

/// Waits for the first `count` records of a topic, and prints them.
async fn read(topics: &Topics, topic: &str, count: usize) -> Result<Vec<String>, BoxError> {
    let mut cursor = topics.cursor(topic, Start::Beginning, None).await?;
    let mut lines = Vec::new();
    let options = ReadOptions { wait: Duration::from_secs(30), ..ReadOptions::default() };

    while lines.len() < count {
        let page = topics.read(topic, &cursor, &options).await?;
        for (_, record) in page.records {
            let line = String::from_utf8(record.value.unwrap_or_default().into())?;
            println!("{topic}: {line}");
            lines.push(line);
        }
        cursor = page.next;
    }
    Ok(lines)
}

#[tokio::main]
pub(crate) async fn main() -> Result<(), BoxError> {
    let node = Node::builder().in_memory().start().await?;
    let topics = node.handle().topics();

    for topic in ["logs", "errors-per-minute", "late-errors"] {
        topics.create(topic, 1).await?;
    }
    let records = LOG.iter().map(|line| (None, Record::new(*line))).collect();
    topics.publish_all("logs", records).await?;

    // A live log needs an idle time of more than a minute, or a short pause would close the present window.
    let minutes = Window::fixed(Duration::from_mins(1)).close_after_idle(Duration::from_millis(200));
    let flow = TopicFlow::read("logs", "errors-per-minute")
        .filter_map(parse_error)
        .window(minutes, |error| error.time_ms, |error| error.service.clone())
        .late_to("late-errors", |error| Record::new(error.text))
        .count()
        .map(|minute| Record::new(format!("minute {}, {}: {}", minute.start_ms / 60_000, minute.key, minute.value)))
        .write_to(node.handle(), "errors-per-minute");
    node.handle().run_consumer(flow).await?;

    // The last line closes the first minute. The idle time closes the second one.
    let counts = read(topics, "errors-per-minute", 3).await?;
    assert_eq!(counts, ["minute 0, bank: 1", "minute 0, shop: 2", "minute 1, shop: 1"]);

    // A line for a minute that is closed doesn't change its count, and isn't lost either.
    topics.publish("logs", Record::new("50 bank ERROR no answer")).await?;
    assert_eq!(read(topics, "late-errors", 1).await?, ["50 bank ERROR no answer"]);

    node.stop().await;
    Ok(())
}
