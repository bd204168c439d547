use std::fmt;
use std::sync::Arc;

use tiebeam_actor::Strategy;
use tiebeam_admin::Operations;
use tiebeam_api::NodeStatus;
use tiebeam_metrics::Scrape;
use tiebeam_subsystem::backup::BackupSource;
use tiebeam_subsystem::{Branch, Check, Context, Subsystem, Subtree, Tree, Unready, task};

use crate::closure;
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
        if section.closed_until_restored {
            closure::close(context);
        }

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
        if self.service.environment().section.closed_until_restored {
            let service = Arc::clone(&self.service);
            tree.branch(Branch::Storage).child(task("closure", move || {
                let service = Arc::clone(&service);
                async move {
                    let Environment { context, sources, .. } = service.environment();
                    closure::follow(context, sources).await;
                }
            }));
        }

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

    fn health(&self) -> Vec<Unready> {
        Vec::from_iter(closure::health(&self.service.environment().context))
    }

    fn checks(&self) -> Vec<Check> {
        let context = &self.service.environment().context;
        let jobs = crate::check::check(Arc::clone(&self.service));
        vec![jobs, crate::drill::check(context.kv.clone()), closure::check(context)]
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
