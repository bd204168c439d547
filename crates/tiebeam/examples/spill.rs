//! Events that come faster than they are handled wait in a topic: memory stays bounded, and nothing is lost.
//!
//! `cargo run --release -p tiebeam --features durable --example spill -- 60` sends events for 60 seconds.
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tiebeam::Node;
use tiebeam::pipeline::{BoxError, Consumer, Pipeline, Stage, Subscription, TopicSpill, input_with_spill};

/// How many events are sent in each millisecond, and how many are handled while the consumer is slow.
const SENT: u64 = 2;
const HANDLED: u64 = 1;
const EVENT_BYTES: usize = 1_000;

type Event = (u64, Vec<u8>);

#[derive(Default)]
struct Progress {
    next: AtomicU64,
    is_slow: AtomicBool,
}

/// Handles events in order, slowly at first.
struct Worker(Arc<Progress>);

impl Consumer for Worker {
    type Event = Event;

    async fn handle(&mut self, (number, _): &Event) -> Result<(), BoxError> {
        assert_eq!(self.0.next.fetch_add(1, Ordering::Relaxed), *number, "an event is missing, or came twice");
        if self.0.is_slow.load(Ordering::Relaxed) && number.is_multiple_of(HANDLED * 10) {
            #[expect(clippy::disallowed_methods, reason = "a program needs no simulated clock")]
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    }
}

/// Returns the size of all files in a directory.
fn disk_bytes(dir: &Path) -> std::io::Result<u64> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        let size = match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => disk_bytes(&entry.path()),
            metadata => metadata.map(|metadata| metadata.len()),
        };
        match size {
            // The running node renames and removes files.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            size => bytes += size?,
        }
    }
    Ok(bytes)
}

/// Returns the memory of this process in MB.
fn memory_mb() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    Some(line.trim().trim_end_matches(" kB").parse::<u64>().ok()? / 1_000)
}

async fn run(seconds: u64, dir: &Path) -> Result<(), BoxError> {
    let node = Node::embedded(dir).await?;
    let spill = TopicSpill::open(node.handle(), "waiting").await?;
    let (events, stage) = input_with_spill::<Event>("events", 1_000, spill);
    let progress = Arc::new(Progress { next: AtomicU64::new(0), is_slow: AtomicBool::new(true) });
    let mut pipeline = Pipeline::new("spill");
    let stage = pipeline.add(stage);
    let worker = Arc::clone(&progress);
    pipeline
        .add(Stage::consumer("worker", move || Worker(Arc::clone(&worker))).subscribe(&stage, Subscription::default()));
    let pipeline = pipeline.start(node.handle().system()).await?;

    let report = |sent: u64, what: &str| -> Result<(), BoxError> {
        let handled = progress.next.load(Ordering::Relaxed);
        let disk = disk_bytes(dir)? / 1_000_000;
        println!(
            "{what:>8}: {sent:>8} sent, {handled:>8} handled, {:>4} MB of memory, {disk:>4} MB on disk",
            memory_mb().unwrap_or_default()
        );
        Ok(())
    };
    let mut sent = 0;
    let mut tick = tokio::time::interval(Duration::from_millis(10));
    for tenth in 1..=10 {
        for _ in 0..seconds * 10 {
            tick.tick().await;
            for _ in 0..SENT * 10 {
                events.send((sent, vec![7; EVENT_BYTES])).await?;
                sent += 1;
            }
        }
        report(sent, &format!("{} s", tenth * seconds / 10))?;
    }
    // Now the consumer gets faster, and handles the backlog.
    progress.is_slow.store(false, Ordering::Relaxed);
    pipeline.drain().await?;
    assert_eq!(progress.next.load(Ordering::Relaxed), sent);
    report(sent, "drained")?;
    node.stop().await;
    Ok(())
}

#[tokio::main]
pub(crate) async fn main() -> Result<(), BoxError> {
    let seconds = std::env::args().nth(1).and_then(|seconds| seconds.parse().ok()).unwrap_or(1);
    let dir = std::env::temp_dir().join(format!("tiebeam-spill-example-{}", std::process::id()));
    let result = run(seconds, &dir).await;
    std::fs::remove_dir_all(&dir)?;
    result
}
