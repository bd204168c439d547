//! Carries out changes of the cluster's cores.

use std::time::Duration;

use tiebeam_layout::LayoutManager;
use tiebeam_subsystem::{Branch, Context, Replicas, Subsystem, Tree, task};
use tiebeam_wire::GroupId;

/// The subsystem that moves replicas to the cores that the layout names, and replaces lost cores by spares.
pub(crate) struct LayoutController {
    layout: LayoutManager,
    /// `None` on an edge.
    replicas: Option<Replicas>,
    /// `None` if cores are only replaced manually.
    replace_after: Option<Duration>,
}

impl LayoutController {
    pub(crate) fn new(context: &Context, replicas: Option<Replicas>, replace_after: Duration) -> Self {
        let replace_after = Some(replace_after).filter(|after| !after.is_zero());
        Self { layout: context.layout.clone(), replicas, replace_after }
    }
}

impl Subsystem for LayoutController {
    fn supervise(&mut self, tree: &Tree) {
        let Some(replicas) = self.replicas.clone() else { return };
        let (layout, groups) = (self.layout.clone(), replicas.groups().clone());
        let departure = move || layout.clone().leave_when_unneeded(groups.clone());
        let (layout, replace_after) = (self.layout.clone(), self.replace_after);
        let controller = move || {
            let (layout, replicas) = (layout.clone(), replicas.clone());
            async move {
                let meta = replicas.wait_for(GroupId::META).await;
                layout.reconcile(replicas.groups().clone(), meta, replace_after).await;
            }
        };
        tree.branch(Branch::Orchestration)
            .child(task("replica-controller", controller))
            .child(task("departure", departure));
    }
}
