use std::pin::pin;
use std::sync::Mutex;
use std::time::Duration;

use futures::future::{join, select};
use tiebeam_actor::{ChildStatus, ExitReason, Pid, Strategy, System};
use tiebeam_metrics::Scrape;
use tiebeam_world::{TaskGuard, lock};

use crate::stuck_starts;
use crate::subtree::Subtree;
use crate::unready::Unready;

/// The registered name of the root supervisor.
const ROOT_NAME: &str = "tiebeam.node";

/// The pause before the root supervisor is started again.
const ROOT_PAUSE: Duration = Duration::from_millis(100);

/// How often a tree that stops looks for supervisors that can't.
const STUCK_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A child of the root supervisor. Each builds only on those before it, so they start in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Branch {
    /// The key store, and what lives in it or beside it: settings, rights, caches and backups.
    Storage,
    /// What every node needs: certificates, the cluster's layout and version, health, the HTTP server.
    Foundation,
    /// Topics, their consumers, and the listener for Kafka's clients.
    Messaging,
    /// The engines of workflows.
    Workflows,
    /// Decides which cores vote and hold replicas, and which nodes run the instances of deployments.
    Orchestration,
    /// The coordinator of models, their jobs, and their replicas.
    Models,
    /// The supervisors of the applications that run in this node's program.
    Apps,
    /// The instances of deployments. They may be actors that an application offers.
    Services,
}

impl Branch {
    const ALL: [Self; 8] = [
        Self::Storage,
        Self::Foundation,
        Self::Messaging,
        Self::Workflows,
        Self::Orchestration,
        Self::Models,
        Self::Apps,
        Self::Services,
    ];

    const fn name(self) -> &'static str {
        match self {
            Self::Storage => "storage",
            Self::Foundation => "foundation",
            Self::Messaging => "messaging",
            Self::Workflows => "workflows",
            Self::Orchestration => "orchestration",
            Self::Models => "models",
            Self::Apps => "apps",
            Self::Services => "services",
        }
    }
}

/// The supervision tree of a node.
#[derive(Debug)]
pub struct Tree {
    system: System,
    root: Subtree,
    branches: [Subtree; Branch::ALL.len()],
    /// Restarts the root supervisor, and interrupts starts that hang.
    restarter: Mutex<Option<TaskGuard>>,
}

impl Tree {
    /// Makes a tree with empty branches. Branches share no state in their processes, so each restarts alone.
    #[must_use]
    pub fn new(system: System) -> Self {
        let branches = Branch::ALL.map(|branch| Subtree::new(branch.name(), Strategy::OneForOne));
        Self { system, root: Subtree::new(ROOT_NAME, Strategy::OneForOne), branches, restarter: Mutex::default() }
    }

    /// Returns a branch, to add children to it.
    #[must_use]
    pub const fn branch(&self, branch: Branch) -> &Subtree {
        &self.branches[branch as usize]
    }

    /// Starts the branches that have or [expect](Subtree::expect_children) children.
    ///
    /// # Errors
    /// The reason why the root supervisor didn't start. Children that fail are tried again, and are no error.
    pub async fn start(&self) -> Result<(), ExitReason> {
        for branch in self.branches.iter().filter(|branch| branch.is_needed()) {
            self.root.subtree(branch);
        }
        let root = self.root.start(self.system.starter().named(ROOT_NAME)).await?;
        let restart = restart_root(self.root.clone(), self.system.clone(), root.pid());
        let interrupt = stuck_starts::interrupt(self.root.clone(), self.system.clone());
        let watch = async move {
            join(restart, interrupt).await;
        };
        *lock(&self.restarter) = Some(tiebeam_world::spawn("node.root", watch).into_guard());
        Ok(())
    }

    /// Stops all children in reverse order of their start, and waits until they have ended.
    pub async fn stop(&self) {
        let restarter = lock(&self.restarter).take();
        if let Some(restarter) = restarter {
            restarter.stop().await;
        }
        let stopped = async {
            if let Some(root) = self.root.supervisor() {
                // An error means that it has already ended.
                let _ = root.stop(ExitReason::Shutdown).await;
            }
            // If the root was killed, the supervisors below it are still stopping their children.
            for (_, supervisor) in self.supervisors() {
                self.system.wait(supervisor).await;
            }
        };
        select(pin!(stopped), pin!(self.kill_stuck_supervisors())).await;
        self.close();
    }

    /// Kills the supervisors that wait for an `init` which hangs, and so can't stop. Never returns.
    async fn kill_stuck_supervisors(&self) {
        loop {
            tiebeam_world::sleep(STUCK_CHECK_INTERVAL).await;
            for (path, subtree) in self.root.descendants() {
                let stuck = subtree.children(&self.system).into_iter().find(ChildStatus::is_stuck);
                if let Some((child, supervisor)) = stuck.zip(subtree.pid()) {
                    tracing::warn!(path, child = child.info.id, "child is stuck in its start: killing its supervisor");
                    self.system.exit(supervisor, ExitReason::Kill);
                }
            }
        }
    }

    /// Ends the tree without waiting, its branches all at once, and frees what its children own.
    pub fn close(&self) {
        drop(lock(&self.restarter).take());
        if let Some(root) = self.root.pid() {
            self.system.exit(root, ExitReason::Kill);
        }
        for subtree in self.branches.iter().chain([&self.root]) {
            for (_, subtree) in subtree.descendants() {
                subtree.close();
            }
        }
    }

    /// Returns the children that are in a crash loop, or stuck in their start.
    #[must_use]
    pub fn failures(&self) -> Vec<Unready> {
        self.root.descendants().iter().flat_map(|(path, subtree)| subtree.failures(path, &self.system)).collect()
    }

    /// Returns the supervisors of the tree with their paths. The first is the root, whose path is empty.
    #[must_use]
    pub fn supervisors(&self) -> Vec<(String, Pid)> {
        self.root.descendants().into_iter().filter_map(|(path, subtree)| Some((path, subtree.pid()?))).collect()
    }

    /// Writes the number of failing children of each subtree.
    pub fn measure(&self, scrape: &mut Scrape) {
        let subtrees = self.root.descendants().into_iter();
        let rows = subtrees.map(|(path, subtree)| {
            let failing = subtree.failures(&path, &self.system).len();
            ([if path.is_empty() { ROOT_NAME.to_owned() } else { path }], failing)
        });
        let help = "Children of a supervisor of the node's tree that are in a crash loop or stuck in their start.";
        scrape.gauges("tiebeam_node_failing_children", help, ["supervisor"], rows);
    }
}

/// Starts the root supervisor again whenever it ends. It never gives up by itself, but an operator may kill it.
async fn restart_root(root: Subtree, system: System, mut pid: Pid) {
    loop {
        let reason = system.wait(pid).await;
        tracing::warn!(%reason, "root supervisor has ended, starting it again");
        tiebeam_world::sleep(ROOT_PAUSE).await;
        match root.start(system.starter().named(ROOT_NAME)).await {
            Ok(supervisor) => pid = supervisor.pid(),
            Err(reason) => tracing::debug!(%reason, pause = ?ROOT_PAUSE, "root supervisor didn't start, retrying"),
        }
    }
}

#[cfg(test)]
mod tests;
