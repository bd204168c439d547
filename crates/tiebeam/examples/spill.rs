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

/// The number of an event, and its payload.
type Event = (u64, Vec<u8>);

#[derive(Default)]
struct Progress {
    /// The number of the event that the worker expects, which is also how many it has handled.
    next: AtomicU64,
    is_slow: AtomicBool,
}

/// Handles events in order, slowly at first.
struct Worker {
    progress: Arc<Progress>,
}

impl Consumer for Worker {
    type Event = Event;

    async fn handle(&mut self, (number, _): &Event) -> Result<(), BoxError> {
        let expected = self.progress.next.fetch_add(1, Ordering::Relaxed);
        assert_eq!(expected, *number, "an event is missing, or came twice");

        // One pause of 10 ms stands for the work on all events of that time.
        if self.progress.is_slow.load(Ordering::Relaxed) && number.is_multiple_of(HANDLED * 10) {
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

/// Prints how far the worker lags, and what that costs.
fn report(label: &str, sent: u64, progress: &Progress, dir: &Path) -> Result<(), BoxError> {
    let handled = progress.next.load(Ordering::Relaxed);
    let disk = disk_bytes(dir)? / 1_000_000;
    let memory = memory_mb().unwrap_or_default();
    println!("{label:>8}: {sent:>8} sent, {handled:>8} handled, {memory:>4} MB of memory, {disk:>4} MB on disk");
    Ok(())
}

async fn run(seconds: u64, dir: &Path) -> Result<(), BoxError> {
    let node = Node::builder().dir(dir).start().await?;
    let progress = Arc::new(Progress { next: AtomicU64::new(0), is_slow: AtomicBool::new(true) });

    // The input keeps 1,000 events in memory. Further ones wait in the topic `waiting`.
    let spill = TopicSpill::open(node.handle(), "waiting").await?;
    let (events, input) = input_with_spill::<Event>("events", 1_000, spill);
    let worker_progress = Arc::clone(&progress);
    let worker = Stage::consumer("worker", move || Worker { progress: Arc::clone(&worker_progress) });

    let mut pipeline = Pipeline::new("spill");
    let input = pipeline.add(input);
    pipeline.add(worker.subscribe(&input, Subscription::default()));
    let pipeline = pipeline.start(node.handle().system()).await?;

    // Send events every 10 ms, and report after each tenth of the time.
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
        report(&format!("{} s", tenth * seconds / 10), sent, &progress, dir)?;
    }

    // Now the consumer gets faster, and handles the backlog.
    progress.is_slow.store(false, Ordering::Relaxed);
    pipeline.drain().await?;
    assert_eq!(progress.next.load(Ordering::Relaxed), sent);
    report("drained", sent, &progress, dir)?;

    node.stop().await;
    Ok(())
}

#[tokio::main]
pub(crate) async fn main() -> Result<(), BoxError> {
    let seconds = std::env::args().nth(1).and_then(|seconds| seconds.parse().ok()).unwrap_or(1);
    let dir = std::env::temp_dir().join(format!("tiebeam-example-spill-{}", std::process::id()));
    let result = run(seconds, &dir).await;
    std::fs::remove_dir_all(&dir)?;
    result
}
