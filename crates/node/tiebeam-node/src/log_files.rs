//! Opens the log and the snapshots of a node, and tells damage from other errors.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use tiebeam_log::VerifyDepth;
use tiebeam_storage::disk::{Disk, RealDisk};
use tiebeam_storage::{OpenError, SnapshotStore, Wal};
use tiebeam_wire::GroupId;

use crate::config::Config;
use crate::data_dir::{self, VERIFY_FILE};
use crate::error::StartError;
use crate::process;

/// The size of the files of the node's log. Partitions keep entries in the newest four, and each start reads them.
const LOG_SEGMENT_BYTES: u64 = 32 * 1024 * 1024;

/// The open log and snapshots of a node.
pub(crate) struct LogFiles {
    pub(crate) wal: Wal,
    pub(crate) snapshots: SnapshotStore,
}

/// What a start has found in the data directory.
pub(crate) enum Opened {
    Intact(LogFiles),
    /// A file is corrupt or missing, as the error says. The log is closed again.
    Damaged(StartError),
}

impl Opened {
    /// Returns the groups that are known to have data. Damaged data belongs to a cluster all the same.
    pub(crate) fn groups(&self) -> Vec<GroupId> {
        match self {
            Self::Intact(files) => files.wal.groups(),
            Self::Damaged(_) => vec![GroupId::META],
        }
    }
}

/// Opens the files in the node's data directory, and verifies what the replicas will read. Blocks.
pub(crate) fn open(node_config: &Config, disk: &Arc<dyn Disk>) -> Result<Opened, StartError> {
    let dir = &node_config.node.dir;
    let logs = node_config.storage.logs as usize;

    let (wal, recovered) = match Wal::open_with_logs(log_config(dir), logs, Arc::clone(disk)) {
        Err(damage @ (OpenError::Corrupt { .. } | OpenError::MissingSegment { .. })) => {
            return Ok(Opened::Damaged(damage.into()));
        }
        opened => opened?,
    };
    let snapshots = SnapshotStore::open(dir, Arc::clone(disk))?;

    let request = dir.join(VERIFY_FILE);
    let depth = if request.exists() { VerifyDepth::Everything } else { VerifyDepth::Opening };
    tracing::debug!(is_complete = depth == VerifyDepth::Everything, "log is open, verifying the replicas' files");
    if let Some(damage) = tiebeam_log::find_damage(&wal, &snapshots, depth) {
        return Ok(Opened::Damaged(damage.into()));
    }
    if depth == VerifyDepth::Everything
        && let Err(error) = fs::remove_file(&request)
    {
        tracing::debug!(%error, "next start verifies all files again");
    }

    let replicas_by_log = wal.groups_by_log();
    tracing::info!(?recovered, ?replicas_by_log, "storage open");
    let used = replicas_by_log.iter().filter(|replicas| **replicas > 0).count();
    if used != 0 && used != logs {
        tracing::info!(logs, used, "storage.logs applies to new replicas; the existing ones stay in their logs");
    }
    Ok(Opened::Intact(LogFiles { wal, snapshots }))
}

/// Returns whether the log in `dir` has replicas, or may have some that can't be read. Blocks.
pub(crate) fn has_replicas(dir: &Path) -> bool {
    if !dir.join("wal").exists() {
        return false;
    }
    match Wal::open(log_config(dir), Arc::new(RealDisk)) {
        Ok((wal, _)) => !wal.groups().is_empty(),
        Err(error) => {
            tracing::debug!(%error, "log can't be opened, so it counts as one with replicas");
            true
        }
    }
}

fn log_config(dir: &Path) -> tiebeam_storage::Config {
    let mut config = tiebeam_storage::Config::new(dir);
    let memory_bytes = tiebeam_resources::process::memory_bytes_max().unwrap_or(u64::MAX);
    config.cache_bytes_max = process::log_cache_bytes(memory_bytes);
    config.segment_bytes_max = LOG_SEGMENT_BYTES;
    config
}

/// Makes the next start read every byte of the state files. They may be too large to be read at each start.
pub(crate) fn request_verification(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    data_dir::replace_file_on(disk, dir, VERIFY_FILE, b"")
}
