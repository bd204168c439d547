//! Decides when a new copy has what the cluster has.

use std::time::Duration;

use tiebeam_crdt::ReplicaId;
use tiebeam_wire::{ClusterVersion, Role};

use crate::replica::Replica;

/// How long a copy waits for the cores. It waits longer only while data arrives and no peer has sent all of its own.
const PATIENCE: Duration = Duration::from_secs(5);

/// How often the members are looked at meanwhile.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Waits until the copy has the data of all reachable cores, or knows that it can't get them.
pub(crate) async fn catch_up(replica: &Replica) {
    let mut peer_changes = replica.watch_peers();
    let mut deadline = tiebeam_world::now() + PATIENCE;
    let mut revision = replica.revision();

    while !has_met_cores(replica) {
        if tiebeam_world::now() >= deadline {
            let is_arriving = replica.revision() != revision && !replica.peers().is_empty();
            if has_met_any_peer(replica) || !is_arriving {
                tracing::info!("shared data hasn't met all cores; it starts with what it has, and catches up later");
                return;
            }
            deadline = tiebeam_world::now() + PATIENCE;
            revision = replica.revision();
        }
        let _ = tiebeam_world::timeout(CHECK_INTERVAL, peer_changes.changed()).await;
    }
    tracing::debug!("shared data has caught up");
}

fn has_met_cores(replica: &Replica) -> bool {
    let cluster = &replica.cluster;
    if cluster.voters().nodes.iter().eq([&cluster.node()]) {
        return true;
    }

    let members = cluster.members().into_iter();
    let cores = members.filter(|member| member.live && member.role == Role::Core && member.node != cluster.node());
    let cores: Vec<ReplicaId> = cores.map(|core| ReplicaId::new(core.node, core.incarnation)).collect();
    let has_met_all = !cores.is_empty() && cores.iter().all(|core| replica.has_synced_from(*core));

    // Cores of earlier releases have no copy.
    has_met_all || (cluster.version() < ClusterVersion::V5 && has_met_any_peer(replica))
}

fn has_met_any_peer(replica: &Replica) -> bool {
    replica.peers().into_keys().any(|peer| replica.has_synced_from(peer))
}
