//! Sends requests to the engines, and repeats them until they are answered.

pub(crate) mod call;
pub(crate) mod follow;
mod inspect;
mod session;

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use tiebeam_log::{Answer, Client, ClientError, Route};
use tiebeam_resilience::Backoff;
use tiebeam_wire::codec;
use tiebeam_world::lock;

use crate::effects::ActorId;
use crate::error::DurableError;
use crate::limits::CALL_TIMEOUT;
use crate::protocol::{self, Action, Request, RequestId, Response};
use crate::replica::MemoryLog;
use crate::subscriptions::Subscriptions;

/// The pauses between the attempts of a request that an engine can't serve yet.
const RETRY: Backoff = Backoff { first: Duration::from_millis(10), max: Duration::from_millis(250) };

/// The durable actors of a cluster, of all kinds. Cheap to clone.
#[derive(Clone)]
pub struct DurableActors(Arc<Inner>);

struct Inner {
    transport: Transport,
    /// The sessions that no request uses, each with its last sequence.
    sessions: Mutex<Vec<([u64; 2], u64)>>,
    /// The followers of this client, for each partition.
    followers: Vec<Arc<Subscriptions>>,
}

/// The way to the engines. Both lists have one item for each partition.
enum Transport {
    Cluster(Client, Vec<Route>),
    Memory(Vec<Arc<MemoryLog>>),
}

/// Why a request has no answer. It may have had its effect.
#[derive(Debug, thiserror::Error)]
enum TransportError {
    #[error(transparent)]
    Cluster(ClientError),
    #[error("{0:?} have passed; hint: was the test kit dropped?")]
    TestKitTimeout(Duration),
}

impl DurableActors {
    /// Makes a client. `routes` lead to the partitions of workflows.
    #[must_use]
    #[doc(hidden)]
    pub fn new(client: Client, routes: Vec<Route>) -> Self {
        Self::with_transport(Transport::Cluster(client, routes))
    }

    pub(crate) fn in_memory(logs: Vec<Arc<MemoryLog>>) -> Self {
        Self::with_transport(Transport::Memory(logs))
    }

    fn with_transport(transport: Transport) -> Self {
        let count = match &transport {
            Transport::Cluster(_, routes) => routes.len(),
            Transport::Memory(logs) => logs.len(),
        };
        let followers = (0..count).map(|_| Arc::default()).collect();
        Self(Arc::new(Inner { transport, sessions: Mutex::default(), followers }))
    }

    pub(crate) fn partition_count(&self) -> u32 {
        self.0.followers.len() as u32
    }

    fn partition_of(&self, actor: &ActorId) -> u32 {
        crate::effects::partition_among(actor, self.partition_count())
    }

    pub(crate) async fn deliver(&self, partition: u32, request: &Request) -> Response {
        self.request(partition, request, CALL_TIMEOUT).await.0
    }

    /// Sends a request to an actor, under an idempotency key or else in a session.
    async fn request_actor(&self, actor: ActorId, action: Action, key: Option<String>, timeout: Duration) -> Response {
        actor.check().map_err(DurableError::Invalid)?;
        let partition = self.partition_of(&actor);
        if let Some(key) = key {
            let request = Request::Actor { actor, id: RequestId::Key(key), action };
            let (response, _) = self.request(partition, &request, timeout).await;
            return response;
        }

        let unused = lock(&self.0.sessions).pop();
        let (session, last) = unused.unwrap_or_else(|| ([tiebeam_world::random(), tiebeam_world::random()], 0));
        let request = Request::Actor { actor, id: RequestId::Session { session, sequence: last + 1 }, action };
        let (response, was_repeated) = self.request(partition, &request, timeout).await;
        // An attempt that may still run would replace the reply to the next request.
        if !was_repeated || matches!(response, Ok(_) | Err(DurableError::Refused(_))) {
            lock(&self.0.sessions).push((session, last + 1));
        }
        response
    }

    /// Returns the response, and whether an attempt had no outcome.
    async fn request(&self, partition: u32, request: &Request, timeout: Duration) -> (Response, bool) {
        let began = tiebeam_world::now();
        let command = protocol::encode(request);
        let mut was_repeated = false;
        let mut attempt = 0;
        let no_answer = |reason| DurableError::NoAnswer(format!("partition {partition} of durable actors {reason}"));

        loop {
            let left = timeout.saturating_sub(tiebeam_world::now().since(began));
            let reply = match self.0.transport.send(partition as usize, command.clone(), left).await {
                Ok(Answer { reply, was_tried_before }) => {
                    was_repeated |= was_tried_before;
                    reply
                }
                Err(error) => return (Err(no_answer(format!("gave no answer: {error}"))), true),
            };

            let reason = match codec::decode::<Response>(protocol::VERSION, &reply) {
                Ok(Err(DurableError::Unavailable(reason))) => reason,
                // A node that has just started may not know the cluster's version yet.
                Ok(Err(DurableError::NeedsUpgrade(_))) | Err(_) => match self.lacks_version(request, left, began).await
                {
                    Some(reason) => return (Err(DurableError::NeedsUpgrade(reason)), was_repeated),
                    None => format!("partition {partition} of durable actors is starting, or is being restored"),
                },
                Ok(response) => return (response, was_repeated),
            };

            let pause = RETRY.delay(attempt, tiebeam_world::random());
            if tiebeam_world::now().since(began) + pause + RETRY.max >= timeout {
                tracing::debug!(partition, attempt, was_repeated, reason, "no time is left for a request, giving up");
                let unknown = || no_answer(format!("left an attempt unanswered, and now: {reason}"));
                return (Err(if was_repeated { unknown() } else { DurableError::Unavailable(reason) }), was_repeated);
            }
            tracing::debug!(partition, attempt, ?pause, reason, "request not served, retrying");
            tiebeam_world::sleep(pause).await;
            attempt += 1;
        }
    }

    /// Returns why the cluster can't serve `request`, once a new cluster would have told its version.
    async fn lacks_version(
        &self,
        request: &Request,
        timeout: Duration,
        since: tiebeam_wire::Instant,
    ) -> Option<String> {
        let Transport::Cluster(client, _) = &self.0.transport else { return None };
        let version = client.cluster_version(timeout).await.ok()?;
        let (needed, feature) = request.needs();
        let error = version.require(needed, feature).err()?;
        (tiebeam_world::now().since(since) > Duration::from_secs(3)).then(|| error.to_string())
    }
}

/// Returns how many followers `client` has.
#[doc(hidden)]
#[must_use]
pub fn follower_count(client: &DurableActors) -> usize {
    client.0.followers.iter().map(|followers| followers.count()).sum()
}

impl Transport {
    async fn send(&self, partition: usize, command: Bytes, timeout: Duration) -> Result<Answer, TransportError> {
        match self {
            Self::Cluster(client, routes) => {
                let answer = client.propose_reporting_retries(&routes[partition], command, timeout).await;
                answer.map_err(TransportError::Cluster)
            }
            Self::Memory(logs) => {
                let answer = tiebeam_world::timeout(timeout, logs[partition].request(command)).await;
                answer.map_err(|_| TransportError::TestKitTimeout(timeout))
            }
        }
    }
}

impl fmt::Debug for DurableActors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DurableActors").finish_non_exhaustive()
    }
}
