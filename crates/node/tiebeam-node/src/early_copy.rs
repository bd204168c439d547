//! Recognises a copy of the first host's disk that was taken before any other core had joined.
//!
//! Such a disk knows no core to ask, and its replicas would elect themselves. So a core that admits others, but has
//! never met one, listens before it opens its replicas. The members dial it without a pause while it is down.

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use tiebeam_cluster::Cluster;
use tiebeam_log::{STARTS_FILE, Starts};
use tiebeam_wire::{Incarnation, NodeId, Role};

use crate::config::Config;
use crate::data_dir::{self, ALONE_FILE};

/// How long a core listens for members that dial it. A dial without an answer repeats its first packet within 2.2 s.
pub(crate) const LISTEN_TIME: Duration = Duration::from_secs(3);

/// The pause between two questions to the cores that have connected.
const ASK_PAUSE: Duration = Duration::from_millis(100);

/// The result of checking the disk of a core that has never met another one.
pub(crate) enum Verdict {
    /// No other core has reported a start of this one.
    Current,
    /// A copy that has nothing which the others lack.
    Copy,
    /// A copy that has served since it was restored.
    ChangedCopy,
}

/// Listens for other cores. If there are none, records that this start serves alone.
pub(crate) async fn check(config: &Config, cluster: &Cluster) -> io::Result<Verdict> {
    let dir = &config.node.dir;
    let admits_others = !config.join.authority.as_os_str().is_empty();
    // A core writes this file before it announces a start to anybody.
    let has_met_cores = dir.join(STARTS_FILE).exists();
    if !admits_others || has_met_cores {
        return Ok(Verdict::Current);
    }

    let Some(known) = latest_known_start(cluster).await else {
        tracing::debug!("no other core knows this one, so it starts alone");
        data_dir::replace_file(dir, ALONE_FILE, cluster.incarnation().0.to_string().as_bytes())?;
        return Ok(Verdict::Current);
    };

    tracing::debug!(%known, "other cores know a start of this one, whose disk has never met them");
    Ok(if has_served_after(dir, known)? { Verdict::ChangedCopy } else { Verdict::Copy })
}

async fn latest_known_start(cluster: &Cluster) -> Option<Incarnation> {
    let began = tiebeam_world::now();
    while tiebeam_world::now().since(began) < LISTEN_TIME {
        if let Some(known) = Starts::latest_start_known_to(cluster, &other_cores(cluster)).await {
            return Some(known);
        }
        tiebeam_world::sleep(ASK_PAUSE).await;
    }
    None
}

/// A damaged file counts as a later start, which keeps the data.
fn has_served_after(dir: &Path, known: Incarnation) -> io::Result<bool> {
    let bytes = match fs::read(dir.join(ALONE_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        bytes => bytes?,
    };
    let served = String::from_utf8_lossy(&bytes).trim().parse().ok().map(Incarnation);
    Ok(served.is_none_or(|served| served > known))
}

fn other_cores(cluster: &Cluster) -> Vec<NodeId> {
    let mut members = cluster.members();
    members.retain(|member| member.live && member.role == Role::Core && member.node != cluster.node());
    members.into_iter().map(|core| core.node).filter(|core| !cluster.is_foreign(*core)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The texts are the format of the file.
    #[test]
    fn disk_has_served_after_a_start_if_its_file_names_a_later_one_or_is_damaged() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!has_served_after(dir.path(), Incarnation(70)).unwrap());

        for (text, has_served) in [("69", false), ("70", false), ("71", true), ("7x", true)] {
            fs::write(dir.path().join(ALONE_FILE), text).unwrap();
            assert_eq!(has_served_after(dir.path(), Incarnation(70)).unwrap(), has_served, "{text}");
        }
    }
}
