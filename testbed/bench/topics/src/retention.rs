//! Writes a lot of data to a topic with a small retention. Memory, disk use and restart time must not grow with the
//! amount written.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bytes::Bytes;
use comfy_table::{Table, presets};
use tiebeam_node::topics::batch::{BatchBuilder, Record};
use tiebeam_node::topics::catalog::{PartitionMeta, Retention};
use tiebeam_node::topics::partition::AppendReply;
use tiebeam_node::topics::producer::ProducerConfig;
use tiebeam_node::topics::{Start, Topics};
use tiebeam_testkit::nodes::{self, Nodes, Signal};

const TOPIC: &str = "retention";

/// What the topic keeps.
const KEPT_BYTES: u64 = 500_000_000;

const VALUE_BYTES: usize = 1_000;

/// The node is killed when this part of all records, in percent, was written.
const KILLED_AT: [u64; 4] = [10, 25, 50, 100];

/// How long a node may take to serve again.
const RESTART_TARGET: Duration = Duration::from_secs(5);

/// How often memory and disk use are sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

/// The peak memory and disk use of a node while a part of the records was written.
#[derive(Clone, Copy, Default)]
struct Peak {
    memory_mb: f64,
    disk_mb: f64,
}

/// Writes `gigabytes`, and prints a line for each restart.
#[expect(clippy::disallowed_methods, reason = "a benchmark runs on real time")]
pub(crate) async fn measure(folder: &Path, gigabytes: u64) -> anyhow::Result<()> {
    let mut nodes = Nodes::lay_out(folder, 1, 0, "")?;
    nodes.start_all()?;
    let local_node = nodes::start(&nodes.observer(), Vec::new()).await?;
    let topics = local_node.handle().topics();
    let retention = Retention { max_bytes: Some(KEPT_BYTES), ..Retention::default() };
    let partition = topics.create(TOPIC, 1).replicas(1).retention(retention).await?.partitions.remove(0);
    let producer = local_node.handle().producer(TOPIC, "retention", ProducerConfig::default()).await?;

    let mut table = Table::new();
    let header = ["written", "memory at most", "disk at most", "serves again after", "records kept"];
    table.load_style(presets::ASCII_MARKDOWN).set_header(header);
    let (total, value) = (gigabytes * 1_000_000_000 / VALUE_BYTES as u64, Bytes::from(vec![7; VALUE_BYTES]));
    let (mut sent, mut slowest) = (0, Duration::ZERO);
    for percent in KILLED_AT {
        let (mut peak, mut sampled_at) = (Peak::default(), Instant::now());
        while sent < total * percent / 100 {
            producer.send(Record::new(value.clone())).await?;
            sent += 1;
            if sent % 100 == 0 && sampled_at.elapsed() >= SAMPLE_INTERVAL {
                sampled_at = Instant::now();
                let now = sample_usage(&nodes)?;
                peak = Peak { memory_mb: peak.memory_mb.max(now.memory_mb), disk_mb: peak.disk_mb.max(now.disk_mb) };
                let written = sent as f64 * VALUE_BYTES as f64 / 1e9;
                eprintln!("{written:6.2} GB written: memory {:.0} MB, disk {:.0} MB", now.memory_mb, now.disk_mb);
            }
        }
        producer.flush().await?;
        nodes.end(0, Signal::SIGKILL).await?;
        nodes.start(0)?;
        let took = wait_until_serving(topics, TOPIC, &partition).await?;
        slowest = slowest.max(took);
        let extent = topics.extent(&partition).await.map_err(anyhow::Error::msg)?;
        // One more for each restart.
        ensure!(extent.end.get() > sent, "{} records are there, {sent} were acknowledged", extent.end);
        table.add_row([
            format!("{:.1} GB", sent as f64 * VALUE_BYTES as f64 / 1e9),
            format!("{:.0} MB", peak.memory_mb),
            format!("{:.0} MB", peak.disk_mb),
            format!("{:.2} s", took.as_secs_f64()),
            extent.end.since(extent.start).to_string(),
        ]);
    }
    local_node.stop().await;
    println!(
        "{table}\none topic that keeps {} MB, records of {VALUE_BYTES} bytes, node killed with SIGKILL",
        KEPT_BYTES / 1_000_000
    );
    let (most, is_met) = (RESTART_TARGET.as_secs(), if slowest <= RESTART_TARGET { "yes" } else { "no" });
    println!("serves again within {most} s: {is_met}, {:.2} s at most", slowest.as_secs_f64());
    Ok(())
}

/// Waits until the node has taken a record and given it back; returns how long that took.
#[expect(clippy::disallowed_methods, reason = "a benchmark runs on real time")]
pub(crate) async fn wait_until_serving(
    topics: &Topics,
    topic: &str,
    partition: &PartitionMeta,
) -> anyhow::Result<Duration> {
    let began = Instant::now();
    let mut batch = BatchBuilder::default();
    batch.push(&Record::new("still there"))?;
    let batch = batch.build(None).context("it has a record")?;
    let appended = topics.append(partition, &batch, WAIT_TIMEOUT).await.map_err(anyhow::Error::msg)?;
    let AppendReply::Appended { base_offset } = appended else { anyhow::bail!("record refused: {appended:?}") };
    let cursor = topics.cursor(topic, Start::Offset(base_offset), None).await?;
    let page = topics.read(topic, &cursor, &Default::default()).await?;
    ensure!(page.records.len() == 1, "{} records at {base_offset}", page.records.len());
    Ok(began.elapsed())
}

fn sample_usage(nodes: &Nodes) -> anyhow::Result<Peak> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", nodes.process(0)?))?;
    let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.trim().strip_suffix(" kB"));
    let memory_mb = resident.context("no VmRSS")?.trim().parse::<f64>()? * 1.024e-3;
    Ok(Peak { memory_mb, disk_mb: size(&nodes.data(0))? as f64 / 1e6 })
}

/// Returns the total size of the files in a folder. A file that is removed meanwhile counts as empty.
pub(crate) fn size(folder: &Path) -> anyhow::Result<u64> {
    let found = files(folder)?.into_iter().filter_map(|path| path.metadata().ok());
    // A file may have two names.
    Ok(found.map(|file| (file.ino(), file.len())).collect::<BTreeMap<_, _>>().values().sum())
}

/// Returns the files in a folder and below it.
pub(crate) fn files(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut all = Vec::new();
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        all.extend(if path.is_dir() { files(&path)? } else { vec![path] });
    }
    Ok(all)
}
