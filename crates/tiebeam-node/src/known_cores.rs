//! Records the last known addresses of core nodes in a seed file in the data directory.
//!
//! The configuration only names the founding nodes, and all of them may have been replaced since.

use std::path::{Path, PathBuf};

use tiebeam_cluster::{Cluster, Seed};
use tiebeam_wire::Role;

use crate::data_dir::{self, CORES_FILE};

/// Returns the file as a seed, and creates it if it doesn't exist. Wrong addresses in it do no harm, since only the
/// cluster's nodes have valid certificates.
pub(crate) fn seed(dir: &Path) -> std::io::Result<Seed> {
    let path = dir.join(CORES_FILE);
    std::fs::File::options().append(true).create(true).open(&path)?;
    Ok(Seed::File(path))
}

/// Writes the addresses of the core nodes whenever they change. Never returns.
pub(crate) async fn record(cluster: Cluster, dir: PathBuf) {
    let mut events = cluster.subscribe();
    let mut written = String::new();
    while events.next().await.is_some() {
        let others = cluster.members().into_iter().filter(|member| member.node != cluster.node());
        let cores = others.filter(|member| member.role == Role::Core);
        let text: String = cores.map(|core| format!("{} # {}\n", core.address, core.name)).collect();
        // A node that sees no core must not erase what the file has.
        if text.is_empty() || text == written {
            continue;
        }
        let (to, bytes) = (dir.clone(), text.clone());
        let done = tiebeam_world::blocking(move || data_dir::replace_file(&to, CORES_FILE, bytes.as_bytes())).await;
        match done.unwrap_or_else(|error| Err(std::io::Error::other(error.to_string()))) {
            Ok(()) => written = text,
            Err(error) => tracing::warn!(%error, "addresses of core nodes can't be saved"),
        }
    }
}
