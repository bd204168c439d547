//! Finds out whether this node can serve the cluster's data.

use std::time::Duration;

use tiebeam_cluster::QuorumStatus;
use tiebeam_kv::KvState;
use tiebeam_subsystem::{Context, Outage, Replicas};
use tiebeam_wire::{GroupId, NodeId};
use tokio::sync::Notify;

use crate::subsystems::{can_commit, serves_despite_hang};

/// How long the leader of `meta` may be silent. An election takes less time.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// Updates the node's availability at each `tick`. Never returns.
pub(super) async fn follow(context: &Context, replicas: Option<&Replicas>, tick: &Notify) {
    let Context { cluster, availability, .. } = context;
    loop {
        if cluster.quorum_status() != QuorumStatus::Majority {
            availability.set(Some(Outage::CutOff));
            cluster.wait_for_majority().await;
            availability.set(None);
        }

        availability.set(find(context, replicas).await);
        tick.notified().await;
    }
}

async fn find(context: &Context, replicas: Option<&Replicas>) -> Option<Outage> {
    let Context { cluster, kv, .. } = context;
    if cluster.exclusions().current().is_some() {
        return Some(Outage::Excluded);
    }
    let groups = replicas.map(Replicas::groups);
    if groups.is_some_and(|groups| groups.hung_disk().is_some() && !serves_despite_hang(context, groups)) {
        return Some(Outage::DiskHung);
    }

    if !may_lack_leader(context, replicas)
        || matches!(tiebeam_world::timeout(LEADER_TIMEOUT, kv.revision()).await, Ok(Ok(_)))
    {
        return None;
    }

    // With `cluster.split = "none"`, the quorum status doesn't tell.
    let has_majority = 2 * cluster.voters_reached().reached.len() > cluster.voters().nodes.len();
    Some(if has_majority { Outage::NoLeader } else { Outage::CutOff })
}

/// Returns whether there is a reason to ask the leader. In a healthy cluster there is none.
fn may_lack_leader(Context { cluster, .. }: &Context, replicas: Option<&Replicas>) -> bool {
    let members = cluster.members();
    let is_live = |node: NodeId| members.iter().any(|member| member.node == node && member.live);
    // The leader keeps its title even if the hung core was needed for its majority.
    if members.iter().any(|member| member.live && !can_commit(member)) {
        return true;
    }
    match replicas.and_then(|replicas| replicas.get::<KvState>(GroupId::META)) {
        Some(meta) => !meta.leader().is_some_and(is_live),
        None => !cluster.voters().nodes.iter().copied().all(is_live),
    }
}
