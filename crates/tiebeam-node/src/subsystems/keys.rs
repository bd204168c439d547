//! Runs the replicated groups of a core node: the key store, workflows and topics.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_kv::KvState;
use tiebeam_log::{Founding, Group, GroupConfig, Groups, OpenError, Starts};
use tiebeam_storage::{SnapshotStore, Wal};
use tiebeam_topics::fetch::FetchServer;
use tiebeam_wire::{GroupId, NodeId};

use crate::admin_backend::AdminBackend;
use crate::app::Application;
use crate::config::Config;
use crate::error::StartError;
use crate::handle::Handle;
use crate::partitions::{Partitions, workflows};
use crate::retry::Retry;
use crate::topics;

/// The storage of all groups of a node.
pub(crate) struct GroupStorage {
    pub(crate) wal: Wal,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) starts: Starts,
}

/// Opens the groups that the node already has or founds. Returns them with a future that opens and removes groups as
/// the layout and the topics change, expires leases, and reconciles the layout. A spare core has no groups until it
/// becomes a voter.
pub(crate) async fn open(
    config: &Config,
    handle: &Handle,
    GroupStorage { wal, snapshots, starts }: GroupStorage,
    status: &Arc<AdminBackend>,
    apps: &[Arc<dyn Application>],
) -> Result<(Groups, impl Future<Output = ()> + Send + use<>), StartError> {
    let node = handle.cluster.node();
    let (held, cores) = (wal.groups(), config.cores().into_keys().collect::<Vec<_>>());
    let transport = Arc::new(handle.cluster.clone());
    let groups = Groups::start_verified(node, Arc::new(wal), snapshots, transport, starts);
    status.set_groups(groups.clone());
    let is_founder = cores.contains(&node);
    let meta = match is_founder || held.contains(&GroupId::META) {
        true => Some(open_meta(&groups, &cores, is_founder).await?),
        false => None,
    };
    meta.iter().for_each(|meta| status.set_meta(meta.clone()));
    // A cluster that has grown from this node has more members than the configuration names.
    if cores == [node] && (!held.contains(&GroupId::META) || stored_members(&groups).await == [node]) {
        status.probes().start_alone().await;
    }

    let registry = workflows::registry(config, apps, handle)?;
    for consumer in apps.iter().flat_map(|app| app.consumers(handle)) {
        handle.run_consumer(consumer).await.map_err(StartError::from)?;
    }
    let fetch = FetchServer::default();
    let retention = topics::enforce(node, handle.catalog.clone(), fetch.clone());
    let compaction = topics::compact(handle.catalog.clone(), fetch.clone(), groups.clone(), handle.cluster.clone());
    topics::serve(&handle.cluster, fetch.clone());
    let mut partitions = Partitions {
        handle: handle.clone(),
        groups: groups.clone(),
        fetch,
        registry: Arc::new(registry),
        status: status.clone(),
        open: BTreeSet::new(),
    };
    // Until the stored layout is known, this node opens only the groups that it already has or founds.
    let is_held_here = |group| if held.is_empty() { is_founder } else { held.contains(&group) };
    partitions.open_workflows(&handle.layout.layout(), is_held_here).await?;
    let (handle, status, opened) = (handle.clone(), status.clone(), groups.clone());
    let replace_after =
        Some(Duration::from_millis(config.cluster.replace_after_ms)).filter(|replace_after| !replace_after.is_zero());
    let tasks = async move {
        let core = async {
            let meta = match meta {
                Some(meta) => meta,
                None => {
                    let meta = become_core(&handle, &opened).await;
                    status.set_meta(meta.clone());
                    meta
                }
            };
            let leases = tiebeam_kv::expire_leases(meta.clone());
            let layout = handle.layout.clone().reconcile(opened.clone(), meta.clone(), replace_after);
            futures::future::join3(Box::pin(partitions.follow(meta)), leases, layout).await;
        };
        let leave = handle.layout.clone().leave_when_unneeded(opened.clone());
        futures::future::join4(Box::pin(core), leave, retention, compaction).await;
    };
    Ok((groups, tasks))
}

/// Returns the voters of `meta`, which must be the only open group. Raft reports them a moment after its start. Returns
/// none if the group was never founded.
async fn stored_members(groups: &Groups) -> Vec<NodeId> {
    let reported = async {
        loop {
            match groups.status().pop().filter(|meta| !meta.members.is_empty()) {
                Some(meta) => return meta.members,
                None => tiebeam_world::sleep(Duration::from_millis(2)).await,
            }
        }
    };
    tiebeam_world::timeout(Duration::from_secs(5), reported).await.unwrap_or_default()
}

async fn open_meta(groups: &Groups, members: &[NodeId], is_founder: bool) -> Result<Group<KvState>, OpenError> {
    let founding = if is_founder { Founding::Everyone } else { Founding::Never };
    groups.open(GroupId::META, members, GroupConfig { founding, ..GroupConfig::fast() }, KvState::default).await
}

/// Waits until this spare node becomes a voter, and opens its replica of `meta`.
async fn become_core(handle: &Handle, groups: &Groups) -> Group<KvState> {
    let mut retry = Retry::default();
    loop {
        let voters: Vec<NodeId> = handle.layout.wait_until_voter().await.into_iter().collect();
        match open_meta(groups, &voters, false).await {
            Ok(meta) => return meta,
            Err(error) => tracing::error!(%error, "key store can't be opened on this node, trying again"),
        }
        retry.pause().await;
    }
}
