use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tiebeam_cluster::{Cluster, Service};
use tiebeam_wire::NodeId;
use tiebeam_world::{error_chain, lock};

/// How long only the core that answered last is asked. It may have died, and reports must not wait for their timeout.
const HEAD_START: Duration = Duration::from_millis(400);

/// Sends requests to the orchestrator of deployments, which runs on one of the voters. Cheap to clone.
#[derive(Clone, Debug)]
pub struct OrchestratorClient {
    cluster: Cluster,
    last: Arc<Mutex<Option<NodeId>>>,
}

impl OrchestratorClient {
    /// The error with which the other cores answer.
    pub const NOT_HERE: &str = "no core runs the orchestrator at the moment";

    /// Makes a client that doesn't know yet where the orchestrator runs.
    #[must_use]
    pub fn new(cluster: Cluster) -> Self {
        Self { cluster, last: Arc::default() }
    }

    /// Returns the first answer to `body`, or why there is none. Several cores may get the request.
    pub fn send(&self, body: Bytes, timeout: Duration) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(async move {
            let ask = |node: NodeId| {
                let answer = self.cluster.request(node, Service::ORCHESTRATOR, body.clone(), timeout);
                async move { answer.await.map(|answer| (node, answer)).map_err(|error| error_chain(&error)) }
            };

            let last = *lock(&self.last);
            let mut asked: FuturesUnordered<_> = last.into_iter().map(ask).collect();
            let mut next = tiebeam_world::timeout(HEAD_START, asked.next()).await.ok().flatten();
            if !matches!(next, Some(Ok(_))) {
                asked.extend(self.cluster.voters().nodes.iter().copied().filter(|node| Some(*node) != last).map(ask));
            }

            let mut reason = Self::NOT_HERE.to_owned();
            loop {
                match next {
                    Some(Ok((node, answer))) => {
                        if last != Some(node) {
                            tracing::debug!(
                                peer = %node,
                                previous = ?last,
                                "found the core that runs the orchestrator"
                            );
                        }
                        *lock(&self.last) = Some(node);
                        return Ok(answer);
                    }
                    Some(Err(error)) if !error.contains(Self::NOT_HERE) => reason = error,
                    _ => {}
                }
                next = asked.next().await;
                if next.is_none() {
                    tracing::debug!(previous = ?last, "no voter has answered as the orchestrator");
                    return Err(reason);
                }
            }
        })
    }
}
