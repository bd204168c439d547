//! Recovery after a crash: a process is killed while it publishes, and every record that it had confirmed is there.
//!
//! cargo run -p tiebeam --features durable --example crash_recovery
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use tiebeam::topics::{ReadOptions, Record, Start};
use tiebeam::{Error, Node};

/// Set for the second process, to the directory of its node.
const WRITER_DIR: &str = "CRASH_RECOVERY_DIR";

/// After how many confirmed records the second process is killed.
const KILL_AFTER: usize = 50;

/// Publishes orders until the process is killed, and confirms each on the standard output.
#[tokio::main]
async fn publish(dir: &Path) -> tiebeam::Result<()> {
    let node = Node::builder().dir(dir).start().await?;
    let topics = node.handle().topics();
    topics.create("orders", 1).await?;

    for number in 0_u64.. {
        topics.publish("orders", Record::new(format!("order {number}"))).await?;
        writeln!(std::io::stdout(), "confirmed order {number}")?;
    }
    Ok(())
}

/// Runs `writer`, kills it in the middle of its work, and returns how many orders it had confirmed.
fn crash(writer: &mut Command) -> tiebeam::Result<usize> {
    let mut writer = writer.stdout(Stdio::piped()).spawn()?;
    let lines = BufReader::new(writer.stdout.take().ok_or_else(|| Error::new("the writer has no output"))?).lines();
    let mut confirmations = lines.map_while(Result::ok).filter(|line| line.contains("confirmed"));
    confirmations.nth(KILL_AFTER - 1).ok_or_else(|| Error::new("the writer has ended by itself"))?;

    // SIGKILL: the node can't flush or close anything.
    writer.kill()?;
    writer.wait()?;
    // The writer may have confirmed more orders before the signal reached it.
    Ok(KILL_AFTER + confirmations.count())
}

/// Starts a node on the same directory. There is no repair step: a start always continues from the log.
#[tokio::main]
async fn recover(dir: &Path, confirmed: usize) -> tiebeam::Result<()> {
    let node = Node::builder().dir(dir).start().await?;
    let topics = node.handle().topics();

    // Offsets count from 0, so that of the next record is the number of records before it.
    let next = topics.publish("orders", Record::new("order after the crash")).await?;
    let kept = usize::try_from(next.offset.get())?;
    println!("{confirmed} orders were confirmed before the crash, and {kept} are there after it");
    // The last order may have reached the disk without its confirmation.
    assert!(kept == confirmed || kept == confirmed + 1);

    // All orders are there, in their order.
    let mut cursor = topics.cursor("orders", Start::Beginning, None).await?;
    let mut orders = Vec::new();
    while orders.len() < kept {
        let page = topics.read("orders", &cursor, &ReadOptions::default()).await?;
        orders.extend(page.records.into_iter().filter_map(|(_, record)| record.value));
        cursor = page.next;
    }

    let expected: Vec<_> = (0..kept).map(|number| format!("order {number}")).collect();
    assert_eq!(orders[..kept], expected);
    node.stop().await;
    Ok(())
}

/// Runs the example. `this_program` starts it once more, as the process that is killed.
pub(crate) fn run(this_program: &mut Command) -> tiebeam::Result<()> {
    if let Some(dir) = std::env::var_os(WRITER_DIR) {
        return publish(dir.as_ref());
    }

    let dir = std::env::temp_dir().join(format!("tiebeam-example-crash-{}", std::process::id()));
    let result = crash(this_program.env(WRITER_DIR, &dir)).and_then(|confirmed| recover(&dir, confirmed));
    std::fs::remove_dir_all(&dir)?;
    result
}

fn main() -> tiebeam::Result<()> {
    run(&mut Command::new(std::env::current_exe()?))
}
