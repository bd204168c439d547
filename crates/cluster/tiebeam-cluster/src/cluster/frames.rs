//! Lanes and threads for the services of higher crates.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_net::{Peer, Service};
use tiebeam_registry::request::RequestError;
use tiebeam_wire::NodeId;

use super::Cluster;
use crate::mesh::on_demand;
use crate::request_placement::RequestPlacer;

/// Lets `placer` choose the thread for the requests of other nodes to `service`, and replaces an earlier one.
pub fn place_requests(cluster: &Cluster, service: Service, placer: RequestPlacer) {
    cluster.node.request_placers.set(service, placer);
}

impl Cluster {
    /// Installs the handler of the frames on the lanes of `service`, and replaces an earlier one. It must not wait,
    /// since it runs on a thread that receives from other peers too.
    #[doc(hidden)]
    pub fn serve_frames(&self, service: Service, handler: impl Fn(&Peer, Bytes) + Send + Sync + 'static) {
        self.node.frame_handlers.write().insert(service, Arc::new(handler));
    }

    /// Returns the connection to another node, after making it if necessary.
    ///
    /// # Errors
    /// [`RequestError::Unreachable`] or [`RequestError::Overloaded`].
    #[doc(hidden)]
    pub fn connect_peer(&self, to: NodeId) -> BoxFuture<'_, Result<Peer, RequestError>> {
        Box::pin(on_demand::connect(&self.node, to))
    }
}
