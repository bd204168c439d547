use std::sync::Arc;

use tiebeam_actor::System;
use tiebeam_admin::{Availability, ClientGate};
use tiebeam_cluster::Cluster;
use tiebeam_declared::{CreationQueues, Kind, Store};
use tiebeam_events::EventRecorder;
use tiebeam_kv::Kv;
use tiebeam_kv::settings::LiveSettings;
use tiebeam_layout::LayoutManager;
use tiebeam_log::{Client, Route};
use tiebeam_resources::ResourceMonitor;
use tiebeam_wire::{GroupId, NodeId};

use crate::aggregator::EventAggregator;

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
    /// The settings that apply to this node, in its memory.
    pub settings: LiveSettings,
    /// Knows which cores vote and hold replicas.
    pub layout: LayoutManager,
    /// Knows what the node uses, and whether it takes new work.
    pub resources: ResourceMonitor,
    /// Records the events of the node.
    pub events: EventRecorder,
    /// Records the events that may come in large numbers.
    pub aggregator: EventAggregator,
    /// Says whether the node can serve.
    pub availability: Availability,
    /// Says whether the node serves clients, or its cluster awaits a restore.
    pub client_gate: ClientGate,
    creations: CreationQueues,
}

impl Context {
    /// Makes the context of the node `name`, in a cluster that the cores `founders` have founded.
    #[must_use]
    pub fn new(name: &str, founders: &[NodeId], cluster: Cluster, system: System) -> Self {
        let client = Client::new(Arc::new(cluster.clone()));
        let kv = Kv::new(client.clone(), Route { group: GroupId::META, replicas: founders.to_vec() });
        let (kv, settings) = kv.with_live_settings(name, system.clone());
        let layout = LayoutManager::new(cluster.clone(), &client, kv.clone(), founders.iter().copied().collect());
        tiebeam_log::forward_requests(&cluster, client.clone());

        let events = EventRecorder::new(name, cluster.clock());
        Self {
            name: name.into(),
            aggregator: EventAggregator::new(events.clone(), cluster.clock()),
            events,
            system,
            cluster,
            client,
            kv,
            settings,
            layout,
            resources: ResourceMonitor::default(),
            availability: Availability::default(),
            client_gate: ClientGate::default(),
            creations: CreationQueues::default(),
        }
    }

    /// Returns the store of a kind of declared resources.
    #[must_use]
    pub fn store(&self, kind: &'static Kind) -> Store {
        Store::new(kind, self.kv.clone(), self.cluster.clone()).with_queues(self.creations.clone())
    }
}
