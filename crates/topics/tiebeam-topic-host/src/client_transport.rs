//! Carries the fetch requests of a program outside the cluster to the node to which it is connected.

use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_cluster::Service;
use tiebeam_net::{AdminConnector, Patience};
use tiebeam_topics::fetch::FetchTransport;
use tiebeam_wire::NodeId;

/// Sends the fetch requests of a client, each as `[replica's node id, u64 little-endian][request]`.
pub(crate) struct ClientTransport {
    pub(crate) connector: Arc<AdminConnector>,
}

impl FetchTransport for ClientTransport {
    fn fetch(&self, to: NodeId, body: Bytes, timeout: Duration) -> BoxFuture<'static, Result<Bytes, String>> {
        let connector = Arc::clone(&self.connector);
        async move {
            let patience = Patience::default();
            let answer = async {
                let peer = connector.peer().await.map_err(|refusal| refusal.to_string())?;
                let mut request = BytesMut::with_capacity(8 + body.len());
                request.put_u64_le(to.0);
                request.put_slice(&body);
                let answer = peer.request_with(Service::TOPICS, request.freeze(), Some(patience.clone())).await;
                if answer.is_err() {
                    // Another node may be able to reach the replica.
                    connector.leave(&peer).await;
                }
                answer.map_err(|error| error.to_string())
            };
            patience.wait(timeout, answer).await.ok_or_else(|| format!("{to} didn't answer in time"))?
        }
        .boxed()
    }
}
