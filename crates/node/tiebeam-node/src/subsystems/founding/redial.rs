//! Dials the founders without backoff while all of them are down.
//!
//! If they return without their data, they know no other member, and listen only for a moment before they found a new
//! cluster. One founder that is reached is enough, because the others wait for it.

use std::time::Duration;

use tiebeam_subsystem::Context;
use tiebeam_wire::NodeId;

/// How often a member dials.
const DIAL_INTERVAL: Duration = Duration::from_millis(100);

/// Never returns.
pub(super) async fn run(context: &Context) {
    let cluster = &context.cluster;
    let mut events = cluster.subscribe();
    let mut is_dialling = false;

    loop {
        let layout = context.layout.layout();
        let founders: Vec<NodeId> = layout.founders.difference(&layout.removed).copied().collect();
        let is_reached = |founder: &NodeId| *founder == cluster.node() || cluster.is_up(*founder);

        if founders.is_empty() || founders.iter().any(is_reached) {
            if is_dialling {
                tracing::debug!(?founders, "a founder is reached again, ending the dials without backoff");
                is_dialling = false;
            }
            if events.next().await.is_none() {
                return std::future::pending().await;
            }
        } else {
            if !is_dialling {
                tracing::debug!(?founders, "no founder is reached, dialling all of them without backoff");
                is_dialling = true;
            }
            for founder in &founders {
                cluster.redial_core(*founder);
            }
            tiebeam_world::tick(DIAL_INTERVAL).await;
        }
    }
}
