//! Keeps the only founder of a cluster from founding a second one after it has lost its data.
//!
//! Its configuration names no other core, so it has nobody to ask. Instead the other cores dial it without backoff while
//! it is down, and it listens for a moment before it founds a cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use tiebeam_cluster::Cluster;
use tiebeam_subsystem::Context;
use tiebeam_wire::{GroupId, NodeId, Role};

use super::message::{self, Report, Request};
use crate::config::Config;

/// How often the other cores dial the founder.
const DIAL_INTERVAL: Duration = Duration::from_millis(100);

/// How long the founder listens. A dial that gets no answer repeats its first packet after up to 2.2 s.
const LISTEN_TIME: Duration = Duration::from_secs(3);

/// The same if only nodes on its machine can reach it. A dial of a closed port ends within 300 ms.
const LOOPBACK_LISTEN_TIME: Duration = Duration::from_millis(500);

/// How long the founder waits for a core that is connected, but doesn't answer because it is still starting.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(10);

/// The pause between two looks at the connected cores.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Dials the cluster's only founder while it is down. Returns if there is none, or once it was removed.
pub(super) async fn dial(context: &Context) {
    let founders = context.layout.changed_from(None).await.founders.clone();
    let Some(&founder) = founders.first().filter(|_| founders.len() == 1) else { return };
    while founder != context.cluster.node() && !context.layout.layout().removed.contains(&founder) {
        context.cluster.redial_core(founder);
        tiebeam_world::tick(DIAL_INTERVAL).await;
    }
}

/// Listens for a core that has the keys of a cluster. Returns it with the voters that it knows; `None` if none comes.
pub(crate) async fn find_cluster(config: &Config, cluster: &Cluster) -> Option<BTreeSet<NodeId>> {
    let is_local = config.listen.quic.ip().is_loopback() && config.cluster.seeds.is_empty();
    let listen_time = if is_local { LOOPBACK_LISTEN_TIME } else { LISTEN_TIME };
    let began = tiebeam_world::now();
    loop {
        let mut wait = listen_time;
        let mut cores = cluster.members();
        cores.retain(|member| member.live && member.role == Role::Core && member.node != cluster.node());
        for core in cores {
            let Ok(report) = message::send::<Report>(cluster, core.node, &Request::Report).await else {
                wait = ANSWER_TIME_MAX;
                continue;
            };
            if let Some(meta) = report.log(GroupId::META).filter(|log| log.last.is_some()) {
                return Some(meta.voters.iter().flatten().copied().chain([core.node]).collect());
            }
        }
        if tiebeam_world::now().since(began) >= wait {
            return None;
        }
        tiebeam_world::sleep(POLL_INTERVAL).await;
    }
}
