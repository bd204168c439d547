//! `tiebeam storage`: checks the data of a stopped node without changing it, or sets it aside.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::Subcommand;
use comfy_table::{Table, presets};
use serde::Serialize;
use tiebeam_node::storage::disk::{Disk, DryRunDisk, RealDisk};
use tiebeam_node::storage::{Config, Recovered, SnapshotStore, Wal};
use tiebeam_node::topics::hosting::{TOPICS_DIR, open_all};
use tiebeam_node::wire::GroupId;
use tiebeam_node::{StartError, data_dir};
use tiebeam_state_store::Files;

#[derive(Debug, Subcommand)]
pub(crate) enum StorageCommand {
    /// Verify every byte of a stopped node's log, snapshots and segments. Says which file is damaged, where, and what to do.
    #[command(after_help = "Example: tiebeam storage check --dir /var/lib/tiebeam")]
    Check {
        /// The node's data directory.
        #[arg(long)]
        dir: PathBuf,
        /// Also verify the segments in this directory, one of the node's topics.directories. May be repeated.
        #[arg(long, value_name = "DIR")]
        topics_dir: Vec<PathBuf>,
    },
    /// Set a stopped node's log, snapshots and segments aside, damaged or not. At its next start the node recovers its data from
    /// the other replicas. Data without another replica isn't recovered, and stays where it was set aside.
    #[command(after_help = "Example: tiebeam storage repair --dir /var/lib/tiebeam")]
    Repair {
        /// The node's data directory.
        #[arg(long)]
        dir: PathBuf,
    },
    /// Print the entries of a group's log, one JSON object a line: index, bytes, payload as hexadecimal digits.
    #[command(after_help = "Example: tiebeam storage dump --dir /var/lib/tiebeam --group 0 --from 100 --count 10")]
    Dump {
        /// The node's data directory.
        #[arg(long)]
        dir: PathBuf,
        /// The group; `check` lists them.
        #[arg(long)]
        group: u64,
        /// The first entry to print; without it the first there is.
        #[arg(long)]
        from: Option<u64>,
        /// How many to print, at most.
        #[arg(long, default_value_t = u64::MAX)]
        count: u64,
    },
}

#[derive(Serialize)]
struct Line {
    index: u64,
    bytes: usize,
    payload: String,
}

pub(crate) fn run(command: &StorageCommand) -> Result<()> {
    let outcome = match command {
        StorageCommand::Check { dir, topics_dir } => check(dir, topics_dir)?,
        StorageCommand::Repair { dir } => repair(dir)?,
        StorageCommand::Dump { dir, group, from, count } => return dump(dir, GroupId(*group), *from, *count),
    };
    Ok(writeln!(std::io::stdout(), "{outcome}")?)
}

fn ensure_data_dir(dir: &Path) -> Result<()> {
    if !dir.join("wal").is_dir() {
        bail!("directory {} holds no node's data; hint: it is node.dir in the node's configuration", dir.display());
    }
    Ok(())
}

fn repair(dir: &Path) -> Result<String> {
    ensure_data_dir(dir)?;
    let aside = match data_dir::set_aside(dir) {
        Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
            bail!("data directory {} is in use by another process; hint: stop the node first", dir.display())
        }
        moved => moved.with_context(|| format!("data in {} can't be moved", dir.display()))?,
    };
    let aside = aside.unwrap_or_else(|| dir.to_owned());
    Ok(format!("set aside in {}; start the node, and it comes back from the other replicas", aside.display()))
}

fn open(dir: &Path) -> Result<(Wal, Recovered, SnapshotStore)> {
    ensure_data_dir(dir)?;
    data_dir::verify(dir).map_err(StartError::from)?;
    let disk = Arc::new(DryRunDisk(Arc::new(RealDisk)));
    let (wal, recovered) = Wal::open(Config::new(dir), disk.clone())?;
    Ok((wal, recovered, SnapshotStore::open(dir, disk)?))
}

fn check(dir: &Path, topics_dirs: &[PathBuf]) -> Result<String> {
    let (wal, recovered, snapshots) = open(dir)?;

    let mut table = Table::new();
    table.load_style(presets::ASCII_MARKDOWN).set_header(["group", "first entry", "last entry", "snapshot bytes"]);
    for group in wal.groups() {
        let snapshot = snapshots.verify(group)?;
        let rows = Files::verify_newest(&snapshots, group)?;
        let snapshot = snapshot.map_or_else(String::new, |bytes| (bytes + rows).to_string());
        let log = wal.group(group);
        // Opening the log has verified everything but the blobs.
        for index in (log.first_index()..=log.last_index()).filter(|index| log.blob(*index).is_some()) {
            log.read(index..index + 1, 0)?;
        }
        table.add_row([group.0.to_string(), log.first_index().to_string(), log.last_index().to_string(), snapshot]);
    }

    let torn = recovered.torn.map_or_else(String::new, |torn| {
        let path = torn.path.display();
        let offset = torn.offset;
        let bytes = torn.bytes;
        format!("\n{path} ends with {bytes} unacknowledged bytes from offset {offset}: the node will truncate them")
    });

    let Recovered { segments, records, .. } = recovered;
    let mut topics = check_topics(&dir.join(TOPICS_DIR))?;
    for dir in topics_dirs {
        ensure!(dir.is_dir(), "--topics-dir {} is no directory", dir.display());
        topics += &check_topics(dir)?;
    }

    Ok(format!("{table}\n{topics}{records} records in {segments} segments, all intact{torn}"))
}

/// Verifies the segments of topics, and returns a line for each replica that has some.
fn check_topics(dir: &Path) -> Result<String> {
    let disk: Arc<dyn Disk> = Arc::new(DryRunDisk(Arc::new(RealDisk)));
    let mut lines = String::new();
    for segments in open_all(&disk, dir).with_context(|| format!("{} can't be read", dir.display()))? {
        let offsets = segments.verify_all().map_err(|error| {
            let error = anyhow::Error::from(error);
            anyhow!("{error:#}; hint: the running node copies these records from another replica, if there is one")
        })?;
        lines += &format!("{}: offsets {offsets:?}, {} bytes\n", segments.dir().display(), segments.bytes());
    }
    Ok(lines)
}

fn dump(dir: &Path, group: GroupId, from: Option<u64>, count: u64) -> Result<()> {
    let (wal, ..) = open(dir)?;
    if !wal.groups().contains(&group) {
        bail!("group {} has no log in {}; hint: tiebeam storage check lists those that have", group.0, dir.display());
    }

    let log = wal.group(group);
    let mut next = from.unwrap_or_else(|| log.first_index());
    let end = next.saturating_add(count).min(log.last_index() + 1);
    let mut out = std::io::stdout().lock();

    while next < end {
        for entry in log.read(next..end, READ_BYTES)? {
            let payload = hex::encode(&entry.payload);
            let line = Line { index: entry.index, bytes: entry.payload.len(), payload };
            match writeln!(out, "{}", serde_json::to_string(&line)?) {
                // The reader closed the pipe.
                Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => return Ok(()),
                written => written.context("can't write to standard output")?,
            }
            next = entry.index + 1;
        }
    }
    Ok(())
}

/// How much is read at a time.
const READ_BYTES: usize = 1024 * 1024;
