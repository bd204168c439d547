//! Writes a topic that keeps everything beside one that keeps little. The disk must hold about what is kept, and a start
//! must not read it. The second half comes in large batches, which must be written once.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::Bytes;
use tiebeam_node::topics::batch::Record;
use tiebeam_node::topics::catalog::Retention;
use tiebeam_node::topics::producer::ProducerConfig;
use tiebeam_testkit::nodes::{self, Nodes, Signal};

use crate::retention::{size, wait_until_serving};

const VALUE_BYTES: usize = 10_000;

/// The size limit of the short-lived topic. It gets a record for every fourth one of the other topic.
const SHORT_BYTES: u64 = 50_000_000;

const LARGE_BATCH_BYTES: usize = 1_000_000;

const WRITES_OF_LARGE_MAX: f64 = 1.1;
const READ_MB_MAX: f64 = 300.0;
const START_TIME_MAX: Duration = Duration::from_secs(2);

/// Keeps `gigabytes`, and prints the figures with their targets. Fails if one is missed.
pub(crate) async fn measure(folder: &Path, gigabytes: u64) -> anyhow::Result<()> {
    let mut nodes = Nodes::lay_out(folder, 1, 0, "")?;
    nodes.start_all()?;
    let local_node = nodes::start(&nodes.observer(), Vec::new()).await?;
    let (handle, topics) = (local_node.handle(), local_node.handle().topics());
    let create = async |name: &str, max_bytes| {
        let retention = Retention { max_bytes, ..Retention::default() };
        let partition = topics.create(name, 1).replicas(1).retention(retention).await?.partitions.remove(0);
        anyhow::Ok((partition, handle.producer(name, "restart", ProducerConfig::default()).await?))
    };
    let ((long, to_long), (short, to_short)) = (create("long", None).await?, create("short", Some(SHORT_BYTES)).await?);
    let (count, value) = (gigabytes * 1_000_000_000 / VALUE_BYTES as u64, Bytes::from(vec![7; VALUE_BYTES]));
    for number in 0..count / 2 {
        to_long.send(Record::new(value.clone())).await?;
        if number % 4 == 0 {
            to_short.send(Record::new(value.clone())).await?;
        }
    }
    tokio::try_join!(to_long.flush(), to_short.flush())?;
    let written_mb = io_megabytes(&nodes, "wchar")?;
    let config = ProducerConfig { batch_bytes_max: LARGE_BATCH_BYTES, ..ProducerConfig::default() };
    let in_large_batches = handle.producer("long", "large", config).await?;
    for _ in count / 2..count {
        in_large_batches.send(Record::new(value.clone())).await?;
    }
    in_large_batches.flush().await?;
    let writes = (io_megabytes(&nodes, "wchar")? - written_mb) / (gigabytes as f64 * 500.0);
    nodes.end(0, Signal::SIGKILL).await?;
    let disk_mb = size(&nodes.data(0))? as f64 / 1e6;

    nodes.start(0)?;
    let took = wait_until_serving(topics, "long", &long).await?;
    let read_mb = io_megabytes(&nodes, "rchar")?;
    let (long, short) = tokio::try_join!(topics.extent(&long), topics.extent(&short)).map_err(anyhow::Error::msg)?;
    ensure!(long.end.get() > count, "{} records are there, {count} were acknowledged", long.end);
    local_node.stop().await;

    let kept_mb = (long.bytes + short.bytes) as f64 / 1e6;
    let disk_mb_max = 1.2 * kept_mb + 256.0;
    println!("{kept_mb:.0} MB are kept in {disk_mb:.0} MB of disk; target: at most {disk_mb_max:.0} MB");
    println!("a start after SIGKILL reads {read_mb:.0} MB; target: at most {READ_MB_MAX} MB");
    println!("it serves after {took:.2?}; target: at most {START_TIME_MAX:?}");
    println!("large batches are written {writes:.2} times; target: at most {WRITES_OF_LARGE_MAX}");
    let is_start_cheap = read_mb <= READ_MB_MAX && took <= START_TIME_MAX;
    ensure!(disk_mb <= disk_mb_max && is_start_cheap && writes <= WRITES_OF_LARGE_MAX, "a target is missed");
    Ok(())
}

/// Returns a `counter` of the node's process, such as the bytes that it has read.
fn io_megabytes(nodes: &Nodes, counter: &str) -> anyhow::Result<f64> {
    let io = std::fs::read_to_string(format!("/proc/{}/io", nodes.process(0)?))?;
    let bytes = io.lines().find_map(|line| line.strip_prefix(counter)?.strip_prefix(": "));
    Ok(bytes.with_context(|| format!("process has no counter {counter}"))?.parse::<f64>()? / 1e6)
}
