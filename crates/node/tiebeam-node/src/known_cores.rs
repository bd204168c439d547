//! Records the last known addresses of core nodes in a seed file in the data directory.
//!
//! The configuration only names the founding nodes, and all of them may have been replaced since.

use std::path::{Path, PathBuf};

use tiebeam_cluster::{Cluster, SEED_ADDRESSES_MAX, Seed};
use tiebeam_wire::Role;

use crate::data_dir::{self, CORES_FILE};
use crate::discovery;

/// Returns the file as a seed, and creates it if it doesn't exist. Wrong addresses in it do no harm, since only the
/// cluster's nodes have valid certificates.
pub(crate) fn seed(dir: &Path) -> std::io::Result<Seed> {
    let path = dir.join(CORES_FILE);
    std::fs::File::options().append(true).create(true).open(&path)?;
    Ok(Seed::File(path))
}

/// Looks for core nodes while none is reached, and records those that are known. Never returns.
pub(crate) async fn run(cluster: Cluster, dir: PathBuf) {
    futures::future::join(discovery::find_cores(&cluster), record(&cluster, dir)).await;
}

/// Writes the addresses of the core nodes whenever they change.
async fn record(cluster: &Cluster, dir: PathBuf) {
    let mut events = cluster.subscribe();
    let mut written = String::new();

    while events.next().await.is_some() {
        let others = cluster.members().into_iter().filter(|member| member.node != cluster.node());
        // A seed file with more addresses would be refused.
        let cores = others.filter(|member| member.role == Role::Core).take(SEED_ADDRESSES_MAX);
        let text: String = cores.map(|core| format!("{} # {}\n", core.address, core.name)).collect();
        // A node that sees no core must not erase what the file has.
        if text.is_empty() || text == written {
            continue;
        }

        let to = dir.clone();
        let bytes = text.clone();
        let done = tiebeam_world::blocking(move || data_dir::replace_file(&to, CORES_FILE, bytes.as_bytes())).await;
        match done.unwrap_or_else(|error| Err(std::io::Error::other(error.to_string()))) {
            Ok(()) => written = text,
            Err(error) => tracing::warn!(%error, "addresses of core nodes can't be saved"),
        }
    }
}
