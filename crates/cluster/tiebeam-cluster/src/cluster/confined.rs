//! Lets higher crates serve confined edges.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::{BoxFuture, ready};
use futures::{FutureExt as _, TryFutureExt as _};
use tiebeam_net::{Service, Trust};
use tiebeam_placement::leases::{LeasesContext, answer_confined};
use tiebeam_registry::request::{PeerIdentity, RequestHandler};
use tiebeam_wire::NodeId;
use tiebeam_world::lock;

use super::Cluster;
use crate::confinement::AssignedWork;
use crate::node::Node;

/// Why the handler for trusted nodes has no answer to a confined edge's request.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CheckedRequestError {
    /// This node has no such handler.
    #[error("this node doesn't serve {0}")]
    NotServed(Service),
    /// The handler has failed with this text.
    #[error("{0}")]
    Failed(String),
}

/// What a node knows of confined edges, and how it answers them. The crate `tiebeam` doesn't export this.
pub trait ConfinedEdges {
    /// Returns whether `node` is a confined edge, as far as this node has ever been connected to it. So it is also right
    /// for a node that has answered a request and has disconnected since.
    #[must_use]
    fn is_confined(&self, node: NodeId) -> bool;

    /// Returns the services of which confined edges have registered instances, each with that edge.
    #[must_use]
    fn confined_registrations(&self) -> BTreeSet<(NodeId, String)>;

    /// Removes the instances of `service` that `edge` has registered.
    fn remove_registrations(&self, edge: NodeId, service: &str);

    /// Installs the handler for the requests of confined edges to `service`. Without one, they are refused.
    ///
    /// # Panics
    /// If the service isn't [declared](Service::admits_confined) as open to them.
    fn serve_confined(&self, service: Service, handler: RequestHandler);

    /// Passes the request of a confined edge to the handler for trusted nodes. The caller has checked the request.
    fn answer_checked(
        &self,
        service: Service,
        from: PeerIdentity,
        request: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, CheckedRequestError>>;

    /// Lets confined edges register the instances and hold the leases that `work` allows.
    fn set_assigned_work(&self, work: Arc<dyn AssignedWork>);
}

impl ConfinedEdges for Cluster {
    fn is_confined(&self, node: NodeId) -> bool {
        if node == self.node.me.node {
            return self.node.endpoint.trust() != Trust::Full;
        }
        lock(&self.node.confinement.edges).contains(&node)
    }

    fn confined_registrations(&self) -> BTreeSet<(NodeId, String)> {
        let edges = lock(&self.node.confinement.edges).clone();
        let keys = self.node.registries.services.stored_keys(&|key| edges.contains(&key.holder.node));
        keys.into_iter().map(|key| (key.holder.node, key.service)).collect()
    }

    fn remove_registrations(&self, edge: NodeId, service: &str) {
        let node: &Node = &self.node;
        let services = &node.registries.services;
        for key in services.stored_keys(&|key| key.holder.node == edge && key.service == service) {
            services.remove_foreign(node, &key);
        }
    }

    fn serve_confined(&self, service: Service, handler: RequestHandler) {
        self.node.confinement.serve(service, handler);
    }

    fn answer_checked(
        &self,
        service: Service,
        from: PeerIdentity,
        request: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, CheckedRequestError>> {
        match self.node.handler(service) {
            Some(handler) => handler(from, request).map_err(CheckedRequestError::Failed).boxed(),
            None => ready(Err(CheckedRequestError::NotServed(service))).boxed(),
        }
    }

    fn set_assigned_work(&self, work: Arc<dyn AssignedWork>) {
        self.node.confinement.set_work(work);

        let node = Arc::<Node>::clone(&self.node);
        let answer = move |from: PeerIdentity, request: Bytes| {
            let leases: Arc<dyn LeasesContext> = Arc::<Node>::clone(&node);
            let may_hold = |resource: &str| node.confinement.may_hold(from.node, resource);
            let answer = answer_confined(&leases, &from, &request, &may_hold);
            ready(answer.map_err(|error| error.to_string())).boxed()
        };
        self.serve_confined(Service::LEASE, Arc::new(answer));
    }
}
