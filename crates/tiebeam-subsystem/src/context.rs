use std::sync::Arc;

use tiebeam_actor::System;
use tiebeam_cluster::Cluster;
use tiebeam_kv::Kv;
use tiebeam_layout::LayoutManager;
use tiebeam_log::{Client, Route};
use tiebeam_resources::ResourceMonitor;
use tiebeam_wire::{GroupId, NodeId};

/// The parts of a node on which all subsystems build. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Context {
    /// The node's name.
    pub name: Arc<str>,
    /// The node's actors.
    pub system: System,
    /// The members, and the connections to them.
    pub cluster: Cluster,
    /// Sends proposals and queries to replicated groups.
    pub client: Client,
    /// The cluster's keys.
    pub kv: Kv,
    /// Knows which cores vote and hold replicas.
    pub layout: LayoutManager,
    /// Knows what the node uses, and whether it takes new work.
    pub resources: ResourceMonitor,
}

impl Context {
    /// Makes the context of the node `name`, in a cluster that the cores `founders` have founded.
    #[must_use]
    pub fn new(name: &str, founders: &[NodeId], cluster: Cluster, system: System) -> Self {
        let client = Client::new(Arc::new(cluster.clone()));
        let kv = Kv::new(client.clone(), Route { group: GroupId::META, replicas: founders.to_vec() });
        let layout = LayoutManager::new(cluster.clone(), &client, kv.clone(), founders.iter().copied().collect());
        tiebeam_log::forward_requests(&cluster, client.clone());
        Self { name: name.into(), system, cluster, client, kv, layout, resources: ResourceMonitor::default() }
    }
}
