//! The subsystem of durable actors.
//!
//! Every node serves their admin operations and pages, and offers the code that it has. A core also runs the engine of
//! each partition that it leads. The partitions, and so the backups, are those of workflows.

mod operations;
mod pages;

use std::fmt;

use tiebeam_actor::Strategy;
use tiebeam_admin::Operations;
use tiebeam_dashboard::Pages;
use tiebeam_durable::{Codes, DurableActors, Engines, OpenProducer, code_host};
use tiebeam_layout::workflow_group;
use tiebeam_metrics::Scrape;
use tiebeam_subsystem::{Branch, Context, Replicas, Subsystem, Subtree, Tree, task};
use tiebeam_workflow::Workflows;
use tiebeam_workflow::limits::PARTITIONS;

/// The subsystem of durable actors.
pub struct DurableHost {
    context: Context,
    client: DurableActors,
    codes: Codes,
    /// `None` on an edge.
    core: Option<(Replicas, Engines)>,
}

impl DurableHost {
    /// Makes the subsystem of a node that has `codes`. A core passes its `replicas`.
    #[must_use]
    pub fn new(
        context: &Context,
        replicas: Option<Replicas>,
        codes: Codes,
        clients: (DurableActors, Workflows, OpenProducer),
    ) -> Self {
        let (client, resources, node) = (clients.0.clone(), context.resources.clone(), context.cluster.node().0);
        let overload =
            move || resources.admit().err().map(|error| format!("node {node} is overloaded: {}", error.alarm));
        let core = replicas.map(|of| (of, Engines::new(context.cluster.clone(), codes.clone(), clients, overload)));
        Self { context: context.clone(), client, codes, core }
    }
}

impl Subsystem for DurableHost {
    fn supervise(&mut self, tree: &Tree) {
        let branch = tree.branch(Branch::Workflows);
        if let Some(host) = code_host("durable-code", &self.context.cluster, &self.codes) {
            branch.child(host);
        }
        let Some(core) = &self.core else { return };
        let all = Subtree::new("durable", Strategy::OneForOne);
        for partition in 0..PARTITIONS {
            let core = core.clone();
            all.child(task(&partition.to_string(), move || {
                let (replicas, engines) = core.clone();
                async move { replicas.while_open(workflow_group(partition), |group| engines.run(partition, group)).await }
            }));
        }
        branch.subtree(&all);
    }

    fn measure(&self, scrape: &mut Scrape) {
        if let Some((_, engines)) = &self.core {
            engines.measure(scrape);
        }
    }

    fn operations(&self) -> Operations {
        operations::operations(&self.client)
    }

    fn pages(&self) -> Pages {
        pages::pages(&self.client)
    }
}

impl fmt::Debug for DurableHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DurableHost").field("codes", &self.codes).finish_non_exhaustive()
    }
}
