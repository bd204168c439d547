//! Reports cores that have the data of another cluster with the same name and certificates.
//!
//! Such cores refuse each other's requests. They compare first epochs in their handshake, or here if one knew none
//! then. Both keep their data, because only the operator knows which cluster is wanted. The older one may be a
//! leftover, or the newer one may have been founded by cores that started with the wrong disks. A core stops serving
//! while most of its voters belong to the other cluster, which one stray core never causes.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use serde_json::json;
use tiebeam_cluster::{Cluster, Exclusion};
use tiebeam_events::Event;
use tiebeam_kv::{EPOCH_QUERY, Epoch, KvState};
use tiebeam_log::StateMachine;
use tiebeam_subsystem::{Context, Replicas};
use tiebeam_wire::{ClusterVersion, GroupId, Role};

use super::message::{self, Request};
use crate::first_epoch_file;

/// A connected core has the keys of another cluster. Each voter records it.
///
/// Data: `core`, that core's `first_epoch`, and `own_first_epoch`.
const CORE_FOREIGN_EVENT: &str = "core.foreign";

/// How often a core asks the cores that haven't named a first epoch since their start.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Stores this core's first epoch in `dir`, and compares it with that of each connected core, once for each of its
/// starts. Never returns.
pub(super) async fn report(context: &Context, replicas: &Replicas, dir: Option<&Path>) {
    let cluster = &context.cluster;
    let mut compared = BTreeMap::new();
    let mut stored = None;
    loop {
        tiebeam_world::tick(CHECK_INTERVAL).await;
        if cluster.version() < ClusterVersion::V4 {
            continue;
        }

        let Some(own) = first_epoch(replicas) else { continue };
        cluster.set_first_epoch(own);
        if let Some(dir) = dir
            && stored != Some(own)
        {
            match first_epoch_file::store(dir.to_owned(), own).await {
                Ok(()) => stored = Some(own),
                Err(error) => tracing::debug!(%error, "first epoch can't be stored yet"),
            }
        }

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
            cluster.record_first_epoch_of(core, theirs);
            if theirs != own {
                record(context, &core.name, theirs, own);
            }
        }

        exclude_if_outnumbered(cluster, replicas);
    }
}

/// Only the cores that are up count, so that this one can recover its cluster once they are stopped.
fn exclude_if_outnumbered(cluster: &Cluster, replicas: &Replicas) {
    let voters = replicas.groups().status_of(GroupId::META).map(|meta| meta.members).unwrap_or_default();
    let mut foreign = cluster.members();
    foreign.retain(|member| member.live && voters.contains(&member.node) && cluster.is_foreign(member.node));

    if 2 * foreign.len() > voters.len() {
        if !cluster.exclusions().contains(Exclusion::ForeignData) {
            tracing::debug!(foreign = foreign.len(), ?voters, "most voters have the data of another cluster");
        }
        cluster.exclusions().begin(Exclusion::ForeignData);
    } else {
        cluster.exclusions().end(Exclusion::ForeignData);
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
    context.events.record_system(Event::new(CORE_FOREIGN_EVENT).data(&data));
}
