//! Watches the node's files, remembers its removal, and reports why it doesn't serve.

use std::collections::BTreeSet;
use std::future::ready;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join;
use tiebeam_api::problems::{Area, ClusterProblem, ProblemType};
use tiebeam_cluster::{Cluster, Exclusion, Member, Readiness};
use tiebeam_storage::disk::Disk;
use tiebeam_subsystem::{Branch, Check, Context, Replicas, Subsystem, Tree, task};
use tiebeam_wire::{NodeId, Role};
use tiebeam_world::{blocking, blocking_io, lock};

use super::setup::Setup;
use crate::data_dir::{self, DataDirError, REMOVED_FILE};
use crate::log_files;

/// A running node was removed from the cluster. Only that node lists the problem, because the others refuse it.
const REMOVED: ProblemType = ProblemType::critical("node_removed", "node", Area::Nodes);
/// A core refuses all work, because its data belongs to another cluster than that of most voters, or because it has
/// founded a second cluster.
const FOREIGN_DATA: ProblemType = ProblemType::critical("foreign_data", "node", Area::Nodes);
/// A node takes no writes, because its data directory or log was deleted or replaced while it ran.
const FILES_LOST: ProblemType = ProblemType::critical("files_lost", "node", Area::Machine);

/// How often the node looks at its files, and at those of the cores.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The words by which members recognise a core that has lost its files, in the reason why it isn't ready.
const REPORTS_LOST_FILES: &str = "files were deleted or replaced";

/// The subsystem that follows the node's [exclusions](Exclusion). Every node has it.
#[derive(Clone)]
pub(crate) struct ExclusionWatch {
    context: Context,
    /// `None` on an edge.
    replicas: Option<Replicas>,
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    is_simulated: bool,
    /// The file that the last check has missed.
    lost_file: Arc<Mutex<Option<PathBuf>>>,
}

impl ExclusionWatch {
    /// Makes the subsystem, and excludes a node that was removed before its start. Call it before any replica opens.
    pub(super) fn open(setup: &Setup<'_>) -> Result<Self, DataDirError> {
        let context = setup.handle.context.clone();
        let dir = setup.config.node.dir.clone();

        let removed = data_dir::read_ids_on(&*setup.disk, &dir, REMOVED_FILE)?;
        if removed.contains(&context.cluster.node()) {
            tracing::debug!(?removed, "data directory records that this node was removed, so it stays excluded");
            context.cluster.set_removed_with(&removed);
        }

        Ok(Self {
            context,
            replicas: setup.replicas.clone(),
            disk: Arc::clone(&setup.disk),
            dir,
            is_simulated: setup.is_simulated,
            lost_file: Arc::default(),
        })
    }

    /// Never returns. A disk that hangs stops only the first part.
    async fn run(self) {
        join(self.watch_own_files(), self.watch_files_of_cores()).await;
    }

    async fn watch_own_files(&self) {
        let mut is_removal_stored = false;
        let mut is_verification_requested = false;
        loop {
            // Before any write, since the directory may be another one by now.
            self.check_files().await;

            if !is_removal_stored && let Some(nodes) = self.context.cluster.confirmed_removal() {
                tracing::debug!(?nodes, "removal of this node is confirmed, recording it");
                is_removal_stored = self.store_removal(nodes).await;
            }
            if !is_verification_requested && self.has_stopped_replica() {
                tracing::debug!("a replica has stopped, so the next start must verify all files");
                is_verification_requested = self.write(log_files::request_verification).await;
            }
            tiebeam_world::tick(CHECK_INTERVAL).await;
        }
    }

    async fn check_files(&self) {
        if self.is_simulated {
            return;
        }
        let disk = Arc::clone(&self.disk);
        let Ok(lost) = blocking(move || disk.find_lost_file()).await else { return };

        let exclusions = self.context.cluster.exclusions();
        let known = std::mem::replace(&mut *lock(&self.lost_file), lost.clone());
        match lost {
            Some(file) if known.is_none() => {
                tracing::error!(file = %file.display(), "file in use was deleted or replaced");
                exclusions.begin(Exclusion::FilesLost);
            }
            Some(_) => {}
            None => {
                if let Some(file) = known {
                    tracing::debug!(file = %file.display(), "lost file is back");
                }
                exclusions.end(Exclusion::FilesLost);
            }
        }
    }

    /// Stores that this node was removed together with `nodes`. Returns whether it has.
    async fn store_removal(&self, mut nodes: BTreeSet<NodeId>) -> bool {
        nodes.insert(self.context.cluster.node());
        let text: String = nodes.iter().map(|node| format!("{}\n", node.0)).collect();
        self.write(move |disk, dir| data_dir::replace_file_on(disk, dir, REMOVED_FILE, text.as_bytes())).await
    }

    /// A corrupt state file stops its replica. The restart that follows must find that damage, and repair it.
    fn has_stopped_replica(&self) -> bool {
        let Some(replicas) = self.replicas.as_ref().filter(|_| !self.is_simulated) else { return false };
        let is_ready = matches!(self.context.cluster.readiness(), Readiness::Ready);
        !is_ready && replicas.groups().status().iter().any(|replica| replica.stopped.is_some())
    }

    /// Writes in the data directory, and returns whether that has worked.
    async fn write(&self, write: impl FnOnce(&dyn Disk, &Path) -> std::io::Result<()> + Send + 'static) -> bool {
        let disk = Arc::clone(&self.disk);
        let dir = self.dir.clone();
        let written = blocking_io(move || write(&*disk, &dir)).await;
        written.inspect_err(|error| tracing::debug!(%error, "data directory can't be written, trying again")).is_ok()
    }

    async fn watch_files_of_cores(&self) {
        let Some(replicas) = &self.replicas else { return };
        loop {
            replicas.groups().set_nodes_with_files(cores_with_files(&self.context.cluster));
            tiebeam_world::tick(CHECK_INTERVAL).await;
        }
    }

    fn problem(&self) -> Option<ClusterProblem> {
        let exclusion = self.context.cluster.exclusions().current()?;
        let kind = match exclusion {
            Exclusion::Removed => REMOVED,
            Exclusion::FilesLost => FILES_LOST,
            _ => FOREIGN_DATA,
        };
        let name = &*self.context.name;
        let problem = kind.of(name, format!("{name} {}", exclusion.what()), exclusion.remedy());

        match lock(&self.lost_file).as_ref().filter(|_| exclusion == Exclusion::FilesLost) {
            Some(file) => Some(problem.because(format!("{} isn't the file that it has opened", file.display()))),
            None => Some(problem),
        }
    }
}

impl Subsystem for ExclusionWatch {
    fn runs_confined(&self) -> bool {
        true
    }

    fn supervise(&mut self, tree: &Tree) {
        let watch = self.clone();
        tree.branch(Branch::Foundation).child(task("exclusion", move || watch.clone().run()));
    }

    fn checks(&self) -> Vec<Check> {
        let watch = self.clone();
        let find = move || ready(Ok(Vec::from_iter(watch.problem())));
        vec![Check::of_node("exclusion", &[REMOVED, FOREIGN_DATA, FILES_LOST], find)]
    }
}

/// Returns the cores that are up and have their files; `None` unless one has lost them.
fn cores_with_files(cluster: &Cluster) -> Option<BTreeSet<NodeId>> {
    let has_lost_files = |core: &Member| {
        if core.node == cluster.node() {
            return cluster.exclusions().contains(Exclusion::FilesLost);
        }
        matches!(&core.info.readiness, Readiness::NotReady(why) if why.contains(REPORTS_LOST_FILES))
    };
    let cores = cluster.members().into_iter().filter(|member| member.live && member.role == Role::Core);
    let (lost, intact): (Vec<Member>, Vec<Member>) = cores.partition(has_lost_files);

    (!lost.is_empty()).then(|| intact.iter().map(|core| core.node).collect())
}

#[cfg(test)]
mod tests {
    use tiebeam_cluster::NOT_READY_REASON_BYTES_MAX;

    use super::*;

    /// Nodes of consecutive versions exchange these words.
    #[test]
    fn members_get_the_words_that_report_lost_files() {
        assert!(Exclusion::FilesLost.to_string()[..NOT_READY_REASON_BYTES_MAX].contains(REPORTS_LOST_FILES));
    }
}
