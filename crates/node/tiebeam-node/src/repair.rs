//! Sets the data of a starting core aside if it is damaged or an [early copy](crate::early_copy), and the other cores
//! have all of it.
//!
//! The core then rejoins its groups as one with an empty disk does. An empty file is named `repairing` while the data
//! moves, so that the next start finishes an interrupted move. Afterwards it is named `repaired`, and keeps the core
//! from founding a cluster.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde_json::json;
use tiebeam_cluster::{Cluster, Readiness};
use tiebeam_events::Event;
use tiebeam_storage::disk::Disk;
use tiebeam_wire::{GroupId, Role};
use tiebeam_world::error_chain;

use crate::config::Config;
use crate::data_dir::{self, CORES_FILE, DataDirError, REPAIRED_FILE, REPAIRING_FILE};
use crate::early_copy::{self, Verdict};
use crate::error::StartError;
use crate::log_files::{self, LogFiles, Opened};
use crate::subsystems::whole_replicas::{self, Obstacle};

/// The core has set its damaged or outdated data aside, and copies it from the other cores.
///
/// Data: `damage`; `set_aside`: the folder that has the old data.
const NODE_REPAIRED_EVENT: &str = "node.repaired";

const EARLY_COPY: &str = "disk is a copy from before the other cores joined";
const GIVE_UP: &str = "; hint: put the newer disk back, or give up what only this core had with tiebeam storage repair";

/// A repair that a start has made.
pub(crate) struct Repair {
    damage: String,
    set_aside: PathBuf,
}

impl Repair {
    pub(crate) fn event(&self) -> Event {
        let data = json!({ "damage": self.damage, "set_aside": self.set_aside.display().to_string() });
        Event::new(NODE_REPAIRED_EVENT).data(&data)
    }
}

/// Returns the log and the snapshots with which the node runs: those that it has `opened`, or empty ones after a repair.
///
/// # Errors
/// Returns the damage if a repair could lose data. Nothing was moved then.
pub(crate) async fn unless_intact(
    opened: Opened,
    config: &Config,
    cluster: &Cluster,
    disk: &Arc<dyn Disk>,
) -> Result<(LogFiles, Option<Repair>), StartError> {
    let damage = match opened {
        Opened::Intact(files) => return unless_early_copy(files, config, cluster, disk).await,
        Opened::Damaged(damage) if config.role() == Role::Core && knows_other_nodes(config) => damage,
        Opened::Damaged(damage) => {
            tracing::debug!(role = %config.role(), "data is damaged, and only a core that knows others can repair it");
            return Err(damage);
        }
    };

    let description = describe(&damage);
    tracing::warn!(damage = description, "data is damaged: asking the other cores whether they have all of it");
    cluster.set_ready(Readiness::NotReady("its data is damaged".to_owned()));
    if let Err(obstacle) = whole_replicas::wait_for(cluster).await {
        tracing::error!("damaged data isn't repaired automatically, because {obstacle}");
        return Err(damage);
    }
    start_empty(description, config, disk)
}

async fn unless_early_copy(
    files: LogFiles,
    config: &Config,
    cluster: &Cluster,
    disk: &Arc<dyn Disk>,
) -> Result<(LogFiles, Option<Repair>), StartError> {
    let has_been_alone = files.wal.groups().contains(&GroupId::META) && !knows_other_nodes(config);
    if !has_been_alone {
        return Ok((files, None));
    }

    let unwritable = |source| DataDirError::Unwritable { dir: config.node.dir.clone(), source };
    tracing::debug!("this core has data but knows no other node, checking whether its disk is an early copy");
    match early_copy::check(config, cluster).await.map_err(unwritable)? {
        Verdict::Current => return Ok((files, None)),
        Verdict::Copy => {}
        Verdict::ChangedCopy => {
            return Err(StartError::EarlyCopy(format!("it has run since, and may have taken writes alone{GIVE_UP}")));
        }
    }

    tracing::warn!("{EARLY_COPY}: asking them whether they have all of its data");
    cluster.set_ready(Readiness::NotReady(EARLY_COPY.to_owned()));
    match whole_replicas::wait_for(cluster).await {
        Ok(()) => {}
        Err(obstacle @ Obstacle::NoMajority) => return Err(StartError::EarlyCopy(obstacle.to_string())),
        Err(obstacle) => return Err(StartError::EarlyCopy(format!("{obstacle}{GIVE_UP}"))),
    }

    drop(files);
    start_empty(EARLY_COPY.to_owned(), config, disk)
}

/// Sets the data of the node aside, and opens empty files.
fn start_empty(
    damage: String,
    config: &Config,
    disk: &Arc<dyn Disk>,
) -> Result<(LogFiles, Option<Repair>), StartError> {
    let dir = &config.node.dir;
    let unwritable = |source| DataDirError::Unwritable { dir: dir.to_owned(), source };
    tracing::debug!(dir = %dir.display(), "other cores have all of the data, setting it aside");
    data_dir::replace_file(dir, REPAIRING_FILE, b"").map_err(unwritable)?;
    let set_aside = finish(dir).map_err(unwritable)?;

    match log_files::open(config, disk)? {
        Opened::Intact(files) => Ok((files, Some(Repair { damage, set_aside }))),
        Opened::Damaged(damage) => Err(damage),
    }
}

/// Moves the rest of the data aside if the last start has ended during a repair.
pub(crate) fn finish_interrupted(dir: &Path) -> Result<(), DataDirError> {
    if dir.join(REPAIRING_FILE).exists() {
        tracing::debug!(dir = %dir.display(), "last start has ended during a repair, finishing it");
        finish(dir).map_err(|source| DataDirError::Unwritable { dir: dir.to_owned(), source })?;
    }
    Ok(())
}

/// Returns where the data is now.
fn finish(dir: &Path) -> io::Result<PathBuf> {
    let set_aside = data_dir::set_aside(dir)?.unwrap_or_else(|| dir.to_owned());
    fs::rename(dir.join(REPAIRING_FILE), dir.join(REPAIRED_FILE))?;
    File::open(dir)?.sync_all()?;

    tracing::warn!(dir = %set_aside.display(), "data was set aside: this core copies it from the others");
    Ok(set_aside)
}

/// A node that has always been alone needn't wait for anybody.
fn knows_other_nodes(config: &Config) -> bool {
    let has_met_cores = fs::metadata(config.node.dir.join(CORES_FILE)).is_ok_and(|file| file.len() > 0);
    has_met_cores || config.cores().len() > 1 || !config.seeds().is_empty()
}

/// Leaves out the hint to repair the node by hand.
fn describe(damage: &StartError) -> String {
    let chain = error_chain(damage);
    chain.split_once("; hint:").map_or(chain.as_str(), |(what, _)| what).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails if a log without its snapshots stayed, with which no start succeeds.
    #[test]
    fn only_an_interrupted_repair_is_finished() {
        let dir = tempfile::tempdir().unwrap();
        let exists = |name: &str| dir.path().join(name).exists();
        fs::create_dir(dir.path().join("wal")).unwrap();

        finish_interrupted(dir.path()).unwrap();
        assert!(exists("wal") && !exists(REPAIRED_FILE));

        fs::write(dir.path().join(REPAIRING_FILE), "").unwrap();
        finish_interrupted(dir.path()).unwrap();
        assert!(exists("damaged-1/wal") && exists(REPAIRED_FILE) && !exists(REPAIRING_FILE));
    }
}
