//! What the connections of a node allow a [confined](tiebeam_net::Trust::Confined) edge.
//!
//! Its requests never reach the handlers of trusted nodes. Each open service has another one for them, which checks the
//! request first. Its frames go through [`mesh::inbound`](crate::mesh), and its entries of registries through
//! [`registries::confined`](crate::registries).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, RwLock};

use tiebeam_net::Service;
use tiebeam_registry::request::RequestHandler;
use tiebeam_wire::NodeId;
use tiebeam_world::{read_lock, write_lock};

/// Knows which work is assigned to confined edges. Its methods must not wait: they run on the thread that receives from
/// all peers. An edge that is refused asks again.
#[doc(hidden)]
pub trait AssignedWork: Send + Sync {
    /// Returns whether `edge` may register an instance of `service`.
    fn may_register(&self, edge: NodeId, service: &str) -> bool;

    /// Returns whether confined edges may add keys to the presence of `topic`. They can't read it.
    fn may_announce(&self, topic: &str) -> bool;

    /// Returns whether `edge` may hold the lease of `resource`.
    fn may_hold(&self, edge: NodeId, resource: &str) -> bool;
}

/// A node's rules for confined edges. The default allows nothing.
#[derive(Default)]
pub(crate) struct Confinement {
    handlers: RwLock<BTreeMap<Service, RequestHandler>>,
    work: RwLock<Option<Arc<dyn AssignedWork>>>,
    /// The confined edges that this node has served, and that haven't come back as trusted ones.
    pub(crate) edges: Mutex<BTreeSet<NodeId>>,
}

impl Confinement {
    pub(crate) fn serve(&self, service: Service, handler: RequestHandler) {
        assert!(service.admits_confined(), "{service} isn't declared as open to confined edges");
        write_lock(&self.handlers).insert(service, handler);
    }

    pub(crate) fn handler(&self, service: Service) -> Option<RequestHandler> {
        read_lock(&self.handlers).get(&service).cloned()
    }

    pub(crate) fn set_work(&self, work: Arc<dyn AssignedWork>) {
        *write_lock(&self.work) = Some(work);
    }

    pub(crate) fn may_register(&self, edge: NodeId, service: &str) -> bool {
        read_lock(&self.work).as_ref().is_some_and(|work| work.may_register(edge, service))
    }

    pub(crate) fn may_announce(&self, topic: &str) -> bool {
        read_lock(&self.work).as_ref().is_some_and(|work| work.may_announce(topic))
    }

    pub(crate) fn may_hold(&self, edge: NodeId, resource: &str) -> bool {
        read_lock(&self.work).as_ref().is_some_and(|work| work.may_hold(edge, resource))
    }

    /// Drops all rules, since they may keep the node alive.
    pub(crate) fn clear(&self) {
        write_lock(&self.handlers).clear();
        *write_lock(&self.work) = None;
    }
}
