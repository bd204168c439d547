//! Adds, replaces, drains and removes cores, if there are spares.

use std::time::Duration;

use futures::future::join;
use tiebeam_layout::LayoutManager;
use tiebeam_wire::{NodeId, Role};

use crate::node_context::{NodeContext, random_in};

/// The smallest number of voting cores.
const CORES_MIN: usize = 3;

/// Changes the cores now and then, until the network is healed, and records their outcome in the environment.
pub(super) async fn change(node_ctx: NodeContext, manager: LayoutManager) {
    join(begin_changes(&node_ctx, &manager), record_outcome(&node_ctx, &manager)).await;
}

async fn begin_changes(node_ctx: &NodeContext, manager: &LayoutManager) {
    while !node_ctx.env.is_healed() {
        tiebeam_world::sleep(Duration::from_secs(random_in(5..60))).await;

        let layout = manager.layout();
        let members = node_ctx.cluster.members();
        let is_spare = |node: NodeId| !layout.cores.contains(&node) && !layout.removed.contains(&node);
        let spare =
            members.iter().find(|member| member.role == Role::Core && is_spare(member.node)).map(|spare| spare.node);
        let index = usize::try_from(random_in(0..layout.cores.len() as u64)).unwrap_or(0);
        let Some(core) = layout.cores.iter().nth(index).copied() else { continue };

        // Only the controller of whole nodes can drain a core.
        let may_drain = layout.placement.is_controlled && layout.cores.len() > CORES_MIN;
        let changed = match spare {
            _ if may_drain && layout.placement.draining.contains(&core) => manager.cancel_drain(core).await,
            _ if may_drain && random_in(0..2) == 0 => manager.drain(core).await,
            Some(spare) if random_in(0..2) == 0 => manager.add(spare).await,
            Some(spare) => manager.replace(core, spare).await,
            None if layout.cores.len() > CORES_MIN => manager.remove(core).await,
            None => continue,
        };

        let outcome = changed.map_or_else(|error| error.to_string(), |()| "done".to_owned());
        let cores = &layout.cores;
        let draining = &manager.layout().placement.draining;
        let line = format!("cores {cores:?}, {core} and spare {spare:?}: {outcome}; draining {draining:?}");
        node_ctx.env.log(node_ctx.node(), line);
    }
}

async fn record_outcome(node_ctx: &NodeContext, manager: &LayoutManager) {
    let mut layout = manager.changed_from(None).await;
    loop {
        node_ctx.env.state().removed.extend(&layout.removed);
        // Each node decides by its own copy of the layout, so their changes together can leave fewer cores.
        let staying = layout.cores.difference(&layout.placement.draining).count();
        if staying < CORES_MIN && !std::mem::replace(&mut node_ctx.env.state().had_too_few_cores, true) {
            node_ctx.env.log(node_ctx.node(), format!("only {staying} cores stay, so no more disks are lost"));
        }
        layout = manager.changed_from(Some(&layout)).await;
    }
}
