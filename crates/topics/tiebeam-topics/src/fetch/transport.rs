//! Carries fetches to other nodes.

use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_cluster::{Cluster, Service};
use tiebeam_wire::NodeId;

/// Sends a fetch to another node.
pub trait FetchTransport: Send + Sync + 'static {
    /// Asks `to` and waits for its answer; an error is a human-readable message. The answer must begin within
    /// `timeout`, and may take longer on a slow link.
    fn fetch(&self, to: NodeId, body: Bytes, timeout: Duration) -> BoxFuture<'static, Result<Bytes, String>>;
}

impl FetchTransport for Cluster {
    fn fetch(&self, to: NodeId, body: Bytes, timeout: Duration) -> BoxFuture<'static, Result<Bytes, String>> {
        let cluster = self.clone();
        async move { cluster.request_patiently(to, Service::TOPICS, body, timeout).await.map_err(|e| e.to_string()) }
            .boxed()
    }
}
