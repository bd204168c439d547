//! Recognises a copy of the first host's disk that was taken before any other core had joined.
//!
//! Such a disk knows no core to ask, and its replicas would elect themselves. So a core that admits others, but has
//! never met one, listens before it opens its replicas. The members dial it without a pause while it is down.

use std::time::Duration;

use tiebeam_cluster::Cluster;
use tiebeam_log::{STARTS_FILE, Starts};
use tiebeam_wire::{Incarnation, NodeId, Role};

use crate::config::Config;

/// How long the core listens. A dial that gets no answer repeats its first packet after up to 2.2 s.
const LISTEN_TIME: Duration = Duration::from_secs(3);

/// The pause between two questions to the cores that have connected.
const ASK_PAUSE: Duration = Duration::from_millis(100);

/// Returns the latest start of this core that the others know, if its disk is such a copy.
pub(crate) async fn detect(config: &Config, cluster: &Cluster) -> Option<Incarnation> {
    let admits_others = !config.join.authority.as_os_str().is_empty();
    // A core writes this file before it announces a start to anybody.
    let has_met_cores = config.node.dir.join(STARTS_FILE).exists();
    if !admits_others || has_met_cores {
        return None;
    }

    let began = tiebeam_world::now();
    while tiebeam_world::now().since(began) < LISTEN_TIME {
        if let Some(known) = Starts::latest_start_known_to(cluster, &other_cores(cluster)).await {
            tracing::debug!(%known, "other cores know a start of this one, whose disk has never met them");
            return Some(known);
        }
        tiebeam_world::sleep(ASK_PAUSE).await;
    }
    None
}

fn other_cores(cluster: &Cluster) -> Vec<NodeId> {
    let mut members = cluster.members();
    members.retain(|member| member.live && member.role == Role::Core && member.node != cluster.node());
    members.into_iter().map(|core| core.node).filter(|core| !cluster.is_foreign(*core)).collect()
}
