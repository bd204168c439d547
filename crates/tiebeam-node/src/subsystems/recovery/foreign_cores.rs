//! Reports cores that have the data of another cluster with the same name and certificates.
//!
//! It refuses none, because only the operator knows which cluster is wanted. The older one may be a leftover, or the
//! newer one may have been founded by cores that started with the wrong disks.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use serde_json::json;
use tiebeam_events::Event;
use tiebeam_kv::{EPOCH_QUERY, Epoch, KvState};
use tiebeam_log::StateMachine;
use tiebeam_subsystem::{Context, Replicas};
use tiebeam_wire::{ClusterVersion, GroupId, Role};

use super::message::{self, Request};

/// How often a core asks the cores that haven't named a first epoch since their start.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Compares this core's first epoch with that of each connected core, once for each of its starts. Never returns.
pub(super) async fn report(context: &Context, replicas: &Replicas) {
    let cluster = &context.cluster;
    let mut compared = BTreeMap::new();
    loop {
        tiebeam_world::sleep(CHECK_INTERVAL).await;
        if cluster.version() < ClusterVersion::V4 {
            continue;
        }
        let Some(own) = first_epoch(replicas) else { continue };
        let mut cores = cluster.members();
        cores.retain(|member| member.live && member.role == Role::Core && member.node != cluster.node());
        cores.retain(|core| compared.get(&core.node) != Some(&core.incarnation));
        let request = Request::FirstEpoch;
        let asked: Vec<_> =
            cores.iter().map(|core| message::send::<Option<u64>>(cluster, core.node, &request)).collect();
        let answers = join_all(asked).await;
        for (core, answer) in cores.iter().zip(answers) {
            let Ok(Some(theirs)) = answer else { continue };
            compared.insert(core.node, core.incarnation);
            if theirs != own {
                record(context, &core.name, theirs, own);
            }
        }
    }
}

/// Returns the first epoch in this core's replica of `meta`; `None` if it has no replica, or that has no epoch yet.
pub(super) fn first_epoch(replicas: &Replicas) -> Option<u64> {
    let answer = replicas.get::<KvState>(GroupId::META)?.read(|keys| StateMachine::query(keys, EPOCH_QUERY));
    let epoch: Option<Epoch> = tiebeam_kv::message::decode(&answer).ok()?;
    Some(epoch?.first)
}

fn record(context: &Context, peer: &str, peer_first_epoch: u64, first_epoch: u64) {
    tracing::error!(
        peer,
        peer_first_epoch,
        first_epoch,
        "two cores have the data of different clusters; hint: stop and erase the cores of the unwanted cluster; \
         the lower first epoch is that of the earlier one"
    );
    let data = json!({ "core": peer, "first_epoch": peer_first_epoch, "own_first_epoch": first_epoch });
    context.events.record_system(Event::new("core.foreign").data(&data));
}
