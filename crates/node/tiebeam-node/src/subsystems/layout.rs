//! Carries out changes of the cluster's cores, and places replicas on them.

use std::time::Duration;

use futures::future::join;
use tiebeam_admin::{Call, Operations, Problem};
use tiebeam_api::RebalanceView;
use tiebeam_api::operations::{CancelDrain, DrainCore, GetRebalance, Rebalance};
use tiebeam_layout::{ChangeError, Controller};
use tiebeam_subsystem::{Branch, Replicas, Subsystem, Tree, task};
use tiebeam_wire::{GroupId, NodeId};
use tiebeam_world::error_chain;

use crate::handle::Handle;

/// The subsystem that chooses the cores of each group, moves its replicas there, and replaces lost cores by spares.
pub(crate) struct LayoutController {
    handle: Handle,
    /// `None` on an edge.
    core: Option<(Replicas, Controller)>,
    /// `None` if cores are only replaced manually.
    replace_after: Option<Duration>,
}

impl LayoutController {
    pub(crate) fn new(handle: &Handle, replicas: Option<Replicas>, replace_after: Duration) -> Self {
        let layout = handle.layout();
        let replace_after = Some(replace_after).filter(|after| !after.is_zero());
        layout.expect_controller();
        let with_controller = |replicas: Replicas| {
            let controller = Controller::new(layout.clone(), replicas.groups().clone(), replace_after);
            (replicas, controller)
        };
        let core = replicas.map(with_controller);
        Self { handle: handle.clone(), core, replace_after }
    }
}

impl Subsystem for LayoutController {
    fn supervise(&mut self, tree: &Tree) {
        let Some((replicas, controller)) = self.core.clone() else { return };

        let layout = self.handle.layout().clone();
        let groups = replicas.groups().clone();
        let departure = move || layout.clone().leave_when_unneeded(groups.clone());

        let layout = self.handle.layout().clone();
        let replace_after = self.replace_after;
        let controller = move || {
            let layout = layout.clone();
            let replicas = replicas.clone();
            let controller = controller.clone();
            async move {
                let meta = replicas.wait_for(GroupId::META).await;
                let moves = layout.reconcile(replicas.groups().clone(), meta.clone(), replace_after);
                join(moves, controller.run(meta)).await;
            }
        };

        tree.branch(Branch::Orchestration)
            .child(task("replica-controller", controller))
            .child(task("departure", departure));
    }

    fn operations(&self) -> Operations {
        let [for_rebalance, for_drain, for_cancel] = [(); 3].map(|()| self.handle.layout().clone());
        Operations::default()
            .with_state(&self.handle, status)
            .with(move |_, _: Rebalance| {
                let layout = for_rebalance.clone();
                async move { layout.rebalance().await.map_err(problem) }
            })
            .with(move |_, request: DrainCore| {
                let layout = for_drain.clone();
                async move { layout.drain(NodeId(request.node)).await.map_err(problem) }
            })
            .with(move |_, request: CancelDrain| {
                let layout = for_cancel.clone();
                async move { layout.cancel_drain(NodeId(request.node)).await.map_err(problem) }
            })
    }
}

async fn status(handle: Handle, _: Call, request: GetRebalance) -> Result<RebalanceView, Problem> {
    #[cfg(feature = "durable")]
    if let Some(topic) = &request.topic {
        handle.topics().find_latest(topic).await.map_err(tiebeam_topic_host::topic_problem)?;
    }
    handle.layout().rebalance_status(request.topic).await.map_err(problem)
}

fn problem(error: ChangeError) -> Problem {
    match error {
        ChangeError::Refused(_) | ChangeError::Upgrade(_) => Problem::conflict(error),
        _ => Problem::unavailable(error_chain(&error)),
    }
}
