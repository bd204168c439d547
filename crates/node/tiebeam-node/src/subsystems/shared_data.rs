//! Runs a core's copy of the shared data, and serves the operations on it.

#[cfg(feature = "node")]
mod backup;
mod files;
mod operations;

use std::future::ready;
use std::sync::Arc;

use futures::future::BoxFuture;
use tiebeam_actor::ChildSpec;
use tiebeam_admin::Operations;
use tiebeam_api::problems::{Area, ClusterProblem, ProblemType};
use tiebeam_metrics::Scrape;
use tiebeam_shared_data::host::{self, Loader};
use tiebeam_subsystem::{Branch, Check, Subsystem, Tree, Unready};
use tiebeam_wire::ClusterVersion;

use self::files::Files;
use super::Setup;
use crate::data_dir::{DataDirError, SHARED_DATA_DIR};
use crate::handle::Handle;

/// A core can't write its copy of the shared data.
const NOT_STORED: ProblemType = ProblemType::warning("shared_data_not_stored", "node", Area::Keys);

/// A core has found a damaged file of shared data, and has set it aside.
const DAMAGED: ProblemType = ProblemType::warning("shared_data_damaged", "node", Area::Keys);

/// The subsystem of shared data. Every node has it, but an edge starts its copy only when somebody uses it.
pub(super) struct SharedDataHost {
    handle: Handle,
    /// Only on a core.
    files: Option<Arc<Files>>,
    /// Only on a core, until the tree has it.
    child: Option<ChildSpec>,
}

impl SharedDataHost {
    /// Reads a core's copy from its disk.
    pub(super) fn open<'a>(setup: &'a Setup<'_>) -> BoxFuture<'a, Result<Self, DataDirError>> {
        Box::pin(Self::read(setup))
    }

    async fn read(setup: &Setup<'_>) -> Result<Self, DataDirError> {
        let handle = setup.handle.clone();
        if setup.replicas.is_none() {
            return Ok(Self { handle, files: None, child: None });
        }

        let path = setup.config.node.dir.join(SHARED_DATA_DIR);
        let files = Arc::new(Files::new(Arc::clone(&setup.disk), path.clone()));
        let cluster = handle.cluster().clone();
        let reader = Arc::clone(&files);
        let loaded = tiebeam_world::blocking_io(move || reader.load(Loader::new(&cluster))).await;
        let loader = loaded.map_err(|error| DataDirError::Damaged { path, reason: error.to_string() })?;

        let (data, child) = loader.finish(files.clone());
        handle.shared_data.set(data).expect("applications start after the subsystems are made");
        Ok(Self { handle, files: Some(files), child: Some(child) })
    }
}

impl Subsystem for SharedDataHost {
    fn supervise(&mut self, tree: &Tree) {
        if let Some(child) = self.child.take() {
            tree.branch(Branch::Foundation).child(child);
        }
    }

    fn health(&self) -> Vec<Unready> {
        let is_behind = self.handle.shared_data.get().is_some_and(|data| !host::has_caught_up(data));
        // Cores of earlier releases have no copy, so an upgraded core would wait in vain.
        let may_have_peers = self.files.is_none() || self.handle.cluster().version() >= ClusterVersion::V5;
        if is_behind && may_have_peers { vec![Unready::new("shared data is catching up")] } else { Vec::new() }
    }

    fn checks(&self) -> Vec<Check> {
        let handle = self.handle.clone();
        let files = self.files.clone();
        let find = move || ready(Ok(files.as_ref().map(|files| problems(&handle, files)).unwrap_or_default()));
        vec![Check::of_node("shared data", &[NOT_STORED, DAMAGED], find)]
    }

    fn measure(&self, scrape: &mut Scrape) {
        if let Some(data) = self.handle.shared_data.get() {
            let help = "Entries in the fullest shard of this node's shared data, whose limit is 100,000.";
            scrape.gauge("tiebeam_shared_data_shard_entries", help, host::fullest_shard_entries(data) as u64);
        }
    }

    fn operations(&self) -> Operations {
        operations::all(&self.handle)
    }

    #[cfg(feature = "node")]
    fn pages(&self) -> tiebeam_dashboard::Pages {
        tiebeam_dashboard::pages::shared_data()
    }

    #[cfg(feature = "node")]
    fn backup(&self) -> Option<Arc<dyn tiebeam_subsystem::backup::BackupSource>> {
        Some(Arc::new(backup::SharedDataBackup(self.handle.clone())))
    }
}

fn problems(handle: &Handle, files: &Files) -> Vec<ClusterProblem> {
    let node = handle.name();
    let mut problems = Vec::new();

    if let Some(error) = handle.shared_data.get().and_then(host::storage_failure) {
        let what = format!("{node} can't store shared data: {error}");
        problems.push(NOT_STORED.of(node, what, "check the disk of its data directory; the node keeps trying"));
    }
    if let Some(path) = files.damaged().first() {
        let what = format!("{node} has set aside the damaged file {}", path.display());
        let remedy = "other cores and edges supply its data; if there are none, restore a backup. Then delete the file, \
                      and restart the node";
        problems.push(DAMAGED.of(node, what, remedy));
    }
    problems
}
