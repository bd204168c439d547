use std::fmt;
use std::sync::Arc;

use tiebeam_actor::Strategy;
use tiebeam_admin::Operations;
use tiebeam_api::NodeStatus;
use tiebeam_metrics::Scrape;
use tiebeam_subsystem::backup::BackupSource;
use tiebeam_subsystem::{Branch, Check, Context, Subsystem, Subtree, Tree, task};

use crate::job::Environment;
use crate::section::BackupSection;
use crate::service::Service;

/// The subsystem of backups. Every node shows their jobs; a core with a repository also runs them.
pub struct Backups {
    service: Arc<Service>,
}

impl Backups {
    /// Makes the subsystem for the data of `sources`, which are restored in this order.
    #[must_use]
    pub fn new(section: &BackupSection, context: &Context, sources: Vec<Arc<dyn BackupSource>>) -> Self {
        let environment = Environment { section: section.clone(), context: context.clone(), sources };
        Self { service: Arc::new(Service::new(environment)) }
    }
}

impl fmt::Debug for Backups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backups").finish_non_exhaustive()
    }
}

impl Subsystem for Backups {
    fn supervise(&mut self, tree: &Tree) {
        if !self.service.runs_jobs() {
            return;
        }
        let jobs = Arc::clone(&self.service);
        let schedule = Arc::clone(&self.service);
        let backups = Subtree::new("backups", Strategy::OneForOne);
        backups
            .child(task("jobs", move || Arc::clone(&jobs).run_jobs()))
            .child(task("schedule", move || Arc::clone(&schedule).run_schedule()));
        tree.branch(Branch::Storage).subtree(&backups);
    }

    fn checks(&self) -> Vec<Check> {
        let kv = self.service.environment().context.kv.clone();
        vec![crate::check::check(Arc::clone(&self.service)), crate::drill::check(kv)]
    }

    fn measure(&self, scrape: &mut Scrape) {
        self.service.measure(scrape);
    }

    fn describe(&self, status: &mut NodeStatus) {
        self.service.describe(status);
    }

    fn pages(&self) -> tiebeam_dashboard::Pages {
        crate::page::pages()
    }

    fn operations(&self) -> Operations {
        crate::operations::operations(&self.service)
    }
}
