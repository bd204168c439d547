//! Sends each request to one of several nodes that answers.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesOrdered;
use http::{Request, Response};
use serde::Deserialize;
use tiebeam_api::Operation as _;
use tiebeam_api::operations::GetHealth;

use crate::answer::AnswerReader;
use crate::client::Client;
use crate::error::{Error, ErrorKind};
use crate::transport::{Anonymous, Body, Transport};

/// How long a node may take to report its health before it is skipped.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);

/// How long after its last answer a node gets requests without a new probe.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

impl Client {
    /// Adds clients of other nodes of the same cluster. Requests go to the first node that is ready, or else to the
    /// first that answers, and stay with that node until it fails. This client's timeout applies to all.
    ///
    /// A request is still sent at most once: if its node fails after receiving it, only later requests move on.
    #[must_use]
    pub fn with_fallbacks(self, others: Vec<Self>) -> Self {
        if others.is_empty() {
            return self;
        }
        let timeout = self.timeout;
        let nodes: Vec<Self> = std::iter::once(self).chain(others).collect();
        let name = nodes.iter().map(Self::node).collect::<Vec<_>>().join(" or ");
        Self::with_transport(&name, Failover { nodes, choice: Mutex::default() }).timeout(timeout)
    }
}

struct Failover {
    nodes: Vec<Client>,
    choice: Mutex<Choice>,
}

/// The node that got the last request.
#[derive(Clone, Copy, Default)]
struct Choice {
    index: usize,
    /// None if that request failed.
    answered_at: Option<Instant>,
}

/// The part of a node's health that all releases report.
#[derive(Deserialize)]
struct Readiness {
    ready: bool,
}

impl Transport for Failover {
    fn send(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<Response<Body>, Error>> {
        Box::pin(async move {
            let Choice { index, answered_at } = *self.choice.lock().unwrap_or_else(PoisonError::into_inner);
            if answered_at.is_some_and(|at| tiebeam_world::std_now() < at + PROBE_INTERVAL) {
                match self.send_to(index, request.clone()).await {
                    Err(error) if error.kind() == ErrorKind::Unreachable => {
                        tracing::debug!(
                            node = self.nodes[index].node(),
                            %error,
                            "node is unreachable, probing all nodes"
                        );
                    }
                    result => return result,
                }
            }
            let index = self.choose(index).await?;
            self.send_to(index, request).await
        })
    }
}

impl Failover {
    async fn send_to(&self, index: usize, request: Request<Bytes>) -> Result<Response<Body>, Error> {
        let result = self.nodes[index].transport.send(request).await;
        let has_served = result.as_ref().is_ok_and(|answer| !answer.status().is_server_error());
        let choice = Choice { index, answered_at: has_served.then(tiebeam_world::std_now) };
        *self.choice.lock().unwrap_or_else(PoisonError::into_inner) = choice;
        result
    }

    /// Probes all nodes at once, and prefers them in their order from `first` on. Without a probe, a frozen node would
    /// accept a change that then can't be sent to another.
    async fn choose(&self, first: usize) -> Result<usize, Error> {
        let mut probes = FuturesOrdered::new();
        for index in (first..self.nodes.len()).chain(0..first) {
            probes.push_back(async move {
                (index, tiebeam_world::timeout(PROBE_TIMEOUT, is_ready(&self.nodes[index])).await)
            });
        }

        let mut unready = None;
        let mut kind = ErrorKind::Unreachable;
        let mut reasons = Vec::new();
        while let Some((index, outcome)) = probes.next().await {
            let node = self.nodes[index].node();
            match outcome {
                Ok(Ok(true)) => {
                    if index != first {
                        tracing::debug!(node, skipped = ?reasons, "requests move to another node");
                    }
                    return Ok(index);
                }
                Ok(Ok(false)) => {
                    tracing::debug!(node, "node isn't ready, and is used only if no other one is");
                    unready = unready.or(Some(index));
                }
                Ok(Err(error)) if error.kind() == ErrorKind::Tls => {
                    kind = ErrorKind::Tls;
                    reasons.push(tiebeam_world::error_chain(&error));
                }
                Ok(Err(error)) if error.kind() == ErrorKind::Unreachable => reasons.push(error.to_string()),
                Ok(Err(_)) => reasons.push(format!("the server at {node} doesn't answer as a node")),
                Err(_) => reasons.push(format!("node {node} didn't answer within {PROBE_TIMEOUT:?}")),
            }
        }

        unready.ok_or_else(|| Error::new(kind, reasons.join(", and ")))
    }
}

async fn is_ready(node: &Client) -> Result<bool, Error> {
    let mut request =
        GetHealth::new().to_request().map_err(|error| Error::new(ErrorKind::Invalid, error.to_string()))?;
    request.extensions_mut().insert(Anonymous);
    let mut body = AnswerReader::expect(node.request(request).await?, GetHealth::DECLARATION).await?;
    let bytes = body.read_to_end().await?;
    let Readiness { ready } = body.decode(&bytes)?;
    Ok(ready)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[derive(Clone, Copy)]
    enum State {
        Ready,
        NotReady,
        Down,
        Frozen,
        ClosesConnections,
    }

    /// A node that names itself in a header of its answers.
    #[derive(Clone)]
    struct Mock(usize, Arc<Mutex<State>>);

    impl Transport for Mock {
        fn send(&self, _: Request<Bytes>) -> BoxFuture<'_, Result<Response<Body>, Error>> {
            let state = *self.1.lock().unwrap();
            Box::pin(async move {
                let text = match state {
                    State::Ready => r#"{"ready": true}"#,
                    State::NotReady => r#"{"ready": false}"#,
                    State::Down => return Err(Error::new(ErrorKind::Unreachable, "down")),
                    State::Frozen => std::future::pending().await,
                    State::ClosesConnections => return Err(Error::new(ErrorKind::NoAnswer, "closed")),
                };
                let body: Body = futures::stream::iter([Ok(Bytes::from(text))]).boxed();
                Ok(Response::builder()
                    .header("content-type", "application/json")
                    .header("node", self.0)
                    .body(body)
                    .unwrap())
            })
        }
    }

    fn cluster(states: &[State]) -> (Client, Vec<Mock>) {
        let mocks: Vec<_> =
            states.iter().enumerate().map(|(index, state)| Mock(index, Arc::new(Mutex::new(*state)))).collect();
        let mut clients: Vec<_> = mocks.iter().map(|mock| Client::with_transport("mock", mock.clone())).collect();
        (clients.remove(0).with_fallbacks(clients), mocks)
    }

    async fn answering_node(client: &Client) -> Result<usize, ErrorKind> {
        let answer = client.request(Request::default()).await.map_err(|error| error.kind())?;
        Ok(answer.headers()["node"].to_str().unwrap().parse().unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn first_ready_node_is_preferred_to_one_that_only_answers() {
        let states = [State::Down, State::Frozen, State::NotReady, State::Ready, State::Ready];
        assert_eq!(answering_node(&cluster(&states).0).await, Ok(3));
        assert_eq!(answering_node(&cluster(&states[..3]).0).await, Ok(2));
        assert_eq!(answering_node(&cluster(&states[..2]).0).await, Err(ErrorKind::Unreachable));
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_request_that_was_not_sent_moves_to_another_node() {
        for (failure, outcome) in [
            (State::Down, Ok(1)),
            (State::ClosesConnections, Err(ErrorKind::NoAnswer)),
            (State::Frozen, Err(ErrorKind::NoAnswer)),
        ] {
            let (client, mocks) = cluster(&[State::Ready, State::Ready]);
            assert_eq!(answering_node(&client).await, Ok(0));
            *mocks[0].1.lock().unwrap() = failure;
            assert_eq!(answering_node(&client).await, outcome);
            assert_eq!(answering_node(&client).await, Ok(1));
        }
    }
}
